"""A repeated install finishes a whole copy, also if a power cut has taken the originals, as it does under --rm."""

import shutil
from contextlib import nullcontext
from pathlib import PurePosixPath
from types import SimpleNamespace
from unittest import mock

import pytest

from volstore.cli.attachments import present_data
from volstore.hosts.layout import copying
from volstore.hosts.layout.former import Transfer
from volstore.hosts.layout.rules import Layout


def test_a_whole_copy_is_finished_without_its_originals(tmp_path, monkeypatch):
    (old := tmp_path / "old").mkdir()
    (old / "rows").write_text("1")
    (top := tmp_path / "db").mkdir()
    monkeypatch.setattr(copying, "sync_file_system", lambda path: None)
    monkeypatch.setattr(present_data, "NOTES", tmp_path / "notes")
    monkeypatch.setattr(present_data, "_held", lambda *_: nullcontext(str(top)))

    def install(*transfers):
        paths = {"db": str(top)}
        application = present_data.Application(
            SimpleNamespace(paths=paths), Layout("docker", paths, []), "db", None, is_new=True
        )
        with mock.patch.object(application, "_transfers", return_value=list(transfers)):
            return application.bring(tmp_path, yes=True, is_serving=False)

    with mock.patch.object(copying, "_move", side_effect=SystemExit), pytest.raises(SystemExit):
        install(Transfer("db", PurePosixPath("data"), str(old)))
    shutil.rmtree(old)

    assert install()
    assert {str(file.relative_to(top)) for file in top.rglob("*")} == {"data", "data/rows"}
    assert not install()
