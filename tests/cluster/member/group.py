"""Whole members of a log in one process: real sockets on loopback, disks in memory that can fail."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

import structlog

from cluster.api import Applied, Member, Outcome
from cluster.engine import Timing
from cluster.log import ReplicatedLog
from cluster.network import TcpNetwork
from cluster.options import Options
from tests import chance
from tests.cluster.member.machines import Appends
from tests.cluster.storage.memory_disk import MemoryDisk
from tests.process.agents import free_ports, until

LOG = structlog.get_logger("tests")
STEADY = Timing(0.05, 0.6, 1.2)
"""For tests that need the same leader for a while, also on a busy machine."""


class Members:
    """Members of one cluster by name; each keeps its disk when it is stopped and started again."""

    def __init__(self, names: list[str], **options: Any) -> None:
        self.options = options
        ports = dict(zip(names, free_ports(len(names)), strict=True))
        self.first = tuple(Member(name, f"127.0.0.1:{port}") for name, port in ports.items())
        self.disks: dict[str, MemoryDisk] = {}
        self.logs: dict[str, ReplicatedLog] = {}
        self.machines: dict[str, Appends] = {}
        self.kinds: dict[str, type[Appends]] = {}
        """The machines of these members, where they aren't plain."""

    def __getitem__(self, name: str) -> ReplicatedLog:
        return self.logs[name]

    def make(
        self, name: str, address: str, members: tuple[Member, ...], cluster_id: str = "test", advertise: str = ""
    ) -> ReplicatedLog:
        disk = self.disks.setdefault(name, MemoryDisk(Random(len(self.disks))))
        machine = self.machines[name] = self.kinds.get(name, Appends)()
        given: dict[str, Any] = {"timing": Timing(0.03, 0.15, 0.3), "reserve_bytes": 0} | self.options
        self.logs[name] = ReplicatedLog(
            Options(cluster_id, name, address, advertise or address, members, **given),
            machine,
            disk=disk,
            snapshot_disk=disk,
            network=TcpNetwork(LOG),
            random=chance.generator(),
            log=LOG,
        )
        return self.logs[name]

    async def start(self, *names: str) -> None:
        for member in self.first:
            if not names or member.name in names:
                await self.make(member.name, member.address, self.first).start()

    async def join(self, name: str) -> Member:
        """A new, empty member that waits to be added; as the others will name it."""
        address = f"127.0.0.1:{free_ports(1)[0]}"
        log = self.make(name, address, ())
        await log.start()
        self.introduce(log)
        return Member(name, address, log._local.incarnation)

    def introduce(self, log: ReplicatedLog) -> None:
        """Tell a new member who the others are."""
        log.introduce({name: other.incarnation for name, other in self.logs.items() if other is not log})

    async def move(self, name: str) -> None:
        """Start a member at another address, with its disk, and have the log say so. It believes itself that the others
        reach it where they did before."""
        before = self[name].options.advertise
        await self.stop(name)
        address = f"127.0.0.1:{free_ports(1)[0]}"
        await self.make(name, address, self.first, advertise=before).start()
        await (await self.led()).move_member(name, address, later(10))

    async def stop(self, *names: str) -> None:
        for name in names or list(self.logs):
            await self.logs.pop(name).stop()

    def leader(self) -> ReplicatedLog | None:
        return next((log for log in self.logs.values() if log.status().role.value == "leader"), None)

    async def led(self) -> ReplicatedLog:
        found = await until(lambda: (leader := self.leader()) and leader._local.intake.takes and leader)
        assert isinstance(found, ReplicatedLog)
        return found

    async def propose(self, name: str, command: bytes, seconds: float = 5.0) -> Outcome:
        return await self.logs[name].propose(command, asyncio.get_running_loop().time() + seconds)

    async def fill(self, name: str, count: int) -> list[bytes]:
        """So many commands through `name`, all applied."""
        commands = [b"%s-%d" % (name.encode(), n) for n in range(count)]
        for start in range(0, count, 500):
            outcomes = await asyncio.gather(*(self.propose(name, c) for c in commands[start : start + 500]))
            assert all(isinstance(outcome, Applied) for outcome in outcomes)
        return commands

    async def agree(self) -> None:
        """All running members reach the same state."""
        await until(lambda: len({(log.status().applied_index, m.digest()) for log, m in self._running()}) == 1)

    def _running(self) -> list[tuple[ReplicatedLog, Appends]]:
        return [(log, self.machines[name]) for name, log in self.logs.items()]


async def running(members: Members, test: Callable[[Members], Awaitable[None]]) -> None:
    """Run `test` with all first members started, and stop all members afterwards."""
    await members.start()
    try:
        await test(members)
    finally:
        await members.stop()


def later(seconds: float) -> float:
    return asyncio.get_running_loop().time() + seconds
