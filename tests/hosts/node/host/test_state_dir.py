"""Whether a state directory may be used here."""

import os
import signal
from pathlib import Path

import pytest

from volstore.hosts.node.daemon import _lock
from volstore.hosts.node.host.state_dir import StateDirOwner, WrongStateDir, check, load_identity
from volstore.linux.mounts.mountinfo import MountTable

NOTHING = MountTable([])
HERE = StateDirOwner(machine="one", base_dir="/srv/csi")


def test_a_directory_stays_with_its_machine(tmp_path: Path) -> None:
    check(tmp_path, HERE, NOTHING)
    load_identity(tmp_path)
    check(tmp_path, HERE, NOTHING)
    with pytest.raises(WrongStateDir, match="another machine"):
        check(tmp_path, StateDirOwner(machine="two", base_dir="/srv/csi"), NOTHING)
    check(tmp_path, StateDirOwner(machine="", base_dir="/srv/csi"), NOTHING)


def test_the_base_changes_only_while_nothing_is_mounted(tmp_path: Path) -> None:
    check(tmp_path, HERE, NOTHING)
    load_identity(tmp_path)
    (tmp_path / "volumes").mkdir()
    record = tmp_path / "volumes" / "12.json"
    record.touch()
    with pytest.raises(WrongStateDir, match="below /srv/csi"):
        check(tmp_path, StateDirOwner(machine="one", base_dir="/srv/other"), NOTHING)
    record.unlink()
    check(tmp_path, StateDirOwner(machine="one", base_dir="/srv/other"), NOTHING)


def test_a_file_that_cannot_be_read_is_no_leave(tmp_path: Path) -> None:
    check(tmp_path, HERE, NOTHING)
    load_identity(tmp_path)
    (tmp_path / "place.json").write_text("{")
    with pytest.raises(WrongStateDir, match="can't be read"):
        check(tmp_path, HERE, NOTHING)


def test_a_child_that_the_kernel_holds_keeps_no_next_agent_out(tmp_path: Path) -> None:
    """As one that unmounts a dead server's directory when its agent is killed."""
    lock = _lock(tmp_path, "state_dir")
    child = os.fork()
    if child == 0:
        signal.pause()
        os._exit(0)
    try:
        os.close(lock)
        os.close(_lock(tmp_path, "state_dir"))
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
