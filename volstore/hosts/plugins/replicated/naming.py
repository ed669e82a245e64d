"""The IDs of replicated volumes, and the names of their copies' logical volumes."""

import re
from typing import Any, NamedTuple

from volstore.hosts.csi.requests import required
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm.group import COPY, META, digest, name_from, stem_of
from volstore.protocol.replicas import name_ending

_ID = re.compile("[a-z0-9_]{1,24}_[0-9a-f]{16}")


def volume_id_for(requested: str) -> str:
    return f"{stem_of(requested, 24) or 'volume'}_{digest(requested)[:16]}"


def volume_id_in(request: dict[str, Any]) -> str:
    """Raises Refusal for an ID that the plugin never gives, which could name any file."""
    if not _ID.fullmatch(volume_id := required(request, "volume_id")):
        raise Refusal("NOT_FOUND", f"{volume_id} is no replicated volume that volstore made")
    return volume_id


class CopyNames(NamedTuple):
    data: str
    meta: str


def names_of(volume_id: str, copy_id: str) -> CopyNames:
    """A host may have a retired copy and a new copy of one volume, so the names depend on both IDs."""
    return CopyNames(*(name_from(kind, volume_id, name_ending(copy_id)) for kind in (COPY, META)))
