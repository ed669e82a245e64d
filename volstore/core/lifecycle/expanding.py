"""Expansions: the controller grows the disk, and then a node that writes to it grows its file system.

A volume takes the requested capacity only when its disk has it. So a failed request changes nothing, and a smaller size
may be asked for afterwards, unless the disk may have grown after all (sizes.py).
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.attachments.rows import Attachment
from volstore.core.claims.rows import WRITE
from volstore.core.classes.use import class_of, size_refusal
from volstore.core.lifecycle import guards, lives, operations, placement, sizes, texts
from volstore.core.lifecycle.rows import DONE, EXPAND, EXPAND_VOLUME, CallResult, Disk, FullDisk, VolumeOperation
from volstore.core.nodes import executors as able
from volstore.core.rules import Refusal, quoted
from volstore.core.state import State
from volstore.core.volumes.commands import UNITS
from volstore.core.volumes.rows import Capability, Volume, dated

UNSUPPORTED = "expand is not implemented by this controller plugin"
_SHARING = 100
"""The most other volumes of the disk that take its new capacity."""
_SHOWN = 1024


def grows(state: State, volume: Volume, low: int, high: int) -> bool:
    """Whether a create with these bounds asks for a larger disk. The minimum that the volume has asks for nothing."""
    if not lives.in_force(state):
        return low > volume.capacity and (low, high) != (volume.requested_capacity_min, volume.requested_capacity_max)
    known = lives.known_size(state, volume)
    return low > known and low != volume.requested_capacity_min if known else low > volume.requested_capacity_min


def is_raised(state: State, volume: Volume, low: int, stated: int = 0) -> bool:
    """Whether a register raises the minimum above a capacity that is known. `stated`: one that the register gives."""
    known = max(stated, lives.known_size(state, volume))
    return bool(known) and low > max(known, volume.requested_capacity_min)


def running(state: State, volume: Volume) -> VolumeOperation | None:
    return next(
        (one for one in state.lifecycle.on_disk(volume.plugin_id, volume.external_id) if one.kind == EXPAND), None
    )


def bounds_refusal(volume: Volume, low: int, high: int) -> Refusal | None:
    for other, name, status in ((low, "min", 400), (volume.capacity, "current", 409)):
        if 0 < high < other:
            text = f"max requested capacity ({_size(high)}) less than or equal to {name} ({_size(other)})"
            return Refusal(status, f"validation: {text}")
    return None


def _size(number: int) -> str:
    """Rounded as Nomad does: to a tenth, and from 10 on once more."""
    power = (len(str(number)) - 1) // 3
    tenths = (number * 20 // 1000**power + 1) // 2
    return f"{tenths / 10:.{1 if power and tenths < 100 else 0}f} {UNITS[power]}"


def expansion_refusal(
    state: State, volume: Volume, low: int, high: int, *, waits: bool = False, stated: int = 0
) -> Refusal | None:
    """`waits`: it may be queued although no controller is up. `stated`: a capacity that the request gives."""
    if not volume.external_id:
        return Refusal(400, f"validation: volume {volume.id} has no external ID, by which its plugin would know it")
    if refusal := size_refusal(class_of(state, volume), low):
        return refusal
    if (one := running(state, volume)) is not None:
        is_same = one.volume is not None and one.volume.requested_capacity_min == low and not one.cancelled
        if is_same and (one.namespace, one.volume_id) == (volume.namespace, volume.id):
            return None
        return Refusal(409, f"volume {volume.id} is being expanded by operation {one.id}: wait for it, or cancel it")
    refusal = placement.plugin_refusal(state, volume.plugin_id, (able.EXPAND,), UNSUPPORTED)
    if refusal is not None and refusal.status == 501:
        return Refusal(501, f"validation: {refusal.text}")
    if refusal is not None and not waits:
        return refusal
    if lives.in_force(state) and (refusal := sizes.shrink_refusal(state, volume, low, stated)):
        return refusal
    if not able.expands_online(state, volume.plugin_id) and _is_used(state, volume):
        return Refusal(409, f"{texts.ONLINE.format(disk=quoted(volume.external_id))}: unmount it first")
    return guards.use_refusal(state, volume) or operations.crowd_refusal(state, volume.namespace)


def _is_used(state: State, volume: Volume) -> bool:
    attached = state.attachments.of_volume(volume.plugin_id, volume.external_id)
    return bool(volume.in_use or attached or state.sharing_disk_in_use(volume))


def begin(state: State, volume: Volume, low: int, high: int) -> str:
    """Queue a valid expansion, or join the running one."""
    if (one := running(state, volume)) is not None:
        if volume.secrets != one.secrets:
            state.lifecycle.store_quietly(replace(one, secrets=volume.secrets))
        return one.id
    disk = lives.pin(state, volume) if lives.in_force(state) else state.lifecycle.disk_of(volume)
    asked = Volume(
        volume.id,
        mount_options=volume.mount_options,
        requested_capabilities=(Capability(volume.access_mode, volume.attachment_mode),),
        requested_capacity_min=low,
        requested_capacity_max=high,
    )
    one = VolumeOperation(
        kind=EXPAND,
        call=EXPAND_VOLUME,
        plugin_id=volume.plugin_id,
        namespace=volume.namespace,
        volume_id=volume.id,
        name=volume.name,
        external_id=volume.external_id,
        volume=asked,
        secrets=volume.secrets,
        offline=not able.expands_online(state, volume.plugin_id),
        place=volume.topologies,
        home=disk.home if disk else "",
    )
    return operations.begin(state, one)


def succeeded(state: State, one: VolumeOperation, result: CallResult) -> None:
    assert one.volume is not None
    capacity = result.size or one.volume.requested_capacity_min
    take_capacity(state, one.plugin_id, one.external_id, capacity, one)
    # A driver that finds the disk grown by an earlier attempt may forget that its file system hasn't.
    if result.needs_node or one.doubt:
        disk = state.lifecycle.disks.get((one.plugin_id, one.external_id)) or Disk(
            plugin_id=one.plugin_id, external_id=one.external_id, namespace=one.namespace, volume_id=one.volume_id
        )
        _put(state, replace(disk, expand_to=max(capacity, disk.expand_to), expanded_on=(), expand_error=""))
    if lives.in_force(state):
        sizes.note_end(state, one, DONE)  # while it still knows of its unanswered calls
    operations.end(state, replace(one, late_until=0), DONE)


def take_capacity(
    state: State, plugin_id: str, external_id: str, capacity: int, expansion: VolumeOperation | None = None
) -> None:
    """The disk has at least this capacity. The volume that asked for the `expansion` takes its bounds, too."""
    first = state.first_on_disk(plugin_id, external_id)
    for volume in (first, *state.sharing_disk(first, _SHARING)) if first is not None else ():
        row = replace(dated(volume), capacity=max(capacity, volume.capacity))
        if expansion is not None and (volume.namespace, volume.id) == (expansion.namespace, expansion.volume_id):
            low, high = sizes.asked_of_driver(expansion)
            row = replace(row, requested_capacity_min=low, requested_capacity_max=high)
        state.put_volume(replace(row, modify_index=state.index, touch_index=state.index, modify_time=state.stamp), ())
    if isinstance(disk := state.lifecycle.disks.get((plugin_id, external_id)), FullDisk):
        state.lifecycle.put_disk(replace(disk, size=max(capacity, disk.size)))


def owed_by(disk: Disk | None, row: Attachment) -> int:
    """The size to which the attachment's node must grow the file system; 0 if it needn't."""
    if disk is None or not disk.expand_to or row.node_id in disk.expanded_on:
        return 0
    return disk.expand_to if any(claim.mode == WRITE and not claim.released for claim in row.claims) else 0


def take_report(state: State, node_id: str, plugin_id: str, external_id: str, capacity: int, error: str) -> None:
    """A node has grown the file system, or failed to. A report of an earlier size says nothing."""
    disk = state.lifecycle.disks.get((plugin_id, external_id))
    if disk is None or not 0 < disk.expand_to <= capacity:
        return
    if error:
        state.lifecycle.put_disk(replace(disk, expand_error=f"node {node_id}: {error[:_SHOWN]}"))
        if not disk.expand_error:
            state.attachments.touch(node_id, state.index)  # the request waits for this node's work
        return
    disk = replace(disk, expanded_on=tuple(sorted({*disk.expanded_on, node_id})), expand_error="")
    if not any(owed_by(disk, row) for row in state.attachments.of_volume(plugin_id, external_id)):
        disk = replace(disk, expand_to=0, expanded_on=())
    _put(state, disk)


def _put(state: State, disk: Disk) -> None:
    if disk.csi_name or disk.expand_to or isinstance(disk, FullDisk):
        state.lifecycle.put_disk(disk)
    else:
        state.lifecycle.remove_disk(disk)
    for row in state.attachments.of_volume(disk.plugin_id, disk.external_id):
        state.attachments.touch(row.node_id, state.index)
