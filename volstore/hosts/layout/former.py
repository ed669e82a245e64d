"""Decides what a service needs of its application's existing containers. These are pure functions.

A file keeps its path in the container. So whatever the *former* container has at a path goes to the folder that the
service's container mounts there.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from volstore.hosts.layout import rules
from volstore.hosts.layout.declarations import Part
from volstore.hosts.layout.rules import Layout

ON_VOLUME, UNREADABLE = "on a volume of volstore", "unreadable"
"""In place of a path of the host, these stand for a mount that needs no copy, and for a volume that only its engine can
mount."""


class Former(NamedTuple):
    """What a part has had so far. `places` maps the targets of its mounts to their paths on the host. `container` is ""
    if only an earlier install has seen the part. `layer` has the files that the container has written outside its
    mounts, and `may_write` says that the container may still add some, as Redis does when it stops."""

    places: Mapping[PurePosixPath, str]
    container: str = ""
    layer: Sequence[str] = ()
    may_write: bool = False


class Transfer(NamedTuple):
    """A folder or file that goes to `folder` in a volume. `source` is a path of the host, or a path in the layer of
    `container`."""

    volume: str
    folder: PurePosixPath
    source: str
    container: str = ""

    def implies(self, other: Transfer) -> bool:
        """Return whether this copy brings the other's files to their place too."""
        if not other.folder.is_relative_to(self.folder):
            return False
        source = str(self.source / other.folder.relative_to(self.folder))
        return other == Transfer(self.volume, other.folder, source, self.container)


def _nearest(targets: Sequence[PurePosixPath], path: str | PurePosixPath) -> PurePosixPath | None:
    """Return the mount point in which a path lies."""
    return max(filter(PurePosixPath(path).is_relative_to, targets), default=None)


def transfers_of(layout: Layout, part: Part, former: Former) -> Iterator[Transfer]:
    """Yield what must be copied for a part, as far as it has files."""
    targets = [mount.target for mount in part.mounts]
    for mount in part.mounts:
        if (seat := rules.seat_of(layout, mount)) is None:
            continue
        (volume, folder), at = seat, mount.target
        if (around := _nearest(list(former.places), at)) is None:
            if former.may_write or any(_nearest(targets, file) == at for file in former.layer):
                yield Transfer(volume, folder, str(at), former.container)
        elif (source := former.places[around]) != ON_VOLUME:
            inner = source if source == UNREADABLE else str(source / at.relative_to(around))
            yield Transfer(volume, folder, inner)
        for inside, source in former.places.items():
            if inside != at and source != ON_VOLUME and _nearest(targets, inside) == at:
                yield Transfer(volume, folder / inside.relative_to(at), source)


def each_once(transfers: Sequence[Transfer]) -> list[Transfer]:
    """Leave out the copies that others imply, and put each folder before those in it."""
    kept: list[Transfer] = []
    for transfer in sorted(transfers):
        kept += [] if any(other.implies(transfer) for other in kept) else [transfer]
    return kept


def without_mount(part: Part, paths: Sequence[str]) -> list[str]:
    """Return those paths of the former container for which the service's container has no mount."""
    return [path for path in paths if _nearest([mount.target for mount in part.mounts], path) is None]
