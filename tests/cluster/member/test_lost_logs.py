"""Disks that went back in time are detected and refused, and healthy members never are."""

import asyncio
import copy
from types import SimpleNamespace
from typing import cast

import pytest

from cluster.api import Member
from cluster.engine import Engine
from cluster.member.lost_logs import WENT_BACK, Extent, HandshakeMeta, LostLogs, read
from cluster.raft.membership import Configuration
from cluster.raft.messages import Frame
from cluster.raft.storage import SafetyViolation
from cluster.storage import identity
from tests.cluster.member.group import STEADY, Members, later, running
from tests.cluster.raft.engines import TIMING, Conversation, entry
from tests.process.agents import until

VOTERS = ("a", "b", "c", "d", "e")


def node(
    committed: int, *, matches: dict[str, int] | None = None, term: int = 5, voters: int = 3, since: int = 1
) -> Engine:
    """A member as `LostLogs` sees it; with `matches` it leads."""
    configuration = Configuration(tuple(Member(name, f"{name}:1", b"disk") for name in VOTERS[:voters]), since)
    engine = SimpleNamespace(
        name="a",
        term=term,
        leads=matches is not None,
        match_index=lambda name: (matches or {}).get(name, 0),
        configuration=configuration,
        commit_index=committed,
        acknowledged={name: (b"disk", min(index, committed)) for name, index in (matches or {}).items()},
    )
    return cast(Engine, engine)


def judged(logs: LostLogs, name: str, incarnation: bytes, extent: Extent, engine: Engine) -> str | None:
    """Of a handshake that takes no time."""
    return logs.judge(name, incarnation, extent, engine, logs.known(engine))


def test_a_handshake_from_before_a_commit_proves_nothing_of_that_entry() -> None:
    logs, before, after = LostLogs(), node(100, matches={"b": 100}), node(200, matches={"b": 200, "c": 200})
    known = logs.known(before)
    for name in ("b", "c"):
        assert logs.judge(name, b"", Extent(5, 150), after, known) is None
    assert judged(logs, "b", b"", Extent(5, 150), after) is not None


def test_the_extent_of_a_members_log_is_read_back_and_nonsense_is_ignored() -> None:
    assert read(HandshakeMeta({"raft": "a:1"}, lambda: Extent(3, 1082))) == Extent(3, 1082)
    for nonsense in ("", "3", "3:", "3:x", "3:-1", "3:4:5", "³:4", "3:" + "9" * 30):
        assert read({"log": nonsense}) is None


def test_a_leader_refuses_a_log_that_is_shorter_than_what_it_acknowledged() -> None:
    leader = node(1000, matches={"b": 1082, "c": 900})
    reason = judged(LostLogs(), "b", b"", Extent(5, 521), leader)
    assert reason is not None
    assert reason.startswith(f"{WENT_BACK}: its log ends at index 521, and 'b' acknowledged index 1082")
    assert judged(LostLogs(), "b", b"", Extent(5, 1082), leader) is None
    assert judged(LostLogs(), "c", b"", Extent(4, 950), leader) is None


def test_a_leader_of_the_past_does_not_judge_what_a_later_one_replaced() -> None:
    assert judged(LostLogs(), "b", b"", Extent(6, 1080), node(1000, matches={"b": 1082})) is None


def test_an_entry_that_is_committed_and_was_acknowledged_counts_in_every_later_term() -> None:
    known = LostLogs()
    known.note(node(1000, matches={"b": 1082, "c": 900}))
    later_on = node(1000, term=9)
    assert judged(known, "b", b"disk", Extent(9, 999), later_on) is not None
    assert judged(known, "b", b"disk", Extent(9, 1000), later_on) is None
    assert judged(known, "b", b"another", Extent(9, 999), later_on) is None


def test_a_member_that_lags_and_comes_with_all_that_it_acknowledged_is_well() -> None:
    known = LostLogs()
    known.note(node(1000, matches={"b": 900}))
    assert judged(known, "b", b"disk", Extent(5, 900), node(1000, term=9)) is None
    assert judged(known, "b", b"disk", Extent(5, 899), node(1000, term=9)) is not None


def test_one_member_may_lag_but_not_a_majority_behind_one_committed_entry() -> None:
    known = LostLogs()
    assert judged(known, "b", b"", Extent(5, 500), node(1000)) is None
    assert judged(known, "b", b"", Extent(5, 400), node(1000)) is None
    reason = judged(known, "c", b"", Extent(5, 999), node(1000))
    assert reason is not None
    assert "or that of b did" in reason


def test_members_that_lagged_at_different_times_lost_nothing() -> None:
    """b lacked entry 1000 for a while, and had it when c lacked entry 2000."""
    known = LostLogs()
    assert judged(known, "b", b"", Extent(5, 500), node(1000)) is None
    assert judged(known, "c", b"", Extent(5, 1500), node(2000)) is None


def test_of_five_two_may_lack_the_same_entry() -> None:
    known = LostLogs()
    assert judged(known, "b", b"", Extent(5, 5), node(10, voters=5)) is None
    assert judged(known, "c", b"", Extent(5, 5), node(10, voters=5)) is None
    assert judged(known, "d", b"", Extent(5, 5), node(10, voters=5)) is not None


@pytest.mark.parametrize("since", [0, 15], ids=["before the first", "before it is committed"])
def test_nothing_is_concluded_from_a_configuration_that_is_not_committed(since: int) -> None:
    known = LostLogs()
    for name in ("b", "c"):
        assert judged(known, name, b"", Extent(5, 5), node(10, since=since)) is None


def test_another_configuration_starts_over() -> None:
    known = LostLogs()
    assert judged(known, "b", b"", Extent(5, 5), node(10)) is None
    assert judged(known, "c", b"", Extent(5, 5), node(12, since=11)) is None


# On real members.


async def _put_back(members: Members, *names: str) -> None:
    """Stop members, write more without them knowing, and start them with the disks that they had before."""
    copies = {}
    for name in names:
        await members.stop(name)
        copies[name] = copy.deepcopy(members.disks[name].files)
        await members.start(name)
    await members.agree()
    rest = next(name for name in members.logs if name not in names)
    await members.fill(rest, 50)
    await members.agree()
    for name in names:
        await members.stop(name)
        members.disks[name].files = copies[name]


def test_a_disk_that_went_back_is_refused_says_so_and_an_empty_one_takes_its_place() -> None:
    async def test(members: Members) -> None:
        leader = await members.led()
        name = next(name for name in members.logs if members[name] is not leader)
        await members.fill(name, 20)
        await _put_back(members, name)
        await members.start(name)
        fault = await until(lambda: members[name].status().fault)
        assert isinstance(fault, str)
        assert fault.startswith(WENT_BACK)
        assert not members[name].status().caught_up
        await members.fill(leader.options.name, 20)

        await leader.remove_member(name, later(10))
        await members.stop(name)
        del members.disks[name]
        joining = await members.join(name)
        await leader.add_member(joining, later(10))
        await members.agree()
        assert members[name].status().fault is None

    asyncio.run(running(Members(["a", "b", "c"], snapshot_entries=1000, timing=STEADY), test))


def test_a_majority_that_went_back_loses_nothing_that_the_last_member_has() -> None:
    async def test(members: Members) -> None:
        leader = await members.led()
        survivor = leader.options.name
        others = [name for name in members.logs if name != survivor]
        await members.fill(survivor, 20)
        await _put_back(members, *others)
        kept = members.machines[survivor].digest()
        await members.start(*others)
        await members.led()
        # A disk that comes only after the election stays refused: its vote isn't needed any more.
        await until(lambda: [name for name in others if members.machines[name].digest() == kept])
        assert members.machines[survivor].digest() == kept

    asyncio.run(running(Members(["a", "b", "c"], snapshot_entries=1000, timing=STEADY), test))


@pytest.mark.parametrize("clean", [True, False])
def test_a_majority_that_went_back_while_all_were_stopped_loses_nothing(clean: bool) -> None:
    """The last disk says what was committed, after a clean stop at once, otherwise up to a second before it."""

    async def test(members: Members) -> None:
        survivor = (await members.led()).options.name
        others = [name for name in members.logs if name != survivor]
        await members.fill(survivor, 20)
        await _put_back(members, *others)
        kept, applied = members.machines[survivor].digest(), members[survivor].status().applied_index
        if not clean:
            await until(lambda: members[survivor]._local.journal.committed_index == applied)
            await members[survivor]._local.journal.sync()
        files = copy.deepcopy(members.disks[survivor].files)
        await members.stop(survivor)
        if not clean:
            members.disks[survivor].files = files
        await members.start(survivor)
        # It knows that all of its log is committed, and needs nobody to apply it.
        await until(lambda: members.machines[survivor].digest() == kept)
        await members.start(*others)
        await members.led()
        await until(lambda: [name for name in others if members.machines[name].digest() == kept])
        assert members.machines[survivor].digest() == kept

    asyncio.run(running(Members(["a", "b", "c"], snapshot_entries=1000, timing=STEADY), test))


def test_old_disks_that_lead_already_do_not_overwrite_the_latest_one() -> None:
    async def test(members: Members) -> None:
        survivor = (await members.led()).options.name
        others = [name for name in members.logs if name != survivor]
        await members.fill(survivor, 20)
        await _put_back(members, *others)
        kept, last = members.machines[survivor].digest(), members[survivor].status().last_index
        await members.stop(survivor)
        await members.start(*others)
        leader = (await members.led()).options.name
        while members[leader].status().last_index <= last:
            await members.fill(leader, 1)
        await members.start(survivor)
        node = members[survivor]._local
        with pytest.raises(SafetyViolation, match=r"committed entry \d+ has term \d+ here and term \d+ on the leader"):
            await node.failed
        assert (members.machines[survivor].digest(), node.journal.last_index) == (kept, last)

    asyncio.run(running(Members(["a", "b", "c"], snapshot_entries=1000, timing=STEADY), test))


def test_a_restart_does_not_make_a_disk_that_went_back_a_good_one() -> None:
    """It could elect a leader that lacks what only the others have."""

    async def test(members: Members) -> None:
        leader = (await members.led()).options.name
        back, away = (name for name in members.logs if name != leader)
        await members.fill(leader, 20)
        await members.stop(away)
        await _put_back(members, back)
        await members.start(back)
        await until(lambda: members[back].status().fault)
        # Not before it is written down, too.
        await until(lambda: identity.refusal(members.disks[back]))
        await members.stop(back, leader)
        await members.start(back, away)
        await until(lambda: WENT_BACK in str(members[back].status().fault))
        await until(lambda: back in members[away]._local.transport.connected())
        votes: list[bool] = []
        engine = members[away]._local.engine
        receive = engine.receive

        def received(now: float, peer: str, frame: Frame) -> None:
            receive(now, peer, frame)
            if frame[0] == "vote":
                votes.append(frame[2])

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(engine, "receive", received)
            await until(lambda: len(votes) >= 2 or members.leader())
        assert not any(votes)
        assert members.leader() is None

        await members.start(leader)
        await members.agree()
        assert members.machines[away].items == members.machines[leader].items
        assert await until(lambda: members[back].status().fault is None)
        await until(lambda: identity.refusal(members.disks[back]) is None)

    asyncio.run(running(Members(["a", "b", "c"], snapshot_entries=1000, timing=STEADY), test))


def test_entries_that_another_leader_replaced_were_never_promised() -> None:
    """b acknowledged them to a. Then c led, and b's log is rightly shorter."""

    async def test() -> None:
        talk = Conversation("abcde")
        first = await talk.elect("a")
        logs, agreed = LostLogs(), first.journal.last_index
        apart = [(one, other) for one in "ab" for other in "cde"]
        talk.cut = {*apart, *((other, one) for one, other in apart)}
        for number in range(3):
            first.append(talk.now, entry(f"replaced {number}"))
            await talk.deliver(3)
        assert first.match_index("b") == agreed + 3
        talk.now += 2 * TIMING.election_max
        talk.cut = {(one, other) for one in "abcde" for other in "abcde" if "b" in (one, other)}
        second = await talk.elect("c")
        for number in range(20):
            second.append(talk.now, entry(f"kept {number}"))
            await talk.deliver(3)
        assert first.commit_index > agreed + 3
        for _ in range(2):  # at each change of leader
            logs.note(first)
        assert judged(logs, "b", b"b" * 8, Extent(second.term, agreed + 1), first) is None
        assert judged(logs, "b", b"b" * 8, Extent(second.term, agreed - 1), first) is not None

    asyncio.run(test())
