"""The agent removes only what is its own."""

from __future__ import annotations

from pathlib import Path

from volstore.node.host import Host
from volstore.node.paths import BASE, Paths


async def test_a_staging_path_that_a_driver_linked_to_the_data_loses_no_directory(tmp_path: Path) -> None:
    empty, staging = tmp_path / "data/pg_tblspc", tmp_path / "staging"
    empty.mkdir(parents=True)
    staging.symlink_to(empty.parent)
    await Host(Paths(BASE)).unmount_tree(str(staging))
    assert empty.is_dir()
