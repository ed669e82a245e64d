"""Says whether the data of a service's containers lies on the service's volumes, and how to save it if it doesn't."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from volstore.linux.engines.containers import Container
from volstore.run.engines import Facts

FILLING_SECONDS = 10.0
"""A container that has written no file yet is judged only after so many seconds."""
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


def compare(each: Facts, shown: Mapping[str, str], places: Mapping[str, str], images: Collection[str]) -> Verdict:
    """Judge a container by the `places` at which the last holder's had the volumes. An image that isn't among that
    holder's `images` may have its data elsewhere, unless it still declares a volume at such a place."""
    for place, volume in places.items():
        is_declared = any(mount["Destination"] == place for mount in each.unnamed_volumes)
        if not _overlaps(place, shown) and (is_declared or each.image_id in images):
            text = f"the container {each.name} lacks volume {volume} at {place}, where the last holder's had it"
            return Verdict(text + _cure(each, place), each.is_removed, [volume])
    return Verdict()


def judge_use(found: Sequence[Facts], points: Points, filled: Collection[str], now: float) -> Verdict | None:
    """Find a container that leaves its volumes empty, and fills an unnamed volume beside them, as after a slip in the
    target of a bind. `filled` has the volumes of both kinds that have files. Returns None if it is too early."""
    for each in found:
        shown = points.get(each.container, {})
        is_unused = shown and not any(volume in filled for volume in shown.values())
        for mount in each.unnamed_volumes if is_unused else ():
            if not _overlaps(place := mount["Destination"], shown):
                if mount["Name"] in filled:
                    text = f"volume {min(shown.values())} is empty, but the container {each.name} has files in an "
                    return Verdict(f"{text}unnamed volume at {place}{_cure(each, place)}", each.is_removed)
                if abs(now - each.started) < FILLING_SECONDS:
                    return None
    return Verdict()


def _overlaps(place: str, points: Collection[str]) -> bool:
    return any(Path(place).is_relative_to(point) or Path(point).is_relative_to(place) for point in points)


def _asks(each: Facts, volume: str, path: str) -> bool:
    """Return whether a container's configuration names the volume, or its path, or a folder in or around that."""
    sources = [Path(mount["Source"]) for mount in each.mounts if mount.get("Source") and path]
    is_bound = any(source.is_relative_to(path) or Path(path).is_relative_to(source) for source in sources)
    return is_bound or each.writes_name([volume])


def _cure(each: Facts, place: str) -> str:
    return (
        f". Before the container stops, save its data with a dump, or with {each.container.engine} cp "
        f"{each.name}:{place} DIRECTORY. Then bind the service's path at {place}, and restore the data. For a mere cache, use a tmpfs"
    )
