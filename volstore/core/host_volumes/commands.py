"""The commands about host volumes. All came with level 3 (levels.py)."""

from __future__ import annotations

from volstore.core.host_volumes.rows import HostVolume
from volstore.core.store.frozen import Frozen


class PutHostVolume(Frozen, frozen=True, tag="put-host-volume"):
    """Make a volume on its node, or change one (`update`); computed fields are empty. `volume.registered`: it exists
    already, at `volume.path`."""

    volume: HostVolume
    update: bool = False


class DeleteHostVolume(Frozen, frozen=True, tag="delete-host-volume"):
    """Let the node's agent remove a volume, then remove its row. `force`: remove the row at once if the node is down or
    gone, or if its agent can't remove the volume. `if_modify_index` > 0: only while the volume is still at that
    ModifyIndex."""

    id: str
    force: bool = False
    if_modify_index: int = 0


class ReportHostVolume(Frozen, frozen=True, tag="report-host-volume"):
    """A node's result for one of its volumes: made at `path` with `capacity` bytes, removed, or failed."""

    node_id: str
    id: str
    path: str = ""
    capacity: int = 0
    removed: bool = False
    error: str = ""


class DeleteGroupClaim(Frozen, frozen=True, tag="delete-group-claim"):
    id: str


HostVolumeCommand = PutHostVolume | DeleteHostVolume | ReportHostVolume | DeleteGroupClaim
