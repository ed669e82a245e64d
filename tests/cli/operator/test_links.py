"""The command line doesn't write through a link that somebody laid in a file's place."""

from pathlib import Path

import pytest

from volstore.cli.operator import init
from volstore.cli.repository import export
from volstore.terminal.output import Failed


def test_an_export_replaces_the_link(tmp_path: Path) -> None:
    (tmp_path / "default").mkdir()
    (tmp_path / "default/v.json").symlink_to(tmp_path / "victim")
    file = export._write(tmp_path, "volume", {"Namespace": "default", "ID": "v"}, True, private=False)
    assert '"v"' in file.read_text()
    assert not (tmp_path / "victim").exists()


def test_init_refuses_a_link_to_nothing(tmp_path: Path) -> None:
    (tmp_path / "s1.toml").symlink_to(tmp_path / "victim")
    with pytest.raises(Failed, match="exists"):
        init._write({tmp_path / "s1.toml": ""})
    assert not (tmp_path / "victim").exists()
