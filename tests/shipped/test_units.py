"""The shipped units of systemd are valid, and give each program only the rights that it needs."""

import ast
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from volstore import shipped
from volstore.common.host_paths import DEFAULT_SOCKET

DEPLOY = Path(__file__).parents[2] / "deploy"
UNITS = sorted((DEPLOY / "systemd").iterdir())
_INSTALLED = r"Exec[A-Z]\w+=|#!/|RUN\+?="
"""A unit, a script and a rule of udev have one of these."""


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_systemd_takes_every_unit(path: Path, tmp_path: Path) -> None:
    analyze = shutil.which("systemd-analyze")
    if analyze is None:
        pytest.skip("there is no systemd-analyze")
    # All units together, as timers name services; with a program that exists here.
    for unit in UNITS:
        text = unit.read_text().replace("/opt/volstore/bin/volstore", "/bin/true")
        (tmp_path / unit.name).write_text(text)
    verified = subprocess.run(
        [analyze, "verify", "--recursive-errors=no", "--man=no", str(tmp_path / path.name)],
        capture_output=True,
        text=True,
        check=False,
    )
    ours = [line for line in verified.stderr.splitlines() if "volstore" in line]
    assert ours == []
    assert verified.returncode == 0, verified.stderr


def test_nothing_that_is_installed_names_a_python_module() -> None:
    """Such a file outlasts its release, and the module could never move. The code writes further units, drop-ins and
    scripts, so its texts count too. Only a drill's files are exempt, because they end with the drill."""
    texts = [file.text for file in shipped.files()]
    texts += [script.read_text() for script in (DEPLOY / "packages/debian").iterdir()]
    source = DEPLOY.parent / "volstore"
    for file in set(source.rglob("*.py")) - set(source.glob("drill/**/*.py")):
        if re.search(_INSTALLED, code := file.read_text()):
            written = (node for node in ast.walk(ast.parse(code)) if isinstance(node, ast.Constant | ast.JoinedStr))
            texts += [text for text in map(ast.unparse, written) if re.search(_INSTALLED, text)]
    assert {
        text for text in texts if re.search(r"bin/python |sys\.executable|-\w*m (volstore|cluster)\b", text)
    } == set()


def test_a_copy_of_the_folder_has_every_unit_that_its_units_want(tmp_path: Path) -> None:
    """An installation by hand copies deploy/ to a machine that has no checkout."""
    copy = shutil.copytree(DEPLOY / "systemd", tmp_path / "deploy/systemd", symlinks=True)
    units = {unit.name: unit.read_text() for unit in copy.iterdir()}
    wanted = " ".join(re.findall(r"^(?:Wants|Requires)=(.+)$", "".join(units.values()), re.MULTILINE)).split()
    assert "volstore-disks.service" in wanted
    assert {name for name in wanted if name.startswith("volstore")} <= set(units)


def test_the_unit_is_told_when_the_node_is_ready_and_hardened() -> None:
    text = (DEPLOY / "systemd/volstore.service").read_text()
    for line in ("Type=notify", "NoNewPrivileges=yes", "ProtectSystem=strict", "UMask=0077", "Restart=on-failure"):
        assert line in text.splitlines()


_FORBIDDEN_CALLS = {
    "os.nice(": "setpriority",
    "os.setpriority(": "setpriority",
    "os.sched_setaffinity(": "sched_setaffinity",
    "os.sched_setscheduler(": "sched_setscheduler",
    "os.chown(": "chown",
    "os.fchown(": "fchown",
}
"""Functions whose system calls are in systemd's @resources or @privileged."""


def test_the_servers_unit_allows_the_system_calls_that_the_server_makes() -> None:
    """Otherwise they fail only where the unit runs the server."""
    packages = ("cluster", "volstore/registry")
    sources = "".join(file.read_text() for package in packages for file in (DEPLOY.parent / package).rglob("*.py"))
    unit = (DEPLOY / "systemd/volstore.service").read_text()
    after = unit.rpartition("SystemCallFilter=~")[2]
    allowed = {call for line in re.findall(r"^SystemCallFilter=(.+)$", after, re.MULTILINE) for call in line.split()}
    assert allowed == {call for function, call in _FORBIDDEN_CALLS.items() if function in sources}


def test_the_servers_unit_lets_it_write_the_audit_log_of_the_guide() -> None:
    (folder,) = re.findall(r'audit_file = "/var/log/(\w+)/', (DEPLOY.parent / "docs/setups/security.md").read_text())
    assert f"LogsDirectory={folder}" in (DEPLOY / "systemd/volstore.service").read_text().splitlines()


def test_a_server_gets_no_root_from_a_node_agent_on_its_machine() -> None:
    server, node = ((DEPLOY / "systemd" / f"{name}.service").read_text() for name in ("volstore", "volstore-node"))
    (configuration,) = re.findall(r"--config (\S+)", node)
    assert f"ReadOnlyPaths={Path(configuration).parent}" in server.splitlines()
    assert f"TemporaryFileSystem={DEFAULT_SOCKET.parent}:ro" in server.splitlines()


def test_no_unit_owns_what_another_users_unit_keeps() -> None:
    """systemd gives a state directory, with all that is in it, to the unit's user: mounted volumes, too."""
    units = [(DEPLOY / "systemd" / f"{name}.service").read_text() for name in ("volstore", "volstore-node")]
    servers, (node,) = (re.findall(r"^StateDirectory=(.+)$", unit, re.MULTILINE)[0].split() for unit in units)
    for server in servers:
        assert not Path(server).is_relative_to(node)
        assert not Path(node).is_relative_to(server)


def test_the_usual_vpns_stop_after_the_volumes_have_left() -> None:
    def after(unit: str) -> list[str]:
        return " ".join(re.findall(r"^After=(.+)$", (DEPLOY / "systemd" / unit).read_text(), re.MULTILINE)).split()

    assert {"wg-quick@copies.service", "tailscaled.service"} <= set(after("volstore-node.service"))
    assert "volstore-node.service" in after("volstore-holds.service")
