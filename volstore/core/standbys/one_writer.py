"""Gives a volume with a queue one writing host, whatever its access mode.

`volstore run` promises that a service runs once. Most access modes keep that promise by themselves, but
multi-node-multi-writer, the usual mode on NFS, admits any number of writers. Every guard that depends on the access
mode therefore asks here whether a disk must be treated as if it had a single writer.
"""

from __future__ import annotations

from volstore.core.attachments.rows import DETACHING, LEAVING, Attachment
from volstore.core.claims.rows import WRITE
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

_LEVEL = 10
_MANY_WRITERS = "multi-node-multi-writer"
_MOST_ALIASES = 100


def is_guarded(state: State, use: Volume | Attachment) -> bool:
    """Whether the access mode admits many writers, but the queue of a volume on this disk allows only one."""
    if use.access_mode != _MANY_WRITERS or state.level < _LEVEL or not state.standbys.rows:
        return False
    first = state.first_on_disk(use.plugin_id, use.external_id)
    if first is None:
        return False
    volumes = [use if isinstance(use, Volume) else first, first, *state.sharing_disk(first, _MOST_ALIASES)]
    return any(state.standbys.has_queue((volume.namespace, volume.id)) for volume in volumes)


def may_still_write(state: State, attachment: Attachment) -> bool:
    """Whether a host has a writer, or may have writes that haven't reached the storage. A host's cache is written out
    only when the volume is unstaged, which is after its last claim has ended."""
    if attachment.fenced or any(claim.mode == WRITE for claim in attachment.claims):
        return True
    return state.level >= _LEVEL and attachment.state in (LEAVING, DETACHING)
