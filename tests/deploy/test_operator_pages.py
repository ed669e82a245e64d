"""The manual's pages for operators: their sessions give the shown output, and what they name exists."""

import re
import subprocess
import sys
from itertools import takewhile
from pathlib import Path

import click
import pytest
import yaml

from tests.pasted import Step, outputs, steps
from tests.process.agents import free_ports
from volstore.cli import volstore
from volstore.terminal.command_names import SECOND_NAMES

ROOT = Path(__file__).parents[2]
PAGES = (
    *(
        str(page.relative_to(ROOT))
        for page in sorted((ROOT / "docs").rglob("*.md"))
        if page.parent.name != "contributing"
    ),
    *("README.md", "CHANGELOG.md"),
)
"""The pages for operators. The recipes for contributors are left out, as they show commands that they first add."""
_COMMAND = re.compile(r"(?:`|^ *|^\$ |\| |-- )volstore ([a-z][^`|#;\n]*)", re.MULTILINE)
_CODE = re.compile(r"^ *```.*?^ *```$|`[^`]*`", re.MULTILINE | re.DOTALL)
_BOOTSTRAP = """\
timeout 60 sh -c 'until curl -sf $VOLSTORE_ADDR/v1/agent/health/ready; do sleep 0.1; done'
volstore acl bootstrap --secret-file token && export VOLSTORE_TOKEN=$(cat token)"""


def text_of(page: str) -> str:
    return (ROOT / "docs" / f"{page}.md").read_text(encoding="utf-8")


@pytest.mark.parametrize("page", ["setups/security", "setups/recovery"])
def test_sessions_show_what_a_server_with_access_control_answers(page: str, tmp_path: Path) -> None:
    port, raft = free_ports(2)
    command = [sys.executable, "-m", "volstore", "agent", "--name", "s1", "--data-dir", "data"]
    command += ["--http-addr", f"127.0.0.1:{port}", "--raft-addr", f"127.0.0.1:{raft}"]
    command += ["--acl-enabled", "--audit-file", "audit.jsonl"]
    session = steps(text_of(page))
    assert session
    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.DEVNULL) as server:
        try:
            _, *answers = outputs([Step(0, _BOOTSTRAP, ""), *session], f"127.0.0.1:{port}", tmp_path)
        finally:
            server.terminate()
    for step, answer in zip(session, answers, strict=True):
        assert step.agrees(answer), f"{page}.md, line {step.line}: {step.command}\n{answer}"


def unknown_in(words: list[str]) -> list[str]:
    """The words of a command line that should be a command or one of its options, and aren't."""
    command: click.Command = volstore
    # click caches the option for help by the first context that it sees, so other tests would lose `-h` otherwise.
    context = click.Context(command, **volstore.context_settings)
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        name, *words = words
        if (found := command.get_command(context, name)) is None:
            return [name]
        command = found
    options = {option for flag in command.get_params(context) for option in (*flag.opts, *flag.secondary_opts)}
    own = takewhile(lambda word: word != "--", words)
    return [word for word in own if word.startswith("--") and word.partition("=")[0] not in options]


@pytest.mark.parametrize("file", PAGES)
def test_commands_and_their_options_exist(file: str) -> None:
    code = "\n".join(_CODE.findall((ROOT / file).read_text(encoding="utf-8"))).replace("\\\n", "")
    assert [line for line in _COMMAND.findall(code) if unknown_in(line.split())] == []


@pytest.mark.parametrize("file", [page for page in PAGES if page != "CHANGELOG.md"])
def test_commands_have_the_names_that_the_help_shows(file: str) -> None:
    text = " ".join((ROOT / file).read_text(encoding="utf-8").split())
    assert [name for name in SECOND_NAMES if re.search(rf"volstore {name}\b", text)] == []


def test_wrong_commands_and_options_are_found() -> None:
    assert unknown_in(["operator", "heal"]) == ["heal"]
    assert unknown_in(["operator", "health", "--watch", "--wach"]) == ["--wach"]


def test_each_alert_explains_itself() -> None:
    """The manual lists no alerts, and promises these fields instead."""
    files = [yaml.safe_load(file.read_text()) for file in ROOT.glob("deploy/prometheus/*rules.yaml")]
    alerts = [rule for file in files for group in file["groups"] for rule in group["rules"] if "record" not in rule]
    for rule in alerts:
        assert rule["labels"]["severity"] in ("warning", "critical"), rule["alert"]
        assert rule["annotations"]["summary"], rule["alert"]
        assert rule["annotations"]["action"], rule["alert"]
    assert set(re.findall(r"`(Volstore\w+)`", text_of("setups/alerts"))) <= {rule["alert"] for rule in alerts}
