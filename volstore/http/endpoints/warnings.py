"""Warnings in the answer to a register: ignored fields, and likely problems."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from volstore.core.merging import reads_as_init_writes
from volstore.core.model import READER_AS_INIT_WRITES, READER_ONLY, Volume
from volstore.core.state import State
from volstore.http.json.shape import printable

SHOWN = 20
"""The most warnings in one answer."""

SHARING = 20
"""The most volumes on one disk counted for a warning."""

Visible = Callable[[str], bool]
"""Whether the caller may learn the names of volumes in a namespace."""


def listed(texts: list[tuple[str, str]]) -> str:
    """Warnings in Nomad's layout, each from a volume's ID and a text."""
    points = [f'* volume "{printable(id)}": {text}' for id, text in texts[:SHOWN]]
    more = [f"* and {len(texts) - SHOWN} more"] if len(texts) > SHOWN else []
    return "\n".join([f"{len(texts)} warning(s):", "", *points, *more])


def of(state: State, given: Volume, row: Volume, visible: Visible, schedulable: bool) -> Iterator[str]:
    """The warnings for a volume as `given`. `state` and `row` are those after its registration."""
    if not schedulable:
        yield f'nothing of plugin "{row.plugin_id}" is healthy yet, so it can\'t be claimed until that changes'
    others = state.sharing_disk(row, SHARING + 1) if row.external_id else []
    if others:
        yield _sharing(row, others, visible)
    if row.create_index != row.modify_index and not row.secrets and _lost_secrets(state, row):
        yield "its secrets are removed, as none were given; keep_secrets=true would have kept them"
    if reads_as_init_writes(given):
        yield f'access mode "{READER_AS_INIT_WRITES}" is none of CSI\'s, and is read as "{READER_ONLY}"'
    if given.requested_capabilities and (given.access_mode or given.attachment_mode):
        yield from _ignored_modes(given)
    if given.requested_topologies is not None and given.requested_topologies != row.requested_topologies:
        yield "its topology request is ignored: a volume that exists stays where it is"
    if given.topologies and given.topologies != row.topologies:
        yield "its Topologies are ignored: a volume that exists stays where it is"
    if given.requested_capacity_min > row.capacity > 0:
        yield "the requested capacity is noted, but volstore doesn't expand volumes"


def _ignored_modes(given: Volume) -> Iterator[str]:
    for mode, known in (
        (given.access_mode, [one.access_mode for one in given.requested_capabilities]),
        (given.attachment_mode, [one.attachment_mode for one in given.requested_capabilities]),
    ):
        if mode and mode not in known:
            yield f'mode "{mode}" is ignored: its capabilities say how it can be used'


def _lost_secrets(state: State, row: Volume) -> bool:
    return state.recorder.table.last_moved((row.namespace, row.id), row.modify_index, "secrets")


def _sharing(row: Volume, others: list[Volume], visible: Visible) -> str:
    named = [f'"{other.id}" of namespace "{other.namespace}"' for other in others if visible(other.namespace)]
    which = f"volume {named[0]}" if named else "a volume of another namespace"
    count = f"over {SHARING - 1}" if len(others) > SHARING else str(len(others) - 1)
    more = f" and {count} more" if len(others) > 1 else ""
    return (
        f'{which}{more} of the same plugin has the external ID "{printable(row.external_id)}" too: two writers of '
        "one disk destroy each other's data, and claims on one volume don't count for the other"
    )
