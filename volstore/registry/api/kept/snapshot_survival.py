"""Knows which plugins keep a volume's snapshots when they delete the volume.

CSI demands that a plugin either keeps the snapshots or refuses the delete. But democratic-csi with ZFS destroys them
without a word, and other drivers may too. So the user must confirm the delete of a volume with snapshots, unless its
plugin declares that it keeps them, or is listed here.
"""

from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.disks.driver_names import provider_of
from volstore.registry.core.lifecycle.rows import VolumeSnapshot
from volstore.registry.core.nodes.declared import declared_by
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume

_PROVIDERS = frozenset(
    ("hostpath.csi.k8s.io", "nfs.csi.k8s.io", "ebs.csi.aws.com", "pd.csi.storage.gke.io", "disk.csi.azure.com")
)
"""The snapshots of these drivers are copies, or objects of the cloud, that don't depend on the disk."""
_DEMOCRATIC_COPIES = frozenset(("local-hostpath", "nfs-client", "smb-client", "lustre-client"))
"""These kinds of democratic-csi make snapshots by copying files. Users choose that driver's name freely, so only a
volume's context tells which kind it is."""
_DEMOCRATIC_ZFS = ("zfs-", "freenas-", "truenas-")
"""The kinds of democratic-csi that use ZFS have names that begin so."""


def snapshots_survive(state: State, volume: Volume) -> bool:
    snapshots, provider = lives.snapshots_of(state, volume), provider_of(state, volume)
    if any(map(_may_need_its_disk, snapshots)):
        return False
    if provider in _PROVIDERS or all(said.keeps_snapshots for said in declared_by(state, volume.plugin_id, provider)):
        return True
    if volume.context.get("provisioner_driver") in _DEMOCRATIC_COPIES:
        return True
    # Only the back ends for ZFS know this parameter. The others accept it, and ignore it.
    are_detached = all(snapshot.parameters.get("detachedSnapshots") == "true" for snapshot in snapshots)
    return bool(snapshots) and are_detached and _is_on_zfs(volume)


def _may_need_its_disk(snapshot: VolumeSnapshot) -> bool:
    """Tell whether the snapshot may still be copying from its disk.

    That is so if it isn't ready, and for Azure's snapshots with instant access, which can be used before their copy is
    complete.
    """
    return not snapshot.ready or any(key.lower() == "instantaccessdurationminutes" for key in snapshot.parameters)


def _is_on_zfs(volume: Volume) -> bool:
    return volume.context.get("provisioner_driver", "").startswith(_DEMOCRATIC_ZFS)


def independent_copy_parameters(volume: Volume) -> dict[str, str]:
    """Return the parameters that make a disk from one of the volume's snapshots independent of the volume's disk.

    Without them, ZFS would make a clone. It could then never destroy the former disk, which a revert puts into the bin.
    """
    return {"detachedVolumesFromSnapshots": "true"} if _is_on_zfs(volume) else {}
