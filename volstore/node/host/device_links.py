"""Gives each published block volume a fixed name: the link `NAMESPACE/ID` in a directory.

A link leads to the volume's target, never to a device's own name: the kernel gives that to other disks later.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path
from urllib.parse import quote

import structlog

from volstore.node.reconcile.observe import PUBLISHED
from volstore.node.reconcile.paths import Paths, VolumeKey
from volstore.node.reconcile.record import Record
from volstore.node.work import HostReport

_LONGEST_NAME = 255

log = structlog.get_logger()


class DeviceLinks:
    """It needs no record: the links that lead below the base are this node agent's."""

    def __init__(self, directory: Path, paths: Paths) -> None:
        self._directory = directory
        self._paths = paths
        self._links: set[Path] | None = None
        self._failed: set[Path] = set()

    def follow(self, report: HostReport, records: Mapping[VolumeKey, Record]) -> None:
        """Make and remove links. A failure doesn't hold up the volume: it is logged once, and each report tries
        again."""
        wanted, failed = self._wanted(report, records), set()
        for link in (self._found() if self._links is None else self._links) | wanted.keys():
            try:
                if link in wanted:
                    self._make(link, wanted[link])
                else:
                    self._remove(link)
            except OSError as error:
                failed.add(link)
                if link not in self._failed:
                    log.warning("device_link_failed", path=str(link), reason=error.strerror)
        self._links, self._failed = failed | wanted.keys(), failed

    def _make(self, link: Path, target: str) -> None:
        """Somebody else's link stays, unless it leads nowhere."""
        if link.is_symlink():
            if str(link.readlink()) == target:
                return
            if self._is_ours(link) or not link.exists():
                link.unlink()
        link.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        link.symlink_to(target)

    def _wanted(self, report: HostReport, records: Mapping[VolumeKey, Record]) -> dict[Path, str]:
        """Of several targets of one volume, a writable one gets the link."""
        wanted: dict[Path, str] = {}
        for volume in report.attachments:
            record = records.get(VolumeKey(volume.plugin_id, volume.external_id))
            if record is None or not record.block:
                continue
            published = [record.targets[one.allocation_id] for one in volume.targets if one.state == PUBLISHED]
            for target in sorted(published, key=lambda one: one.read_only):
                link = self._directory / _name(target.namespace) / _name(target.volume_id)
                wanted.setdefault(link, self._paths.target(record.key, target.allocation_id))
        return wanted

    def _found(self) -> set[Path]:
        try:
            return {link for link in self._directory.glob("*/*") if self._is_ours(link)}
        except OSError as error:
            log.warning("device_link_failed", path=str(self._directory), reason=error.strerror)
            return set()

    def _is_ours(self, link: Path) -> bool:
        return link.is_symlink() and link.readlink().is_relative_to(self._paths.base)

    def _remove(self, link: Path) -> None:
        if self._is_ours(link):
            link.unlink()
            for directory in (link.parent, self._directory):
                if not any(directory.iterdir()):
                    directory.rmdir()


def _name(text: str) -> str:
    """One part of a path, whatever the text."""
    name = quote(text, safe="") if text.strip(".") else text.replace(".", "%2E")
    return name if len(name) <= _LONGEST_NAME else f"{name[:200]}+{sha256(text.encode()).hexdigest()[:32]}"
