"""A node that lags applies its backlog in slices, however many messages arrive meanwhile."""

from unittest.mock import patch

from tests.cluster.member.group import Members, running
from tests.cluster.member.members import TIMING
from tests.process.agents import until


async def test_many_steps_in_one_turn_of_the_loop_apply_one_slice() -> None:
    async def test(members: Members) -> None:
        leader = await members.led()
        name = next(name for name, log in members.logs.items() if log is not leader)
        node = members[name]._local
        with patch.object(node.applier, "advance", return_value=False):
            await members.fill(leader.options.name, 2000)
            last = leader.status().applied_index
            await until(lambda: min(node.engine.commit_index, node.journal.durable_index) >= last)
        for _ in range(50):  # Each message of one read is a step.
            node.step(lambda: None)
        assert 0 < len(members.machines[name].items) < 1000
        await members.agree()

    await running(Members(["s1", "s2", "s3"], timing=TIMING), test)
