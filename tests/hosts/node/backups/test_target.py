"""When a repository or a catalogue is made, and what a missing one means. restic isn't needed."""

from datetime import UTC, datetime
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from volstore.hosts.node.backups.listing import Snapshot, tags_of
from volstore.hosts.node.backups.repository import Damaged
from volstore.hosts.node.backups.restic import FAILED, NO_REPOSITORY, WRONG_PASSWORD, Output, Restic, ResticFailed
from volstore.hosts.node.backups.target import Entry, Target, WrongTarget
from volstore.protocol.backup_jobs import CATALOGUE, Owner, Setup

OURS, THEIRS = (Owner(cluster=digit * 8, since=1, plugin_id="p", external_id="e", born=1) for digit in "12")
DB, WEB = Entry("db-0a", "default", "db", OURS), Entry("web-0b", "default", "web", THEIRS)
COUNTS = dict.fromkeys(("total_bytes_processed", "total_files_processed", "files_new", "files_changed"), 0)
NEW_LINE = f"backup {CATALOGUE}"


@pytest.fixture
def site(tmp_path, monkeypatch):
    """`lines` are those of the catalogue, and `codes` has restic's exit code for the folders that it can't list."""
    site = SimpleNamespace(target=Target("", tmp_path, "rest:unused", {}), lines=[], codes={}, writes=[])

    async def run(restic, verb, *arguments, **how):
        folder = restic.repository.rpartition("/")[2]
        if "--no-lock" not in arguments:
            site.writes.append(f"{verb} {folder}")
        if verb != "snapshots":
            return Output(summary={"snapshot_id": "new", **COUNTS})
        if folder in site.codes:
            raise ResticFailed("no", site.codes[folder], Output())
        lines = enumerate(site.lines if folder == CATALOGUE else ())
        found = [Snapshot(str(n), datetime.fromtimestamp(n, UTC), ("repository", *tags_of(one))) for n, one in lines]
        return Output(lines=[msgspec.json.encode(found).decode()])

    monkeypatch.setattr(Restic, "run", run)
    return site


def asked(**fields):
    return Setup(**{"target": "rest:unused", "namespace": "default", "may_create": False, **fields})


@pytest.mark.parametrize(
    ("lines", "codes", "writes", "rival"),
    [
        ([WEB], {DB.folder: NO_REPOSITORY}, ["init db-0a", NEW_LINE], None),
        ([WEB, DB], {}, [], None),
        ([replace(DB, owner=None)], {}, [NEW_LINE], None),
        ([replace(DB, owner=THEIRS)], {}, [NEW_LINE], THEIRS),
    ],
)
async def test_a_backup_enters_its_claim_once_and_sees_that_of_another_cluster(site, lines, codes, writes, rival):
    site.lines, site.codes = lines, codes
    *_, found = await site.target.open_for_backup(DB, may_create=True)
    assert (site.writes, found, await site.target.rival(DB.folder, OURS)) == (writes, rival, rival)


@pytest.mark.parametrize(
    ("lines", "codes", "may_create", "error"),
    [
        ([DB], {DB.folder: NO_REPOSITORY}, True, Damaged),
        ([], {DB.folder: NO_REPOSITORY}, False, Damaged),
        ([], {DB.folder: WRONG_PASSWORD}, True, Damaged),
        ([], {DB.folder: FAILED}, True, ResticFailed),
        ([], {DB.folder: NO_REPOSITORY, CATALOGUE: FAILED}, True, ResticFailed),
        ([], {DB.folder: NO_REPOSITORY, CATALOGUE: NO_REPOSITORY}, True, WrongTarget),
        ([], {DB.folder: WRONG_PASSWORD, CATALOGUE: WRONG_PASSWORD}, True, WrongTarget),
    ],
)
async def test_a_missing_repository_is_not_made_again_and_is_damage_only_beside_the_catalogue(
    site, lines, codes, may_create, error
):
    site.lines, site.codes = lines, codes
    with pytest.raises(error):
        await site.target.open_for_backup(DB, may_create=may_create)
    with pytest.raises(error):
        await site.target.open(DB.folder)
    assert site.writes == []


@pytest.mark.parametrize(
    ("lines", "codes", "fields", "verbs"),
    [
        ([], {CATALOGUE: NO_REPOSITORY}, {"may_create": True}, ["init"]),
        ([], {}, {"may_create": True}, ["cat"]),
        ([], {}, {"read_only": True}, []),
        ([DB], {}, {}, []),
    ],
)
async def test_a_setup_writes_only_into_a_target_without_backups(site, lines, codes, fields, verbs):
    site.lines, site.codes = lines, codes
    page = await site.target.set_up(asked(**fields))
    assert (site.writes, page.created) == ([f"{verb} {CATALOGUE}" for verb in verbs], "init" in verbs)


async def test_a_setup_begins_no_target_unasked_or_in_a_missing_folder(site, tmp_path):
    site.codes = {CATALOGUE: NO_REPOSITORY}
    with pytest.raises(WrongTarget, match="no backup target"):
        await site.target.set_up(asked())
    with pytest.raises(WrongTarget, match="It must exist"):
        await Target("", tmp_path, str(tmp_path / "missing"), {}).set_up(asked(may_create=True))
    assert site.writes == []


async def test_the_pages_have_each_repository_of_the_namespace_with_its_owners_and_its_damage(site, monkeypatch):
    monkeypatch.setattr("volstore.hosts.node.backups.target.PAGE", 1)
    site.lines = [WEB, replace(DB, owner=THEIRS), DB, Entry("db-0c", "other", "db")]
    site.codes = {WEB.folder: NO_REPOSITORY}
    first, last = [await site.target.set_up(asked(after=after)) for after in ("", DB.folder)]
    found = [(one.folder, one.owners, bool(one.damage)) for one in first.repositories + last.repositories]
    assert found == [(DB.folder, (THEIRS, OURS), False), (WEB.folder, (THEIRS,), True)]
    assert (first.more, last.more, first.other_namespaces) == (True, False, ("other",))
    assert await site.target.set_up(asked(volume="web")) == last
