"""A resync that fails or stands still is held back, while the volume is served."""

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas.scripted import SEEKING, SOURCE, STANDBY, TARGET, ScriptedHost, orders, replica
from volstore.hosts.node.replicas import drbd
from volstore.hosts.node.replicas.resyncs import STALL_SECONDS, Resyncs
from volstore.protocol.copy_checks import BadArea, CheckOrders
from volstore.protocol.replica_notes import SERVING
from volstore.protocol.replicas import BEHIND, CURRENT, UNPROVEN

SENDING = drbd.Seen(drbd.SOURCE, disk=drbd.UP_TO_DATE, peer_disk=drbd.INCONSISTENT)
WITHOUT_DISK = drbd.Seen(drbd.CONNECTED)


def see(resyncs, now, *states, left=100):
    for seen in states:
        resyncs.look(seen, now, left, has_lost_disk=seen == WITHOUT_DISK)


@pytest.mark.parametrize("end", [SEEKING, SOURCE], ids=["broken", "begun again between two looks"])
def test_the_pauses_grow_until_a_resync_succeeds(end):
    resyncs, now = Resyncs(), 0
    for pause in (20, 40, 80, 160, 320, 600, 600):
        see(resyncs, now, SOURCE, SENDING, end, SOURCE, SEEKING)
        assert (resyncs.holds_back(now + pause - 1), resyncs.holds_back(now + pause)) == (True, False)
        now += resyncs.next_look(now)
    see(resyncs, now, SOURCE, SENDING, STANDBY, SEEKING)
    assert (resyncs.failures, resyncs.holds_back(now)) == (0, False)


@pytest.mark.parametrize(
    ("seen", "left", "stalled"),
    [
        (SENDING, 100, True),
        (replace(SENDING, connection=drbd.CONNECTED), 100, True),
        (replace(SOURCE, handler=""), 104, True),
        (SENDING, 96, False),
        (SOURCE, 100, False),
    ],
)
def test_only_a_resync_that_neither_advances_nor_waits_for_the_servers_is_ended(seen, left, stalled):
    see(resyncs := Resyncs(), 0, seen)
    see(resyncs, STALL_SECONDS, seen, left=left)
    assert (resyncs.stalled, resyncs.holds_back(STALL_SECONDS)) == (stalled, stalled)


@pytest.mark.parametrize("seen", [SENDING, TARGET])
def test_either_disk_is_named_and_a_source_must_be_read_before_the_next_try(seen):
    see(resyncs := Resyncs(), 0, seen, WITHOUT_DISK, SEEKING)
    assert (resyncs.disk_failed, resyncs.holds_back(10**6)) == (True, seen == SENDING)


async def test_after_a_failure_the_holder_disconnects_and_serves(tmp_path):
    host = ScriptedHost(tmp_path, orders(CURRENT, BEHIND, owner="own"), replace(SENDING, primary=True))
    await host.round()
    host.seen = replace(host.seen, connection=drbd.CONNECTING)
    assert await host.round() == ["disconnect --force=yes"]
    host.seen = replace(host.seen, connection=drbd.STANDALONE)
    assert (await host.round(), host.state) == ([], SERVING)


async def test_a_new_node_agent_proves_its_unreadable_copy_current_and_sends_nothing(tmp_path):
    host = ScriptedHost(tmp_path, told := orders(UNPROVEN, UNPROVEN), SOURCE)
    host.rounds.told = None
    host.rounds.tell(replica(told, CheckOrders(bad_area=BadArea("data", 0, 4096), disk_failed=True)))
    assert await host.round() + await host.round() == ["ask resync", "refuse before-resync-source"]


def test_a_resync_that_begins_anew_has_failed_and_one_that_ends_clears_the_disk():
    see(resyncs := Resyncs(), 0, SENDING, SOURCE)
    assert resyncs.failures == 1
    see(resyncs, 100, SENDING, WITHOUT_DISK, STANDBY)
    assert (resyncs.disk_failed, resyncs.holds_back(100)) == (False, False)


async def test_late_orders_do_not_end_the_holding_back_of_a_failed_source(tmp_path):
    host = ScriptedHost(tmp_path, told := orders(CURRENT, BEHIND), SOURCE)
    see(host.rounds.resyncs, 0, SENDING, WITHOUT_DISK)
    host.rounds.tell(replica(told, CheckOrders(bad_area=BadArea("data", 0, 4096))))
    assert host.rounds.resyncs.must_read
