"""Builds the parts of the node agent, connects them, and runs them until the service is stopped.

Mounted volumes stay mounted when the node agent stops, so that a restart or an upgrade disturbs no service. The next
node agent carries on with them.
"""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import os
import signal
from pathlib import Path
from typing import Any

import structlog

from volstore.common.descriptors import raise_descriptor_limit
from volstore.common.fence_devices import ATTRIBUTE, GROUPS_ATTRIBUTE
from volstore.common.libraries import UnfitLibrary, check_node_agent
from volstore.common.tasks import first_failure
from volstore.common.tickets import ticket_directory
from volstore.csi.sockets import make_room
from volstore.linux import mountinfo, syscalls, systemd
from volstore.linux.children import pidfd_open
from volstore.node import lifeline
from volstore.node.fencing import FenceWork
from volstore.node.frontends.claiming import Claiming, OwnAllocations
from volstore.node.frontends.control import Control
from volstore.node.frontends.engines.listener import open_socket
from volstore.node.frontends.engines.names import VolumeNames
from volstore.node.frontends.engines.plugin import VolumePlugin
from volstore.node.frontends.mounting import Mounting, Unmounts
from volstore.node.frontends.standbys import LocalStandbys
from volstore.node.frontends.used_names import UsedNames
from volstore.node.holds.hold_claims import ThisBoot
from volstore.node.holds.hold_names import HoldNames
from volstore.node.holds.hold_paths import HoldPaths
from volstore.node.holds.hold_store import HoldStore
from volstore.node.holds.holds import Holds
from volstore.node.holds.refused import RefusalKeeper
from volstore.node.holds.stopping import Stopping
from volstore.node.host import state_dir
from volstore.node.host.device_links import DeviceLinks
from volstore.node.host.host import Host, HostRefused, read_boot_id
from volstore.node.host.state_dir import IdentityError, StateDirOwner, WrongStateDir, load_identity, machine
from volstore.node.lifecycle.expansion import Expansions
from volstore.node.lifecycle.operations import TakenAttempts, VolumeOperations
from volstore.node.lifecycle.usage import Usages
from volstore.node.plugins.fence_programs import FencePrograms
from volstore.node.plugins.host_volumes import HostVolumePlugins, HostVolumeWork
from volstore.node.plugins.plugins import Discovery, Plugins
from volstore.node.reconcile.observe import PUBLISHED
from volstore.node.reconcile.paths import Paths, VolumeKey
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.reconcile.record_store import RecordStore, RecordStoreError
from volstore.node.reconcile.steps import STAGING
from volstore.node.refresh import Refresh
from volstore.node.registration import Registration, attributes
from volstore.node.registry import Registry
from volstore.node.settings import NodeSettings
from volstore.node.turns import GroupTurns

_PR_SET_DUMPABLE = 4

log = structlog.get_logger()


class CannotRun(Exception):
    """The node agent can't run on this host, and the text says why."""


class RunsAlready(CannotRun):
    """Another node agent is using the same directories."""


async def run(settings: NodeSettings) -> None:
    """Run the node agent until it gets SIGTERM or SIGINT. Raises CannotRun."""
    _check_system()
    _keep_out_of_core_dumps()
    raise_descriptor_limit()
    try:
        check_node_agent()
        host = Host(Paths(settings.base_dir))
        locks = [_lock(Path(settings.base_dir), "base_dir")]
        # This fails if another node agent has the socket, and must do so before a second node is registered.
        make_room(settings.socket)
        state_dir.check(
            settings.state_dir, StateDirOwner(machine=machine(), base_dir=settings.base_dir), mountinfo.read()
        )
        identity = load_identity(settings.state_dir)
        locks.append(_lock(settings.state_dir, "state_dir"))
        store = RecordStore(settings.state_dir / "volumes")
        way, earlier = lifeline.way_of(settings, identity), lifeline.last_way()
        tls = way.tls()
        # Begin with the server that answered last. Trying a server that is off would use up seconds of the time that
        # this host has for its next heartbeat.
        servers = sorted(settings.servers, key=lambda server: earlier is None or server != earlier.servers[0])
        registry = Registry(tuple(servers), identity, tls=tls, token_file=settings.token_file)
        for_engines = open_socket(settings.engine_socket)
    except (UnfitLibrary, WrongStateDir, IdentityError, RecordStoreError, ValueError, OSError) as error:
        raise CannotRun(str(error)) from None
    registration: Registration | None = None

    def plugins(on_change: Any) -> Plugins:
        def changed(plugin_id: str) -> None:
            on_change(plugin_id)
            if registration is not None:
                registration.changed()

        return Plugins(settings.plugins, changed)

    def changed() -> None:
        if registration is not None:
            registration.changed()

    making = HostVolumePlugins(settings.host_volumes_dir, settings.host_volume_plugin_dir, identity.id)
    taken = TakenAttempts(settings.state_dir / "attempts.json")
    fencing = FenceWork(registry, FencePrograms(settings.fence_dir))
    turns = GroupTurns(fencing, registry, identity.id, ticket_directory(settings.socket))
    operations = VolumeOperations(turns, registry, lambda id: reconciler.plugins.get(id), taken)
    host_volumes = HostVolumeWork(operations, registry, making, changed)

    refresh = Refresh(settings, registry, tls, changed)

    def about() -> dict[str, Any]:
        return {
            "Name": settings.name,
            "Datacenter": settings.datacenter,
            "NodeClass": settings.node_class,
            "NodePool": settings.node_pool,
            "Meta": dict(settings.meta),
            "Attributes": {
                "volstore.roots": "true",
                **facts,
                **host_volumes.attributes(),
                **refresh.attributes(),
                ATTRIBUTE: str(settings.fence_dir),
                GROUPS_ATTRIBUTE: "true",
            },
            "HostVolumes": host_volumes.report(),
        }

    facts = attributes()
    await host_volumes.fingerprint()
    links = DeviceLinks(settings.device_dir, host.paths)
    boot_id = read_boot_id()
    allocations = OwnAllocations(registry, settings.name, boot_id)
    source = ThisBoot(host_volumes, allocations)
    reconciler: Reconciler = Reconciler(host, store, plugins, source, registry, boot_id=boot_id, on_report=links.follow)
    registration = Registration(registry, reconciler.plugins.all, about)
    used_names = UsedNames(reconciler, settings.state_dir)
    claiming = Claiming(registry, allocations, lambda: registration.problem, used_names)
    mounting = Mounting(reconciler, claiming, Unmounts(settings.state_dir))
    try:
        holds = Holds(reconciler, mounting, claiming, HoldStore(settings.state_dir / "holds"), HoldPaths(host), boot_id)
    except (RecordStoreError, OSError) as error:
        raise CannotRun(str(error)) from None
    fencing.got_device = registration.heartbeats.hurry
    if earlier is not None:
        registration.heartbeats.hurry()
    stand_in = lifeline.StandIn(way, registry, tls, lambda: fencing.has_device, changed)
    reconciler.is_expected = mounting.is_expected
    expansions = Expansions(reconciler, registry.expansion)
    mounting.is_growing = expansions.is_growing
    usages = Usages(reconciler, host.table, registry.usage)
    standbys = LocalStandbys(reconciler, registry, holds, mounting, boot_id)
    refused = RefusalKeeper(reconciler, registry, claiming, mounting, settings.state_dir, boot_id)
    claiming.awaits_failover = refused.awaits_failover
    stopping_users = Stopping(reconciler, holds)
    engines = None
    if for_engines is not None:
        names = VolumeNames(registry, settings.engine_namespace, settings.state_dir)
        engines = VolumePlugin(for_engines, registry, names, holds, refused, used_names)
    control = Control(
        settings.socket,
        mounting,
        holds,
        standbys,
        stopping_users,
        refused,
        lambda: {
            "NodeID": identity.id,
            "Registered": registration.registered.is_set() and not registration.problem,
            "Problem": registration.problem,
            "Missing": [*_missing(reconciler), *host_volumes.missing()],
            "Servers": list(settings.servers),
            "Plugins": [
                {"ID": plugin.id, "Healthy": not plugin.why_not, "Description": plugin.why_not}
                for plugin in reconciler.plugins.all()
            ],
            "PluginSockets": {plugin.id: plugin.settings.socket for plugin in reconciler.plugins.all()},
            "ControllerOnly": [plugin.id for plugin in reconciler.plugins.all() if not plugin.settings.node],
            "BaseDir": settings.base_dir,
            "MountNamespace": str(Path("/proc/self/ns/mnt").readlink()),
            "Engines": engines and engines.status(),
            **reconciler.status(),
        },
    )
    control.usage = usages.shown
    control.take_turn = turns.take
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    log.info("node_agent_starts", node=identity.id, servers=list(settings.servers), plugins=sorted(settings.plugins))
    async with registry:
        running = [
            first_failure(),
            reconciler.run(),
            registration.run(),
            host_volumes.run(),
            operations.run(),
            usages.run(),
            expansions.run(),
            fencing.run(),
            stand_in.run(),
            turns.run(),
            mounting.run(),
            holds.run(),
            HoldNames(reconciler, holds).run(),
            used_names.run(),
            refused.run(),
            stopping_users.run(),
            standbys.run(),
            control.serve(_tell_systemd),
        ]
        if engines is not None:
            running.append(engines.run())
        if settings.refresh:
            running.append(refresh.run())
        if settings.plugin_dir is not None:
            discovery = Discovery(settings.plugin_dir, reconciler.plugins)
            # Find the plugins before the first registration, in which they would otherwise seem to be gone.
            discovery.look()
            running.append(discovery.run())
        tasks = [asyncio.create_task(work) for work in running]
        stopping = asyncio.create_task(stop.wait())
        await asyncio.wait((*tasks, stopping), return_when=asyncio.FIRST_COMPLETED)
        ended = [task for task in tasks if task.done()]
        for task in (*tasks, stopping):
            task.cancel()
        await asyncio.gather(*tasks, stopping, return_exceptions=True)
        if not ended:
            await lifeline.say_goodbye(registry)
    for lock in locks:
        os.close(lock)
    for task in ended:
        _raise(task.exception())


def _missing(reconciler: Reconciler) -> list[str]:
    """Describe each volume that is claimed on this node and can't be used yet."""
    if reconciler.work is None or reconciler.seen is None:
        return ["no server has said yet what is claimed here"]
    usable = {
        (VolumeKey(volume.plugin_id, volume.external_id), target.allocation_id)
        for volume in reconciler.seen.attachments
        for target in volume.targets
        if target.state == PUBLISHED and not target.error
    }
    found = []
    for key, attachment in reconciler.wanted.items():
        waits = reconciler.waits(key)
        for claim in attachment.claims:
            if not claim.released and (key, claim.allocation_id) not in usable:
                why = waits.get(claim.allocation_id) or waits.get(STAGING) or attachment.error or "it is being mounted"
                found.append(f"volume {claim.volume_id}{f' at {claim.path}' if claim.path else ''}: {why}")
    return found


def _check_system() -> None:
    """Raise CannotRun if the kernel or the C library lacks something that the node agent needs."""
    try:
        os.close(pidfd_open(os.getpid()))
    except OSError as error:
        raise CannotRun(
            f"the node agent needs pidfd_open of Linux 5.3 or later, and no filter of system calls may forbid it: this "
            f"is Linux {os.uname().release} ({error.strerror})"
        ) from None
    if not syscalls.has_statx():
        raise CannotRun("the node agent needs a C library with statx: glibc 2.28, musl 1.2.5, or later")


def _lock(directory: Path, setting: str) -> int:
    """Lock a directory for this node agent, because two node agents would undo each other's work. Raises CannotRun."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(directory / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        # Children don't inherit this kind of lock. With flock, a child that hangs on a dead file server would keep the
        # lock after this process has ended.
        fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except (BlockingIOError, PermissionError):
        os.close(descriptor)
        raise RunsAlready(
            f"another node agent runs with {directory}: stop it, or give this one another {setting}"
        ) from None
    return descriptor


def _raise(error: BaseException | None) -> None:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, RecordStoreError | HostRefused | OSError):
        raise CannotRun(str(error)) from None
    if error is not None:
        raise error


def _keep_out_of_core_dumps() -> None:
    """Forbid core dumps, because the secrets of volumes pass through this process's memory."""
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)


def _tell_systemd() -> None:
    log.info("node_agent_serves")
    systemd.notify("READY=1")
