"""Chooses the names under which drivers know disks and snapshots, and says what such a name proves.

If a driver is asked to create a name that it knows, it answers with whatever it has under that name. Some drivers even
keep disks and snapshots in one directory. So a name that a user chose may lead to somebody's older data, while a
generated name leads only to what volstore itself asked for. Only a create from a volume file hands the user's name to
the driver, as Nomad does.
"""

import re
from hashlib import blake2b

from volstore.registry.core.lifecycle.disks import parameters
from volstore.registry.core.lifecycle.rows import VolumeOperation
from volstore.registry.core.rules import short
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.core.volumes.rows import Volume

LONGEST = 128
"""CSI allows a name to have this many bytes."""
_DISK, _SNAPSHOT = "vol", "snap"
_STEM = 22
"""A generated name contains at most this many characters of the user's name. That keeps it as short as the names that
Kubernetes generates, which are the names that drivers are tested with."""
_NOT_IN_STEMS = re.compile("[^0-9A-Za-z]+")
_UNFIT = re.compile(r"[/#\x00-\x1f\x7f-\x9f]|\A\.\.?\Z").search
"""Finds what must not be in a name. Drivers turn names into paths, and the drivers for NFS and SMB use # to separate
the parts of their IDs."""
ONE_DIRECTORY = ("nfs.csi.k8s.io",)
"""These drivers keep disks and snapshots in the same directory, so a disk and a snapshot of the same name collide."""
_WANT_KUBERNETES_NAMES = ("csi.juicefs.com",)
"""These drivers delete a disk only if its name looks like `pvc-UUID`. For any other name they report success and keep
the data."""


def generated(state: State, operation: VolumeOperation) -> str:
    """A new name for the driver. It contains a hash of the command's index and date, so that neither another cluster
    nor this cluster after a restore comes up with the same name."""
    text = f"{operation.namespace}/{operation.volume_id}/{operation.name}/{state.index}/{state.stamp}"
    seed = text.encode(errors="replace")
    stem, suffix = _NOT_IN_STEMS.sub("-", operation.name).lower(), blake2b(seed, digest_size=6).hexdigest()
    if not state.has(levels.GENERATED_NAMES):
        return f"{stem[:40].strip('-') or 'volume'}-{suffix}"
    plugin = state.plugin_row(operation.plugin_id)
    if not operation.of_snapshot and plugin is not None and plugin.provider in _WANT_KUBERNETES_NAMES:
        digits = blake2b(seed, digest_size=16).hexdigest()
        return f"pvc-{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"
    return "-".join(filter(None, (_SNAPSHOT if operation.of_snapshot else _DISK, stem[:_STEM].strip("-"), suffix)))


def provider_of(state: State, volume: Volume) -> str:
    """The name of the driver that gets the volume's calls. The plugin's row is asked first, because the volume's own
    `provider` dates from its register and may be empty."""
    plugin = state.plugin_row(volume.plugin_id)
    return (plugin.provider if plugin is not None else "") or volume.provider


def suits_drivers(name: str) -> bool:
    """Whether a name that a user chose is safe to pass to a driver unchanged."""
    return len(name.encode(errors="replace")) <= LONGEST and not _UNFIT(name)


def why_maybe_older(operation: VolumeOperation) -> str:
    """Why the disk or snapshot that this operation asked for may hold data from before the request. The result is empty
    if it can't hold such data, and only then may a clean-up delete it."""
    if operation.replicates:
        return ""
    if key := parameters.choosing_the_place(parameters.given_to(operation)):
        return f"the parameter {key} chose its place, where older data may lie"
    if key := parameters.not_known_as_harmless(parameters.given_to(operation)):
        return f"volstore doesn't know whether the parameter {short(key)} chose a place where older data lies"
    if operation.csi_name == operation.name and not operation.scheduled:
        return "it may be older than this request"
    return ""
