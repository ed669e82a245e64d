"""A server learns from the files of its host's timer whether backups are stored."""

import os

from volstore.registry.server import last_backup


def test_the_newest_whole_file_counts_unless_the_timer_is_masked(tmp_path, monkeypatch):
    data, folder, timer = tmp_path / "volstore/data", tmp_path / "volstore-backups", tmp_path / "timer"
    monkeypatch.setattr(last_backup, "_TIMER", timer)
    assert last_backup.of_timer(data) is None
    folder.mkdir()
    assert last_backup.of_timer(data) == 0
    for name, date in {"volstore-1.snap": 10, "volstore-2.snap": 20, ".volstore-3.snap.1f.new": 30}.items():
        (folder / name).touch()
        os.utime(folder / name, (date, date))
    assert last_backup.of_timer(data) == 20
    timer.symlink_to("/dev/null")
    assert last_backup.of_timer(data) is None
