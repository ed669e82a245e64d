"""Lists what will be destroyed when the pause after a restore ends (pause.py), and ends that pause."""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from volstore.registry.core.kept import bin, keeping
from volstore.registry.core.lifecycle.queue import operations
from volstore.registry.core.lifecycle.rows import CLEAN_UP, DELETE, VolumeOperation
from volstore.registry.core.restores import pause
from volstore.registry.core.schedules import running
from volstore.registry.core.schedules.giving import schedule_words
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue, expiry, settings

DISK, SNAPSHOT, BACKUP = "disk", "snapshot", "backup"


class AtStake(NamedTuple):
    """A disk, a snapshot or a backup of a volume. `name` is the disk's external ID, or the name of the others."""

    kind: str
    namespace: str
    volume_id: str
    name: str
    why: str


def listed(state: State) -> list[AtStake]:
    """Return what the end of the pause would destroy. The list is empty if there is no pause."""
    if not pause.reason(state):
        return []
    found = (*_of_operations(state), *_of_the_bin(state), *of_schedules(state), *_of_backups(state))
    return sorted({entry[:4]: entry for entry in found}.values())


def held_operations(state: State) -> list[VolumeOperation]:
    return [operation for operation in state.lifecycle.unfinished() if pause.holds(state, operation)]


def _of_operations(state: State) -> Iterator[AtStake]:
    for operation in held_operations(state):
        about = SNAPSHOT if operation.of_snapshot else DISK, operation.namespace, operation.volume_id
        if operation.kind == CLEAN_UP:
            yield AtStake(*about, operation.csi_name, f"operation {operation.id} removes what a failed call has left")
        elif not (operation.cancelled or operation.is_job):
            name = operation.external_id if operation.kind == DELETE else operation.name or operation.snapshot_id
            yield AtStake(*about, name, f"operation {operation.id} deletes it, unless you cancel that operation")


def _of_the_bin(state: State) -> Iterator[AtStake]:
    for row in state.kept:
        is_due = row.destroy_at and (row.destroy_at <= state.log_time or row.error == pause.WAITS)
        if is_due and bin.destruction_of(state, *row.disk) is None:
            yield AtStake(DISK, row.namespace, row.volume.id, row.volume.external_id, "its time in the bin is over")


def of_schedules(state: State) -> Iterator[AtStake]:
    for row in state.schedules:
        if row.schedule != OFF and (volume := state.volume(row.namespace, row.volume_id)) is not None:
            why = f"its schedule is {schedule_words(row.schedule)}"
            for snapshot in running.expired(state, volume, row.schedule.keep, next_at=max(row.due, state.log_time)):
                yield AtStake(SNAPSHOT, row.namespace, row.volume_id, snapshot.name, why)


def _of_backups(state: State) -> Iterator[AtStake]:
    for plan in state.volume_backups.plans:
        volume = state.volume(plan.namespace, plan.volume_id)
        if plan.every and volume is not None and (row := catalogue.present_repository(state, volume)) is not None:
            schedule = settings.schedule_of(state, volume)
            why = f"its schedule of backups is {schedule_words(schedule)}"
            expired = expiry.expired(
                row, schedule.keep, settings.thinning_of(state, volume), next_at=max(plan.due, state.log_time)
            )
            for saved in (*expired, *(saved for saved in row.backups if saved.leaving)):
                yield AtStake(BACKUP, plan.namespace, plan.volume_id, saved.name, why)


def end_pause(state: State) -> None:
    """Let the operations and the bin go on. Each schedule prunes after its next snapshot."""
    if not pause.reason(state):
        return
    plugins = sorted({operation.plugin_id for operation in held_operations(state)})
    state.restore_pauses.remove("")
    for row in list(state.kept):
        if row.error == pause.WAITS:
            keeping.store(state, replace(row, destroy_at=row.destroy_at and max(1, state.log_time), error=""))
    for plugin_id in plugins:
        operations.assign(state, plugin_id)
