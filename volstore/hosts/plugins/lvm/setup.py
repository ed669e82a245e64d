"""`volstore setup node --lvm VG [--shared]`: the LVM plugin on a volume group that the operator has made.

Setup only reads the group. The plugin tags it and makes the thin pool, because a shared group may be changed only under
the group's lock, and getting that needs a running node agent.
"""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

import click

from volstore.common import paths
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import NAME, declaration
from volstore.hosts.plugins.lvm import group as groups
from volstore.hosts.plugins.lvm.controller import LOCAL_KEY, SHARED_KEY
from volstore.hosts.plugins.lvm.group import METADATA_SIZE, Group, checked_name
from volstore.hosts.plugins.lvm.paths import plugin_id_of, socket_of
from volstore.setup.machine import Machine, Step, write
from volstore.setup.services import MARK, Service
from volstore.terminal.output import Failed, complain

_BLOCK_DEVICES = Path("/sys/class/block")


def from_options(machine: Machine, group_names: Sequence[str], *, shared: bool) -> list[LvmStorage]:
    """Raises click.UsageError."""
    if shared and not group_names:
        raise click.UsageError("--shared says that several hosts see a volume group: name the group with --lvm VG")
    return [LvmStorage(machine, checked_name(name), shared=shared) for name in dict.fromkeys(group_names)]


def adjust_host(machine: Machine) -> None:
    """This plugin needs no settings of other programs."""


def left_behind(machine: Machine) -> list[Path]:
    return [path for files in ("plugins/lvm-*/csi.sock*", "tickets/*", "locks/*/*") for path in machine.run.glob(files)]


def stopping_steps(machine: Machine) -> list[Step]:
    return []


def holds_volumes(directory: Path) -> bool:
    return False


class LvmStorage:
    """A `Storage`."""

    provider = NAME
    gets_class = True
    has_only_grown = False

    def __init__(self, machine: Machine, group_name: str, *, shared: bool) -> None:
        self._name, self._shared = group_name, shared
        self._uuid = ""
        self._options_file = machine.etc / f"lvm-{group_name}.env"
        self._options = ("--shared",) if shared else ()
        self.plugin_id = plugin_id_of(group_name)
        self.socket = str(socket_of(group_name, machine.run))
        sockets = ("--socket", self.socket, "--node-socket", str(machine.run / "node.sock"))
        self.service = Service(f"volstore-lvm@{group_name}", ("plugin", "lvm", group_name, *self._options, *sockets))

    def files(self) -> Sequence[Path]:
        return [self._options_file]

    def check(self) -> None:
        try:
            group = asyncio.run(existing_group(self._name, shared=self._shared))
            group.check_whole()
            declaration.check(group, shared=self._shared)
            is_new = declaration.own_tag(shared=self._shared) not in group.tags
        except Refusal as refusal:
            raise Failed(f"Error: {refusal.text}") from None
        self._uuid = group.uuid
        if is_new and not self._shared and (disk := next(filter(_is_on_a_network, group.disks), None)):
            complain(
                f"Warning: {disk} is reached over a storage network. Volume group {self._name} becomes this host's "
                "alone, and no other host may activate it."
            )

    def prepare(self, topologies: Mapping[str, Mapping[str, str]]) -> bool:
        for node_id, segments in sorted(topologies.items()):
            if why := self._disagreement(segments):
                raise Failed(
                    f"Error: node {node_id[:8]} {why}. If the group was made again, restart {self.service.name} "
                    "there. If these are meant to be two groups, rename one with `vgrename`"
                )
        text = f"OPTIONS={' '.join(self._options)}\n{MARK}".encode()
        old = self._options_file.read_bytes() if paths.exists(self._options_file) else None
        if old != text:
            write(self._options_file, text)
        return old not in (None, text)

    def _disagreement(self, segments: Mapping[str, str]) -> str:
        """Why another node's plugin with this ID can't be the same as this one; "" if it can."""
        if not self._shared:
            return (
                f"has a shared volume group {self._name}, and this one isn't shared" if SHARED_KEY in segments else ""
            )
        if LOCAL_KEY in segments:
            return f"has a volume group {self._name} of its own, and this one is declared as shared"
        if segments.get(SHARED_KEY, self._uuid) != self._uuid:
            return f"sees another volume group under the name {self._name}, so these hosts don't share its disks"
        return ""


async def existing_group(name: str, *, shared: bool) -> Group:
    """Check the host, and read a group that the operator has named. Raises Refusal and Failed."""
    await declaration.check_host(shared=shared)
    names = await groups.names()
    if name not in names:
        known = f"it has {', '.join(names)}" if names else "it has none"
        raise Failed(
            f"Error: this host has no volume group {name} ({known}): attach its disks, or make it with "
            f"`vgcreate --metadatasize {METADATA_SIZE} {name} DISK`{' on one host' if shared else ''}"
        )
    return await groups.read(name)


def _is_on_a_network(disk: str) -> bool:
    """Whether the disk's place in sysfs shows an iSCSI session, a Fibre Channel port, or NVMe over fabrics. For a
    multipath or encrypted device, the disks below it tell."""
    place = (_BLOCK_DEVICES / Path(disk).resolve().name).resolve()
    if any(part in str(place) for part in ("/session", "/rport-", "/nvme-fabrics/")):
        return True
    return any(_is_on_a_network(f"/dev/{lower.name}") for lower in place.glob("slaves/*"))
