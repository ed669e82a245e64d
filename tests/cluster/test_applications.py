"""The public modules of `cluster` are enough for an application."""

import asyncio
import random
from pathlib import Path

import structlog

from cluster.api import Applied, Log, Member, ReadMode
from cluster.disk import RealDisk
from cluster.engine import Timing
from cluster.log import ReplicatedLog
from cluster.network import TcpNetwork
from cluster.options import Options
from cluster.sealing import Keyring
from cluster.storage.journal import Journal
from tests.cluster.member.machines import Appends
from tests.process.agents import free_ports


async def test_a_log_of_one_member_applies_and_tells_of_its_leader(tmp_path: Path) -> None:
    address, machine, told = f"127.0.0.1:{free_ports(1)[0]}", Appends(), []
    logger = structlog.get_logger()
    log = ReplicatedLog(
        Options("c", "a", address, address, (Member("a", address),), timing=Timing(), keys=Keyring()),
        machine,
        disk=RealDisk(tmp_path),
        snapshot_disk=RealDisk(tmp_path),
        network=TcpNetwork(logger, None),
        random=random.Random(1),
        log=logger,
    )
    log.on_leadership(told=lambda: told.append("told"))
    log.on_leadership(notify=lambda: told.append("notify"))
    await log.start()
    try:
        deadline = asyncio.get_running_loop().time() + 60
        assert isinstance(await log.propose(b"x", deadline), Applied)
        await log.read_barrier(ReadMode.LINEARIZABLE, deadline)
    finally:
        await log.stop()
    assert (machine.items, set(told)) == ([b"x"], {"told", "notify"})
    assert {name for name in vars(Log) if not name.startswith("_")} <= set(dir(log))


async def test_a_journal_stands_alone(tmp_path: Path) -> None:
    journal = Journal.open(RealDisk(tmp_path))
    synced = asyncio.get_running_loop().create_future()
    journal.when_synced(told=synced.set_result)
    assert await synced is None
    await journal.reopen(need_reserve=True)
    assert journal.has_reserve
    await journal.close()
