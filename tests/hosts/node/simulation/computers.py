"""Simulated hosts with their drivers, and the storage behind them: what is really mounted and attached.

Drivers here are lenient: they attach, stage and publish any volume anywhere. So nothing but volstore keeps
one disk from two hosts.

A call is carried out when its time has come, whether its caller still waits or not. Volstore relies on three things:
one that undoes isn't carried out any more once the same is set up again, nor one that sets up once the same driver did
the same with success, nor what a driver that died had asked of the storage, once that was undone twice.
"""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from tests.simulation.loop import NodeLoop
from volstore.hosts.csi.calls import CallFailed, secrets_in, shown
from volstore.hosts.csi.codes import NOT_SENT
from volstore.hosts.node.host.users import OtherUse
from volstore.hosts.node.plugins.plugins import Fingerprint
from volstore.hosts.node.reconcile.paths import Paths, VolumeKey
from volstore.hosts.node.reconcile.record import Disk, PluginFacts, Record
from volstore.hosts.node.settings import PluginSettings
from volstore.linux.mounts.mountinfo import Mount, MountTable

if TYPE_CHECKING:
    from tests.hosts.node.simulation.world import World

PATHS = Paths("/b")
SECRET = "correct horse battery staple"
UNDOES = {
    "NodeUnpublishVolume": "NodePublishVolume",
    "NodeUnstageVolume": "NodeStageVolume",
    "ControllerUnpublishVolume": "ControllerPublishVolume",
}
ATTACHING, PLAIN = "attaching", "plain"
"""Two plugins: the volumes of one have to be attached to a node first, and staged there."""


@dataclass(eq=False)
class Pending:
    """A call that will be carried out, unless it is `dropped`. `key`: the call that sets up, and what. `orphaned`: its
    driver died."""

    key: tuple[str, ...]
    undoes: bool
    node: str
    undone: int = 0
    orphaned: bool = False
    dropped: bool = False


@dataclass
class Storage:
    """`attached`: the nodes of each disk, by what the storage calls them."""

    attached: dict[str, set[str]] = field(default_factory=dict)
    pending: list[Pending] = field(default_factory=list)

    def begin(self, key: tuple[str, ...], node: str, *, undoes: bool) -> Pending:
        if not undoes:
            for other in self.pending:
                other.dropped = other.dropped or (other.key == key and other.undoes)
        made = Pending(key, undoes, node)
        self.pending.append(made)
        return made

    def end(self, call: Pending, *, succeeded: bool) -> None:
        """It was carried out, or never will be."""
        self.pending.remove(call)
        if call.dropped or not succeeded:
            return
        for other in self.pending:
            if other.key == call.key and not other.undoes:
                other.undone += call.undoes and other.orphaned
                repeated = not call.undoes and other.node == call.node
                other.dropped = other.dropped or other.undone == 2 or repeated


class Computer:
    """A host. `isolated`: its power is on, but the storage hears it no more."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.on = True
        self.isolated = False
        self.boot = 1
        self.mounts: list[Mount] = []
        self.staged: set[VolumeKey] = set()
        self.record_files: dict[VolumeKey, bytes] = {}
        self.lost_records = False
        self.strays: set[str] = set()
        """The mounts that a driver has made although the host has no record of their volume any more."""
        self.drivers = {plugin_id: Driver(self, plugin_id) for plugin_id in (ATTACHING, PLAIN)}
        self.loop: NodeLoop | None = None
        """The agent's, while it runs."""
        self.on_mounts: Callable[[], None] | None = None

    def has(self, key: VolumeKey) -> bool:
        """Whether the disk may be written from here."""
        below = PATHS.volume(key) + "/"
        return key in self.staged or any(mount.point.startswith(below) for mount in self.mounts)

    def mounted(self, mounts: list[Mount]) -> None:
        self.mounts = mounts
        if self.loop is not None and self.on_mounts is not None:
            self.loop.call_later(0.05, self.on_mounts)

    def power_off(self) -> None:
        self.on = False
        self.mounts, self.staged = [], set()
        for driver in self.drivers.values():
            driver.die()

    def power_on(self) -> None:
        self.on = True
        self.boot += 1


class Driver:
    """A plugin's process on a host; as `volstore.hosts.node.plugins.plugins.Plugin` to the agent there."""

    def __init__(self, computer: Computer, plugin_id: str) -> None:
        self.computer = computer
        self.id = plugin_id
        self.settings = PluginSettings("/csi.sock")
        self.up = True
        self.process = self.asked = 1
        self.driver = self
        attaches = plugin_id == ATTACHING
        self.fingerprint = Fingerprint(
            provider=plugin_id,
            version="1",
            controller=True,
            node=True,
            controller_rpcs=frozenset({"PUBLISH_UNPUBLISH_VOLUME"} if attaches else ()),
            node_rpcs=frozenset({"STAGE_UNSTAGE_VOLUME"} if attaches else ()),
            node_id=computer.name,
        )
        self.on_change: Callable[[str], None] | None = None
        self.connect()

    def connect(self) -> None:
        """A new agent has its own limits."""
        self.node_calls, self.controller_calls = asyncio.Semaphore(8), asyncio.Semaphore(self.computer.world.calls)

    @property
    def why_not(self) -> str:
        return "" if self.up else f"plugin {self.id} is down"

    def view(self) -> PluginFacts:
        return PluginFacts(why_not=self.why_not, stages=self.fingerprint.stages)

    def die(self) -> None:
        """Its work on this host ends with it. The storage may still carry out its requests."""
        self.up = False
        for call in self.computer.world.storage.pending:
            if call.node == self.computer.name and call.key[1] == self.id:
                call.orphaned = True
                call.dropped = call.dropped or not call.key[0].startswith("Controller")
        self._tell()

    def start(self) -> None:
        if not self.up:
            self.up = True
            self.process += 1
            self._tell()

    def _tell(self) -> None:
        if self.computer.loop is not None and self.on_change is not None:
            self.computer.loop.call_soon(self.on_change, self.id)

    async def ended(self) -> bool:
        """As `volstore.hosts.csi.calls.Driver.ended`."""
        return not self.up or self.process != self.asked

    async def call(
        self, name: str, request: dict[str, Any], *, timeout_seconds: float, known: tuple[str, ...] = ()
    ) -> dict[str, Any]:
        world, loop = self.computer.world, asyncio.get_running_loop()
        if not self.up:
            raise CallFailed(name, NOT_SENT, "nothing listens")
        if world.level >= 9 and self.computer.isolated and name.startswith("Controller"):
            raise CallFailed(name, NOT_SENT, "the storage hears it no more")
        key = VolumeKey(self.id, request["volume_id"])
        world.rules.begins(self.computer, name, key, request, timeout_seconds)
        answered: asyncio.Future[str] = loop.create_future()
        process = self.asked = self.process
        fate = world.fate()
        sets_up = UNDOES.get(name, name)
        what = (sets_up, self.id, key.external_id, request.get("node_id", self.computer.name))
        pending = world.storage.begin(
            (*what, request.get("target_path", "")), self.computer.name, undoes=name in UNDOES
        )

        def carry_out() -> None:
            # A driver that finds nothing to undo on its host speaks the truth. Servers before level 9 need that of
            # controllers, too.
            undone = pending.undoes and fate.code == "NOT_FOUND" and (world.level < 9 or name.startswith("Node"))
            if not pending.dropped and (fate.effect or undone):
                self._effect(name, key, request)
                world.rules.look()
            world.storage.end(pending, succeeded=fate.code == "OK" or undone)
            if self.up and self.process == process:
                loop.call_soon(_settle, answered, fate.code)

        world.later(fate.seconds, carry_out)
        try:
            async with asyncio.timeout(timeout_seconds):
                while not answered.done():  # the connection goes with the process
                    await asyncio.wait((answered,), timeout=1.0)
                    if (self.why_not or self.process != process) and not answered.done():
                        raise CallFailed(name, "UNAVAILABLE", "the driver is gone", answered=False)
        except TimeoutError:
            raise CallFailed(name, "DEADLINE_EXCEEDED", "no answer", answered=False) from None
        finally:
            world.rules.ended(self.computer, name, key)
        if answered.result() != "OK":
            raise CallFailed(name, answered.result(), shown(f"{request.get('secrets')} failed", secrets_in(request)))
        return {"publish_context": {"device": key.external_id}} if name == "ControllerPublishVolume" else {}

    def _effect(self, name: str, key: VolumeKey, request: dict[str, Any]) -> None:
        computer, attached = self.computer, self.computer.world.storage.attached
        target = request.get("target_path", "")
        match name:
            case "ControllerPublishVolume":
                attached.setdefault(key.external_id, set()).add(request["node_id"])
            case "ControllerUnpublishVolume":
                attached.get(key.external_id, set()).discard(request["node_id"])
            case "NodeStageVolume":
                computer.staged.add(key)
            case "NodeUnstageVolume":
                computer.staged.discard(key)
            case "NodePublishVolume" if not any(mount.point == target for mount in computer.mounts):
                if key not in computer.record_files:
                    computer.strays.add(target)
                options = frozenset({"ro" if request["readonly"] else "rw"})
                computer.mounted([*computer.mounts, Mount("8:1", "/" + key.external_id, target, options, "ext4", True)])
            case "NodeUnpublishVolume":
                computer.mounted([mount for mount in computer.mounts if mount.point != target])


def _settle(future: asyncio.Future[str], code: str) -> None:
    if not future.done():
        future.set_result(code)


class Drivers:
    """As `volstore.hosts.node.plugins.plugins.Plugins`."""

    def __init__(self, computer: Computer, on_change: Callable[[str], None]) -> None:
        self._drivers = computer.drivers
        for driver in self._drivers.values():
            driver.on_change = on_change
            driver.connect()

    def start(self) -> None:
        """They are watched from outside."""

    async def close(self) -> None:
        """They live on."""

    def get(self, plugin_id: str) -> Driver | None:
        return self._drivers.get(plugin_id)

    def view(self, plugin_id: str) -> PluginFacts:
        return self._drivers[plugin_id].view()


class HostSide:
    """As `volstore.hosts.node.host.host.Host`. No claim here has a path of the user's."""

    paths = PATHS

    def __init__(self, computer: Computer) -> None:
        self._computer = computer

    def table(self) -> MountTable:
        return MountTable(self._computer.mounts)

    async def prepare_base(self) -> None:
        """There is nothing to make."""

    async def changed(self) -> None:
        """Its table costs nothing."""

    def make_directory(self, path: str) -> None:
        """Directories aren't simulated."""

    def remove_mount_point(self, path: str, stop: str) -> None:
        """Nor are mount points."""

    async def unmount_all(self, path: str, *, detach: bool = False) -> None:
        await self.unmount_to(path, 0)

    async def unmount_to(self, path: str, left: int, *, detach: bool = False) -> None:
        there = [mount for mount in self._computer.mounts if mount.point == path]
        if len(there) > left:
            self._computer.mounted([mount for mount in self._computer.mounts if mount not in there[left:]])

    async def unmount_tree(self, path: str, *, force: bool = False) -> None:
        """This unstages a volume without its driver."""
        self._computer.staged -= {key for key in self._computer.staged if PATHS.staging(key) == path}

    def disks(self, record: Record) -> list[Disk]:
        """A disk is in use for as long as it is mounted, and no longer."""
        return [Disk(device="8:1", life="1")] if self.table().below(PATHS.volume(record.key)) else []

    def watching_devices(self, changed):
        """No device goes away."""
        return nullcontext()

    async def block_lost_devices(self, record: Record) -> bool:
        return False

    def is_blocked(self, record: Record, item: str) -> bool:
        return False

    async def why_held(self, record: Record, disk: Disk) -> str:
        return "it is in use" if self.table().below(PATHS.volume(record.key)) else ""

    async def faults(self, targets: object, *, paths: object) -> dict[str, Any]:
        """No file system dies."""
        return {}

    async def may_detach(self, path: str) -> bool:
        return True

    async def other_mount(
        self, key: VolumeKey, item: str, path: str, *, idle: bool, last: bool, subdirectory: str
    ) -> OtherUse | None:
        """There are no containers."""
        return None

    async def must_be_idle(self, target: str) -> None:
        """There are no processes."""

    async def make_read_only(self, path: str) -> None:
        raise AssertionError("these drivers honour readonly")

    def named_by(self, path: str) -> str:
        """A driver's work on its host ends with it."""
        return ""

    async def busy(self, path: str) -> str:
        return f"{path} is busy"

    async def why_busy(self, path: str) -> str:
        """There are no processes."""
        return ""

    def shows_block_device(self, path: str) -> bool:
        return False


class Memory:
    """As `volstore.hosts.node.reconcile.record_store.RecordStore`; it outlives the agent."""

    def __init__(self, computer: Computer) -> None:
        self._files = computer.record_files
        self._rules = computer.world.rules
        self.damaged: list[str] = []
        self.is_new, computer.lost_records = computer.lost_records, False

    def load(self) -> dict[VolumeKey, Record]:
        return {key: msgspec.json.decode(data, type=Record) for key, data in self._files.items()}

    def write(self, record: Record) -> None:
        data = msgspec.json.encode(record)
        self._rules.no_secret(data, "a record of the agent")
        self._files[record.key] = data

    def remove(self, key: VolumeKey) -> None:
        self._files.pop(key, None)
