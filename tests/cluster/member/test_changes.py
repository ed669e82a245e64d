"""Changes of members and of leadership at bad moments."""

import pytest

from cluster.api import LogError
from tests.cluster.member.group import Members, later, running
from tests.cluster.member.members import TIMING
from tests.process.agents import until


async def test_a_leader_that_has_stopped_acknowledges_no_change() -> None:
    async def test(members: Members) -> None:
        leader = await members.led()
        await members.fill("s1", 1)
        await leader.stop()
        with pytest.raises(LogError, match="this node stops"):
            await leader.move_member("s1", "127.0.0.1:1", later(5))

    await running(Members(["s1"]), test)


async def test_leadership_goes_to_a_member_that_answers_though_a_silent_one_is_still_connected() -> None:
    async def test(members: Members) -> None:
        leader = await members.led()
        node = leader._local
        await until(lambda: len(node.engine.connected) == 2)
        silent, heir = sorted(node.engine.connected, key=lambda name: (node.peers.connected_since(name), name))
        members[silent]._local.running = False  # Its connections live on, as those of a machine without power do.
        progress = node.engine.progress
        await until(lambda: progress[heir].contact - progress[silent].contact > TIMING.election_min)
        assert await leader.transfer_leadership(None, later(5)) == heir

    await running(Members(["s1", "s2", "s3"], timing=TIMING), test)
