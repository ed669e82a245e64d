"""As much of `systemctl` as volstore's manual needs, where no systemd runs: it starts a unit as its file says.

Called as `systemctl.py UNITS start|stop|restart|reload|enable NAME`, where UNITS is the folder of the unit files.
"""

import contextlib
import os
import pwd
import re
import shlex
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

STATE = Path("/var/cache")


def main(units: Path, verb: str, name: str) -> str:
    """Do it, and return why it failed, "" if it didn't."""
    if name.endswith(".timer"):
        return "" if (units / name).exists() else f"there is no {name}"
    lines = (units / f"{name}.service").read_text().replace("\\\n", " ").splitlines()
    settings = [line.partition("=") for line in lines]
    service = {key: value for key, _, value in settings if not key.startswith("#")}
    files = [value.removeprefix("-") for key, _, value in settings if key == "EnvironmentFile"]
    running = STATE / f"{name}.pid"
    if verb == "reload":
        command = service["ExecReload"].replace("$MAINPID", running.read_text())
        return subprocess.run(shlex.split(command), capture_output=True, text=True, check=False).stderr
    if verb in ("stop", "restart") and running.exists():
        _end(int(running.read_text()))
        running.unlink()
    if verb == "stop":
        return ""
    return _run(service, files) if service["Type"] == "oneshot" else _start(name, service, files, running)


def _end(process: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, signal.SIGTERM)
        while True:  # until it is gone; it is no child of ours
            os.kill(process, 0)
            time.sleep(0.02)


def _surroundings(service: dict[str, str], files: list[str]) -> dict[str, Any]:
    """The user, the variables (from `files`) and the umask of a unit's processes. It makes its state directories."""
    user = pwd.getpwnam(service["User"])
    for state in (Path("/var/lib", name) for name in service["StateDirectory"].split()):
        state.mkdir(mode=int(service["StateDirectoryMode"], 8), parents=True, exist_ok=True)
        os.chown(state, user.pw_uid, user.pw_gid)
    environment = {"PATH": os.environ["PATH"]}
    for variables in map(Path, files):
        if variables.exists():
            environment |= dict(line.split("=", 1) for line in variables.read_text().splitlines())
    umask = int(service["UMask"], 8)
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": [], "env": environment, "umask": umask}


def _run(service: dict[str, str], files: list[str]) -> str:
    """Run a unit of type oneshot to its end."""
    for step in ("ExecStart", "ExecStartPost"):
        command = re.sub("%(.)", lambda found: {"S": "/var/lib", "%": "%"}[found[1]], service[step])
        command = command.replace("$$", "$")
        # Its output goes to the journal, not to the caller's terminal.
        ended = subprocess.run(shlex.split(command), capture_output=True, check=False, **_surroundings(service, files))
        if ended.returncode:
            return f"{command} ended with {ended.returncode}: {ended.stderr.decode()}"
    return ""


def _start(name: str, service: dict[str, str], files: list[str], running: Path) -> str:
    """Start a unit of type notify, and wait until it is ready."""
    surroundings = _surroundings(service, files)
    surroundings["env"]["NOTIFY_SOCKET"] = f"@{name}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notified, (STATE / f"{name}.log").open("ab") as log:
        notified.bind(f"\0{name}")
        notified.settimeout(0.1)
        process = subprocess.Popen(
            shlex.split(service["ExecStart"]),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
            **surroundings,
        )
        running.write_text(str(process.pid))
        while process.poll() is None:
            with contextlib.suppress(TimeoutError):
                if notified.recv(100) == b"READY=1":
                    return ""
    return f"{name} ended with {process.returncode}:\n{Path(log.name).read_text()}"


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), *[word for word in sys.argv[2:] if word != "--now"]) or 0)
