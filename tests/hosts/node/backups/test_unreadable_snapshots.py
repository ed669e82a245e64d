"""With the real restic: an unreadable snapshot blocks no other backup, whether restic skips it or fails at it."""

import os
import shutil
import sys

import pytest

from volstore.hosts.node.backups import repository
from volstore.protocol.backup_jobs import Check, Report, Setup

_STRICT = """#!{python}
# restic as its main branch was after 0.19.1: `snapshots` prints no list, and fails at the first unreadable snapshot.
import json, os, re, subprocess, sys
if sys.argv[1] != "snapshots":
    os.execv({restic!r}, [{restic!r}, *sys.argv[1:]])
done = subprocess.run([{restic!r}, *sys.argv[1:]], capture_output=True, text=True)
if failure := re.search("failed to load snapshot .*", done.stderr):
    sys.exit(json.dumps({{"message_type": "exit_error", "code": 1, "message": failure[0]}}))
sys.stdout.write(done.stdout)
sys.stderr.write(done.stderr)
sys.exit(done.returncode)
"""


@pytest.fixture(params=["skips", "fails"])
def restic(request, node, tmp_path, monkeypatch):
    if request.param == "fails":
        (wrapper := tmp_path / "bin/restic").parent.mkdir()
        wrapper.write_text(_STRICT.format(python=sys.executable, restic=shutil.which("restic")))
        wrapper.chmod(0o755)
        monkeypatch.setenv("PATH", f"{wrapper.parent}:{os.environ['PATH']}")


def test_unreadable_snapshots_block_neither_a_restore_nor_the_report_of_their_damage(node, restic, monkeypatch):
    monkeypatch.setattr(repository, "_IDS_AT_ONCE", 2)
    first, second = (node.repository / "snapshots").iterdir()
    (node.volume / "rows").write_text("newer")
    newer = node.save(parent=node.first.id).made
    for file, content in ((first, b""), (second, bytes(300))):
        file.unlink()
        file.write_bytes(content)
    node.must_restore(newer.id)
    report = node.do(Check, folder=node.repository.name, known=(node.first.id, newer.id))
    assert report == Report(gone=(node.first.id,), damage=report.damage)
    assert "snapshot" in report.damage


def test_a_reading_says_that_a_backup_may_be_missing_from_its_list(node, restic):
    """After a total loss, nothing else tells the owner that the backup which is restored isn't the newest."""
    older = set((node.repository / "snapshots").iterdir())
    (node.volume / "rows").write_text("newer")
    newer = node.save(parent=node.first.id).made
    file = max(set((node.repository / "snapshots").iterdir()) - older, key=lambda file: file.stat().st_mtime_ns)
    whole = file.read_bytes()
    file.unlink()
    file.write_bytes(b"")
    shutil.rmtree(node.folder / "home")  # A new cluster has no cache.
    (found,) = node.do(Setup, may_create=False).repositories
    assert found.backups == (node.first,)
    assert "even the newest" in found.damage
    assert node.restore(node.first.id) == Report()
    file.write_bytes(whole)
    (found,) = node.do(Setup, may_create=False).repositories
    assert (found.backups, found.damage) == ((node.first, newer), "")
