"""Members that are away for too long are removed by the leader, but never so that fewer than three voters stay."""

import asyncio

import pytest

from cluster.api import Member, MemberStatus
from tests.cluster.member.group import STEADY, Members, running
from tests.process.agents import until
from volstore.registry.server.leader.autopilot import check_move, remove_the_dead, to_remove

AWAY = 60.0


def seen(name: str, last_contact: float | None, *, voter: bool = True, connected: bool = False) -> MemberStatus:
    return MemberStatus(Member(name, f"{name}:1", voter=voter), connected, last_contact=last_contact)


def here(*names: str) -> list[MemberStatus]:
    return [seen(name, 0.0, connected=True) for name in names]


@pytest.mark.parametrize(
    ("members", "removed"),
    [
        ([*here("a", "b", "c"), seen("d", 61)], "d"),
        ([*here("a", "b", "c"), seen("d", 59)], None),
        ([*here("a", "b", "c"), seen("d", 61), seen("e", 99)], "e"),
        ([*here("a", "b", "c"), seen("d", 61, connected=True)], None),  # it is there, and slow
        ([*here("a", "b"), seen("c", 999)], None),
        ([*here("a", "b", "c"), seen("d", 61, voter=False)], "d"),
        ([*here("a", "b"), seen("c", 99), seen("d", 61, voter=False)], "d"),
        ([seen("a", None), seen("b", None), seen("c", None), seen("d", None)], None),  # as a follower sees them
    ],
)
def test_the_one_that_is_away_for_longest_goes_where_three_voters_stay(
    members: list[MemberStatus], removed: str | None
) -> None:
    assert to_remove(members, AWAY) == removed


async def test_a_leader_removes_a_dead_member_and_no_second_one() -> None:
    async def test(members: Members) -> None:
        leader = await members.led()
        asked: list[str] = []

        async def remove(name: str, deadline: float) -> None:
            asked.append(name)
            await leader.remove_member(name, deadline)

        removing = asyncio.create_task(remove_the_dead(lambda: leader.status().members, remove, 0.5))
        first, second = [name for name in members.logs if name != leader.options.name][:2]
        await members.stop(first)
        await until(lambda: first not in [status.member.name for status in leader.status().members])
        await members.stop(second)
        await until(lambda: any((status.last_contact or 0) > 1 for status in leader.status().members))
        removing.cancel()
        assert asked == [first]

    await running(Members(["s1", "s2", "s3", "s4"], timing=STEADY), test)


async def test_a_member_on_another_machine_is_not_followed_to_loopback() -> None:
    """It has started without its settings, and the leader would reach itself there."""
    with pytest.raises(ValueError, match="other machines can't reach"):
        await check_move("10.0.0.3:4647", "127.0.0.1:1")
