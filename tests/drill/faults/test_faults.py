"""Faults are real: links are cut without a word, packets come late, disks are full, clocks jump, and all is healed."""

import asyncio
import errno
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import ClassVar

import pytest

from volstore.drill.faults import injector
from volstore.drill.faults.disk import LogDiskFull, SlowDisk, SmallDisk, no_strace
from volstore.drill.faults.injector import provide
from volstore.drill.faults.network import Flap, OneWay, Partition, SlowLink
from volstore.drill.faults.operator import AddressChange, DiskWentBack, Operator
from volstore.drill.targets import namespaces
from volstore.drill.targets.cleanup import Place
from volstore.drill.targets.local import LocalTarget
from volstore.drill.targets.local_server import LocalServer
from volstore.drill.targets.namespaces import Network
from volstore.drill.targets.target import Access, Fault, FaultKind, TargetError, TargetServer

NO_NETWORK = namespaces.missing()
NETWORK = pytest.mark.skipif(NO_NETWORK is not None, reason=NO_NETWORK or "")
ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="making a file system needs root")
pytestmark = pytest.mark.xdist_group("drills")  # every drill removes what dead ones left on the machine

ECHO = """
import socket, sys
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], 7000))
print("ready", flush=True)
while True:
    data, sender = server.recvfrom(100)
    server.sendto(data, sender)
"""
ASK = """
import socket, sys, time
client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
client.settimeout(float(sys.argv[2]))
began = time.monotonic()
try:
    client.sendto(b"?", (sys.argv[1], 7000))
    client.recvfrom(100)
    print(time.monotonic() - began)
except TimeoutError:
    print("nothing")
"""


def own_namespaces() -> list[Path]:
    return list(Path("/run/netns").glob(f"*-{os.getpid()}-*"))


class Net:
    """Two nodes and the clients, and somebody on each node who answers."""

    def __init__(self, network: Network) -> None:
        self.network = network

    async def ask(self, source: str, to: str, patience: float = 10.0) -> float | None:
        """Seconds until the answer came, None if none did."""
        command = [*self.network.inside(source), sys.executable, "-c", ASK, self.network.address(to), str(patience)]
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        output, _ = await process.communicate()
        assert process.returncode == 0
        return None if output == b"nothing\n" else float(output)

    def rules(self) -> list[str]:
        """Of the router."""
        command = [*self.network.router(), "ip", "rule"]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()

    async def reaches(self, source: str, to: str) -> bool:
        return await self.ask(source, to, 0.3) is not None


@asynccontextmanager
async def net() -> AsyncIterator[Net]:
    network = Network(["s1", "s2"])
    answering = []
    try:
        await network.make()
        for name in ("s1", "s2"):
            command = [*network.inside(name), sys.executable, "-c", ECHO, network.address(name)]
            process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
            answering.append(process)
            assert process.stdout is not None
            assert await process.stdout.readline() == b"ready\n"
        yield Net(network)
    finally:
        for process in answering:
            process.kill()
            await process.wait()
        network.remove()


@NETWORK
async def test_a_partition_cuts_nodes_but_not_clients_and_is_healed() -> None:
    async with net() as made:
        injector, fault = Partition(made.network, ["s1", "s2"], ""), Fault(FaultKind.PARTITION, ("s1",))
        assert await made.ask("s1", "s2") is not None
        await injector.do(fault)
        assert not await made.reaches("s1", "s2")
        assert not await made.reaches("s2", "s1")
        assert await made.ask("clients", "s1") is not None
        await injector.heal(fault)
        await injector.heal(fault)
        assert await made.ask("s2", "s1") is not None
    assert not own_namespaces()


@NETWORK
@pytest.mark.parametrize(("direction", "rule"), [("in", ("s2", "s1")), ("out", ("s1", "s2"))])
async def test_a_one_way_cut_is_of_one_way(direction: str, rule: tuple[str, str]) -> None:
    injector = OneWay(None, ["s1", "s2", "s3"], "")
    assert injector.pairs(Fault(FaultKind.ONE_WAY, ("s1",), direction=direction))[0] == rule
    async with net() as made:
        # A cut in either direction prevents the answer. The rules tell them apart.
        fault = Fault(FaultKind.ONE_WAY, ("s1",), direction=direction)
        injector = OneWay(made.network, ["s1", "s2"], "")
        await injector.do(fault)
        cut = [line for line in made.rules() if "blackhole" in line]
        assert len(cut) == 1
        assert f"from {made.network.address(rule[0])} to {made.network.address(rule[1])} blackhole" in cut[0]
        assert not await made.reaches("s1", "s2")
        await injector.heal(fault)
        assert await made.ask("s1", "s2") is not None


@NETWORK
async def test_a_flapping_link_is_whole_when_healed() -> None:
    async with net() as made:
        injector = Flap(made.network, ["s1", "s2"], "")
        fault = Fault(FaultKind.FLAP, ("s1",), up=0.05, down=0.2)
        await injector.do(fault)
        while await made.reaches("s1", "s2"):
            pass
        await injector.heal(fault)
        assert await made.ask("s1", "s2") is not None


class WiredLink(SlowLink):
    """As on a kernel without netem."""

    async def _by_kernel(self, name: str, fault: Fault) -> bool:
        return False


@NETWORK
@pytest.mark.parametrize("kind", [SlowLink, WiredLink])
async def test_packets_of_a_slow_link_come_late_in_both_directions(kind: type[SlowLink]) -> None:
    place = Place()
    try:
        async with net() as made:
            injector = kind(made.network, ["s1", "s2"], "", place.note)
            fault = Fault(FaultKind.SLOW_LINK, ("s2",), delay=0.15)
            await injector.do(fault)
            for source, to in (("s1", "s2"), ("s2", "s1"), ("clients", "s2")):
                took = await made.ask(source, to)
                assert took is not None
                assert took >= 0.3
            await injector.heal(fault)
            await injector.heal(fault)
            assert await made.ask("s1", "s2") is not None
            assert not [line for line in made.rules() if "wire" in line]
    finally:
        place.remove()


@NETWORK
async def test_a_wire_that_loses_nearly_all_lets_nearly_nothing_through() -> None:
    place = Place()
    try:
        async with net() as made:
            injector = WiredLink(made.network, ["s1", "s2"], "", place.note)
            fault = Fault(FaultKind.SLOW_LINK, ("s2",), loss=0.999999)
            await injector.do(fault)
            assert not await made.reaches("s1", "s2")
            await injector.heal(fault)
            assert await made.ask("s1", "s2") is not None
    finally:
        place.remove()


@NETWORK
async def test_a_wire_with_a_limit_carries_no_more() -> None:
    place = Place()
    try:
        async with net() as made:
            injector = WiredLink(made.network, ["s1", "s2"], "", place.note)
            fault = Fault(FaultKind.SLOW_LINK, ("s2",), megabits=0.001)
            await injector.do(fault)
            took = await made.ask("s1", "s2")
            await injector.heal(fault)
            assert took is not None
            assert took >= 2 * 29 * 8 / 1000  # a byte behind the headers of IP and UDP, there and back
    finally:
        place.remove()


def test_without_a_network_of_its_own_a_cluster_says_why_links_cannot_be_broken(tmp_path: Path) -> None:
    target = LocalTarget(3, tmp_path, own_network=False)
    for kind in (FaultKind.PARTITION, FaultKind.ONE_WAY, FaultKind.FLAP, FaultKind.SLOW_LINK):
        why = target.cannot(Fault(kind, ("s1",)))
        assert why == "links between servers on loopback can't be broken: it was not requested"
    assert target.cannot(Fault(FaultKind.KILL, ("s1",))) is None


async def test_a_command_that_fails_is_told_with_what_it_said() -> None:
    with pytest.raises(TargetError, match=r"sh -c echo no >&2; exit 3 failed: no"):
        await namespaces.run(["sh", "-c", "echo no >&2; exit 3"])


@ROOT
async def test_a_full_disk_has_no_room_for_a_byte_and_has_it_again_when_healed() -> None:
    provide([FaultKind.DISK_FULL])
    place = Place()
    try:
        disk = SmallDisk(place.folder)
        await disk.make()
        (disk.path / "before").write_bytes(b"x" * 4096)
        disk.fill()
        (disk.path / "before").unlink()
        disk.fill()
        with pytest.raises(OSError, match="No space left") as raised:
            (disk.path / "log").write_bytes(b"x" * 4096)
        assert raised.value.errno == errno.ENOSPC
        disk.empty()
        disk.empty()
        (disk.path / "log").write_bytes(b"x" * 4096)
    finally:
        place.remove()
    assert not place.folder.exists()


SYNCS = """
import os, sys, threading, time
def sync():
    file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
    while True:
        os.write(file, b"x")
        began = time.monotonic()
        os.fdatasync(file)
        print(time.monotonic() - began, flush=True)
        time.sleep(0.01)
threading.Thread(target=sync).start()
"""


@pytest.mark.skipif(bool(no_strace()) and os.geteuid() != 0, reason=no_strace() or "")
async def test_syncs_of_a_slow_disk_take_long_until_it_is_healed(tmp_path: Path) -> None:
    provide([FaultKind.SLOW_DISK])
    node = LocalServer(TargetServer("s1", ""), tmp_path, tmp_path / "data", tmp_path / "log", {})
    node.process = process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", SYNCS, str(tmp_path / "file"), stdout=asyncio.subprocess.PIPE
    )
    assert process.stdout is not None
    try:
        await process.stdout.readline()
        injector, fault = SlowDisk({"s1": node}, lambda pid: None), Fault(FaultKind.SLOW_DISK, ("s1",), delay=0.3)
        assert injector.cannot(fault) is None
        await injector.do(fault)
        while float(await process.stdout.readline()) < 0.3:
            pass
        await injector.heal(fault)
        await injector.heal(fault)
        while float(await process.stdout.readline()) >= 0.3:
            pass
    finally:
        await node.kill()


LOGS = """
import os, sys, threading, time
def write():
    files = [os.open(name, os.O_WRONLY | os.O_CREAT) for name in sys.argv[1:]]
    while True:
        for file in files:
            try:
                os.write(file, b"x")
            except OSError as error:
                print(files.index(file), error.errno, flush=True)
            else:
                print(files.index(file), 0, flush=True)
        time.sleep(0.01)
threading.Thread(target=write).start()
"""


@pytest.mark.skipif(bool(no_strace()) and os.geteuid() != 0, reason=no_strace() or "")
async def test_a_node_can_write_all_but_its_log_where_the_disk_of_the_logs_is_full(tmp_path: Path) -> None:
    provide([FaultKind.LOG_DISK_FULL])
    node = LocalServer(TargetServer("s1", ""), tmp_path, tmp_path / "data", tmp_path / "log", {})
    node.process = process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", LOGS, str(tmp_path / "data"), str(node.log)), stdout=asyncio.subprocess.PIPE
    )
    assert process.stdout is not None
    try:
        await process.stdout.readline()
        injector, fault = LogDiskFull({"s1": node}, lambda pid: None), Fault(FaultKind.LOG_DISK_FULL, ("s1",))
        await injector.do(fault)
        while (said := await process.stdout.readline()) != b"1 %d\n" % errno.ENOSPC:
            assert said in (b"0 0\n", b"1 0\n")
        assert await process.stdout.readline() == b"0 0\n"
        await injector.heal(fault)
        await injector.heal(fault)
        while await process.stdout.readline() != b"1 0\n":
            pass
    finally:
        await node.kill()


async def test_a_node_that_has_just_ended_can_be_killed(tmp_path: Path) -> None:
    node = LocalServer(TargetServer("s1", ""), tmp_path, tmp_path / "data", tmp_path / "log", {})
    node.process = process = await asyncio.create_subprocess_exec(sys.executable, "-c", "")
    with suppress(ChildProcessError):  # where asyncio's own thread waited for it first
        os.waitpid(process.pid, 0)  # noqa: ASYNC222 - the loop must not turn meanwhile
    # It is gone, and the loop, which has not turned since, doesn't know.
    assert node.runs
    with pytest.raises(TargetError, match="s1 ended just now"):
        node.send(signal.SIGSTOP)
    await node.kill()
    assert not node.runs


def test_a_clock_jumps_without_the_monotonic_one(tmp_path: Path) -> None:
    if os.geteuid() == 0:
        provide([FaultKind.CLOCK_JUMP])
    if injector.faketime_library() is None:
        pytest.skip("there is no libfaketime")
    file = tmp_path / "clock"
    file.write_text("+7200\n")
    before = time.monotonic()
    shown = subprocess.run(
        [sys.executable, "-c", "import time; print(time.time(), time.monotonic())"],
        env={**os.environ, **injector.faketime_environment(file)},
        capture_output=True,
        text=True,
        check=True,
    ).stdout.split()
    assert float(shown[0]) > time.time() + 7000
    assert before <= float(shown[1]) <= time.monotonic()


class _Still(LocalServer):
    """A node without a process, whose data the test changes."""

    starts = 0

    @property
    def runs(self) -> bool:
        return self.starts > 0

    def pause(self) -> None:
        (self.data / "journal").write_text("old")

    def resume(self) -> None:
        (self.data / "journal").write_text("new")

    async def kill(self) -> None:
        self.starts = 0

    async def stop(self) -> None:
        self.starts = 0

    async def start(self, join: Sequence[str] = (), environment: Mapping[str, str] | None = None) -> None:
        self.data.mkdir(exist_ok=True)
        self.starts += 1


class _Unheard(DiskWentBack):
    """Nobody asks the nodes, and no command runs: `replaced` has the nodes that would be."""

    replaced: ClassVar[list[str]] = []

    async def _noticed(self, node: LocalServer) -> None:
        pass

    async def _replace(self, node: LocalServer) -> None:
        if not node.runs:
            self.replaced.append(node.name)
            await node.start()


async def test_a_disk_that_went_back_has_what_it_had_and_is_replaced_once(tmp_path: Path) -> None:
    node = _Still(TargetServer("s1", ""), tmp_path, tmp_path / "data", tmp_path / "log", {})
    await node.start()
    injector = _Unheard({"s1": node}, Operator(dict), Access)
    fault = Fault(FaultKind.DISK_WENT_BACK, ("s1",), age=0.0)
    await injector.do(fault)
    assert (node.data / "journal").read_text() == "old"
    assert node.runs
    for _ in range(2):
        await injector.heal(fault)
    assert injector.replaced == ["s1"]
    assert list(node.data.iterdir()) == []


class _Told(Operator):
    """Keeps the commands that it would run."""

    def __init__(self) -> None:
        super().__init__(dict)
        self.commands: list[tuple[str, ...]] = []

    async def run(self, at: TargetServer, *words: str) -> str:
        self.commands.append((at.name, *words))
        return ""


async def test_a_node_comes_back_at_another_address_and_another_node_is_told(tmp_path: Path) -> None:
    nodes = {
        name: _Still(
            TargetServer(name, ""), tmp_path, tmp_path / name, tmp_path / "log", {"raft_addr": "10.0.0.1:4647"}
        )
        for name in ("s1", "s2")
    }
    for node in nodes.values():
        await node.start()
    operator = _Told()
    await AddressChange(nodes, operator, lambda: 4000).do(Fault(FaultKind.ADDRESS_CHANGE, ("s1",)))
    assert nodes["s1"].runs
    assert nodes["s1"].settings["raft_addr"] == "10.0.0.1:4000"
    assert operator.commands == [("s2", "operator", "move-peer", "s1", "10.0.0.1:4000")]
