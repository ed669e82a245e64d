"""The names under which drivers know disks and snapshots, and what a name proves.

A driver answers a known name with whatever it has under it, and some keep disks and snapshots in one directory. So a
name that a user chose may lead to somebody's data, while a generated name leads only to what volstore itself asked for.
Only a create from a file hands the user's name to the driver, as Nomad does.
"""

from __future__ import annotations

import re
from hashlib import blake2b

from volstore.core.lifecycle import lives, parameters
from volstore.core.lifecycle.rows import VolumeOperation
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

LONGEST = 128
"""The bytes that CSI allows a name."""
_DISK, _SNAPSHOT = "vol", "snap"
_STEM = 22
"""The characters of the user's name in a generated name. The whole is then no longer than the names of Kubernetes, with
which drivers are tested."""
_NOT_IN_STEMS = re.compile("[^0-9A-Za-z]+")
_UNFIT = re.compile(r"[/#\x00-\x1f\x7f-\x9f]|\A\.\.?\Z").search
"""Drivers make paths of names, and those for NFS and SMB separate the parts of their IDs by #."""
ONE_DIRECTORY = ("nfs.csi.k8s.io",)
"""The drivers that are known to keep disks and snapshots side by side, each under its name."""
_WANT_KUBERNETES_NAMES = ("csi.juicefs.com",)
"""These drivers delete only disks whose names look like those of Kubernetes, and answer OK for all others."""


def generated(state: State, operation: VolumeOperation) -> str:
    """A name for the driver that nothing has had, also in another cluster or before a restore."""
    text = f"{operation.namespace}/{operation.volume_id}/{operation.name}/{state.index}/{state.stamp}"
    seed = text.encode(errors="replace")
    stem, suffix = _NOT_IN_STEMS.sub("-", operation.name).lower(), blake2b(seed, digest_size=6).hexdigest()
    if not lives.in_force(state):
        return f"{stem[:40].strip('-') or 'volume'}-{suffix}"
    plugin = state.plugin_row(operation.plugin_id)
    if not operation.of_snapshot and plugin is not None and plugin.provider in _WANT_KUBERNETES_NAMES:
        digits = blake2b(seed, digest_size=16).hexdigest()
        return f"pvc-{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"
    return "-".join(filter(None, (_SNAPSHOT if operation.of_snapshot else _DISK, stem[:_STEM].strip("-"), suffix)))


def provider_of(state: State, volume: Volume) -> str:
    """The driver that gets the volume's calls. The volume's own row has that of its register, or none if the row
    was pieced together from a disk."""
    plugin = state.plugin_row(volume.plugin_id)
    return (plugin.provider if plugin is not None else "") or volume.provider


def suits_drivers(name: str) -> bool:
    """Whether a driver can be given this name of a user."""
    return len(name.encode(errors="replace")) <= LONGEST and not _UNFIT(name)


def why_maybe_older(operation: VolumeOperation) -> str:
    """Why the disk or snapshot of a create or snapshot may hold data from before the request; "" if it can't. Only then
    may a clean-up delete it."""
    if key := parameters.choosing_the_place(parameters.given_to(operation)):
        return f"the parameter {key} chose its place, where older data may lie"
    if operation.csi_name == operation.name and not operation.scheduled:
        return "it may be older than this request"
    return ""
