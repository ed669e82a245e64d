"""Gives each published block volume a fixed name: the link `NAMESPACE/ID` in a directory.

A link leads to the volume's target, never to a device's own name: the kernel gives that to other disks later.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from urllib.parse import quote

import structlog

from volstore.node.paths import Paths, VolumeKey
from volstore.node.record import Record
from volstore.node.reporting import PUBLISHED
from volstore.node.work import HostReport

log = structlog.get_logger()


class DeviceLinks:
    """It needs no record: the links that lead below the base are this agent's."""

    def __init__(self, directory: Path, paths: Paths) -> None:
        self._directory = directory
        self._paths = paths
        self._links: dict[Path, str] | None = None

    def follow(self, report: HostReport, records: Mapping[VolumeKey, Record]) -> None:
        """Make and remove links. A failure is logged, and doesn't hold up the volume."""
        wanted = self._wanted(report, records)
        before = self._found() if self._links is None else self._links
        for link in before.keys() | wanted.keys():
            try:
                if link not in wanted:
                    self._remove(link)
                elif wanted[link] != before.get(link):
                    link.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                    if link.is_symlink():
                        link.unlink()
                    link.symlink_to(wanted[link])
            except OSError as error:
                log.warning("device_link_failed", path=str(link), reason=error.strerror)
        self._links = wanted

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

    def _found(self) -> dict[Path, str]:
        try:
            return {link: str(link.readlink()) for link in self._directory.glob("*/*") if self._is_ours(link)}
        except OSError as error:
            log.warning("device_link_failed", path=str(self._directory), reason=error.strerror)
            return {}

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
    return quote(text, safe="") if text.strip(".") else text.replace(".", "%2E")
