"""A host notices that its copy went back in time, and takes nothing else for that."""

import os

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas import scripted
from tests.hosts.node.replicas.scripted import FROZEN, PRIMARY, ScriptedHost, orders, replica
from volstore.hosts.node.replicas import drbd, marks
from volstore.hosts.node.replicas.rounds import UNHEARD_SECONDS
from volstore.hosts.node.work import RegistryUnavailable
from volstore.hosts.plugins.replicated.changes import write_loss
from volstore.protocol.copy_checks import CheckOrders
from volstore.protocol.replicas import BEHIND, CURRENT

MIB = 2**20


@pytest.fixture
def disk(tmp_path):
    (path := tmp_path / "metadata").write_bytes(b"x" * 4 * MIB)
    return path


def test_an_image_has_a_lower_mark_and_never_catches_up(disk):
    unmarked, first = marks.read(disk, "one"), marks.rise(disk, "one", 0)
    image = disk.read_bytes()
    second = marks.rise(disk, "one", first)
    assert unmarked < first < second == marks.rise(disk, "one", first)
    assert disk.read_bytes()[:-4096] == b"x" * (4 * MIB - 4096)
    disk.write_bytes(image)
    assert [marks.rise(disk, "one", second) for _ in range(3)] == [first] * 3
    assert marks.read(disk, "another") == unmarked


def test_growing_is_no_way_back_and_hides_none(disk):
    before, image = marks.rise(disk, "one", 0), disk.read_bytes()
    os.truncate(disk, 8 * MIB)
    assert marks.read(disk, "one") > before
    after = marks.rise(disk, "one", before)
    disk.write_bytes(image)
    os.truncate(disk, 8 * MIB)
    assert marks.read(disk, "one") < after


def test_the_mark_rises_twice_after_a_write_and_each_time_waits_for_the_servers():
    mark = marks.Mark()
    for number in (1, 2):
        assert mark.is_to_rise(written=40)
        mark.find(number, mark.known)
        mark.has_risen()
        assert not mark.is_to_rise(written=40)
        mark.hear(number)
    assert (mark.is_to_rise(written=40), mark.is_to_rise(written=44)) == (False, True)
    mark.find(1, known_before=1)  # A slow read.
    assert not mark.went_back
    mark.find(1, known_before=2)
    assert (mark.went_back, mark.is_to_rise(written=48)) == (True, False)


def marked(folder, told, seen, on_disk=7):
    host = ScriptedHost(folder, told, seen)
    host.mark = on_disk
    host.rounds.tell(replica(told, CheckOrders(mark=7)))
    return host


async def deeds(host, rounds):
    return [deed for _ in range(rounds) for deed in await host.round()]


@pytest.mark.parametrize(("on_disk", "repair"), [(7, []), (8, []), (6, ["ask went-back", "new UUIDs", "write mark"])])
async def test_an_old_disk_is_reported_and_then_reset_before_it_is_attached(tmp_path, on_disk, repair):
    host = marked(tmp_path, orders(CURRENT, BEHIND), scripted.STOPPED, on_disk)
    assert await deeds(host, 5 if repair else 3) == ["ProvideCopy", "read mark", *repair, "ask detached"]


@pytest.mark.parametrize(
    ("seen", "last"), [(replace(FROZEN, users=True), ["kill"]), (scripted.SOURCE, ["flush", "down"])]
)
async def test_a_running_copy_that_went_back_stops_and_asks_for_nothing(tmp_path, seen, last):
    done = await deeds(marked(tmp_path, orders(owner="own"), seen, on_disk=6), 2)
    assert (done[0], done[2:]) == ("read mark", last)


async def test_a_primary_bars_its_connection_and_connects_anew_once_it_may_go_on_alone(tmp_path):
    host = marked(tmp_path, orders(owner="own"), PRIMARY)
    host.rounds._barred = False
    assert await deeds(host, 4) == ["read mark", "net-options"]
    host.seen = replace(PRIMARY, connection=drbd.CONNECTING, peer_disk=drbd.OUTDATED)
    host.after["disconnect --force=yes"] = replace(host.seen, connection=drbd.STANDALONE)
    host.rounds.tell(replica(orders(CURRENT, BEHIND, owner="own", epoch=20), CheckOrders(mark=7)))
    assert await deeds(host, 2) == ["disconnect --force=yes", "connect"]


async def test_a_frozen_primary_connects_without_the_servers_only_after_a_long_silence(tmp_path):
    host = marked(tmp_path, orders(owner="own"), replace(FROZEN, connection=drbd.STANDALONE))
    await host.round()
    for seconds in (0, UNHEARD_SECONDS - 1, UNHEARD_SECONDS):
        host.silence = seconds
        with pytest.raises(RegistryUnavailable):
            await host.round()
    assert await host.round() == ["connect"]


async def test_the_grant_of_a_resync_does_not_answer_a_later_handler(tmp_path):
    host = ScriptedHost(tmp_path, orders(wanted=False), scripted.SOURCE)
    assert await host.round() == ["ask resync"]
    host.waiting = lambda: {scripted.MINOR: {drbd.BEFORE_RESYNC: ["another pipe"]}}
    assert await host.round() == ["ask resync"]


@pytest.mark.parametrize("hears_first", [True, False])
@pytest.mark.parametrize("known", [7, 8])
def test_a_snapshot_with_memory_learns_from_the_servers_that_it_went_back(known, hears_first):
    mark = marks.Mark()
    steps = [lambda: mark.find(7, known_before=7), lambda: mark.hear(known)]
    for step in reversed(steps) if hears_first else steps:
        step()
    assert mark.went_back == (known == 8)


def test_a_mark_is_synced_before_it_counts(disk, monkeypatch):
    """Otherwise a power cut would look like an old image, and could discard the only current copy."""
    synced = []
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: synced.append(marks.read(disk, "one")))
    assert [marks.rise(disk, "one", 0)] == synced


async def test_a_disk_that_returns_after_a_failure_is_read_again_and_may_have_holes_if_it_is_old(tmp_path):
    host = marked(tmp_path, orders(CURRENT, BEHIND, wanted=False), scripted.SEEKING)
    assert await host.round() == ["read mark"]
    host.pairs.note_holes(scripted.KEY, possible=False)
    host.seen, host.mark = scripted.STOPPED, 6
    assert await deeds(host, 4) == ["ProvideCopy", "read mark", "ask went-back", "new UUIDs", "write mark"]
    assert (host.mark, host.pairs.may_have_holes(scripted.KEY)) == (8, True)


async def test_a_request_that_failed_before_the_peer_knocked_does_not_allow_a_connection(tmp_path):
    host = marked(tmp_path, orders(owner="own"), FROZEN)
    await host.round()
    host.silence = UNHEARD_SECONDS
    with pytest.raises(RegistryUnavailable):
        await host.round()
    host.seen, host.silence = replace(FROZEN, connection=drbd.STANDALONE), None
    assert await host.round() == ["ask alone"]


def test_a_loss_of_blocks_is_below_every_mark_until_a_new_mark_is_written(disk):
    write_loss(disk)
    assert marks.rise(disk, "one", 0) == marks.read(disk, "one") < 0
    assert marks.write(disk, "one", 1) == marks.read(disk, "one") > 0


@pytest.mark.parametrize("blank", [True, False])
async def test_a_copy_that_has_lost_blocks_is_reset_although_it_left_in_order_and_no_mark_is_known(tmp_path, blank):
    host = ScriptedHost(tmp_path, told := orders(blank=blank), scripted.STOPPED)
    host.pairs.store(scripted.KEY, told.pair)
    host.pairs.note_holes(scripted.KEY, possible=False)
    host.mark = -1
    assert (await deeds(host, 4))[1:] == ["read mark", "ask went-back", "new UUIDs", "write mark"]


async def test_a_disk_is_attached_only_after_the_servers_have_heard_a_mark_that_no_image_has(tmp_path):
    host = marked(tmp_path, orders(CURRENT, BEHIND), scripted.STOPPED, on_disk=8)
    await deeds(host, 3)
    host.silence = 0
    with pytest.raises(RegistryUnavailable):
        await host.round()
    assert host.deeds == ["write mark", "report mark 9"]
    host.silence = None
    assert await deeds(host, 2) == [
        "ask detached",
        "write mark",
        "report mark 10",
        "use handler",
        "full sync",
        "attach",
    ]
