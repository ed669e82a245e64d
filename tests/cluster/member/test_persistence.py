"""Persist before send: a message that depends on the disk leaves right after the sync."""

from collections.abc import AsyncIterator

import pytest
from structlog.testing import capture_logs

from cluster.api import Role
from cluster.member import persistence
from cluster.member.member import LocalMember
from cluster.raft.messages import Frame
from tests.cluster.member.group import Members, running
from tests.process.agents import until


class Follower:
    """One real member of three that hears of its leader from the test alone."""

    def __init__(self, members: Members) -> None:
        self.node: LocalMember = members["a"]._local
        self.disk = members.disks["a"]
        self.acknowledged: list[tuple[Frame, int]] = []
        """Its acknowledgements to the leader, each with the last entry on its disk at that time."""
        send = self.node.send

        def sent(peer: str, frame: Frame) -> bool:
            if frame[0] == "ack":
                self.acknowledged.append((frame, self.node.journal.durable_index))
            return send(peer, frame)

        self.node.send = sent  # type: ignore[method-assign]  # notes what it passes on

    def hears(self, frame: Frame) -> None:
        self.node.step(lambda: self.node._take("b", frame))


@pytest.fixture
async def follower() -> AsyncIterator[Follower]:
    members = Members(["a", "b", "c"], reserve_bytes=1000)
    await members.start("a")
    yield Follower(members)
    members.disks["a"].delay = 0.0
    await members.stop()


async def test_an_acknowledgement_waits_for_the_sync_of_what_it_says_is_there(follower: Follower) -> None:
    follower.hears(["app", 1, 1, 0, 0, 0, [[1, b"\1"]], None])
    assert follower.node.journal.last_index == 1
    assert follower.acknowledged == []
    await until(lambda: follower.acknowledged)
    assert follower.acknowledged == [(["ack", 1, 1, True, 1], 1)]


async def test_a_message_that_is_held_while_the_disk_syncs_leaves_after_that_sync_and_waits_for_no_other(
    follower: Follower,
) -> None:
    follower.disk.delay = 0.05
    follower.hears(["app", 1, 1, 0, 0, 0, [[1, b"\1"]], None])
    follower.hears(["app", 1, 2, 1, 1, 0, [], None])
    assert follower.acknowledged == []
    await until(lambda: len(follower.acknowledged) == 2)
    assert follower.acknowledged == [(["ack", 1, 1, True, 1], 1), (["ack", 1, 2, True, 1], 1)]


async def test_a_message_that_is_held_for_a_later_entry_waits_for_the_sync_of_that_one(follower: Follower) -> None:
    follower.disk.delay = 0.05
    follower.hears(["app", 1, 1, 0, 0, 0, [[1, b"\1"]], None])
    follower.hears(["app", 1, 2, 1, 1, 0, [[1, b"\1"]], None])
    await until(lambda: len(follower.acknowledged) == 2)
    assert follower.acknowledged == [(["ack", 1, 1, True, 1], 1), (["ack", 1, 2, True, 2], 2)]


async def test_a_disk_that_was_full_before_anything_was_committed_is_used_again_once_there_is_room(
    follower: Follower,
) -> None:
    """No snapshot could shorten the log. The program that filled the disk frees the room."""
    follower.hears(["app", 1, 1, 0, 0, 0, [[1, b"\1"]], None])
    await until(lambda: follower.acknowledged)
    capacity, follower.disk.capacity = follower.disk.capacity, 0
    follower.hears(["app", 1, 2, 1, 1, 0, [[1, b"\1"]], None])
    await until(lambda: "No space left" in (follower.node.persistence.fault or ""))
    follower.disk.capacity = capacity
    await until(lambda: follower.node.persistence.fault is None)
    follower.hears(["app", 1, 3, 1, 1, 0, [[1, b"\1"]], None])
    await until(lambda: len(follower.acknowledged) == 2)
    assert follower.acknowledged[1] == (["ack", 1, 3, True, 2], 2)


async def test_a_full_disk_gets_no_new_files_and_is_used_again_once_there_is_room(
    follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(persistence, "_REOPEN_EVERY", 0.001)
    follower.hears(["app", 1, 1, 0, 0, 0, [[1, b"\1"]], None])
    await until(lambda: follower.acknowledged)
    looked, keep = 0, follower.node.journal.keep_reserve

    async def looking(*, needed: bool) -> None:
        nonlocal looked
        looked += 1
        await keep(needed=needed)

    monkeypatch.setattr(follower.node.journal, "keep_reserve", looking)
    follower.disk.capacity = 2200  # twice the reserve, and a little
    follower.hears(["app", 1, 2, 1, 1, 0, [[1, b"\1" + bytes(6000)]], None])
    await until(lambda: looked > 3)
    files = set(follower.disk.files)
    await until(lambda: looked > 50)
    assert set(follower.disk.files) == files
    follower.disk.capacity = 1 << 30
    await until(lambda: follower.node.persistence.fault is None)
    follower.hears(["app", 1, 3, 1, 1, 0, [[1, b"\1" + bytes(6000)]], None])
    await until(lambda: len(follower.acknowledged) == 2)
    assert follower.acknowledged[1] == (["ack", 1, 3, True, 2], 2)


@pytest.mark.parametrize("names", [["a"], ["a", "b", "c"]], ids=["alone", "of three"])
async def test_a_member_that_starts_on_a_full_disk_says_so_and_goes_on_once_there_is_room(
    names: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(persistence, "_REOPEN_EVERY", 0.001)

    async def test(members: Members) -> None:
        await members.fill("a", 20)
        await members.agree()
        await members.stop("a")
        disk = members.disks["a"]
        disk.remove("reserve")
        disk.capacity -= disk.free_bytes()
        await members.start("a")
        assert "No space left" in (members["a"].status().fault or "")
        if len(names) > 1:
            await members.fill("b", 20)
        assert "No space left" in (members["a"].status().fault or "")
        assert members["a"].status().role is not Role.LEADER
        disk.capacity += 1 << 20
        await until(lambda: members["a"].status().fault is None)
        await members.fill("a", 20)
        await members.agree()

    await running(Members(names, reserve_bytes=1000), test)


async def test_a_member_says_that_it_cut_off_an_incomplete_write() -> None:
    members = Members(["a"])
    await members.start()
    await members.stop()
    disk = members.disks["a"]
    disk.files[f"journal/{max(disk.list('journal'))}"].cached.extend(b"\xa7\x5e torn")
    with capture_logs() as logged:
        for _ in range(2):
            await members.start()
            await members.stop()
    assert [line["bytes"] > 0 for line in logged if line["event"] == "journal_tail_cut"] == [True]
