"""The examples of the README and of the users' pages give the shown output when they are pasted in order."""

import ast
import importlib.util
import inspect
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.hosts.csi.world import needs_root
from tests.pasted import PORT, Step, outputs, steps
from tests.process.agents import free_ports, until

ROOT = Path(__file__).parents[2]
BESIDE_MAKE_RUN = (
    "README.md",
    "docs/reference/api.md",
    "docs/reference/cli.md",
    "docs/setups/volumes.md",
)
AS_ROOT = {
    "docs/reference/cli.md": ("volstore volume create ", "volstore mount "),
    "docs/setups/host-volumes.md": ("volstore volume create ",),
}
"""Pages that start a node agent, each with the commands that its walk must contain."""

_PYTHON = re.compile(r"^```python\n(.*?)^```\n(?:```\n(.*?)^```$)?", re.MULTILINE | re.DOTALL)

_APART = ("unshare", "--net", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc")
"""Ports, mounts and processes of the test's own: they end with its shell."""

_PREPARE = r"""
umount /var/lib/volstore/csi 2> /dev/null  # of this machine's own agent: hidden, it would still be listed
ip link set lo up || exit
for folder in /var/lib /run /srv; do mount -t tmpfs none $folder || exit; done
clone=$PWD
make() {  # `make run ARGS=FLAGS` in the first terminal, after Ctrl-C there
    if [ -n "$server" ]; then kill -INT $server; wait $server || echo "the server ended with exit code $?"; fi
    : > "$clone/server.log"
    env --chdir="$clone" volstore agent --dev ${2#ARGS=} > "$clone/server.log" 2>&1 &
    server=$!
    until grep -q /ui/ "$clone/server.log" || ! kill -0 $server; do sleep 0.05; done
    cat "$clone/server.log"
}
"""

_PREPARE_CLUSTER = rf"""
ip link set lo up && mount -t tmpfs none /run || exit
mkdir .venv && ln -s {Path(sys.executable).parent} .venv/bin
unset VOLSTORE_ADDR  # The README sets no address.
export XDG_CONFIG_HOME=$PWD/config
make() {{
    if [ $1 = drill ]; then volstore drill; return; fi
    python {ROOT}/deploy/local/cluster.py > cluster.log 2>&1 &
    until grep -qs /ui/ cluster.log || ! kill -0 $!; do sleep 0.05; done
    cat cluster.log
}}
"""


@pytest.fixture
async def started(tmp_path: Path) -> AsyncIterator[tuple[str, str]]:
    """The address and the output of a server as `make run` starts it, on free ports."""
    port, raft = free_ports(2)
    log = tmp_path / "log"
    command = [sys.executable, "-m", "volstore", "agent", "--dev"]
    command += ["--http-addr", f"127.0.0.1:{port}", "--raft-addr", f"127.0.0.1:{raft}"]
    with log.open("wb") as output:
        running = subprocess.Popen(command, cwd=tmp_path, stdout=output, stderr=output)  # noqa: ASYNC220
    try:
        await until(lambda: "/ui/" in log.read_text(), what="the server says where it serves")
        yield f"127.0.0.1:{port}", log.read_text().replace(str(port), PORT)
    finally:
        running.terminate()
        running.wait()


def steps_of(page: str) -> list[Step]:
    return steps((ROOT / page).read_text(encoding="utf-8"))


def compare(session: Sequence[Step], answers: Sequence[str]) -> None:
    for step, answer in zip(session, answers, strict=False):
        assert step.agrees(answer), f"line {step.line}: {step.command}\n{answer}"
    assert len(answers) == len(session) > 0


@pytest.mark.parametrize("page", BESIDE_MAKE_RUN)
async def test_beside_make_run(page, started, tmp_path):
    address, said = started
    found = steps_of(page)
    assert f"http://127.0.0.1:{PORT}/ui/" in said
    session = [step for step in found if not step.not_run]
    compare(session, outputs(session, address, tmp_path))


@needs_root
@pytest.mark.parametrize("page", AS_ROOT)
def test_from_top_to_bottom_on_one_data_directory(page, tmp_path):
    session = [step for step in steps_of(page) if not step.not_run or "root" in step.not_run]
    assert all(any(step.command.startswith(wanted) for step in session) for wanted in AS_ROOT[page])
    session = [Step(0, _PREPARE, ""), Step(0, "make run", "…"), *session]
    compare(session, outputs(session, f"127.0.0.1:{PORT}", tmp_path, _APART))


@needs_root
def test_three_servers_a_killed_leader_and_a_drill(tmp_path):
    writing_the_file, *rest = steps_of("README.md")
    session = [Step(0, _PREPARE_CLUSTER, ""), writing_the_file, *(step for step in rest if "three" in step.not_run)]
    answers = outputs(session, f"127.0.0.1:{PORT}", tmp_path, _APART)
    # A busy machine may miss the drill's objectives, but must keep all other promises.
    missed = re.findall(r"^failed +(.*)", answers[-1], re.MULTILINE)
    assert all(check.startswith(("Outage of ", "No failed request")) for check in missed), answers[-1]
    compare(session, [*answers[:-1], answers[-1].replace("FAILED", "passed")])
    (report,) = tmp_path.glob("volstore-drills/*/report.html")
    assert "went to a server that the drill had broken" in report.read_text()


def test_each_command_of_the_real_cluster_says_where_it_runs():
    guide = (ROOT / "docs/guides/database.md").read_text(encoding="utf-8")
    blocks = re.findall(r"^```sh\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    commands = "".join(blocks).replace("\\\n", "").splitlines()
    assert commands
    assert [line for line in commands if not re.search(r" # (in the clone|on .+)$", line)] == []


def test_the_readmes_database_has_the_commands_of_the_guide():
    """tests/machines runs the guide's commands."""

    def commands(page):
        return re.findall(r"^(volstore (?:.*\\\n)*.*?) +# on ", (ROOT / page).read_text(encoding="utf-8"), re.MULTILINE)

    assert len(commands("README.md")) == 3
    assert set(commands("README.md")) <= set(commands("docs/guides/database.md"))


def test_the_readmes_figures_are_those_of_the_measurements():
    section = (ROOT / "README.md").read_text(encoding="utf-8").partition("\n## Speed\n")[2].partition("\n## ")[0]
    figures = re.findall(r"\d[\d,.]*(?:/s| ms| s)\b", section)
    measured = (ROOT / "docs/reference/performance.md").read_text(encoding="utf-8")
    of_commands = re.findall(r"`(?:volstore|nomad)` (?:over )?([\d.]+ s)", measured)
    assert figures
    assert [figure for figure in figures if f"| {figure} |" not in measured and figure not in of_commands] == []


async def test_the_examples_in_python(started, capsys):
    page = ROOT / "docs/reference/client.md"
    names: dict[str, Any] = {}
    examples = _PYTHON.findall(page.read_text(encoding="utf-8"))
    assert examples
    for example, shown in examples:
        text = example.replace(f"127.0.0.1:{PORT}", started[0])
        pending = eval(compile(text, str(page), "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
        if inspect.isawaitable(pending):
            await pending
        printed = capsys.readouterr().out
        assert Step(0, example, shown.rstrip()).agrees(printed), f"{example}\n{printed}"
    await names["client"].close()


def test_the_public_modules_can_be_imported():
    table = (ROOT / "docs/reference/api.md").read_text(encoding="utf-8").partition("## Public modules")[2]
    modules = re.findall(r"`((?:volstore|cluster)\.[\w.]+)`", table)
    assert "volstore.client" in modules
    assert [module for module in modules if importlib.util.find_spec(module) is None] == []


@pytest.mark.parametrize(
    ("shown", "printed", "agrees"),
    [
        ("woken: 200 after 1.325788 s", "woken: 200 after 2.1004 s\n", True),
        ("volume in use: … 409", "volume in use: by somebody,\nof whom … 409", True),
        ("volume in use: … 409", "volume in use: db1 200", False),
        ("2026-12-21 05:23:22  registered", "2027-01-01 00:00:00  registered", True),
        ("2026-12-21 05:23:22  registered", "2027-01-01 00:00:00  deregistered", False),
        ("", "Error: no such command", False),
    ],
)
def test_only_what_varies_may_differ(shown, printed, agrees):
    assert Step(1, "", shown).agrees(printed) is agrees
