import errno
import os
from pathlib import Path

import pytest

from volstore.common import paths

QUESTIONS = (paths.exists, paths.is_dir, paths.is_file)


def test_what_is_at_a_path(tmp_path):
    (file := tmp_path / "file").touch()
    assert [[ask(path) for ask in QUESTIONS] for path in (tmp_path, file, file / "below", tmp_path / "none")] == [
        [True, True, False],
        [True, False, True],
        [False, False, False],
        [False, False, False],
    ]


@pytest.mark.parametrize("ask", QUESTIONS)
def test_an_error_is_not_taken_for_nothing(tmp_path, monkeypatch, ask):
    def fail(path, **options):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    with monkeypatch.context() as patch, pytest.raises(OSError, match="Input/output"):  # noqa: PT012
        patch.setattr(Path, "stat", fail)
        ask(tmp_path)
