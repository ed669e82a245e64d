"""The commands that a server proposes in place of a live one while another member runs an earlier release.

That member would stop at a command that it doesn't know. So during a rolling upgrade `commands.known_form` turns each
live command into the form that the earlier release had, and the cluster goes on serving what it served. These forms are
released, and keep their exact effect. Each section declares the older forms of one live command, and sets the live
command's `fall_back`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any

from msgspec import field
from msgspec.structs import astuple, replace

from volstore.core.attachments import operations
from volstore.core.attachments.commands import FenceNode, ReportOutcome, set_fence
from volstore.core.attachments.rows import AttemptResult
from volstore.core.backups.commands import RestoreBackup, Restoring
from volstore.core.claims.changes import carry_out
from volstore.core.claims.commands import ClaimVolume, taking, use_volume
from volstore.core.claims.rows import RELEASE
from volstore.core.claims.rules import check_claim, claim_form_refusal, unknown_allocation
from volstore.core.commands import DECLARATIONS, C, Command
from volstore.core.failover.commands import device_refusal, wake
from volstore.core.failover.device_commands import SetFenceDevice
from volstore.core.failover.rows import DeviceCheck, FenceDevice, Switch
from volstore.core.history.changes import REQUEST
from volstore.core.legacy.restore import restore_backup
from volstore.core.lifecycle.commands import DeleteVolume, RegisterAndExpand, delete_volume
from volstore.core.nodes.commands import UpdateDrain
from volstore.core.nodes.rows import Drain
from volstore.core.rules import Refusal, Result
from volstore.core.state import State
from volstore.core.volumes.commands import RegisterVolumes, merge_volumes
from volstore.core.volumes.registration import Registration
from volstore.core.volumes.rows import Volume


def _declare(
    kind: type[C],
    apply: Callable[[State, C], Refusal | Result | None],
    *,
    level: int,
    like: type[Command],
    **other: Any,
) -> None:
    """Declare an older form of the live command `like`. The older form shares the live command's rights, names and
    other facts, except for those given in `other`."""
    dataclasses.replace(DECLARATIONS[like], kind=kind, apply=apply, level=level, fall_back=None, **other)


# Registering volumes.


class RegisterVolumesV2(Command, frozen=True, tag="merge-volumes"):
    """Register volumes by the rules of today's Nomad alone. An existing volume loses the secrets that aren't given."""

    volumes: tuple[Volume, ...]


class RegisterVolumesV3(Command, frozen=True, tag="update-volumes"):
    """Register volumes as RegisterVolumesV2 does, but an existing volume keeps its secrets if none are given."""

    volumes: tuple[Volume, ...]


def _register_keeping_secrets(state: State, command: RegisterVolumesV3) -> Refusal | None:
    def keeping(given: Volume) -> Volume:
        existing = state.volume(given.namespace, given.id)
        return given if given.secrets or existing is None else replace(given, secrets=existing.secrets)

    return merge_volumes(state, RegisterVolumes(tuple(map(keeping, command.volumes))), as_nomad=True)


def _register_at_level_8(command: Registration) -> Command | None:
    if command.if_exists or command.failover:
        return None
    return RegisterVolumesV3(command.volumes) if command.keep_secrets else RegisterVolumesV2(command.volumes)


_may_register = DECLARATIONS[RegisterVolumes].may
_declare(
    RegisterVolumesV2,
    lambda state, command: merge_volumes(state, RegisterVolumes(command.volumes), as_nomad=True),
    level=3,
    like=RegisterVolumes,
    may=lambda state, rights, command: _may_register(state, rights, RegisterVolumes(command.volumes)),
)
_declare(
    RegisterVolumesV3,
    _register_keeping_secrets,
    level=5,
    like=RegisterVolumes,
    may=lambda state, rights, command: _may_register(
        state, rights, RegisterVolumes(command.volumes, keep_secrets=True)
    ),
)
DECLARATIONS[RegisterVolumes].fall_back = DECLARATIONS[RegisterAndExpand].fall_back = _register_at_level_8

# Deleting a volume.


class DeleteVolumeV1(Command, frozen=True, tag="delete-volume"):
    """Delete a volume as DeleteVolume does, even if the volume has snapshots."""

    namespace: str
    id: str
    secrets: dict[str, str] = field(default_factory=dict)
    home: str = ""

    def __repr__(self) -> str:
        """Leave out the secrets."""
        return f"DeleteVolumeV1({self.namespace}/{self.id})"


def _delete_despite_snapshots(state: State, command: DeleteVolumeV1) -> Refusal | Result | None:
    return delete_volume(state, replace(DeleteVolume(*astuple(command)), despite_snapshots=True))


_declare(DeleteVolumeV1, _delete_despite_snapshots, level=9, like=DeleteVolume, fresh_time=None)
DECLARATIONS[DeleteVolume].fall_back = lambda command: DeleteVolumeV1(
    command.namespace, command.id, command.secrets, command.home
)

# Claiming a volume.


class ClaimVolumeV2(Command, frozen=True, tag="take-claim"):
    """Claim a volume in the modes that its row has, and leave those modes as they are."""

    namespace: str
    id: str
    allocation_id: str
    mode: int
    node_id: str = ""
    path: str = ""


class ClaimVolumeV3(Command, frozen=True, tag="use-volume"):
    """Claim a volume in any of its capabilities, even if the volume has modes of its own."""

    namespace: str
    id: str
    allocation_id: str
    mode: int
    node_id: str = ""
    path: str = ""
    access_mode: str = ""
    attachment_mode: str = ""


def _claim_as_stored(state: State, command: ClaimVolumeV2) -> Refusal | None:
    """The allocation must be in the volume's namespace, because the caller's rights were checked for that namespace."""
    asked = taking(ClaimVolume(*astuple(command)))
    if command.mode == RELEASE:
        return Refusal(400, "validation: a claim is taken to read (0) or to write (1)")
    refusal = claim_form_refusal(asked)
    if refusal is None and state.volume(command.namespace, command.id) is not None:
        allocation = state.allocation(command.allocation_id)
        if allocation is None or allocation.namespace != command.namespace:
            refusal = unknown_allocation(asked)
    refusal = refusal or check_claim(state, asked, command.path)
    if refusal is None:
        carry_out(state, asked, path=command.path)
    return refusal


def _claim_at_level_8(command: ClaimVolume) -> Command:
    claim = command.namespace, command.id, command.allocation_id, command.mode, command.node_id, command.path
    if command.as_stored:
        return ClaimVolumeV2(*claim)
    return ClaimVolumeV3(*claim, command.access_mode, command.attachment_mode)


_declare(ClaimVolumeV2, _claim_as_stored, level=2, like=ClaimVolume, cost=None, quota=None)
_declare(
    ClaimVolumeV3,
    lambda state, command: use_volume(state, ClaimVolume(*astuple(command)), keeps_modes=False),
    level=3,
    like=ClaimVolume,
)
DECLARATIONS[ClaimVolume].fall_back = _claim_at_level_8

# The result of an attach or a detach.


class ReportOutcomeV4(AttemptResult, Command, frozen=True, tag="close-attempt"):
    """Take a result as ReportOutcome does, but NOT_FOUND ends a detach, and an UNIMPLEMENTED call is repeated."""

    unanswered: bool = False

    def __repr__(self) -> str:
        return f"ReportOutcomeV4({self.id}, {self.attempt}, {self.code}, unanswered={self.unanswered})"


_declare(
    ReportOutcomeV4,
    lambda state, command: operations.take_outcome(state, command, unanswered=command.unanswered, strict=False),
    level=7,
    like=ReportOutcome,
)
DECLARATIONS[ReportOutcome].fall_back = lambda command: ReportOutcomeV4(*astuple(command))

# Fencing a node by hand.


class FenceNodeV2(Command, frozen=True, tag="fence-host"):
    """Fence a node as FenceNode does, but leave it the controller calls that it was making until their leases end."""

    node_id: str
    on: bool
    reason: str = ""
    force: bool = False


_declare(FenceNodeV2, lambda state, command: set_fence(state, FenceNode(*astuple(command))), level=7, like=FenceNode)
DECLARATIONS[FenceNode].fall_back = lambda command: FenceNodeV2(*astuple(command))

# Setting a fence device.


class PutFenceDevice(Command, frozen=True, tag="put-fence-device"):
    """Give a node a single fence device with the default time limits. The device's checks begin anew."""

    node_id: str
    program: str
    options: dict[str, str] = field(default_factory=dict)

    def __repr__(self) -> str:
        """Leave out the options, which hold passwords."""
        return f"PutFenceDevice({self.node_id}, {self.program})"


def _put_device(state: State, command: PutFenceDevice) -> Refusal | None:
    if refusal := device_refusal(state, command.node_id, command.program, command.options):
        return refusal
    old = state.failover.devices.get(command.node_id)
    device = FenceDevice(
        node_id=command.node_id,
        program=command.program,
        options=command.options,
        revision=state.index,
        checks=tuple(DeviceCheck(node_id=check.node_id) for check in (old.checks if old is not None else ())),
        create_index=old.create_index if old is not None else state.index,
        modify_index=state.index,
    )
    state.failover.put_device(device)
    wake(state, device)
    return None


def _as_single_device(command: SetFenceDevice) -> PutFenceDevice | None:
    program, options = command.switch.program, command.switch.options
    plain = command == SetFenceDevice(command.node_id, Switch(program=program, options=options))
    return PutFenceDevice(command.node_id, program, options) if plain else None


_declare(PutFenceDevice, _put_device, level=9, like=SetFenceDevice)
DECLARATIONS[SetFenceDevice].fall_back = _as_single_device

# Draining a node.


class UpdateDrainV1(Command, frozen=True, tag="update-drain"):
    """Drain a node as UpdateDrain does, but the histories of its volumes don't name the drain as the cause."""

    id: str
    drain: Drain | None = None
    eligible: bool = False
    meta: dict[str, str] = field(default_factory=dict)


_declare(UpdateDrainV1, DECLARATIONS[UpdateDrain].apply, level=3, like=UpdateDrain, cause=REQUEST)
DECLARATIONS[UpdateDrain].fall_back = lambda command: UpdateDrainV1(*astuple(command))

# Restoring a backup.


class RestoreBackupV2(Restoring, frozen=True, tag="restore-state"):
    """Replace the state by a backup, and correct that by the rules of restore.py. The fields are those of
    RestoreBackup. The cluster keeps its origin (store/logtime.py)."""

    keep_access: bool = False
    foreign: bool = False
    hosts_checked: bool = False


class RestoreBackupV1(Restoring, frozen=True, tag="restore-backup"):
    """Restore a backup of this cluster as RestoreBackupV2 does, but take the cluster's origin from the backup."""

    keep_access: bool = False


class RestoreForeignBackup(Restoring, frozen=True, tag="restore-elsewhere"):
    """Restore another cluster's backup, with its origin. The index leaps only if there are node agents."""

    keep_access: bool = False
    hosts_checked: bool = False


def _restore_state(state: State, command: RestoreBackupV2) -> Refusal | None:
    refusal = restore_backup(state, RestoreBackup(*astuple(command)), leaps=True)
    if state.successor is not None:
        state.successor.timers.keep_origin(state.timers)
    return refusal


def _restore_own(state: State, command: RestoreBackupV1) -> Refusal | None:
    return restore_backup(state, RestoreBackup(command.id, command.keep_access), leaps=False)


def _restore_foreign(state: State, command: RestoreForeignBackup) -> Refusal | None:
    restore = RestoreBackup(command.id, command.keep_access, foreign=True, hosts_checked=command.hosts_checked)
    return restore_backup(state, restore, leaps=False)


def _restore_at_level_8(command: RestoreBackupV2) -> Command:
    if command.foreign:
        return RestoreForeignBackup(command.id, command.keep_access, command.hosts_checked)
    return RestoreBackupV1(command.id, command.keep_access)


_declare(RestoreBackupV2, _restore_state, level=9, like=RestoreBackup, cause=REQUEST)
_declare(RestoreBackupV1, _restore_own, level=7, like=RestoreBackupV2)
_declare(RestoreForeignBackup, _restore_foreign, level=8, like=RestoreBackupV2)
DECLARATIONS[RestoreBackup].fall_back = lambda command: RestoreBackupV2(*astuple(command))
DECLARATIONS[RestoreBackupV2].fall_back = _restore_at_level_8
