"""Reads from the output of `docker compose config` what this host would start."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from volstore.linux.engines.compose import Project
from volstore.protocol.work import MOST_IMAGES


class Plan(NamedTuple):
    """`mounts` is as in an inventory (protocol/work.py). `networks` are those that Compose expects to exist.
    `parts` are the services of the file that the command starts, so those of other profiles aren't among them."""

    project: Project | None = None
    images: Sequence[str] = ()
    mounts: Mapping[str, str] = {}
    networks: Sequence[str] = ()
    parts: Sequence[str] = ()


def mounts_of(part: str, binds: Mapping[str, str], paths: Mapping[str, str]) -> dict[str, str]:
    """Describe what one of Compose's services mounts of the volumes, which are at `paths`. `binds` maps paths in its
    container to those on the host."""
    return {
        f"{part}:{Path(target)}": str(volume / Path(source).relative_to(path))
        for target, source in binds.items()
        for volume, path in paths.items()
        if path and Path(source).is_relative_to(path)
    }


def plan_of(project: Project, config: Mapping[str, Any], paths: Mapping[str, str]) -> Plan:
    """Raises LookupError or TypeError if `config` has an unknown form."""
    started = {name: part for name, part in config["services"].items() if name in (project.parts or [name])}
    mounts = dict.fromkeys(started, "")
    for name, part in started.items():
        binds = {each["target"]: each["source"] for each in part.get("volumes", ()) if each["type"] == "bind"}
        mounts |= mounts_of(name, binds, paths)
    is_whole = len(mounts) <= MOST_IMAGES and not any("volumes_from" in part for part in started.values())
    networks = [config["networks"][name] for part in started.values() for name in part.get("networks", ())]
    return Plan(
        project,
        sorted({part["image"] for part in started.values() if "image" in part}),
        mounts if is_whole and all(paths.values()) else {},
        sorted({each["name"] for each in networks if each.get("external")}),
        sorted(started),
    )
