"""The names of the volumes that this host has used, kept across restarts and boots.

"Not found" doesn't mean "new". The registry also lacks a volume that was deregistered, or made after the backup that it
was restored from. Creating such a name at first use would start a service on an empty disk while its data still exists.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import structlog

from volstore.common.private_files import replace_private
from volstore.node.reconcile.reconciler import Reconciler

MOST_NAMES = 20_000
"""Beyond this, the names that came here first are forgotten."""

log = structlog.get_logger()


class _Use(msgspec.Struct, frozen=True, array_like=True):
    """`disk`: the driver's ID, or "" for a volume that this host has only waited for as a standby. `index`: the
    registry's, when this host first saw the name with that disk."""

    disk: str
    index: int


class UsedNames:
    def __init__(self, reconciler: Reconciler, state_dir: Path) -> None:
        self._reconciler = reconciler
        self._file = state_dir / "used-names.json"
        self._uses: dict[str, _Use] = {}
        try:
            self._uses = msgspec.json.decode(self._file.read_bytes(), type=dict[str, _Use])
        except FileNotFoundError:
            pass
        except (OSError, msgspec.DecodeError) as error:
            log.error("used_names_unreadable", file=str(self._file), reason=str(error))

    def since(self, namespace: str, volume: str) -> int | None:
        """The registry's index since which this host has used the name; None if it hasn't."""
        use = self._uses.get(f"{namespace}/{volume}")
        return None if use is None else use.index

    def is_here(self, namespace: str, volume: str) -> bool:
        """Whether this host still has a mount of the name, whatever the registry says."""
        targets = (target for record in self._reconciler.records.values() for target in record.targets.values())
        return any((target.namespace, target.volume_id) == (namespace, volume) for target in targets)

    def forget(self, namespace: str, volume: str) -> None:
        if self._uses.pop(f"{namespace}/{volume}", None) is not None:
            self._save()

    async def run(self) -> None:
        """Note the names in the node agent's work, before anything is mounted for them. Until cancelled."""
        noted = None
        while True:
            if (work := self._reconciler.work) is not noted and work is not None:
                disks = {f"{row.namespace}/{row.volume_id}": "" for row in work.standbys}
                if noted is None:  # An older node agent has mounted these, and the registry may have lost them since.
                    for record in self._reconciler.records.values():
                        disks |= {
                            f"{it.namespace}/{it.volume_id}": record.external_id for it in record.targets.values()
                        }
                for attachment in work.attachments:
                    disks |= {f"{it.namespace}/{it.volume_id}": attachment.external_id for it in attachment.claims}
                self._note(disks, work.index)
                noted = work
            await self._reconciler.news()

    def _note(self, disks: dict[str, str], index: int) -> None:
        new = {
            name: _Use(disk, index)
            for name, disk in disks.items()
            if name not in self._uses or disk not in ("", self._uses[name].disk)
        }
        if new:
            self._uses = dict([*(self._uses | new).items()][-MOST_NAMES:])
            self._save()

    def _save(self) -> None:
        try:
            replace_private(self._file, msgspec.json.encode(self._uses))
        except OSError as error:  # They still count while this node agent runs, and the next change writes them all.
            log.error("used_names_not_written", file=str(self._file), reason=error.strerror)
