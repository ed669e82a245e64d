"""Says whether the data of a service's containers lies on the service's volumes, and how to save it if it doesn't."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from volstore.linux.engines.containers import Container
from volstore.run.engines import Facts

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
                is_unnamed = re.fullmatch("[0-9a-f]{64}", mount["Name"]) is not None
                return Verdict(text + _cure(each, str(target)), each.is_removed and is_unnamed, above[:1])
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


def _asks(each: Facts, volume: str, path: str) -> bool:
    """Return whether a container's configuration names the volume, or its path, or a folder in or around that."""
    sources = [Path(mount["Source"]) for mount in each.mounts if mount.get("Source") and path]
    is_bound = any(source.is_relative_to(path) or Path(path).is_relative_to(source) for source in sources)
    return is_bound or each.writes_name([volume])


def _cure(each: Facts, place: str) -> str:
    return (
        f". Before the container stops, save its data with a dump, or with {each.container.engine} cp "
        f"{each.name}:{place} DIRECTORY. Then bind the service's path at {place}, and restore the data"
    )
