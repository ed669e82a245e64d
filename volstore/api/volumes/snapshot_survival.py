"""Which plugins are known to keep a volume's snapshots when they delete the volume.

CSI demands that a plugin either keeps them or refuses the delete. But democratic-csi with ZFS destroys them without a
word, and other drivers may too. So the delete of a volume with snapshots needs the user's word, unless its plugin is
listed here.
"""

from __future__ import annotations

from volstore.core.lifecycle import lives
from volstore.core.lifecycle.names import provider_of
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

_OWN_PLUGINS = ".csi.volstore"
_PROVIDERS = frozenset(
    ("hostpath.csi.k8s.io", "nfs.csi.k8s.io", "ebs.csi.aws.com", "pd.csi.storage.gke.io", "disk.csi.azure.com")
)
"""Their snapshots are copies, or objects of the cloud, that don't depend on the disk."""
_DEMOCRATIC_COPIES = frozenset(("local-hostpath", "nfs-client", "smb-client", "lustre-client"))
"""The kinds of democratic-csi that copy files. Users name its provider, so only a volume's context tells the kind."""
_DEMOCRATIC_ZFS = ("zfs-", "freenas-", "truenas-")
"""The beginnings of its kinds that use ZFS."""


def snapshots_survive(state: State, volume: Volume) -> bool:
    provider = provider_of(state, volume)
    if provider in _PROVIDERS or provider.endswith(_OWN_PLUGINS):
        return True
    if volume.context.get("provisioner_driver") in _DEMOCRATIC_COPIES:
        return True
    snapshots = lives.snapshots_of(state, volume)
    return bool(snapshots) and all(snapshot.parameters.get("detachedSnapshots") == "true" for snapshot in snapshots)


def independent_copy_parameters(volume: Volume) -> dict[str, str]:
    """The parameters with which a disk made from one of the volume's snapshots doesn't depend on the volume's disk.
    ZFS would make a clone, and could then never destroy the disk that a revert puts into the bin."""
    is_on_zfs = volume.context.get("provisioner_driver", "").startswith(_DEMOCRATIC_ZFS)
    return {"detachedVolumesFromSnapshots": "true"} if is_on_zfs else {}
