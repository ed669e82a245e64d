"""What other commands may not do while operations run. Without operations nothing here refuses, so the commands of
earlier levels keep their effect."""

from __future__ import annotations

from volstore.core.facts.protection import protection_refusal
from volstore.core.lifecycle.rows import DELETE, DELETE_VOLUME, LEAKED, FullOperation, VolumeOperation
from volstore.core.nodes.rows import reported
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

KNOWS_ROOTS = "volstore.roots"
"""The attribute of a node whose agent hands out a disk's subdirectory."""


def barred(state: State, plugin_id: str, external_id: str) -> VolumeOperation | None:
    """The operation because of which nobody may begin to use the disk. A leaked disk may be used once no delete of it
    is expected any more."""
    one = state.lifecycle.barring(plugin_id, external_id, state.log_time)
    return None if one is None or (one.state == LEAKED and one.late_until <= state.log_time) else one


def bar_words(one: VolumeOperation) -> str:
    if one.ended:
        act = "delete" if one.call == DELETE_VOLUME else "expand"
        return f"its driver didn't answer a call of operation {one.id}, and may still {act} it for up to 15 minutes"
    return f"it is being {'deleted' if one.call == DELETE_VOLUME else 'expanded offline'} by operation {one.id}"


def use_refusal(state: State, volume: Volume) -> Refusal | None:
    """The refusal of a claim, a snapshot, a clone or an expansion."""
    if not state.lifecycle.operations.rows:
        return None
    bar = barred(state, volume.plugin_id, volume.external_id)
    why = bar_words(bar) if bar is not None else revert_words(state, volume)
    return Refusal(409, f"volume {volume.id} can't be used now: {why}") if why else None


def revert_words(state: State, volume: Volume) -> str:
    """That the volume is being reverted; "" if it isn't. Whatever were written meanwhile would land in the bin."""
    create = state.lifecycle.creating(volume.namespace, volume.id)
    is_revert = isinstance(create, FullOperation) and create.reverts
    return f"it is being reverted by operation {create.id}" if create is not None and is_revert else ""


def root_refusal(state: State, volume: Volume, node_id: str) -> Refusal | None:
    """An older node agent would mount the top of the file system, where the volume's files aren't."""
    disk, node = state.lifecycle.disk_of(volume), state.node(node_id)
    if disk is None or disk.root is None or not disk.root.subdirectory or node is None:
        return None
    if state.attachments.host(node_id) is None or KNOWS_ROOTS in reported(node).attributes:
        return None
    return Refusal(409, f"volume {volume.id} keeps its files in a subdirectory: upgrade the agent of node {node_id}")


def register_refusal(state: State, given: Volume) -> Refusal | None:
    if why := revert_words(state, given):
        return Refusal(409, f"volume {given.id} can't be changed now: {why}")
    if (one := state.lifecycle.creating(given.namespace, given.id)) is not None:
        return Refusal(409, f"volume {given.id} already exists: it is being created by operation {one.id}")
    one = barred(state, given.plugin_id, (state.volume(given.namespace, given.id) or given).external_id)
    if one is not None and one.call == DELETE_VOLUME:
        return Refusal(409, f"the disk of volume {given.id} can't be registered now: {bar_words(one)}")
    return None


def deregister_refusal(state: State, volume: Volume) -> Refusal | None:
    """A running delete would destroy the disk, which a deregister promises to keep. A protected volume could be
    registered again without its protection."""
    if refusal := protection_refusal(state, volume):
        return refusal
    if why := revert_words(state, volume):
        return Refusal(409, f"volume in use: {volume.id}: {why}; wait for that, or cancel it")
    one = barred(state, volume.plugin_id, volume.external_id)
    if one is not None and one.kind == DELETE and not one.ended:
        return Refusal(409, f"volume in use: {volume.id}: {bar_words(one)}; wait for that, or cancel it")
    return None
