"""The commands that servers of earlier feature levels proposed in place of today's commands."""

from msgspec.structs import astuple

from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments, ReportOutcome
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.commands import level_of
from volstore.registry.core.failover.device_commands import SetFenceDevice
from volstore.registry.core.legacy import commands as retired
from volstore.registry.core.nodes.commands import ReportNode, UpdateDrain
from volstore.registry.core.restores.commands import NoteRecovery, RestoreBackup
from volstore.registry.core.volumes.commands import RegisterVolumes


def as_released(command, level):
    """Return the newest form of `command` that a cluster of `level` knew. A simulator's seed that found a fault at that
    level tells its story only with those forms."""
    while level_of(command) > level:
        command = _predecessor(command)
    return command


def _predecessor(command):
    match command:
        case RegisterVolumes():
            return retired.RegisterVolumesV2(command.volumes)
        case ClaimVolume():
            return retired.ClaimVolumeV3(*astuple(command)[:8])
        case UpdateDrain():
            return retired.UpdateDrainV1(*astuple(command))
        case FenceNode():
            return retired.FenceNodeV2(*astuple(command))
        case retired.FenceNodeV2():
            return retired.FenceNodeV1(*astuple(command))
        case ReportOutcome():
            return retired.ReportOutcomeV4(*astuple(command))
        case retired.ReportOutcomeV4():
            return retired.ReportOutcomeV3(*astuple(command))
        case ReportAttachments():
            return retired.ReportAttachmentsV1(*astuple(command))
        case ReportNode():
            return retired.ReportNodeV1(command.node, command.manages)
        case SetFenceDevice():
            return retired.PutFenceDevice(command.node_id, command.switch.program, command.switch.options)
        case NoteRecovery():
            return retired.NoteRecoveryV1()
        case RestoreBackup():
            return retired.RestoreBackupV2(*astuple(command))
        case retired.RestoreBackupV2(foreign=True):
            return retired.RestoreForeignBackup(command.id, command.keep_access, command.hosts_checked)
        case retired.RestoreBackupV2() | retired.RestoreForeignBackup():
            return retired.RestoreBackupV1(command.id, command.keep_access)
        case retired.RestoreBackupV1():
            return (retired.ReplaceRegistry if command.keep_access else retired.ReplaceState)(command.id)
    raise AssertionError(f"no earlier form of {type(command).__name__} is known")
