"""Survivors become the successor of a cluster that has lost its majority."""

from tests.cluster.member.group import Members, later, running
from tests.process.agents import until


async def test_a_survivor_with_a_full_disk_gives_up_its_reserve_to_join_the_successor():
    async def test(members):
        await members.fill((await members.led()).options.name, 3)
        await members.agree()
        await members.stop("c", "d", "e")
        await until(lambda: all(members[name].status().leader is None for name in "ab"))
        found = await members["a"].survivors()
        latest, other = (one.name for one in found.answering)
        members.disks[other].capacity -= members.disks[other].free_bytes()

        await members[latest].take_over(found.cluster_id, "ab", "", b"", later(10))

        await members.fill(other, 3)
        assert members[other].status().cluster_id == members[latest].status().cluster_id != found.cluster_id

    await running(Members(list("abcde"), reserve_bytes=1 << 16), test)
