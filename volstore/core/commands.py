"""The commands of the state machine, in versioned msgpack.

A command contains everything that `apply` needs: its proposer adds time and random values. Its first byte is the
feature level that it needs (levels.py); a node must stop at a higher level than its own, or at an unknown kind
(`UnknownCommand`). Skipping the command would make its state differ from the others'.
"""

from __future__ import annotations

from msgspec import field

from volstore.core.acl.commands import AclCommand
from volstore.core.attachments.commands import AttachCommand
from volstore.core.history.table import HistoryBounds
from volstore.core.host_volumes.commands import HostVolumeCommand
from volstore.core.model import Allocation, Key, Node, Volume
from volstore.core.nodes.commands import NodeCommand
from volstore.core.store.frozen import Frozen


class RegisterVolumes(Frozen, frozen=True, tag="register-volumes"):
    """Register all of `volumes` (unchecked, computed fields empty) in `namespace`, or none."""

    namespace: str
    volumes: tuple[Volume, ...]


class MergeVolumes(Frozen, frozen=True, tag="merge-volumes"):
    """Register all of `volumes` (unchecked, computed fields empty), each in its own namespace, or none. An existing
    volume keeps the fields that aren't given (register.py)."""

    volumes: tuple[Volume, ...]


class UpdateVolumes(Frozen, frozen=True, tag="update-volumes"):
    """As MergeVolumes, but an existing volume keeps its secrets if none are given."""

    volumes: tuple[Volume, ...]


class PutVolumes(MergeVolumes, frozen=True, tag="put-volumes"):
    """As MergeVolumes, or as UpdateVolumes with `keep_secrets`. A volume that is given with top-level modes shows them,
    and while it is unused it takes every field that is given (register.py).

    `if_exists`: the status that refuses an existing ID; 0: the volume is updated. `empty`: the names of the maps and
    lists that were given as empty ones, by namespace and ID.
    """

    keep_secrets: bool = False
    if_exists: int = 0
    empty: dict[Key, tuple[str, ...]] = field(default_factory=dict)


class DeregisterVolume(Frozen, frozen=True, tag="deregister-volume"):
    namespace: str
    id: str
    force: bool = False


class PutNode(Frozen, frozen=True, tag="put-node"):
    """Replace a node's earlier report by `node` (computed fields empty)."""

    node: Node


class SetNodeStatus(Frozen, frozen=True, tag="set-node-status"):
    """`if_modify_index` > 0: refused unless the node is still at that ModifyIndex."""

    id: str
    status: str
    if_modify_index: int = 0


class DeleteNode(Frozen, frozen=True, tag="delete-node"):
    """Remove a node, its plugin instances, and the claims held on it. `if_modify_index` as for SetNodeStatus."""

    id: str
    if_modify_index: int = 0


class PutAllocations(Frozen, frozen=True, tag="put-allocations"):
    """Store all of `allocations` as reported (computed fields empty), or none."""

    allocations: tuple[Allocation, ...]


class DeleteAllocation(Frozen, frozen=True, tag="delete-allocation"):
    """Remove an allocation. Its claims stay, like those of a vanished one."""

    id: str


class ClaimVolume(Frozen, frozen=True, tag="claim-volume"):
    """`mode` and `state` as in model.Claim. `node_id` empty: the allocation's."""

    namespace: str
    id: str
    allocation_id: str
    mode: int
    state: int = 0
    node_id: str = ""


class TakeClaim(Frozen, frozen=True, tag="take-claim"):
    """Claim a volume for an allocation of its own namespace. `mode` as in model.Claim: read or write. `node_id` empty:
    the allocation's. `path`: where the node's agent also mounts it, besides its own target."""

    namespace: str
    id: str
    allocation_id: str
    mode: int
    node_id: str = ""
    path: str = ""


class UseVolume(Frozen, frozen=True, tag="use-volume"):
    """As TakeClaim, with a mode of use (access_modes.py). Empty `access_mode` and `attachment_mode`: any that fits."""

    namespace: str
    id: str
    allocation_id: str
    mode: int
    node_id: str = ""
    path: str = ""
    access_mode: str = ""
    attachment_mode: str = ""


class UseVolumeV2(UseVolume, frozen=True, tag="use-volume-v2"):
    """As UseVolume. `share`: a reader without an access mode prefers the one for readers on many nodes. `resume`: take
    back the release of a claim that the node's agent still holds. Level 9.

    A volume with modes of its own is used in these alone. `as_stored`: the proposer saw such a volume. That only
    chooses the command of an earlier level (`older_form`).
    """

    share: bool = False
    resume: bool = False
    as_stored: bool = False


class ReleaseClaim(Frozen, frozen=True, tag="release-claim"):
    """Release a claim, or record the progress of its unmounting (`state` as in model.Claim). `node_id` empty: the
    claim's. `force`: the node's agent unmounts it even without the plugin."""

    namespace: str
    id: str
    allocation_id: str
    state: int
    node_id: str = ""
    force: bool = False


class ReportAllocations(Frozen, frozen=True, tag="report-allocations"):
    """As PutAllocations; a node's secret reports only those that were placed on that node before."""

    allocations: tuple[Allocation, ...]


class StoreAllocations(Frozen, frozen=True, tag="store-allocations"):
    """As ReportAllocations, but an allocation that contradicts its claims doesn't refuse the others."""

    allocations: tuple[Allocation, ...]


class StoreAllocationsV2(StoreAllocations, frozen=True, tag="store-allocations-v2"):
    """As StoreAllocations, also in namespaces that don't exist."""


class DetachVolume(Frozen, frozen=True, tag="detach-volume"):
    """Release a volume's claims on a node where no claimant runs any more."""

    namespace: str
    id: str
    node_id: str


class ClaimKey(Frozen, frozen=True):
    """One allocation's claims on one volume, and the node where they were found."""

    namespace: str
    volume_id: str
    allocation_id: str
    node_id: str


class SweepClaims(Frozen, frozen=True, tag="sweep-claims"):
    """Release those of `claims` whose node is gone and whose allocation has ended or is gone."""

    claims: tuple[ClaimKey, ...]


class FreeClaims(Frozen, frozen=True, tag="free-claims"):
    """As SweepClaims, and also claims whose allocation is gone while their node exists."""

    claims: tuple[ClaimKey, ...]


class SweepNode(Frozen, frozen=True, tag="sweep-node"):
    """Remove a node, as DeleteNode does, if it has been down for `down_for` nanoseconds of log time; otherwise refused.

    `running`: even if an allocation with a claim there hasn't ended; its claims are released, too.
    """

    id: str
    if_modify_index: int
    down_for: int
    running: bool = False


class AdvanceTime(Frozen, frozen=True, tag="advance-time"):
    """Move log time by `elapsed` nanoseconds, measured since it was `base` (logtime.py). The first one moves nothing
    and begins the measured time. `wall`: the leader's wall clock, in nanoseconds since 1970.
    """

    base: int
    elapsed: int
    wall: int = 0


class BeginRestore(Frozen, frozen=True, tag="begin-restore"):
    """Announce a backup that comes in pieces: `size` bytes of state, and their SHA-256."""

    id: str
    size: int
    digest: bytes


class RestorePiece(Frozen, frozen=True, tag="restore-piece"):
    """The next piece, numbered from 1, of at most RESTORE_PIECE_BYTES."""

    id: str
    number: int
    data: bytes

    def __repr__(self) -> str:
        """A backup holds secrets."""
        return f"RestorePiece({self.id}, {self.number})"


class CommitRestore(Frozen, frozen=True, tag="commit-restore"):
    """Replace the state by the received backup, or change nothing."""

    id: str


class AdoptRestore(Frozen, frozen=True, tag="adopt-restore"):
    """As CommitRestore, for management tokens only."""

    id: str


class NoteLeader(Frozen, frozen=True, tag="note-leader"):
    """Announce the leader since `term`, and the members. It is only an event: the state keeps nothing of it."""

    name: str
    term: int
    members: tuple[str, ...]


class AdoptLevel(Frozen, frozen=True, tag="adopt-level"):
    """Every member has `level`. The command itself needs that level, so it raises the state's and does nothing else."""

    level: int


class BoundHistory(Frozen, frozen=True, tag="bound-history"):
    """Set how much of the volumes' histories is kept."""

    bounds: HistoryBounds


class ReplaceState(Frozen, frozen=True, tag="replace-state"):
    """As AdoptRestore, but the present fences of hosts stay, and the backup's are ignored."""

    id: str


class ReplaceRegistry(Frozen, frozen=True, tag="replace-registry"):
    """As ReplaceState, but access control stays the same: policies, roles, tokens, auth methods and binding rules."""

    id: str


class RestoreBackup(Frozen, frozen=True, tag="restore-backup"):
    """As ReplaceState, or as ReplaceRegistry with `keep_access`. Volumes that hosts have now count as unlisted there if
    the backup lacks them, and such hosts stay known."""

    id: str
    keep_access: bool = False


class RestoreElsewhere(RestoreBackup, frozen=True, tag="restore-elsewhere"):
    """As RestoreBackup, for another cluster's backup (backups/recovery.py). `hosts_checked`: as ConfirmHosts."""

    hosts_checked: bool = False


class RestoreState(RestoreBackup, frozen=True, tag="restore-state"):
    """As RestoreBackup, or as RestoreElsewhere if the backup is `foreign`. The cluster keeps its origin (logtime.py),
    and after a foreign backup the index always leaps: clients may hold indexes of the lost cluster."""

    foreign: bool = False
    hosts_checked: bool = False


class AbandonRestore(Frozen, frozen=True, tag="abandon-restore"):
    """Drop the received pieces."""

    id: str


RESTORE_PIECE_BYTES = 128 * 1024
"""Applying one piece takes some 15 ms, as its rows are loaded at once."""

Command = (
    RegisterVolumes
    | DeregisterVolume
    | PutNode
    | SetNodeStatus
    | DeleteNode
    | PutAllocations
    | DeleteAllocation
    | ClaimVolume
    | DetachVolume
    | SweepClaims
    | SweepNode
    | AdvanceTime
    | BeginRestore
    | RestorePiece
    | CommitRestore
    | AbandonRestore
    | TakeClaim
    | ReleaseClaim
    | ReportAllocations
    | AdoptRestore
    | ReplaceState
    | ReplaceRegistry
    | RestoreBackup
    | RestoreElsewhere
    | RestoreState
    | NoteLeader
    | AdoptLevel
    | BoundHistory
    | MergeVolumes
    | UpdateVolumes
    | PutVolumes
    | UseVolume
    | UseVolumeV2
    | StoreAllocations
    | StoreAllocationsV2
    | FreeClaims
    | NodeCommand
    | HostVolumeCommand
    | AttachCommand
    | AclCommand
)
