"""`volstore setup node --replicated STORAGE`: checks the host, makes the thin pool, and describes it to the plugin."""

import asyncio
import re
from collections.abc import Coroutine, Mapping, Sequence
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import click
import msgspec

from volstore.common import paths
from volstore.common.sizes import parse_size
from volstore.formats.toml import toml
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import declaration, programs
from volstore.hosts.plugins.lvm import group as groups
from volstore.hosts.plugins.lvm.group import COPY, METADATA_SIZE, POOL, Group
from volstore.hosts.plugins.lvm.setup import existing_group
from volstore.hosts.plugins.lvm.space import size_in_words
from volstore.hosts.plugins.lvm.storage import in_words
from volstore.hosts.plugins.replicated import (
    NAME,
    PLUGIN_ID,
    POOL_KEY,
    host,
    lvm_filter,
    mappings,
    pool_file,
    reset,
    stopping,
)
from volstore.hosts.plugins.replicated.changes import CopyChanges
from volstore.hosts.plugins.replicated.controller import EXTENT
from volstore.hosts.plugins.replicated.paths import locks_in, socket_in
from volstore.hosts.plugins.replicated.pool import GROUP_LOCK
from volstore.hosts.plugins.replicated.settings import Settings, load
from volstore.hosts.plugins.replicated.vpn import stop_agent_before_vpn
from volstore.linux import wireguard
from volstore.linux.filesystem.lock_files import locked
from volstore.linux.mounts import mountinfo
from volstore.protocol import tunnel
from volstore.protocol.join_token import JoinToken
from volstore.protocol.replica_notes import RESET_RECORD
from volstore.setup.machine import Machine, Step, write
from volstore.setup.services import MARK, Service, Systemd, wait_for
from volstore.setup.storage import address_towards_servers
from volstore.terminal.output import Failed, complain, echo

_HEADING = "This host's storage for replicated volumes. Change it with `volstore setup node --replicated`."
_SETTINGS = "replicated.toml"
_REPLACE = "`volstore volume copy replace`"


def from_options(
    machine: Machine,
    replicated: str | None,
    replicate_on: str | None,
    *,
    group_names: Sequence[str] | None,
    token: JoinToken | None,
    reset_on_failure: bool = False,
) -> list[ReplicatedStorage]:
    """Raises click.UsageError."""
    if replicated is None and (replicate_on is not None or reset_on_failure) and paths.exists(machine.etc / _SETTINGS):
        replicated = load(machine.etc / _SETTINGS).option() or None
    if replicated is None:
        if replicate_on is not None:
            raise click.UsageError("--replicate-on needs --replicated STORAGE")
        if reset_on_failure:
            raise click.UsageError("--reset-on-failure needs --replicated STORAGE")
        return []
    if replicated in (group_names or ()):
        raise click.UsageError(f"--lvm and --replicated can't share the volume group {replicated}: give each its own")
    try:
        address = "" if replicate_on is None else str(ip_address(replicate_on.strip("[]")))
    except ValueError:
        raise click.UsageError(f"--replicate-on: {replicate_on!r} is no IP address, such as 10.0.0.11") from None
    return [ReplicatedStorage(machine, replicated, address, token, resets=reset_on_failure)]


def adjust_host(machine: Machine) -> None:
    if machine.directory is None and paths.exists(machine.etc / _SETTINGS):
        lvm_filter.add()
        stop_agent_before_vpn(machine, load(machine.etc / _SETTINGS).address)


def left_behind(machine: Machine) -> list[Path]:
    run = machine.run
    return [*socket_in(run).parent.glob("csi.sock*"), *locks_in(run).glob("*"), stopping.notes_in(run)]


def stopping_steps(machine: Machine) -> list[Step]:
    if not paths.exists(machine.etc / _SETTINGS):
        return []
    settings = load(machine.etc / _SETTINGS)
    words = f"stop the devices of replicated volumes, whose data stays in {settings.name}"
    stop = Step(words, lambda: _run(stopping.stop(settings, machine.run)))
    remove = Step(f"remove the tunnel {tunnel.INTERFACE}", lambda: _run(wireguard.remove(tunnel.INTERFACE)))
    return [stop, remove, *(lvm_filter.removing_steps() if machine.directory is None else ())]


def holds_volumes(directory: Path) -> bool:
    return False


def _size_in(storage: str) -> int:
    """Return the size of the file in whole MiB, or 0 if the option names a volume group. Raises click.UsageError."""
    try:
        size = parse_size(storage)
    except ValueError as error:
        if re.match("[0-9]", storage) and not groups.GROUP_NAME.fullmatch(storage):
            raise click.UsageError(f"--replicated: {error}") from None
        if storage.startswith("/dev/"):
            raise click.UsageError(
                f"--replicated takes a volume group or a size: if {storage} is an empty disk, run "
                f"`vgcreate vg0 {storage}`, and give vg0"
            ) from None
        return 0
    if size < pool_file.SMALLEST:
        raise click.UsageError(f"--replicated: a file needs at least {size_in_words(pool_file.SMALLEST)}, as in 50GiB")
    return size // 2**20 * 2**20


class ReplicatedStorage:
    """A `Storage`. `address` is "" if the user has given none."""

    provider = NAME
    plugin_id = PLUGIN_ID
    gets_class = True
    has_only_grown = False

    def __init__(self, machine: Machine, storage: str, address: str, token: JoinToken | None, *, resets: bool) -> None:
        self._resets = resets
        self._machine, self._address, self._token = machine, address, token
        self._size = _size_in(storage)
        self._group = pool_file.GROUP if self._size else groups.checked_name(storage)
        if storage == pool_file.GROUP:
            raise click.UsageError(f"--replicated: {storage} is the group in volstore's file: give the file's size")
        self._file = machine.lib / "replicated.img"
        self._settings = machine.etc / _SETTINGS
        self.socket = str(socket_in(machine.run))
        arguments = ("plugin", "replicated", str(self._settings), "--node-socket", str(machine.run / "node.sock"))
        self.service = Service("volstore-replicated", arguments)

    def files(self) -> Sequence[Path]:
        return [*([self._file] if self._size else []), self._settings]

    def _present(self) -> Settings | None:
        return load(self._settings) if paths.exists(self._settings) else None

    def check(self) -> None:
        if self._resets and (self._machine.directory is not None or not reset.has_own_kernel()):
            raise Failed("Error: --reset-on-failure acts on the kernel, so it can't work with --dir or in a container")
        present = self._present()
        self._address = self._address or (
            present.address if present else address_towards_servers(self._machine, self._token)
        )
        if present is None or present.address != self._address:
            host.check_address(self._address)
        host.check_no_other_manager()
        _run(host.check_drbd())
        if present is None:  # An upgraded host may lack the tunnel, and must still be able to grow its pool.
            _run(host.check_tunnel())
            host.check_ports()
        host.warn_of_kernel()
        _run(self._check_storage())
        if present is not None and present.group != self._group:
            _run(self._check_change(present))

    async def _check_storage(self) -> None:
        if self._size:
            await declaration.check_host(shared=False)
            programs.find("losetup")
            pool_file.check_size(self._file, self._size)
            if risk := pool_file.risk_of(self._file):
                complain(f"Warning: {risk}")
        else:
            group = await existing_group(self._group, shared=False)
            group.check_whole()
            declaration.check(group, shared=False, replicated=True)
            if EXTENT % group.extent_size:
                raise Failed(
                    f"Error: volume group {group.name} has extents of {size_in_words(group.extent_size)}, so its "
                    f"copies would be larger than those of other hosts: run `vgchange -s 4m {group.name}`"
                )

    async def _check_change(self, present: Settings) -> None:
        """The servers have stored each copy with its pool. Storage that is lost may be left behind."""
        if present.file and paths.exists(self._file):
            async with locked(locks_in(self._machine.run) / GROUP_LOCK) as lock:
                await pool_file.attach(self._file, lock)
        if (group := await _group_if_any(present.group)) is not None and group.own(COPY):
            raise Failed(
                f"Error: this host's storage, {present.name}, can't change while it has copies of replicated volumes: "
                f"move them to other hosts with {_REPLACE}, or delete the volumes and empty the bin. Nothing was "
                "changed"
            )

    def prepare(self, topologies: Mapping[str, Mapping[str, str]]) -> bool:
        grows = paths.exists(self._file) and self._file.stat().st_size < self._size
        present, pool = self._present(), _run(self._make_pool())
        wanted = Settings(
            address=self._address, group=self._group, pool=pool, file=str(self._file) if self._size else ""
        )
        if wanted != present:
            write(self._settings, toml(_HEADING, msgspec.to_builtins(wanted)) + MARK.encode())
        echo(f"Copies of replicated volumes lie in {wanted.name}, and are reached at {wanted.address}")
        if present is not None and present.pool != pool:
            complain(f"Warning: this is new storage. Replace each copy that the old storage had, with {_REPLACE}")
        elif not {segments.get(POOL_KEY) for segments in topologies.values()} - {pool, None}:
            echo("Replicated volumes can be made once a second host is set up with --replicated")
        adjust_host(self._machine)
        if self._resets:
            _start_resetting(self._machine)
        self.has_only_grown = grows and wanted == present
        # An interrupted setup may have left a plugin that has older settings.
        return present is not None and not self.has_only_grown

    async def _make_pool(self) -> str:
        """Return the pool's UUID. The lock keeps a plugin that runs already away from the group."""
        read = partial(groups.read, self._group)
        self._machine.run.mkdir(mode=0o755, exist_ok=True)
        async with locked(locks_in(self._machine.run) / GROUP_LOCK) as lock:
            group = await (self._group_in_file(lock) if self._size else read())
            declaration.check(group, shared=False, replicated=True)
            changes = CopyChanges(group, read, lock, shared=False)
            if POOL not in group.volumes:  # The devices of a pool on a lost disk would have the new pool's names.
                await mappings.take_down(self._group, lock, force=True)
            await changes.make_pool(in_file=bool(self._size))
            if self._size:
                await changes.fill_file(self._size)
            return changes.group.volumes[POOL].uuid

    async def _group_in_file(self, lock: int) -> Group:
        pool_file.allocate(self._file, self._size)
        device = await pool_file.attach(self._file, lock)
        await programs.run("losetup", "--set-capacity", device, lock=lock)
        if (group := await _group_if_any(self._group)) is None:
            await programs.lvm("vgcreate", f"--metadatasize={METADATA_SIZE}", self._group, device, lock=lock)
            return await groups.read(self._group)
        if device not in group.disks:
            raise Failed(
                f"Error: volume group {self._group} lies on {', '.join(group.disks)}, and not in {self._file}: if an "
                "earlier file was deleted, reboot this host, and repeat this command"
            )
        return group


def _start_resetting(machine: Machine) -> None:
    services, service = Systemd(machine), Service("volstore-reset", ())
    services.install()
    services.start(service)
    wait_for(services, service, lambda: "" if RESET_RECORD.exists() else "it hasn't read the disk yet")
    echo("From now on, this host resets itself when its root disk fails or hangs")
    for gap in reset.gaps(mountinfo.read()):
        complain(f"Warning: {gap}")


async def _group_if_any(name: str) -> Group | None:
    return await groups.read(name) if name in await groups.names() else None


def _run[T](work: Coroutine[Any, Any, T]) -> T:
    try:
        return asyncio.run(work)
    except (Refusal, OSError) as error:
        raise Failed(f"Error: {in_words(error)}") from None
