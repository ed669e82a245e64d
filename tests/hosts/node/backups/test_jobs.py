"""The jobs of backups with the real restic and a folder as the target."""

import asyncio
import json
import os
import re
import shutil
import signal
import stat
import subprocess
from pathlib import Path

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.backups.conftest import FOLDER, PASSWORD, on_small_disk
from tests.hosts.node.backups.helpers import flip_a_byte, largest, refusal
from volstore.hosts.node.backups import process, program, target, top_directory
from volstore.hosts.node.moments.access import Yielded
from volstore.protocol.backup_jobs import Catalogue, Check, Found, Prune, Report, Save, Setup, Source
from volstore.registry.health.backups import problems


def files_of(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@needs_root
def test_a_restore_brings_back_owners_links_holes_and_the_top_directory(node):
    (node.volume / "sub").mkdir(0o2750)
    os.chown(node.volume / "sub", 70, 71)
    os.link(node.volume / "rows", node.volume / "sub/same")
    (node.volume / "link").symlink_to(os.fsdecode(b"not \xff UTF-8"))
    (node.volume / os.fsdecode(b"-odd \xff\n$name")).write_text("odd")
    os.setxattr(node.volume / "rows", "user.note", b"\0\xff")
    os.setxattr(node.volume, "user.top", b"\0\xff")
    with (node.volume / "hole").open("wb") as file:
        file.truncate(64 << 20)
    os.chown(node.volume, 999, 998)
    node.volume.chmod(0o2700)

    made = node.save().made

    assert (made.files, made.size) == (4, (64 << 20) + 600_003)
    node.must_restore(made.id)
    assert (node.folder / f"new-{made.id}/hole").stat().st_blocks < 4096
    # An attempt that was killed leaves files that are cut short or wrong, and the next attempt writes over them.
    flip_a_byte(node.folder / f"new-{made.id}/rows")
    (node.folder / f"new-{made.id}/link").unlink()
    node.must_restore(made.id)


def test_no_unchanged_file_is_read_at_another_path_unless_that_is_forced(node):
    parent = node.save().made.id
    node.volume = node.volume.rename(node.folder / "elsewhere")
    (node.volume / "new").write_text("new")
    for fields in ({"parent": parent}, {"parent": parent, "force": True}, {"parent": "0" * 64}):
        node.save(**fields)
    assert [saved.files_read for saved in node.passes] == [1, 1, 2, 2]


def test_only_a_last_pass_that_kept_its_volume_is_good_and_a_prune_removes_the_others(node):
    def lose_the_volume():
        raise Yielded("the volume is needed elsewhere")

    node.after_pass = lose_the_volume
    assert refusal(node.save) == "ABORTED: the volume is needed elsewhere"
    node.after_pass = lambda: (node.volume / "late").write_text("late")
    report = node.save(pause_seconds=5)
    assert (report.made.id, report.unknown) == (node.passes[-1].snapshot, (node.first,))
    assert node.passes[-1].files_read == 1
    foreign = json.loads(node.restic("backup", "--json", "--quiet", "--tag=good", str(node.volume)))["snapshot_id"]

    known = (node.first.id, report.made.id)
    assert node.do(Prune, folder=FOLDER, known=known, forget=known[:1]) == Report(gone=known[:1])

    left = [one["id"] for one in json.loads(node.restic("snapshots", "--json"))]
    assert (len(left), report.made.id in left, foreign in left) == (3, True, True)
    node.must_restore(report.made.id)


def test_a_prune_spares_a_listed_backup_whose_record_it_does_not_see(node):
    (record,) = (file for file in (node.repository / "snapshots").iterdir() if file.name != node.first.id)
    hidden = record.rename(node.folder / "hidden")
    assert node.do(Prune, folder=FOLDER, known=(node.first.id,), forget=()) == Report(gone=(node.first.id,))
    hidden.rename(record)
    node.must_restore(node.first.id)


def failing_once(node, monkeypatch, words, complaint, code):
    """The first restic with these words does its work, and then fails. Returns the file that lists all calls."""
    calls, wrapper = node.folder / "calls", node.folder / "bin/restic"
    wrapper.parent.mkdir()
    wrapper.write_text(f"""#!/bin/sh
        echo "$*" >> {calls}; {shutil.which("restic")} "$@" || exit
        case "$*" in *{words}*) if mkdir {node.folder}/failed; then echo '{complaint}' >&2; exit {code}; fi; esac
    """)
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{wrapper.parent}:{os.environ['PATH']}")
    return calls


def test_a_run_that_lost_a_file_to_the_service_is_repeated_at_once(node, monkeypatch):
    calls = failing_once(node, monkeypatch, "--tag=data", "xattr.list tmp/f: no such file or directory", 3)
    made = node.save().made
    first, second = (line for line in calls.read_text().splitlines() if "--tag=data" in line)
    assert ("--force" in first, "--parent" in second, made.id in second) == (True, True, False)
    node.must_restore(made.id)


def test_a_run_that_could_not_read_a_file_is_no_backup(node, monkeypatch):
    failing_once(node, monkeypatch, "--tag=data", "read rows: input/output error", 3)
    assert refusal(node.save) == "INTERNAL: restic backup failed: read rows: input/output error"
    assert node.do(Setup, may_create=False).repositories[0].backups == (node.first,)


def test_a_later_restic_that_may_remove_no_snapshot_leaves_the_backups_listed(node, monkeypatch):
    (wrapper := node.folder / "bin/restic").parent.mkdir()
    wrapper.write_text(f"""#!/bin/sh
        if [ "$1" = forget ]; then echo 'failed to remove one or more snapshots' >&2; exit 3; fi
        exec {shutil.which("restic")} "$@"
    """)
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{wrapper.parent}:{os.environ['PATH']}")
    assert node.do(Prune, folder=FOLDER, known=(node.first.id,), forget=(node.first.id,)) == Report()


def test_acls_of_nfs_never_keep_files_from_coming_back(node, monkeypatch):
    monkeypatch.setattr(top_directory, "NFS_ACL", "user.acl")
    os.setxattr(node.volume, "user.acl", b"")
    from_nfs = node.save().made.id
    calls = failing_once(node, monkeypatch, "--verify", "xattr.LSet rows system.nfs4_acl: invalid argument", 1)
    node.must_restore(from_nfs)
    node.restore(node.first.id)
    restores = [line for line in calls.read_text().splitlines() if line.startswith("restore")]
    assert ["--exclude-xattr=system.nfs4_*" in line for line in restores] == [False, True, True]


def test_a_restore_writes_over_its_own_earlier_attempt_and_over_nothing_else(node, monkeypatch):
    (old := node.folder / "old").mkdir()
    (old / "rows").write_text("precious")
    assert refusal(node.restore, node.first.id, "old").startswith("FAILED_PRECONDITION: the new volume old has files")
    assert files_of(old) == {old / "rows": b"precious"}

    failing_once(node, monkeypatch, "--verify", "connection reset", 1)
    assert "connection reset" in refusal(node.must_restore, node.first.id)
    shutil.rmtree(node.folder / "home")  # The next attempt runs on another node.
    node.must_restore(node.first.id)


def test_an_empty_volume_has_a_backup_that_comes_back_empty(node):
    (node.volume / "rows").unlink()
    made = node.save(parent=node.first.id).made
    assert (made.files, made.size) == (0, 0)
    node.must_restore(made.id)


def test_a_volume_that_has_only_a_socket_has_an_empty_backup(node):
    (node.volume / "rows").unlink()
    os.mknod(node.volume / "mysql.sock", stat.S_IFSOCK)
    assert node.save().made.files == 0


def test_the_manual_enters_a_repository_into_a_new_catalogue(node):
    shutil.rmtree(node.place / "volstore")
    assert node.do(Setup, may_create=True) == Catalogue(created=True)
    manual = (Path(__file__).parents[4] / "docs/setups/backup-targets.md").read_text()
    (line,) = (line for line in manual.splitlines() if "--stdin" in line)
    variables = {**node.secrets, "PATH": os.environ["PATH"], "TARGET": node.target, "FOLDER": FOLDER}
    subprocess.run(line, shell=True, env=variables | {"HOME": str(node.folder)}, check=True, capture_output=True)
    assert node.do(Setup, may_create=False).repositories == (Found(folder=FOLDER, volume="db1", backups=(node.first,)),)


def test_a_new_cluster_finds_the_backups_of_its_namespace_page_by_page(node, monkeypatch):
    source = Source(volume="a b,c=d/ü%20", volume_class="007", capacity=1 << 40, backup_pause="10s")
    odd = node.save(folder="odd-1", source=source, may_create=True).made
    shutil.copytree(node.repository, node.place / "other-2")
    node.save(folder="other-2", namespace="other")
    monkeypatch.setattr(target, "PAGE", 2)

    pages = [node.do(Setup, may_create=False, after=after) for after in ("", FOLDER)]

    found = Found(folder=FOLDER, volume="db1", backups=(node.first,))
    assert pages[0] == Catalogue(repositories=(found,), more=True, other_namespaces=("other",))
    assert pages[1].repositories == (Found(folder="odd-1", volume=source.volume, backups=(odd,)),)
    assert not pages[1].more


def test_a_wrong_target_or_password_is_refused_and_changes_nothing(node, monkeypatch):
    before, empty = files_of(node.place), node.folder / "not-mounted"
    empty.mkdir()
    save = {"may_create": True, "folder": "db2-0b"}
    assert "No such file or directory. It must exist" in refusal(node.do, Setup, target=f"{empty}/x", may_create=True)
    assert "is no backup target" in refusal(node.do, Setup, target=str(empty), may_create=False)
    assert "Is it mounted on this node?" in refusal(node.save, target=str(empty), **save)
    assert "Is it mounted on this node?" in refusal(node.do, Check, target=str(empty), folder=FOLDER)
    assert "a target is s3:" in refusal(node.save, target="rclone:x:y", **save)
    node.secrets = {"RESTIC_PASSWORD": "another"}
    for text in (refusal(node.do, Setup, may_create=True), refusal(node.save, **save), refusal(node.restore, "0")):
        assert text.startswith("FAILED_PRECONDITION: on node a: wrong password")
    node.secrets = {"RESTIC_PASSWORD_COMMAND": "true"}
    assert "may set only" in refusal(node.save, **save)
    node.secrets = {"RESTIC_PASSWORD": PASSWORD}
    monkeypatch.setenv("PATH", str(empty))
    assert "AWS_ACCESS_KEY_ID" in refusal(node.do, Setup, target="s3:http://127.0.0.1:1/bucket", may_create=True)
    assert refusal(node.save, **save).endswith(f"on node a, restic isn't installed; {program.HOW_TO_GET}")
    assert (files_of(node.place), list(empty.iterdir())) == (before, [])


def test_a_repository_that_is_gone_is_never_made_again(node):
    shutil.rmtree(node.repository)
    gone = f"the repository {node.repository} is gone"
    assert [node.save(may_create=True).damage, node.restore(node.first.id).damage] == [gone, gone]
    assert node.do(Setup, may_create=False).repositories == (Found(folder=FOLDER, volume="db1", damage=gone),)
    assert not node.repository.exists()


@pytest.mark.parametrize("harm", [flip_a_byte, os.unlink])
@pytest.mark.parametrize("part", ["data", "index", "snapshots"])
def test_a_check_and_a_restore_report_damage(node, part, harm):
    harm(largest(node.repository / part))
    checked = node.do(Check, folder=FOLDER, known=(node.first.id,))
    assert checked.gone if part == "snapshots" else checked.damage
    assert node.restore(node.first.id).damage


@pytest.mark.parametrize("part", ["config", "keys", "index", "trees"])
def test_a_backup_that_meets_damage_reports_it_and_is_not_made(node, part):
    packs = [path for path in (node.repository / "data").rglob("*") if path.is_file()]
    files = {"config": [node.repository / part], "trees": set(packs) - {largest(node.repository / "data")}}
    for file in files.get(part) or (node.repository / part).iterdir():
        file.chmod(0o600)
        file.write_bytes(bytes(file.stat().st_size))
    report = node.save(parent=node.first.id)
    assert (bool(report.damage), report.made) == (True, None)


def test_a_sound_repository_passes_its_check(node):
    assert node.do(Check, folder=FOLDER, known=(node.first.id,), subset="3/8") == Report()


def test_a_live_lock_stays_and_a_dead_one_goes(node):
    locks = node.repository / "locks"
    with subprocess.Popen(**node.by_hand("backup", "--stdin"), stdin=subprocess.PIPE) as other:
        try:
            until(lambda: any(len(lock.name) == 64 for lock in locks.iterdir()), "the other restic has its lock")
            text = refusal(node.do, Prune, folder=FOLDER, forget=(node.first.id,))
            assert f"is locked by PID {other.pid} on " in text
            assert "its lock stays until" in text
            node.must_restore(node.first.id)
        finally:
            other.send_signal(signal.SIGKILL)
    assert node.do(Prune, folder=FOLDER, known=(node.first.id,), forget=()) == Report()
    assert list(locks.iterdir()) == []


@needs_root
def test_the_lock_of_a_backup_whose_host_has_died_holds_up_no_backup_and_no_restore(node):
    holding, locks = node.by_hand("backup", "--stdin"), node.repository / "locks"
    holding["args"][:0] = ["unshare", "--uts", "sh", "-ec", 'hostname dead-host; exec "$@"', "-"]
    with subprocess.Popen(**holding, stdin=subprocess.PIPE) as other:
        try:
            until(lambda: any(len(lock.name) == 64 for lock in locks.iterdir()), "the other host has its lock")
        finally:
            other.kill()
    node.must_restore(node.save().made.id)
    text = refusal(node.do, Prune, folder=FOLDER, forget=(node.first.id,))
    assert "on dead-host. If that restic has died, its lock stays until" in text


def test_a_program_that_has_the_process_id_of_an_old_lock_gets_no_signal(node, monkeypatch):
    """The holder runs under another name here, so it looks like a program that got its ID after a reboot."""
    (node.folder / "service").symlink_to(shutil.which("restic"))
    holding = node.by_hand("backup", "--stdin") | {"executable": node.folder / "service"}
    with subprocess.Popen(**holding, stdin=subprocess.PIPE) as other:
        try:
            until(lambda: any(len(lock.name) == 64 for lock in (node.repository / "locks").iterdir()), "it has a lock")
            calls = failing_once(node, monkeypatch, "unlock", "it has sent SIGHUP", 1)
            assert node.save().made
            assert "cat lock" in calls.read_text()
        finally:
            other.kill()


@needs_root
def test_a_full_target_makes_no_backup_and_still_gives_the_old_ones(node):
    with on_small_disk(node, "1m") as fill:
        (node.volume / "large").write_bytes(os.urandom(2 << 20))
        text = refusal(node.save)
        assert text.startswith("FAILED_PRECONDITION: the backup target is full. Give the target more room, or")
        (node.volume / "large").unlink()
        fill()
        assert node.do(Setup, may_create=False).repositories[0].backups == (node.first,)
        node.must_restore(node.first.id)


@needs_root
def test_a_backup_is_deleted_from_a_folder_that_has_no_byte_free(node):
    with on_small_disk(node, "2m") as fill:
        (node.volume / "rows").write_bytes(os.urandom(300_000))
        old, new = node.first.id, node.save().made.id
        fill()
        assert node.do(Prune, folder=FOLDER, known=(old, new), forget=(old,)) == Report(gone=(old,))
        assert shutil.disk_usage(node.place).free > 200_000

        (node.place / "volstore/reserve").unlink()  # The prune has made the reserve again.
        fill()
        report = node.do(Prune, folder=FOLDER, known=(new,), forget=(new,))
        assert (report.gone, "needs a few MiB of room" in report.refusal) == ((), True)
        node.must_restore(new)


@needs_root
def test_a_backup_that_fills_the_target_gives_the_room_back(node):
    with on_small_disk(node, "30m"):
        # restic uploads a pack of 16 MiB as soon as it is full, so the first fits, and a later one doesn't.
        (node.volume / "large").write_bytes(os.urandom(80 << 20))
        assert "the backup target is full" in refusal(node.save, known=(node.first.id,))
        assert shutil.disk_usage(node.place).used < 2 << 20
        (node.volume / "large").unlink()
        node.must_restore(node.first.id)


@needs_root
def test_a_full_disk_of_the_host_is_not_taken_for_a_full_target(node):
    (node.volume / "large").write_bytes(os.urandom(2 << 20))
    (node.folder / "home").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512k", "tmpfs", node.folder / "home"], check=True)
    try:
        assert "has no room for restic's temporary files" in refusal(node.save)
    finally:
        subprocess.run(["umount", node.folder / "home"], check=True)


@needs_root
def test_a_disk_that_is_too_small_is_no_damage(node):
    (new := node.folder / "new").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", new], check=True)
    try:
        text = refusal(node.restore, node.first.id)
        assert (text.startswith("FAILED_PRECONDITION"), "no space left" in text) == (True, True)
    finally:
        subprocess.run(["umount", new], check=True)


async def test_two_jobs_never_run_restic_at_once(node, monkeypatch):
    running, counts, run = set(), [], process.run

    async def counted(*arguments, **options):
        running.add(asyncio.current_task())
        counts.append(len(running))
        try:
            return await run(*arguments, **options)
        finally:
            running.remove(asyncio.current_task())

    monkeypatch.setattr(process, "run", counted)
    save = node.attempt(Save, folder=FOLDER, source=Source(volume="db1"), definition={})
    await asyncio.gather(save, node.attempt(Check, folder=FOLDER))
    assert set(counts) == {1}


def test_a_backup_that_was_repaired_and_rewritten_outlasts_a_prune_and_restores(node):
    (node.volume / "small").write_text("whole")
    made, pack = node.save().made, largest(node.repository / "data")
    flip_a_byte(pack)
    subprocess.run(**node.by_hand("repair", "packs", pack.name), cwd=node.folder, capture_output=True, check=True)
    node.restic("repair", "snapshots", "--forget")
    node.restic("rewrite", "--forget", "--exclude=rows", "--exclude=*.json")  # This also empties the records.
    known = node.first.id, made.id
    assert node.do(Prune, folder=FOLDER, known=known, forget=known[:1]) == Report(gone=known[:1], repaired=known[1:])
    assert (node.restore(made.id), (node.folder / "new/small").read_text()) == (Report(), "whole")


def test_the_repair_that_health_advises_mends_a_repository_that_has_lost_a_pack(node):
    largest(node.repository / "data").unlink()
    advice = problems._repair("PLACE", node.do(Check, folder=FOLDER).damage)
    for words in re.findall("`restic -r PLACE (.*?)`", advice):
        subprocess.run(**node.by_hand(*words.split()), capture_output=True, check=words.startswith("repair"))
    assert node.do(Check, folder=FOLDER, known=(node.first.id,)) == Report(repaired=(node.first.id,))


def test_the_repair_that_health_advises_mends_a_repository_with_an_unreadable_snapshot(node):
    file = node.repository / "snapshots" / node.first.id
    file.unlink()
    file.write_bytes(b"")
    advice = problems._repair("PLACE", node.do(Check, folder=FOLDER).damage)
    (words,) = re.findall('because of "(.*?)", first delete that file from the folder snapshots', advice)
    said = subprocess.run(**node.by_hand("check"), capture_output=True, text=True, check=False).stderr
    (id,) = re.findall(f"failed to load snapshot (.*?):.*{words}", said)
    next((node.repository / "snapshots").glob(f"{id}*")).unlink()
    assert node.do(Check, folder=FOLDER, known=(node.first.id,)) == Report(gone=(node.first.id,))
