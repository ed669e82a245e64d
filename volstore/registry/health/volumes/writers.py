"""Finds disks that have more writers than their access modes allow, under different names.

The rules for claims refuse such a writer, but a claim that an earlier release has granted stays until it is released.
"""

from collections.abc import Iterator, Sequence

from volstore.registry.core.rules import quoted
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.problem import PROBLEM, Problem, declare, label

TWO_WRITERS = declare(
    "two-writers",
    PROBLEM,
    "A disk is registered as several volumes, and has more writers than its access mode allows.",
    "Stop all writers but one; `volstore volume status {volume}` lists this volume's writers. Then check the disk's "
    "data, and deregister the volume that names the disk by mistake.",
)


def of_disks(state: State) -> Iterator[Problem]:
    for names in state.disks_used_twice():
        for volume in names:
            yield from _of_name(state, volume, names)


def of_volume(state: State, volume: Volume) -> Iterator[Problem]:
    return _of_name(state, volume, state.sharing_disk_in_use(volume))


def _of_name(state: State, volume: Volume, names: Sequence[Volume]) -> Iterator[Problem]:
    """The text names no volume of another namespace, because the reader may not be allowed to see that volume."""
    for other in names if volume.write_claims else ():
        if other is not volume and other.write_claims and (_excludes(volume, other) or _excludes(other, volume)):
            is_near = other.namespace == volume.namespace
            which = f"volume {label((other.namespace, other.id))}" if is_near else "a volume of another namespace"
            text = (
                f"the disk {quoted(volume.external_id)} has two writers: it is written as volume "
                f"{label((volume.namespace, volume.id))}, and as {which}"
            )
            yield Problem(TWO_WRITERS, text, "", volume.plugin_id, volume.namespace, volume.id)
            return


def _excludes(volume: Volume, other: Volume) -> bool:
    """Whether the access mode of `volume` rules out that the writers of both volumes write side by side."""
    writers = [*volume.write_claims.values(), *other.write_claims.values()]
    if volume.access_mode == "multi-node-multi-writer":
        return False
    if volume.access_mode == "single-node-multi-writer":
        return len({claim.place for claim in writers}) > 1
    return len({claim.allocation_id for claim in writers}) > 1
