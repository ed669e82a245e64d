"""A command asks only if a person has typed it, which is tried here with real shells on a terminal."""

import os
import pty
import select
import shlex
import shutil
import subprocess
import sys

import pytest

from tests.releases.trees import HERE

PROBE = "from volstore.terminal.questions import is_typed_by_hand as typed; print('asks' + ':', typed())"
COMMAND = shlex.join([sys.executable, "-c", PROBE])


def typed_at_a_shell(line, folder):
    ours, theirs = pty.openpty()
    shell = subprocess.Popen(
        ["setsid", "--ctty", "bash", "--norc", "-i"],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(HERE), "HISTFILE": os.devnull},
    )
    try:
        os.write(ours, f"{line}\n".encode())
        shown = b""
        while b"asks: True" not in shown and b"asks: False" not in shown:
            assert select.select([ours], [], [], 120)[0], shown
            shown += os.read(ours, 4096)
        return b"asks: True" in shown
    finally:
        shell.kill()
        shell.wait()
        os.close(ours)
        os.close(theirs)


@pytest.mark.parametrize(
    ("line", "asks"),
    [
        (COMMAND, True),
        (f"{COMMAND} | cat", True),
        (f"./sudo {COMMAND}", True),
        (f"{COMMAND} < /dev/null", False),
        ("sh script", False),
        ("bash script", False),
        ("./sudo sh script", False),
        ("sh script-with-sudo", False),
        ("sh script-with-timeout", False),
    ],
    ids=lambda value: str(value).replace(COMMAND, "volstore"),
)
def test_only_a_typed_command_asks(tmp_path, line, asks):
    # This stands in for sudo, which stays as the parent of its command.
    (tmp_path / "sudo").write_text(f'#!{shutil.which("sh")}\n"$@"\nexit\n')
    (tmp_path / "sudo").chmod(0o755)
    for name, before in (("script", ""), ("script-with-sudo", "./sudo"), ("script-with-timeout", "timeout 100")):
        (tmp_path / name).write_text(f"{before} {COMMAND}\nexit\n")
    assert typed_at_a_shell(line, tmp_path) == asks
