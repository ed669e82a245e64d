"""Files of encryption keys: who may read them."""

import os
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from volstore.registry.server.config.keys import backup_keys, create_keys, rotate_keys


@pytest.mark.parametrize(
    ("mode", "owner", "told"),
    [(0o400, 0, False), (0o440, 0, False), (0o460, 0, True), (0o444, 0, True), (0o440, 1000, True)],
)
def test_keys_that_others_can_read_are_told(mode: int, owner: int, told: bool, tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root gives files away")
    file = tmp_path / "data.keys"
    create_keys(file)
    os.chown(file, owner, owner)
    file.chmod(mode)
    with capture_logs() as logs:
        backup_keys(file)
    assert [one["event"] for one in logs] == ["keys_readable_by_others"] * told


@pytest.mark.parametrize(("mode", "owner"), [(0o600, 1000), (0o640, 0)])
def test_a_node_can_still_read_keys_that_root_has_rotated(mode: int, owner: int, tmp_path: Path) -> None:
    """Otherwise it goes on with the old key, and fails at its next start."""
    if os.geteuid() != 0:
        pytest.skip("only root gives files away")
    file = tmp_path / "data.keys"
    create_keys(file)
    os.chown(file, owner, 1000)
    file.chmod(mode)
    rotate_keys(file)
    found = file.stat()
    assert (found.st_mode & 0o777, found.st_uid, found.st_gid) == (mode, owner, 1000)
