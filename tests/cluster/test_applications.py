"""The modules at the top of `cluster` are enough for an application, with the names of both releases."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from typing import Any

import pytest
import structlog

from cluster.api import Applied, Log, Member, ReadMode
from cluster.disk import RealDisk
from cluster.engine import Timing
from cluster.journal import Journal
from cluster.log import ReplicatedLog
from cluster.network import TcpNetwork
from cluster.options import Options
from cluster.sealing import Keyring
from cluster.snapshots import SnapshotStore
from cluster.storage import snapshots
from cluster.transport import Identity, Transport
from tests.cluster.member.machines import Appends
from tests.process.agents import free_ports, until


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


async def test_a_journal_and_snapshots_stand_alone(tmp_path: Path) -> None:
    journal = Journal.open(RealDisk(tmp_path))
    synced = asyncio.get_running_loop().create_future()
    journal.when_synced(told=synced.set_result)
    assert await synced is None
    await journal.reopen(need_reserve=True)
    assert journal.has_reserve
    await journal.close()
    assert SnapshotStore is snapshots.SnapshotStore


async def test_a_transport_admits_counts_and_waits_for_room() -> None:
    addresses = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    heard: list[Any] = []
    logger = structlog.get_logger()
    a, b, c = transports = [
        Transport(
            network=TcpNetwork(logger, None),
            random=random.Random(name),
            me=Identity(name, name.encode() * 16, "cluster"),
            bind=address,
            log=logger,
            admit=lambda peer, incarnation, meta: "not you" if peer == "c" else None,
            on_message=lambda peer, frame: heard.append((peer, frame)),
            on_peer=lambda peer, connected: None,
            on_failure=heard.append,
        )
        for name, address in addresses.items()
    ]
    a.set_peers({"b": addresses["b"]})
    for one in (b, c):
        one.set_peers({"a": addresses["a"]})
    assert not a.send("b", ["early"])
    with pytest.raises(ConnectionError):
        await a.writable("b", 0)
    try:
        for one in transports:
            await one.start()
        await until(lambda: a.connected() and b.connected() and c.stats["a"].refused)
        assert a.send("b", ["hello"])
        assert a.queued_bytes("b")
        await a.writable("b", 0)
        assert await until(lambda: heard) == [("a", ["hello"])]
    finally:
        for one in transports:
            await one.stop()
    sent, received = a.stats["b"], b.stats["a"]
    assert (sent.frames_out, sent.dropped, sent.connects, received.frames_in) == (1, 1, 1, 1)
    assert sent.bytes_out == received.bytes_in > 0
