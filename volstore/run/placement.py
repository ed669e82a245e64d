"""Says whether the data of a service's containers lies on the service's volumes, and how to save it if it doesn't."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from volstore.linux.engines.containers import Container
from volstore.run.engines import Facts

FILLING_SECONDS = 10.0
"""A container with an unnamed volume gets so many seconds to show where it keeps its data."""
_SCRATCH = ("/tmp", "/var/tmp", "/run", "/var/run", "/var/cache", "/var/log")
"""By the Filesystem Hierarchy Standard, a program keeps no data of its users there."""
Points = Mapping[Container, Mapping[str, str]]
"""For each container that was seen running, the volume that the kernel shows at each of its mount points."""


class Verdict(NamedTuple):
    """`misplaced` and `would_delete` are as in protocol/work.py. `lacking` are the volumes that no container has, or
    that a local volume hides."""

    misplaced: str = ""
    would_delete: bool = False
    lacking: Sequence[str] = ()


def judge(paths: Mapping[str, str], found: Sequence[Facts], points: Points) -> Verdict | None:
    """Judge the containers of a service, which must mount the volumes in `paths`. Returns None if it is too early."""
    waiting = [each for each in found if each.container not in points]
    if len(waiting) == len(found):
        return None
    for each in found:
        shown = points.get(each.container, {})
        for mount in (one for one in each.mounts if one.get("Driver") == "local" and one.get("RW")):
            target = Path(mount["Destination"])
            if str(target) not in shown and (above := [shown[str(at)] for at in target.parents if str(at) in shown]):
                text = f"a local volume hides volume {above[0]} at {target} in the container {each.name}"
                return Verdict(
                    text + _cure(each, str(target)), each.is_removed and mount in each.unnamed_volumes, above[:1]
                )
    mounted = {volume for shown in points.values() for volume in shown.values()}
    unmounted = [
        id for id, path in paths.items() if id not in mounted and not any(_asks(one, id, path) for one in found)
    ]
    if not unmounted:
        return Verdict()
    # A container that has yet to run may reach the volume through one of the engine's named volumes.
    if any(mount.get("Driver") == "local" for each in waiting for mount in each.mounts):
        return None
    elsewhere = [
        (each, one["Destination"])
        for each in found
        for one in each.mounts
        if one.get("RW") and one["Destination"] not in points.get(each.container, ())
    ]
    each, place = elsewhere[0] if elsewhere else (found[0], "PATH")
    text = f"no container mounts volume {unmounted[0]}, which is at {paths[unmounted[0]] or '$VOLSTORE_PATH'}"
    return Verdict(text + _cure(each, place), each.is_removed, unmounted)


def compare(
    each: Facts, volumes: Collection[str], own: Mapping[str, str], held: Mapping[str, str], images: Collection[str]
) -> Verdict:
    """Compare a container's mounts with those that the last holder's had. Both map paths in the container to a volume
    or a folder in it. Nothing else may be mounted at such a path. Only an image that isn't among that holder's `images`
    may do without all of a volume's paths."""
    mounted = {mount["Destination"]: "" for mount in each.mounts} | dict(own)
    for volume in volumes:
        had = {place: source for place, source in held.items() if Path(source).is_relative_to(volume)}
        wrong = [place for place, source in had.items() if mounted.get(place, source) != source]
        if wrong or (had and had.keys().isdisjoint(own) and each.image_id in images):
            place = min(wrong or had)
            text = f"the container {each.name} lacks {had[place]} at {place}, where the last holder's had it"
            return Verdict(text + _cure(each, place), each.is_removed, [volume])
    return Verdict()


def judge_declared(found: Sequence[Facts], points: Points, filled: Collection[str], now: float) -> Verdict | None:
    """An image's VOLUME says where its data lies. Find a container that has something else at such a path, and a
    service's volume at a stray path, as after a slip in a bind. That something is a folder around the service's path,
    or an unnamed volume with files, as listed in `filled`. Returns None if it is too early."""
    verdict: Verdict | None = Verdict()
    for each in found:
        shown, targets = points.get(each.container, {}), {str(Path(one["Destination"])): one for one in each.mounts}
        folders = [at for at, one in targets.items() if at in each.declared and one.get("RW") and not one.get("Name")]
        # A volume that shows without a mount of its own has come along with a folder around it.
        for point in (one for one in _strays(each, shown) if one not in targets):
            if place := next((one for one in folders if _is_in(point, [one])), ""):
                text = f"the container {each.name} has a folder of this host at {place}, and volume {shown[point]} only"
                return Verdict(f"{text} at {point}{_cure(each, place)}")
        for mount in in_doubt(each, shown):
            if mount["Name"] in filled:
                place, point = mount["Destination"], min(_strays(each, shown))
                text = f"the container {each.name} mounts volume {shown[point]} at {point}, but has files in an unnamed"
                return Verdict(f"{text} volume at {place}{_cure(each, place)}, or name that volume", each.is_removed)
            verdict = None if abs(now - each.started) < FILLING_SECONDS else verdict
    return verdict


def in_doubt(each: Facts, shown: Collection[str]) -> list[Mapping[str, Any]]:
    """Return the unnamed volumes that may have data in place of the service's volumes, which are at `shown`."""
    if not _strays(each, shown):
        return []
    return [mount for mount in each.unnamed_volumes if not _is_in(mount["Destination"], _SCRATCH)]


def _strays(each: Facts, shown: Collection[str]) -> list[str]:
    """Return the mount points in `shown` that don't cover a VOLUME of the image, and don't lie in one that does."""
    covering = [point for point in shown if any(_is_in(place, [point]) for place in each.declared)]
    return [point for point in shown if not _is_in(point, covering)]


def _is_in(place: str, folders: Collection[str]) -> bool:
    return any(map(Path(place).is_relative_to, folders))


def _asks(each: Facts, volume: str, path: str) -> bool:
    """Return whether a container's configuration names the volume, or its path, or a folder in or around that."""
    sources = [Path(mount["Source"]) for mount in each.mounts if mount.get("Source") and path]
    is_bound = any(source.is_relative_to(path) or Path(path).is_relative_to(source) for source in sources)
    return is_bound or each.writes_name([volume])


def _cure(each: Facts, place: str) -> str:
    return (
        f". Before the container stops, save its data with a dump, or with {each.container.engine} cp "
        f"{each.name}:{place} DIRECTORY. Then bind the service's path at {place}, and restore the data. "
        "For a mere cache, use a tmpfs"
    )
