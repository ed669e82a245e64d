"""Single rounds keep each point of "What the node agent must guarantee" in
volstore/registry/core/replicas/README.md."""

import asyncio
from contextlib import asynccontextmanager, nullcontext

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas.scripted import (
    EPOCH,
    FROZEN,
    KEY,
    LONE,
    MINOR,
    PRIMARY,
    SEEKING,
    SIZE,
    SOURCE,
    STANDBY,
    STOPPED,
    TARGET,
    ScriptedHost,
    orders,
    replica,
)
from volstore.hosts.node.replicas import drbd, rounds
from volstore.hosts.node.replicas.probes import Counters
from volstore.linux.filesystem.lock_files import locked
from volstore.protocol.replica_notes import BLANK, CLOSED, SERVING, Link
from volstore.protocol.replicas import BEHIND, CURRENT, UNPROVEN, Replica, RetiredCopy

OWNER, IDLE = orders(owner="own"), orders(wanted=False)
OUSTED = orders(UNPROVEN, owner="other", ousted="own")
DOUBTED = replace(orders(epoch=1, owner="own"), doubted_since=5)
RETIRED = RetiredCopy(plugin_id=KEY.plugin_id, external_id=KEY.external_id, copy_id="own")
MARKING = "write mark", "report mark 1"
SEARCH = "search while closed"


@pytest.fixture
async def start(tmp_path, monkeypatch):
    monkeypatch.setattr(rounds, "UNMOUNT_SECONDS", 0.001)
    monkeypatch.setattr(rounds, "ANSWER_SECONDS", 0.001)
    for sync in ("os.fsync", "os.fdatasync"):  # test_pair_store.py checks these, and they are slow on a busy disk.
        monkeypatch.setattr(sync, lambda descriptor: None)
    monkeypatch.setattr(rounds, "HANDLER_SECONDS", 3600)
    hosts = []

    def start(told, seen, **note):
        hosts.append(ScriptedHost(tmp_path, told, seen, **note))
        return hosts[-1]

    yield start
    for host in hosts:
        await host.rounds.backing.tasks.stop()
        await host.rounds._unlock()


def without_holes(host):
    host.pairs.store(KEY, host.rounds.told.orders.pair)
    host.pairs.note_holes(KEY, possible=False)
    return host


# Orders and grants


async def test_orders_below_the_stored_epoch_are_not_obeyed(start):
    host = start(OWNER, PRIMARY)
    host.pairs.store(KEY, newer := replace(OUSTED.pair, epoch=EPOCH + 1))
    with pytest.raises(OSError, match="older state"):
        await host.round()
    assert (host.deeds, host.state, host.pairs.pairs[KEY]) == ([], CLOSED, newer)


@pytest.mark.parametrize(
    ("first", "second", "counts"),
    [
        (OWNER, orders(epoch=EPOCH - 1), False),
        (OWNER, replace(OWNER, wanted=False), True),
        (OWNER, orders(epoch=EPOCH + 1), True),
        (OWNER, DOUBTED, True),
        (replace(OWNER, doubted_since=5), orders(epoch=1), True),
    ],
)
async def test_late_work_is_ignored_unless_the_servers_doubt_their_epochs(start, first, second, counts):
    host = start(first, PRIMARY)
    host.rounds.tell(replica(second))
    assert host.rounds.told.orders == (second if counts else first)


async def test_a_grant_whose_pair_can_not_be_stored_is_not_used(start, monkeypatch):
    def fail(descriptor):
        raise OSError("the disk has failed")

    host = start(OWNER, FROZEN)
    await host.round()
    monkeypatch.setattr("os.fdatasync", fail)
    with pytest.raises(OSError, match="has failed"):
        await host.round()
    assert host.deeds == []


GRANTS = [
    (OWNER, FROZEN, "ask alone", "agree to fence-peer"),
    (IDLE, SOURCE, "ask resync", "agree to before-resync-source"),
    (orders(), STANDBY, "ask promote", "primary"),
    (orders(), LONE, "ask take-over", "primary agreeing to fence-peer"),
    (
        orders(other=BEHIND, chosen="own"),
        replace(LONE, disk=drbd.OUTDATED),
        "ask take-over",
        "primary --force=yes agreeing to fence-peer",
    ),
]


@pytest.mark.parametrize(("told", "seen", "asking", "deed"), GRANTS)
async def test_a_grant_counts_for_one_round(start, told, seen, asking, deed):
    host = start(told, seen)
    assert [await host.round() for _ in range(3)] == [[asking], [deed], [asking]]
    assert (host.pairs.pairs[KEY].epoch, host.state) == (EPOCH + 1, CLOSED)


@pytest.mark.parametrize(("told", "seen", "asking"), [row[:3] for row in GRANTS])
@pytest.mark.parametrize("later", [1, None])
async def test_a_grant_counts_only_in_its_own_epoch(start, told, seen, asking, later):
    host = start(told, seen)
    host.later = later
    assert [await host.round() for _ in range(2)] == [[asking], [asking]]


async def test_newer_orders_outlast_a_late_answer_and_get_the_next_round(start):
    host, newer = start(OWNER, FROZEN), replica(replace(OUSTED, pair=replace(OUSTED.pair, epoch=EPOCH + 5)))
    host.pairs.store(KEY, OWNER.pair)
    host.rounds.tell(newer)
    await host.rounds._ask(replica(OWNER), "alone")
    host.rounds.news.clear()
    await host.round()
    assert (host.rounds.told, host.rounds.news.is_set()) == (newer, True)


async def test_a_round_waits_for_the_commands_of_an_earlier_node_agent(start, tmp_path):
    host = start(orders(), LONE)
    async with locked(tmp_path / f"{MINOR}.lock"):
        waiting = asyncio.create_task(host.round())
        for _ in range(10):
            await asyncio.sleep(0)
        assert (host.deeds, host.agreeing) == ([], "")
        host.seen = STANDBY
    assert await waiting == ["ask promote"]


async def test_a_copy_does_not_adopt_the_orders_of_its_successor(start):
    host, (own, other) = start(IDLE, STOPPED), IDLE.pair.copies
    renewed = replace(IDLE, pair=replace(IDLE.pair, copies=(replace(own, id="new", state=BEHIND), other)))
    host.pairs.store(KEY, renewed.pair)
    await host.rounds._ask(replica(renewed), "detached")
    assert host.rounds.told.orders == IDLE


async def test_a_retired_copy_waits_for_a_promotion_that_an_earlier_node_agent_began(start, tmp_path):
    host = start(OWNER, LONE)
    host.rounds.tell(RETIRED)
    async with locked(tmp_path / f"{MINOR}.lock"):
        waiting = asyncio.create_task(host.round())
        await asyncio.sleep(0)
        host.seen = replace(FROZEN, users=True)
    assert await waiting == [SEARCH, "kill"]


# Handlers


@pytest.mark.parametrize(
    ("told", "seen", "deeds"),
    [
        (OWNER, replace(PRIMARY, handler=drbd.FENCE_PEER), ["refuse fence-peer"]),
        (IDLE, replace(SEEKING, handler=drbd.FENCE_PEER), ["refuse fence-peer"]),
        (OWNER, replace(FROZEN, handler=drbd.BEFORE_RESYNC), ["refuse before-resync-source"]),
        (orders(BEHIND), SOURCE, ["refuse before-resync-source"]),
    ],
)
async def test_a_handler_refuses_if_its_question_is_over_or_its_copy_is_behind(start, told, seen, deeds):
    assert await start(told, seen).round() == deeds


async def test_a_frozen_volume_waits_for_its_handler(start):
    host = start(OWNER, replace(FROZEN, handler=""))
    assert [await host.round() for _ in range(2)] == [[], []]


async def test_a_volume_whose_handler_was_killed_thaws_only_after_a_grant(start, monkeypatch):
    monkeypatch.setattr(rounds, "HANDLER_SECONDS", 0)
    host = start(OWNER, replace(FROZEN, handler=""))
    assert [await host.round() for _ in range(2)] == [["ask alone"], ["resume-io"]]


@pytest.mark.parametrize("seen", [SEEKING, STANDBY])
async def test_a_split_brain_is_remembered_until_the_copies_connect(start, seen):
    host = start(IDLE, seen)
    host.split_brain_mark(MINOR).touch()
    await host.round()
    assert host.split_brain_mark(MINOR).exists() != seen.connected


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_try_to_connect_forgets_a_split_brain_only_if_the_peer_was_replaced(start, is_replaced):
    host = start(IDLE, LONE, **({"link": Link("here", "there", "replaced")} if is_replaced else {}))
    host.split_brain_mark(MINOR).touch()
    assert (await host.round(), host.split_brain_mark(MINOR).exists()) == (["connect"], not is_replaced)
    assert host.noted_link == host.rounds.note.link


# Serving and giving up


async def test_an_owner_that_can_not_connect_serves_between_its_tries(start):
    host = start(orders(other=BEHIND, owner="own"), replace(LONE, primary=True))
    host.rounds._now = lambda: 100
    assert ([await host.round() for _ in range(2)], host.state) == ([["connect"], []], SERVING)


async def test_a_primary_without_its_disk_disconnects_before_it_searches_for_its_users(start):
    host = start(OWNER, replace(PRIMARY, users=True))
    await host.round()
    host.seen = replace(host.seen, disk=drbd.DISKLESS)
    host.after["disconnect --force=yes"] = replace(host.seen, connection=drbd.STANDALONE, frozen=True)
    assert await host.round() == ["disconnect --force=yes"]
    assert await host.round() == [SEARCH, "kill", "ProvideCopy"]


@pytest.mark.parametrize("told", [None, DOUBTED, orders(epoch=EPOCH - 1, owner="own")])
async def test_such_a_primary_disconnects_without_orders_that_it_can_follow(start, told):
    host = start(OWNER, PRIMARY)
    await host.round()
    host.rounds.told = told and replica(told)
    host.seen = replace(host.seen, disk=drbd.DISKLESS)
    assert await host.round() == ["disconnect --force=yes"]


@pytest.mark.parametrize(
    ("told", "seen", "state", "deeds"),
    [
        (OWNER, PRIMARY, SERVING, []),
        (OWNER, STANDBY, CLOSED, ["ask promote"]),
        (replace(OWNER, wanted=False), replace(PRIMARY, users=True), CLOSED, []),
        (replace(OWNER, wanted=False), PRIMARY, CLOSED, ["secondary"]),
    ],
)
@pytest.mark.parametrize("before", [CLOSED, SERVING])
async def test_only_a_wanted_primary_gets_new_users(start, told, seen, state, deeds, before):
    host = start(told, seen, state=before)
    assert (await host.round(), host.state) == (deeds, state)


@pytest.mark.parametrize("told", [replica(OUSTED), RETIRED, replace(RETIRED, erase=True)])
async def test_a_primary_that_has_lost_the_volume_thaws_last(start, told):
    host = start(OWNER, replace(FROZEN, users=True, kernel_uses=True), state=SERVING)
    host.rounds.tell(told)
    for deeds, change in (
        (["kill"], {"users": False}),
        (["disconnect --force=yes"], {"connection": drbd.STANDALONE, "handler": ""}),
        ([], {"kernel_uses": False}),
        (
            ["flush", "detach --force=yes"] if isinstance(told, Replica) else ["detach --force=yes"],
            {"disk": drbd.DISKLESS},
        ),
        (["resume-io"], {"frozen": False}),
        (["unmount", "down"], {}),
    ):
        assert [deed for deed in await host.round() if deed != "ProvideCopy"] == [SEARCH, *deeds]
        assert host.rounds.needs_reset == (not deeds)
        host.seen = replace(host.seen, **change)


@pytest.mark.parametrize(
    ("seen", "deeds"),
    [
        (STANDBY, ["disconnect --force=yes", "flush", "down"]),
        (PRIMARY, [SEARCH, "unmount", "secondary", "disconnect --force=yes", "flush", "down"]),
        (replace(LONE, primary=True, users=True), [SEARCH]),
        (replace(LONE, primary=True, kernel_uses=True), [SEARCH]),
        (STOPPED, []),
    ],
)
async def test_a_shutdown_stops_a_device_that_nobody_uses(start, seen, deeds):
    host = start(OWNER, seen)
    host.after["secondary"] = STANDBY
    await host.rounds.stop_device()
    assert host.deeds == deeds


async def test_a_shutdown_gives_a_frozen_volume_up_and_kills_before_it_thaws(start):
    host, apart = start(OWNER, replace(PRIMARY, users=True)), replace(FROZEN, connection=drbd.STANDALONE)
    host.after = {
        "kill": FROZEN,
        "disconnect --force=yes": apart,
        "flush": apart,
        "detach --force=yes": replace(apart, disk=drbd.DISKLESS),
        "resume-io": replace(apart, disk=drbd.DISKLESS, frozen=False),
    }
    host.pairs.store(KEY, OWNER.pair)
    stopping = asyncio.create_task(host.rounds.stop_device())
    await asyncio.sleep(0)
    assert host.deeds == [SEARCH]
    host.seen = replace(FROZEN, users=True)
    await stopping
    assert [deed for deed in host.deeds if deed != SEARCH] == [*host.after, "unmount", "down"]
    assert not host.pairs.may_have_holes(KEY)


async def test_a_shutdown_does_not_unmount_a_volume_that_has_frozen_during_the_search(start):
    host = start(OWNER, PRIMARY)
    host.after[SEARCH] = FROZEN
    assert not await host.rounds._step_at_shutdown(host.rounds.note, PRIMARY)
    assert host.deeds == [SEARCH]


@pytest.mark.parametrize(
    ("before", "after", "holes"),
    [
        (drbd.UP_TO_DATE, drbd.UP_TO_DATE, False),
        (drbd.OUTDATED, drbd.OUTDATED, False),
        (drbd.UP_TO_DATE, drbd.DISKLESS, True),
        (drbd.DISKLESS, drbd.DISKLESS, True),
        (drbd.INCONSISTENT, drbd.INCONSISTENT, True),
    ],
)
async def test_a_shutdown_leaves_a_copy_without_holes_only_if_it_is_whole_after_its_flush(start, before, after, holes):
    host = without_holes(start(IDLE, replace(STANDBY, disk=before)))
    host.rounds.tell(None)
    await host.round()
    host.after = {"flush": replace(LONE, disk=after)}
    await host.rounds.stop_device()
    assert (host.deeds[-1], host.pairs.may_have_holes(KEY)) == ("down", holes)


async def test_a_copy_whose_flush_fails_is_stopped_and_may_have_holes(start):
    async def fail(minor):
        raise OSError("Input/output error")

    host = start(IDLE, STANDBY)
    await host.round()
    host.flush = fail
    await host.rounds.stop_device()
    assert (host.deeds[-1], host.pairs.may_have_holes(KEY)) == ("down", True)


async def test_a_blank_disk_gets_users_only_after_the_log_has_heard_of_its_file_system(start):
    host = start(orders(owner="own", blank=True), PRIMARY)
    assert (await host.round(), host.state) == (["FormatDisk"], BLANK)
    assert (await host.round(), host.state) == (["ask formatted"], CLOSED)
    host.seen = STANDBY  # The other host may now format the disk too, and be interrupted.
    await host.round()
    host.seen = PRIMARY
    assert await host.round() == ["FormatDisk"]


async def test_a_blank_pair_skips_its_first_sync(start):
    seen = replace(STANDBY, disk=drbd.INCONSISTENT, peer_disk=drbd.INCONSISTENT)
    host = start(orders(UNPROVEN, UNPROVEN, blank=True), seen)
    assert await host.round() == ["new-current-uuid --clear-bitmap=yes"]


@pytest.mark.parametrize(("peer_disk", "deeds"), [(drbd.UP_TO_DATE, ["resize"]), (drbd.INCONSISTENT, [])])
async def test_a_device_grows_only_while_its_copies_are_in_step(start, peer_disk, deeds):
    host = start(OWNER, replace(PRIMARY, peer_disk=peer_disk))
    host.device_size = SIZE // 2
    assert [await host.round() for _ in range(2)] == [["ProvideCopy"], deeds]


@pytest.mark.parametrize("command", ["resize", "verify"])
@pytest.mark.parametrize(("pending", "answers"), [([0], True), ([2, 3, 2], True), ([1, 1, 2, 2], False)])
async def test_a_command_that_waits_for_all_writes_needs_a_peer_that_answers(start, command, pending, answers):
    """After the listed numbers of unanswered requests, DRBD misses its peer, and forgets those requests."""

    def counters():
        if not left:
            host.seen = FROZEN
        return {MINOR: Counters(pending=left.pop(0) if left else 0)}

    host, left = start(OWNER, PRIMARY), list(pending)
    host.device_size = SIZE // 2
    await host.round()
    host.counters = counters
    if command == "resize":
        await host.round()
    else:
        with nullcontext() if answers else pytest.raises(OSError, match="aren't in step"):
            await host.rounds.verify(0, 4096)
    assert any(deed.startswith(command) for deed in host.deeds) == answers


async def test_a_copy_leaves_a_peer_that_was_replaced(start):
    host = start(IDLE, STANDBY, link=Link("here", "there", "replaced"))
    host.after = {"disconnect --force=yes": LONE, "connect": SEEKING}
    assert [await host.round() for _ in range(3)] == [["disconnect --force=yes"], ["connect"], []]


async def test_an_upgrade_reconnects_once_and_a_restart_of_a_plugin_never(start):
    host = start(IDLE, STANDBY)
    host.after = {"disconnect --force=yes": LONE, "connect": SEEKING}
    host.rounds.tell(replica(replace(IDLE, checksums=True)))
    assert [await host.round() for _ in range(3)] == [["disconnect --force=yes"], ["connect"], []]
    host.rounds.tell(replica(replace(IDLE, checksums=None)))
    assert (await host.round(), host.rounds.note.link.checksums) == ([], True)


# The copy's disk


@pytest.mark.parametrize(
    ("state", "blank", "call"),
    [
        (CURRENT, False, "ProvideCopy"),
        (UNPROVEN, False, "ProvideCopy"),
        (BEHIND, False, "ProvideCopy again"),
        (UNPROVEN, True, "ProvideCopy again"),
    ],
)
@pytest.mark.parametrize("other", [CURRENT, BEHIND])
async def test_a_copy_that_may_have_writes_is_never_made_anew(start, state, blank, call, other):
    assert (await start(orders(state, other, blank=blank), STOPPED).round())[-1] == call


@pytest.mark.parametrize("holes", [True, False])
async def test_a_disk_is_attached_after_a_grant_and_with_our_handler(start, holes):
    host = without_holes(start(orders(UNPROVEN), STOPPED))
    host.pairs.note_holes(KEY, possible=holes)
    attaching = [*MARKING, "use handler", *["full sync"] * holes, "attach"]
    assert [await host.round() for _ in range(4)] == [["ProvideCopy"], ["read mark"], ["ask detached"], attaching]
    assert host.pairs.may_have_holes(KEY)


async def test_a_copy_that_was_detached_in_order_starts_without_saying_detached(start):
    host = without_holes(start(orders(wanted=False), STOPPED))
    assert [await host.round() for _ in range(4)][1:] == [
        ["read mark"],
        ["ask let-go"],
        [*MARKING, "use handler", "attach"],
    ]
    assert not host.pairs.left_in_order(KEY)


@pytest.mark.parametrize(("error", "says"), [("FAILED_PRECONDITION", True), ("NOT_FOUND", True), ("INTERNAL", False)])
async def test_such_a_copy_says_detached_only_if_its_disk_is_failed_or_lost(start, error, says):
    host = without_holes(start(orders(wanted=False), STOPPED))
    host.plugin_error = error
    assert [await host.round() for _ in range(2)] == [["ProvideCopy"], ["ask detached"] * says]
    assert host.pairs.may_have_holes(KEY) == says


@pytest.mark.parametrize(("clean", "deeds"), [(0, ["invalidate-remote"]), (4, ["flush", "ask in-step"])])
async def test_only_a_full_bitmap_begins_a_whole_resync(start, clean, deeds):
    host = start(replace(orders(UNPROVEN, UNPROVEN, wanted=False), leads=True), STANDBY)
    host.counters = lambda: {MINOR: Counters(left=host.device_size // 1024 - clean)}
    assert await host.round() == deeds


async def test_a_demotion_does_not_wait_for_the_handler_of_a_whole_resync(start):
    """After `invalidate-remote`, that handler blocks the thread of DRBD that completes `secondary`."""
    starting = replace(PRIMARY, connection=drbd.BEFORE_SOURCE, peer_disk=drbd.CONSISTENT)
    host = start(orders(other=UNPROVEN, wanted=False, owner="own"), starting)

    @asynccontextmanager
    async def answering(minor, agreeing="", sparing=""):
        host.deeds.append(f"answer all but {sparing}")
        yield
        host.deeds.append("stop answering")

    await host.rounds._commands_for(MINOR)
    host.answering = answering
    assert await host.round() == ["answer all but fence-peer", "secondary", "stop answering"]


@pytest.mark.parametrize(
    ("seen", "holes"),
    [
        (TARGET, True),
        (replace(TARGET, connection=drbd.BEFORE_TARGET), True),
        (replace(STANDBY, disk=drbd.DISKLESS), True),
        (STOPPED, False),
        (STANDBY, True),
    ],
)
async def test_a_copy_that_an_older_release_has_attached_may_get_holes(start, seen, holes):
    host = without_holes(start(IDLE, seen))
    await host.round()
    assert host.pairs.may_have_holes(KEY) == holes


async def test_a_disk_that_was_given_up_has_no_holes_until_it_fails(start):
    host = without_holes(start(OUSTED, replace(LONE, primary=True)))
    host.after = {"detach --force=yes": replace(host.seen, disk=drbd.DISKLESS), "down": STOPPED, "attach": LONE}
    for _ in range(2):
        await host.round()
    host.rounds.tell(replica(orders(UNPROVEN)))
    assert [await host.round() for _ in range(3)] == [
        ["read mark"],
        ["ask detached"],
        [*MARKING, "use handler", "attach"],
    ]
    host.rounds.disk_gives_errors = True
    assert await host.round() == ["detach --force=yes"]
    await host.round()
    assert (host.pairs.may_have_holes(KEY), host.rounds.disk_gives_errors) == (True, False)


@pytest.mark.parametrize("disk", [drbd.UP_TO_DATE, drbd.DISKLESS])
async def test_a_copy_is_flushed_before_it_is_called_in_step(start, disk):
    host = start(orders(UNPROVEN), STANDBY)
    host.after = {"flush": replace(STANDBY, disk=disk)}
    assert await host.round() == ["flush", "ask in-step"]
    assert host.pairs.may_have_holes(KEY)


@pytest.mark.parametrize("taker", ["earlier copy", "other disk", "other program"])
async def test_a_copy_leaves_the_device_of_another_alone(start, taker):
    host = start(OWNER, PRIMARY if taker == "other program" else STOPPED, copy_id="earlier")
    if taker == "other disk":
        host.notes.write("other", host.notes.all[KEY.external_id])
    if taker != "earlier copy":
        host.notes.remove(KEY.external_id)
    with pytest.raises(OSError, match="still belongs to another"):
        await host.round()
    assert host.deeds == []


# Copies that are in doubt, retired or unlisted


@pytest.mark.parametrize("recalled", [True, False])
async def test_doubted_orders_are_neither_stored_nor_obeyed(start, recalled):
    host = start(replace(DOUBTED, recalled=recalled), FROZEN)
    host.pairs.store(KEY, OUSTED.pair)
    assert (await host.round(), host.pairs.pairs[KEY]) == ([] if recalled else [f"recall {EPOCH}"], OUSTED.pair)


@pytest.mark.parametrize("error", ["", "FAILED_PRECONDITION", "NOT_FOUND"])
async def test_a_host_without_its_stored_pair_answers_a_recall_only_if_it_has_no_copy(start, error):
    host = start(DOUBTED, STOPPED)
    host.plugin_error = error
    with pytest.raises(OSError, match="no record"):
        await host.round()
    await asyncio.sleep(0)
    assert host.deeds == ["ProvideCopy"]
    if error == "NOT_FOUND":
        assert await host.round() == ["recall 1"]
    else:
        with pytest.raises(OSError, match="no record"):
            await host.round()


@pytest.mark.parametrize("has_successor", [True, False])
async def test_a_retired_copy_is_stopped_first_and_erased_only_on_the_servers_word(start, has_successor):
    host, (own, other) = start(IDLE, LONE), IDLE.pair.copies
    host.pairs.store(KEY, replace(IDLE.pair, copies=(replace(own, id="new") if has_successor else own, other)))
    host.after = {"down": STOPPED}
    host.rounds.tell(RETIRED)
    assert [await host.round() for _ in range(3)] == [["flush", "down"], [], []]
    assert (host.rounds.is_erased, KEY in host.pairs.pairs) == (False, True)
    host.rounds.tell(replace(RETIRED, erase=True))
    (saved := host.pairs.differences_of("own")).mkdir()
    (saved / "4096").touch()
    assert [await host.round() for _ in range(2)] == [["RemoveCopy"], []]
    assert not saved.exists()
    assert (host.rounds.is_erased, KEY in host.pairs.pairs) == (True, has_successor)


@pytest.mark.parametrize(("seen", "deeds"), [(FROZEN, []), (STOPPED, ["ProvideCopy"])])
async def test_a_copy_that_the_servers_do_not_mention_stays_as_it_is(start, seen, deeds):
    host = without_holes(start(OWNER, seen))
    host.rounds.tell(None)
    assert (await host.round(), host.pairs.pairs[KEY]) == (deeds, OWNER.pair)
    assert (host.rounds.note is None) == (seen == STOPPED)
