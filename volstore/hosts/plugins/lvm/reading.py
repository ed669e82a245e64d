"""Reads a volume group, without touching disks that aren't the group's.

LVM reads every disk of the host to find a group, so each command would wait for a dead disk of any other storage. Once
the group's own disks are known, LVM is told to read only those.
"""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import msgspec

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import group as groups
from volstore.hosts.plugins.lvm.group import Group
from volstore.linux.devices import block_devices


class Reader:
    """`can_name_disks` says that this host's LVM has the option for that. The file `note` keeps the known disks
    across a restart of the plugin."""

    def __init__(self, name: str, note: Path) -> None:
        self.can_name_disks = False
        self._name = name
        self._note = note
        self._known: dict[str, tuple[str, str]] = {}
        """The group's disks by path, each with the device that the path led to."""
        with suppress(OSError, msgspec.DecodeError):  # Without the note, the first reading takes all disks.
            self._known = msgspec.json.decode(note.read_bytes(), type=dict[str, tuple[str, str]])

    async def read(self) -> Group:
        """Raises Refusal."""
        group = await self._from_known_disks() or await groups.read(self._name)
        if group.unseen_disks or not self.can_name_disks:
            self._known = {}
            return group
        before, self._known = self._known, {disk: _device_at(disk) for disk in group.disks}
        if self._known != before:
            with suppress(OSError):  # A mount mustn't fail for the lack of this note.
                self._note.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                self._note.write_bytes(msgspec.json.encode(self._known))
        return replace(group, only_disks=group.disks)

    async def _from_known_disks(self) -> Group | None:
        """None means that all disks must be read, because the group's disks have changed. A path that leads to another
        device might show a copy of the group, which LVM notices only if it sees the original too."""
        if (
            self.can_name_disks
            and self._known
            and all(_device_at(disk) == device for disk, device in self._known.items())
        ):
            with suppress(Refusal):  # The reading of all disks will give the reason.
                if not (group := await groups.read(self._name, tuple(self._known))).unseen_disks:
                    return group
        return None


def _device_at(path: str) -> tuple[str, str]:
    number = block_devices.number_at(path)
    return number, number and block_devices.life(number)
