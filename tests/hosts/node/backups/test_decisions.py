"""Which snapshots count as backups, what a prune removes, and what a backup's record says. restic isn't needed."""

import contextlib
import os
import socket
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest
from msgspec.structs import replace

from volstore.hosts.node.backups import batches, jobs, top_directory
from volstore.hosts.node.backups.listing import DATA_TAG, RECORD_TAG, Listing, Record, Snapshot, tags_of
from volstore.hosts.node.backups.repository import Damaged, Repository
from volstore.hosts.node.backups.restic import FAILED, INCOMPLETE, NO_REPOSITORY, Output, ResticFailed
from volstore.hosts.node.backups.target import Entry, Target
from volstore.hosts.node.backups.top_directory import TopDirectory
from volstore.hosts.node.lifecycle.jobs import JobFailed
from volstore.hosts.node.moments.access import Yielded
from volstore.hosts.node.moments.passes import PAUSED, SNAPSHOT, UNCHANGED, Pass, Reading
from volstore.protocol.backup_jobs import (
    CHECK,
    GIVEN,
    UNRESTORED_LIST,
    Backup,
    Check,
    Owner,
    Prune,
    Report,
    Restore,
    Save,
    Source,
    reported,
)

A, B, C, NEW = (letter * 64 for letter in "abce")
NOW, DAY = datetime(2020, 1, 1, tzinfo=UTC), 1440
WHERE = {"target": "rest:unused", "namespace": "default", "folder": "db-0a"}
JOB, TOP = SimpleNamespace(id="job", progress=None), TopDirectory(0, 0, "755")
FULL = "no space left on device"
ROTTEN, REFUSED, WENT_ON = "ciphertext verification failed", "Load(<data/0a>) failed: 403", "There were 2 errors"


def backup(id, **changes):
    return replace(Backup(id=id, time=5, source=Source(volume="db"), size=7, files=2, consistent=True), **changes)


def snapshot(id, *tags, minutes=DAY):
    return Snapshot(id, NOW - timedelta(minutes=minutes), tags)


def data(id, **age):
    return snapshot(id, DATA_TAG, "batch=1", **age)


def record(id, **age):
    return snapshot(f"record-{id[0]}", RECORD_TAG, *tags_of(backup(id)), "batch=1", **age)


def test_a_good_backup_has_both_its_data_and_its_record():
    listing = Listing([record(A, minutes=1), data(A), data(B), record(B), data(C), record(NEW)])
    assert list(listing.good.items()) == [(B, backup(B)), (A, backup(A))]
    assert {id: pair.record.id for id, pair in listing.pairs.items()} == {A: "record-a", B: "record-b"}


@pytest.mark.parametrize("consistent", [True, False])
def test_a_record_says_the_same_when_it_is_read_back(consistent):
    made = backup(A, consistent=consistent, files=0, source=Source(volume="a,b=c.%41", capacity=9))
    tags = ",".join(tags_of(made)).split(",")  # restic splits tags at commas.
    assert Listing([data(A), snapshot("record", RECORD_TAG, *tags)]).good == {A: made}
    assert Listing([data(A), snapshot("no record", *tags)]).good == {}


def changed(one, id, *tags, tree="other"):
    return replace(one, id=id, original=one.id, tags=(*one.tags, *tags), tree=tree)


def test_only_what_a_record_names_is_a_leftover():
    of_people = snapshot("by hand", DATA_TAG), snapshot("same tag", RECORD_TAG, "size=large"), changed(data(B), "kept")
    unproven = snapshot("lost its record", DATA_TAG, "batch=2"), record(C, minutes=2 * DAY)
    snapshots = data(A), record(A), data(B), *of_people, *unproven
    assert Listing(snapshots).leftovers() == [B]
    assert Listing(snapshots, is_complete=False).leftovers() == []


@pytest.mark.parametrize("has_tree", [True, False])
@pytest.mark.parametrize(
    ("versions", "is_copy", "chosen", "is_repaired"),
    [
        ([changed(data(A), "copy", tree="saved")], True, "copy", False),
        ([changed(data(A), "mended")], False, "mended", True),
        ([changed(changed(data(A), "once"), "twice"), changed(data(B, minutes=DAY + 1), "pass")], True, "twice", True),
        ([data(A), changed(data(A), "beside", "repaired")], False, "beside", True),
        ([data(A), changed(data(A), "beside", "rewrite")], False, A, False),
    ],
)
def test_a_backup_outlasts_the_change_of_its_snapshots(versions, is_copy, chosen, is_repaired, has_tree):
    note = replace(record(A), tags=record(A).tags + ("tree=saved",) * has_tree)
    note = changed(note, "copied") if is_copy else note
    listing = Listing([*versions, note])
    assert (listing.pairs, listing.leftovers()) == ({A: (backup(A), note, listing.snapshots[chosen], is_repaired)}, [])
    assert listing.parent(A) == ("" if is_repaired else chosen)
    assert set(listing.parts([A])) - {A} == {note.id, chosen} - {A}


@pytest.mark.parametrize("tags", [(), ("repaired",)])
def test_a_copied_repair_does_not_pass_for_the_whole_copy_at_a_second_site(tags):
    copies = changed(data(A), "mended", *tags), changed(data(A), "whole", tree="saved")
    pair = Listing([*copies, changed(record(A), "record", "tree=saved")]).pairs[A]
    assert (pair.data.id, pair.is_repaired) == ("whole", False)
    assert Listing([*copies, changed(record(A), "of version 0.4.0")]).repaired() == (A,)


def test_a_backup_that_was_copied_in_from_another_repository_is_not_taken_for_the_volumes():
    copied = changed(data(B), "data"), changed(record(B), "record", "folder=web-0b")
    assert list(Listing([data(A), record(A), *copied], folder="db-0a").good) == [A]
    assert list(Listing(copied, folder="renamed").good) == [B]


def test_a_record_without_its_data_does_not_take_the_repaired_data_of_another_backup():
    assert list(Listing([record(A), record(B), changed(data(B), "mended")]).good) == [B]
    assert not Listing([record(A), changed(snapshot(C, DATA_TAG, "batch=2"), "mended")]).good


@pytest.mark.parametrize("tag", ["repaired", "rewrite"])
def test_a_changed_backup_stays_listed_beside_the_others_and_only_it_is_marked(tag):
    listing = Listing(
        [data(A), record(A), changed(data(B), "data", tag), changed(record(B), "record", "folder=db-0a")],
        folder="db-0a",
    )
    assert (list(listing.good), listing.repaired()) == ([A, B], (B,))


class Site:
    """Stands in for restic, its target, and the volume. The backups A and B are good, and C is a leftover."""

    repository = place = WHERE["target"]

    def __init__(self, folder):
        self.snapshots, self.commands = [data(A), record(A), data(B), record(B), data(C)], []
        self.failures, self.warnings, self.is_append_only = {}, [], False
        self.reading, self.forces, self.folder = Reading(None, UNCHANGED), [False], folder
        self.failed_files, self.unseen, self.locks = {}, "", []
        self.home = folder / "home"
        self.jobs = jobs.BackupJobs(self, folder, "a")

    async def run(self, verb, *arguments, **how):
        self.commands.append((verb, *arguments))
        if verb in self.failures:
            code, *complaints = self.failures[verb]
            raise ResticFailed(complaints[0], code, Output(complaints=complaints, failed_files=self.failed_files))
        if verb == "forget" and not self.is_append_only:
            self.snapshots = [one for one in self.snapshots if one.id not in arguments]
        if verb == "backup":
            tags = ",".join(word.removeprefix("--tag=") for word in arguments if word.startswith("--tag=")).split(",")
            self.snapshots.append(made := snapshot(NEW if DATA_TAG in tags else "record-e", *tags))
            counts = {"total_bytes_processed": 7, "total_files_processed": 2, "files_new": 0, "files_changed": 0}
            return Output(summary={"snapshot_id": made.id, **counts})
        seen = [one for one in self.snapshots if one.id != self.unseen]
        shown = {"snapshots": [seen], "dump": [Record(backup(A), TOP, {})], "list": self.locks, "cat": self.locks}.get(
            verb, []
        )
        return Output(lines=[msgspec.json.encode(one).decode() for one in shown], complaints=self.warnings)

    def words(self, lines):
        return " ".join(lines)

    def ran(self, verb):
        return [command[1:] for command in self.commands if command[0] == verb]

    async def open(self, folder, needed=""):
        return Repository(self), await Repository(self).look(needed=needed)

    async def open_for_backup(self, entry, *, may_create):
        assert not may_create
        return *await self.open(entry.folder), None

    async def read(self, namespace, volume, one_pass, *, pause_seconds, exclude):
        result = None
        for force in self.forces:
            result = await one_pass(Pass("/volume", result, force))
        if self.reading is None:
            raise Yielded
        return Reading(**vars(self.reading) | {"result": result})

    @contextlib.asynccontextmanager
    async def held(self, namespace, volume):
        yield str(self.folder)

    def save(self, **fields):
        return self.jobs._save(JOB, self, Save(**WHERE, source=Source(volume="db"), definition={}, **fields))

    def prune(self, *ids, known=(A, B)):
        return jobs._prune(JOB, self, Prune(**WHERE, forget=ids, known=known))

    def restore(self, id, **fields):
        return self.jobs._restore(JOB, self, Restore(**WHERE, id=id, mount="new", **fields))


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(top_directory, "read", AsyncMock(return_value=TOP))
    monkeypatch.setattr(top_directory, "write", AsyncMock())
    return Site(tmp_path)


@pytest.mark.parametrize("how", [SNAPSHOT, UNCHANGED, PAUSED, ""])
@pytest.mark.parametrize("may_be_parent", [True, False])
async def test_only_a_backup_of_one_moment_is_consistent(site, how, may_be_parent):
    site.reading = Reading(None, how, "it changed", may_be_parent=may_be_parent)
    report = await site.save(known=(A, C))
    assert Listing(site.snapshots).good[NEW] == report.made == backup(NEW, time=report.made.time, consistent=how != "")
    assert (report.why_inconsistent, report.may_be_parent) == ("" if how else "it changed", may_be_parent)
    assert (report.gone, report.unknown) == ((C,), (backup(B),))


@pytest.mark.parametrize(
    ("given", "forces", "parents"),
    [
        ({"parent": A}, [False], [A]),
        ({"parent": C}, [False], [""]),
        ({"parent": A, "force": True}, [False, False], ["", NEW]),
        ({"parent": A}, [True, True], ["", ""]),
    ],
)
async def test_a_pass_skips_only_the_files_of_a_parent_that_it_can_trust(site, given, forces, parents):
    site.forces = forces
    await site.save(**given)
    for arguments, parent in zip(site.ran("backup")[:-1], parents, strict=True):
        assert (f"--parent={parent}" if parent else "--force") in arguments


async def test_a_backup_that_has_lost_its_volume_gets_no_record(site):
    site.reading = None
    with pytest.raises(Yielded):
        await site.save()
    assert list(Listing(site.snapshots).good) == [A, B]


@pytest.mark.parametrize(
    ("failure", "known", "warnings", "frees"),
    [
        ((FAILED, FULL), (A, B), [], True),
        ((FAILED, FULL), (A, B, C), [], False),
        ((FAILED, FULL), (A, B), ["Ignoring a snapshot"], False),
        ((INCOMPLETE, "permission denied"), (A, B), [], False),
    ],
)
async def test_a_failed_backup_frees_room_only_if_it_sees_all_backups(site, failure, known, warnings, frees):
    site.failures, site.warnings = {"backup": failure}, warnings
    with pytest.raises(ResticFailed):
        await site.save(known=known)
    assert (len(site.ran("backup")), bool(site.ran("prune")), site.ran("forget")) == (1, frees, [])


async def test_a_prune_removes_the_named_backup_and_the_leftovers(site):
    report = await site.prune(A, NEW, known=(A, B, NEW))
    assert (report.gone, site.snapshots) == ((A, NEW), [data(B), record(B)])
    assert (site.ran("forget")[0][:2], len(site.ran("prune"))) == (("record-a", A), 1)


async def test_a_prune_that_misses_a_listed_backup_spares_all_other_data(site):
    await site.prune(A, known=(A, B, C))
    assert (site.snapshots, site.ran("prune")) == ([data(B), record(B), data(C)], [])


async def test_a_prune_that_can_not_read_a_snapshot_takes_nothing_for_a_leftover(site):
    site.warnings = ["Ignoring a snapshot"]
    await site.prune(A)
    assert site.snapshots == [data(B), record(B), data(C)]


async def test_backups_stay_listed_in_an_append_only_target(site):
    site.is_append_only = True
    assert ((await site.prune(A)).gone, site.ran("prune")) == ((), [])


async def test_a_full_target_refuses_a_prune_only_if_the_backups_are_still_whole(site):
    site.failures = {"forget": (FAILED, FULL)}
    assert "needs a few MiB" in (await site.prune(A, B)).refusal
    site.failures = {"prune": (FAILED, FULL)}
    with pytest.raises(ResticFailed):
        await site.prune(A)


@pytest.mark.parametrize(("subset", "flag"), [("", "--read-data"), ("3/8", "--read-data-subset=3/8")])
async def test_a_check_reads_data_and_reports_damage(site, subset, flag):
    assert not (await jobs._check(JOB, site, Check(**WHERE, subset=subset))).damage
    assert flag in site.ran("check")[0]
    site.failures = {"check": (FAILED, "ciphertext verification failed")}
    assert (await jobs._check(JOB, site, Check(**WHERE, subset=subset))).damage


async def test_a_restore_needs_a_good_backup_and_an_empty_volume(site):
    assert "has lost the backup" in (await site.restore(C)).damage
    (older := site.folder / "older data").touch()
    with pytest.raises(JobFailed, match="overwrites nothing"):
        await site.restore(A)
    assert site.ran("restore") == []
    older.unlink()
    assert not (await site.restore(A)).damage
    assert {A, "--verify", "record-a"} <= {*site.ran("restore")[0], *site.ran("dump")[0]}
    top_directory.write.assert_awaited_once_with(str(site.folder), TOP)


async def test_a_prune_removes_nothing_where_another_cluster_has_a_claim(site):
    ours, theirs = (Owner(cluster=digit * 8, since=1, plugin_id="p", external_id="e", born=1) for digit in "12")

    async def entries():
        return [Entry("db-0a", "default", "db", owner) for owner in (None, theirs, ours)]

    site._entries, site.rival = entries, partial(Target.rival, site)
    report = await jobs._prune(JOB, site, Prune(**WHERE, forget=(A,), known=(A, B), owner=ours))
    assert (report.rival, report.gone, site.ran("forget")) == (theirs, (), [])


@pytest.mark.parametrize(
    ("trouble", "error"),
    [
        ({"failures": {"check": (FAILED, ROTTEN)}}, Damaged),
        ({"failures": {"check": (FAILED, REFUSED)}}, ResticFailed),
        ({"failures": {"backup": (INCOMPLETE, "no such file or directory")}}, ResticFailed),
        ({"unseen": NEW}, ResticFailed),
    ],
)
async def test_a_backup_gets_its_record_only_if_the_target_has_all_its_data(site, trouble, error):
    vars(site).update(trouble)
    with pytest.raises(error):
        await site.save()
    assert list(Listing(site.snapshots).good) == [A, B]


async def test_a_backup_whose_record_has_not_arrived_fails(site):
    site.unseen = "record-e"
    with pytest.raises(ResticFailed, match="hasn't arrived"):
        await site.save()


async def test_a_record_does_not_make_a_leftover_of_the_next_backups_data(site):
    await site.save()
    await site.save()
    first, its_record, second, _ = (one.origin().batch for one in site.snapshots[-4:])
    assert "" != first == its_record != second
    assert batches.mark(site.home, "one repository") != batches.mark(site.home, "another")


async def test_a_pattern_leaves_out_only_paths_inside_the_volume(site):
    await Repository(site).save("/var/lib/[a]", parent="", exclude=("lib", "/cache"))
    assert site.ran("backup")[0][:2] == (r"--exclude=/var/lib/\[a]/**/lib", r"--exclude=/var/lib/\[a]/cache")


async def test_a_snapshot_that_the_target_withholds_has_not_vanished(site):
    site.unseen, site.warnings = B, [REFUSED, "Ignoring a snapshot"]
    with pytest.raises(ResticFailed, match="can't read from the target"):
        await site.prune(A)
    assert site.ran("forget") == []


async def test_a_withheld_snapshot_blocks_only_the_restore_of_its_own_backup(site):
    site.unseen, site.warnings = B, [REFUSED, "Ignoring a snapshot"]
    assert await site.restore(A) == Report()
    with pytest.raises(ResticFailed, match="can't read from the target"):
        await site.restore(B)


def strict_restic(site, cause):
    """Let `snapshots` fail at the snapshot B, as it does in restic after 0.19."""

    async def run(verb, *arguments, **how):
        asked = [one for one in site.snapshots if one.id in arguments] or site.snapshots
        if verb == "list":
            return Output(lines=[one.id for one in site.snapshots])
        if data(B) in asked:
            raise ResticFailed("", FAILED, Output(complaints=[f"failed to load snapshot {B[:8]}: {cause}"]))
        return Output(lines=[msgspec.json.encode(asked).decode()])

    site.run = run
    return Repository(site)


async def test_a_restic_that_fails_at_a_snapshot_is_asked_for_the_others(site):
    listing = await strict_restic(site, ROTTEN).look()
    assert (list(listing.good), listing.is_complete, listing.leftovers()) == ([A], False, [])
    assert list((await strict_restic(site, REFUSED).look(needed=A)).good) == [A]
    with pytest.raises(ResticFailed, match="can't read from the target"):
        await strict_restic(site, REFUSED).look()
    site.snapshots = [data(B)]
    assert (await strict_restic(site, ROTTEN).look()).snapshots == {}


async def test_a_target_that_goes_away_during_a_check_is_not_damaged(site):
    site.failures = {"check": (FAILED, "pack 0a: does not exist"), "snapshots": (NO_REPOSITORY, "no config")}
    with pytest.raises(ResticFailed, match="has gone away"):
        await Repository(site).check()


async def test_a_job_that_meets_damage_reports_it(site):
    site.jobs._target, site.failures = AsyncMock(return_value=site), {"snapshots": (FAILED, ROTTEN)}
    told = await site.jobs.functions[CHECK](SimpleNamespace(id="job", args={GIVEN: WHERE}, secrets={}))
    assert told == reported(Report(damage=ROTTEN))


async def test_what_writes_takes_a_lock_and_removes_only_stale_locks(site):
    site.locks = [{"time": NOW, "hostname": "another host", "pid": 7}]
    await site.save()
    await site.prune(A)
    assert site.ran("unlock") == [("--cleanup-cache",)]
    assert not any("--no-lock" in words for verb in ("backup", "forget", "prune") for words in site.ran(verb))


async def test_a_cluster_that_only_reads_takes_no_lock_for_its_check(site):
    site.locks = [{"time": NOW, "hostname": "another host", "pid": 7}]
    await jobs._check(JOB, site, Check(**WHERE, may_lock=False))
    assert all("--no-lock" in command for command in site.commands)


async def test_restic_is_kept_from_signalling_a_program_that_has_the_process_id_of_a_lock(site):
    site.locks = [{"time": datetime.now(UTC), "hostname": socket.gethostname(), "pid": os.getpid()}]
    await Repository(site).unlock()
    assert site.ran("unlock") == []


@pytest.mark.parametrize(
    ("verb", "complaint", "files", "named"),
    [
        ("restore", ROTTEN, {"/rows": False}, "/rows"),
        ("restore", "xattr.LSet", {"/rows": True}, "/rows"),
        ("dump", ROTTEN, {}, "its owner and mode"),
    ],
)
async def test_a_restore_that_lacks_something_never_passes_for_whole(site, verb, complaint, files, named):
    site.failures, site.failed_files = {verb: (FAILED, complaint, WENT_ON)}, files
    with pytest.raises(Damaged if complaint == ROTTEN else ResticFailed):
        await site.restore(A)
    report = await site.restore(A, may_be_partial=True)
    assert bool(report.damage) == (complaint == ROTTEN)
    assert named in report.unrestored
    assert named in (site.folder / UNRESTORED_LIST).read_text()


@pytest.mark.parametrize(
    ("verb", "complaints", "files"),
    [
        ("restore", [ROTTEN], {"/rows": False}),
        ("restore", [ROTTEN, WENT_ON], {}),
        ("restore", [ROTTEN, WENT_ON], {"/": False}),
        ("restore", [FULL, WENT_ON], {"/rows": False, "/log": True}),
        ("dump", ["not found in snapshot"], {}),
    ],
)
async def test_a_restore_fails_unless_it_has_all_that_can_come_back(site, verb, complaints, files):
    site.failures, site.failed_files = {verb: (FAILED, *complaints)}, files
    with pytest.raises(Damaged if ROTTEN in complaints else ResticFailed):
        await site.restore(A, may_be_partial=True)


async def test_a_backup_from_nfs_is_restored_with_its_acls(site):
    await Repository(site)._restore_files(A, replace(TOP, attributes={top_directory.NFS_ACL: b""}), "/new", None)
    (arguments,) = site.ran("restore")
    assert not any("nfs4" in word for word in arguments)


async def test_an_empty_volume_is_saved_as_a_backup_without_files(site):
    top_directory.read.return_value = replace(TOP, empty=True)
    assert (await site.save()).made.files == 0


async def test_a_prune_frees_room_when_the_target_has_just_the_backups_that_shall_stay(site):
    await site.prune(NEW, known=(A, B, NEW))
    assert (site.snapshots, len(site.ran("prune"))) == ([data(A), record(A), data(B), record(B)], 1)
