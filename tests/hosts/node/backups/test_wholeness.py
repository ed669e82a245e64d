"""With the real restic: what a backup must have to be good, what it leaves out, and what comes back after damage."""

import asyncio
import os
import re
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.node.backups.conftest import FOLDER
from tests.hosts.node.backups.helpers import flip_a_byte, largest, refusal
from volstore.hosts.node.backups import placing, process
from volstore.hosts.node.backups.complaints import signs_of_damage
from volstore.hosts.node.backups.repository import Repository
from volstore.hosts.node.backups.restic import FAILED, Output, ResticFailed
from volstore.hosts.node.moments import surveys
from volstore.protocol.backup_jobs import UNRESTORED_LIST, Catalogue, Restore


def files_in(folder):
    return {path for path in folder.rglob("*") if path.is_file()}


def restore_partly(node, id):
    return node.do(Restore, folder=FOLDER, id=id, mount="new", may_be_partial=True)


@pytest.mark.parametrize("part", ["data", "index"])
def test_a_backup_of_which_a_part_has_not_arrived_gets_no_record(node, part):
    before = files_in(node.repository / part)
    (node.volume / "new").write_bytes(os.urandom(100_000))
    node.after_pass = lambda: max(files_in(node.repository / part) - before, key=os.path.getsize).unlink()
    report = node.save(parent=node.first.id)
    assert (bool(report.damage), report.made, len(files_in(node.repository / "snapshots"))) == (True, None, 3)


def test_a_backup_whose_record_has_not_arrived_is_not_reported(node, monkeypatch):
    monkeypatch.setattr(Repository, "add_note", lambda *_: asyncio.sleep(0))
    assert "hasn't arrived" in refusal(node.save)


async def test_an_unreadable_lock_is_no_damage():
    async def run(*_, **__):
        """The real restic tries such a lock for half a minute."""
        raise ResticFailed("", FAILED, Output(complaints=["Fatal: invalid lock file: ciphertext verification failed"]))

    with pytest.raises(ResticFailed, match="remove the files in /target/db/locks"):
        await Repository(SimpleNamespace(repository="/target/db", run=run)).check()


def test_a_write_that_fails_because_the_folder_was_away_is_no_damage():
    pack = f"/target/db/data/00/{'0' * 64}"
    cause = f"rename {pack}-tmp-5 {pack}: no such file or directory"
    assert not signs_of_damage(FAILED, Output(complaints=[f"Save(<data/00>) failed: {cause}", f"Fatal: {cause}"]))


def test_a_restore_names_a_damaged_file_and_brings_the_others(node):
    (node.volume / "sound").write_text("sound")
    made = node.save().made
    flip_a_byte(largest(node.repository / "data"))
    report = restore_partly(node, made.id)
    assert (report.unrestored, bool(report.damage)) == ("1 path(s) are damaged in the backup: '/rows'", True)
    assert {path.name for path in (node.folder / "new").iterdir()} == {"sound", UNRESTORED_LIST}
    assert (node.folder / "new/sound").read_text() == "sound"
    assert (node.folder / "new" / UNRESTORED_LIST).read_text().splitlines()[1:] == ["/rows"]


def test_a_lost_pack_with_many_files_is_still_known_as_damage(node):
    for number in range(150):
        (node.volume / str(number)).write_bytes(os.urandom(4000))
    made = node.save().made
    largest(node.repository / "data").unlink()
    report = restore_partly(node, made.id)
    assert report.unrestored.startswith("150 path(s) are damaged")
    assert (node.folder / "new/rows").read_bytes() == (node.volume / "rows").read_bytes()


def test_a_damaged_record_withholds_no_file(node):
    before = set()
    node.after_pass = lambda: before.update(files_in(node.repository / "data"))
    made = node.save().made
    for pack in files_in(node.repository / "data") - before:
        pack.unlink()
    assert "only its owner and mode" in restore_partly(node, made.id).unrestored
    assert (node.folder / "new/rows").read_bytes() == (node.volume / "rows").read_bytes()


@needs_root
def test_an_attribute_that_the_new_disk_cannot_store_withholds_no_file(node):
    os.setxattr(node.volume / "rows", "user.large", b"x" * 3000)
    made, image, new = node.save().made, node.folder / "image", node.folder / "new"
    new.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-b", "1024", image, "8M"], check=True)
    subprocess.run(["mount", image, new], check=True)
    try:
        report = restore_partly(node, made.id)
        assert (report.unrestored.endswith("can't store: '/rows'"), report.damage) == (True, "")
        assert (new / "rows").read_bytes() == (node.volume / "rows").read_bytes()
    finally:
        subprocess.run(["umount", new], check=True)


def test_restic_and_the_survey_leave_out_the_same_paths(node, monkeypatch):
    (node.folder / "lib[1]").symlink_to(node.folder)
    real, node.volume = node.volume, node.folder / "lib[1]/db1"
    exclude = ("/cache", "*.tmp", "db1", "logs/?", "/sub/*/x")
    kept = {"rows", "sub/cache/f", "cached", "logs/ab", "sub/x", "a.tmp2"}
    left_out = {"cache/deep/f", ".tmp", "sub/b.tmp", "sub/db1/f", "logs/ü", "sub/logs/a", "sub/cache/x"}
    for name in kept | left_out:
        (real / name).parent.mkdir(parents=True, exist_ok=True)
        (real / name).write_text("old")
    commands, run = [], process.run
    monkeypatch.setattr(process, "run", lambda words, *rest, **how: commands.append(words) or run(words, *rest, **how))

    node.restore(node.save(exclude=exclude, bandwidth=5 << 20).made.id)

    assert files_in(node.folder / "new") == {node.folder / "new" / name for name in kept}
    assert {words[1] for words in commands if "--limit-upload=5120" in words} == {"backup", "check"}

    async def is_noticed(names):
        before = await surveys.before_pass(str(real), exclude)
        for name in names:
            (real / name).write_text("newer")
        return (await surveys.after_pass(str(real), before, exclude)).has_changed

    assert not asyncio.run(is_noticed(left_out))
    assert all(asyncio.run(is_noticed([name])) for name in kept)


def test_the_manual_gets_one_file_back(node):
    (node.volume / "config").mkdir()
    (node.volume / "config/app.ini").write_text("wanted")
    manual = (Path(__file__).parents[4] / "docs/setups/backup-targets.md").read_text()
    recipe = re.search(r"To fetch one file.*?```sh\n(.*?)```", manual, re.DOTALL)[1]
    variables = {"TARGET": node.target, "FOLDER": FOLDER, "ID": node.save().made.id[:8], "HOME": str(node.folder)}
    variables |= {**node.secrets, "PATH": os.environ["PATH"]}
    subprocess.run(["sh", "-ec", recipe], env=variables, cwd=node.folder, check=True)
    assert files_in(node.folder / "found") == {node.folder / "found/config/app.ini"}
    assert (node.folder / "found/config/app.ini").read_text() == "wanted"


async def test_a_folder_among_the_volumes_is_noticed(tmp_path):
    (target := tmp_path / "db1/backups").mkdir(parents=True)
    assert not (await placing.with_place(Catalogue(), str(target))).in_storage
    (tmp_path / ".volstore").touch()
    assert await placing.with_place(Catalogue(), str(target)) == Catalogue(is_local=True, in_storage=str(tmp_path))
