"""Delays work after a restore, until the hosts have said what they have.

A backup's view of the hosts is outdated, so a volume that it lists on one host may be mounted on another. The backup's
volumes are therefore neither mounted nor detached before the hosts have reported. What is mounted stays mounted. A
controller may also still be executing a call that the backup doesn't know, and its host reports only after that call.
These rules are checked when work is handed out, and change no rows.
"""

from volstore.common.text import command_line
from volstore.registry.core.attachments.rows import ATTACHED, DETACH, Attachment, Operation
from volstore.registry.core.restores.restored import cause, or_fence, silence, silent_host, unchecked
from volstore.registry.core.standbys import one_writer
from volstore.registry.core.standbys.one_writer import displaced_by
from volstore.registry.core.state import State

_SHARED = ("multi-node-multi-writer", "multi-node-reader-only")


def waits(state: State, row: Attachment) -> str:
    """Return why the next step of a disk on its node must wait, or "" if it needn't."""
    call = state.attachments.call(row.operation_id)
    if call is not None:
        return call_waits(state, call)
    return (set_up_waits(state, row) or _mounted_elsewhere(state, row)) if row.state == ATTACHED else ""


def _is_shared(state: State, row: Attachment) -> bool:
    """Whether other hosts may use the disk beside this one."""
    return row.access_mode in _SHARED and not one_writer.is_guarded(state, row)


def _mounted_elsewhere(state: State, row: Attachment) -> str:
    """Return a text if another host has the disk mounted although neither its node agent nor the registry has a record
    of that. Only the mount's path shows it then."""
    others = [id for id in state.attachments.nameless_on(row.plugin_id, row.external_id) if id != row.node_id]
    if not others or _is_shared(state, row):
        return ""
    return (
        f"node {others[0]} has a mount of it that nothing lists: unmount it there "
        f"({command_line('node volumes', others[0])} shows the path){or_fence(others[0])}"
    )


def set_up_waits(state: State, row: Attachment) -> str:
    """Return why an attachment from the backup can't be attached or mounted yet, or "" if it can."""
    if row.epoch > state.attachments.restored_at:
        return ""
    if id := displaced_by(state, row):
        return f"{cause(state)}, and node {id} has it as its one writer: release this claim{or_fence(id)}"
    if _is_shared(state, row):
        return ""
    for id in state.attachments.unlisted_on(row.plugin_id, row.external_id):
        if id != row.node_id:
            return f"{cause(state)}, and node {id} has it: release this claim, or unmount it there{or_fence(id)}"
    return _unheard(state, row.plugin_id, but=row.node_id, controllers=False)


def call_waits(state: State, call: Operation) -> str:
    """Return why a controller's call must wait, or "" if it needn't. The call may be outdated, or may collide with a
    call for the same disk that the backup doesn't know."""
    row = state.attachments.get(call.attachment_key)
    if row is None:
        return ""
    if why := _unheard(state, call.plugin_id, controllers=True):
        return why
    if row.epoch > state.attachments.restored_at:
        return ""
    if call.kind != DETACH:
        return set_up_waits(state, row)
    host = state.attachments.host(row.node_id)
    if row.fenced and host is not None and host.fenced:
        return ""
    if row.node_id in state.attachments.unheard():
        return silence(state, row.node_id)
    if row.node_id in state.attachments.unlisted_on(row.plugin_id, row.external_id):
        return f"{cause(state)}, and node {row.node_id} has it again: unmount it there"
    if row.staged or any(claim.reported for claim in row.claims):
        return f"{cause(state)}, and node {row.node_id} hasn't unmounted it yet"
    return ""


def _unheard(state: State, plugin_id: str, *, controllers: bool, but: str = "") -> str:
    """Return a text if some host may have the plugin's volumes and hasn't reported yet, and otherwise ""."""
    if why := unchecked(state):
        return why
    id = silent_host(state, plugin_id, controllers=controllers, but=but)
    return silence(state, id) if id else ""
