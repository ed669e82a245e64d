"""Ends all operations when a backup is restored or the cluster is recovered.

Each operation was checked against a state that no longer exists, so none may go on. For example, a delete in the backup
may have been cancelled since, and its disk may be in use again. Whatever an ended operation may have made is reported
as leaked.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.attachments.unanswered_attach import LATE
from volstore.core.kept import after_restore, older_disks
from volstore.core.lifecycle import clean_ups, operations
from volstore.core.lifecycle.kinds import kind_of
from volstore.core.lifecycle.rows import ASSIGNED, FAILED, FullDisk, VolumeOperation
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.core.store import levels


def keep(before: State, after: State, *, knows_all: bool) -> None:
    """Carry what is known about the storage from the present state, `before`, into the restored backup, `after`. A
    restore doesn't change the storage, so its disks, snapshots and operations must stay known.
    `after_restore.follow_storage` explains `knows_all`."""
    old, new, shift = before.lifecycle, after.lifecycle, after.log_time - before.log_time
    why = "a backup was restored"

    def moved(time: int) -> int:
        """Convert a log time to the backup's clock. 0 means "no time", and stays 0."""
        return time and max(1, time + shift)

    keeps_volumes = before.has(levels.KEPT_VOLUMES)
    if keeps_volumes:
        after_restore.follow_storage(before, after, knows_all=knows_all)
    for key, disk in old.disks.rows.items():
        if not (keeps_volumes and after_restore.is_better_known(new.disks.get(key), disk)):
            if isinstance(disk, FullDisk):
                disk = replace(disk, expands_until=moved(disk.expands_until))
            new.put_disk(replace(disk, late_until=moved(disk.late_until)))
    for row in old.snapshots:
        if after.namespace(row.namespace) is not None:
            row = replace(row, taken_at=row.taken_at + shift)
            new.put_snapshot(replace(row, late_until=moved(row.late_until), modify_index=after.index))
    for operation in new.unfinished():
        if old.operations.get(operation.id) is None:
            _stop(after, operation, why, may_have_run=True)
    for operation in old.operations:
        operation = replace(operation, late_until=moved(operation.late_until), forget_at=moved(operation.forget_at))
        if operation.ended:
            operations.store(after, operation)
        else:
            _stop(after, operation, why, may_have_run=operation.state == ASSIGNED)
    _forget_questions(after)
    if keeps_volumes:
        older_disks.take_in(after)
        after_restore.keep_safeguards(before, after)


def stop_all(state: State) -> None:
    """End all operations after a recovery. The end of the log was lost, and any of them may have made calls in that
    part."""
    for operation in state.lifecycle.unfinished():
        _stop(state, operation, "the cluster was recovered", may_have_run=True)
    _forget_questions(state)
    after_restore.stop_bin(state)


def _stop(state: State, operation: VolumeOperation, why: str, *, may_have_run: bool) -> None:
    if may_have_run:
        operation = replace(operation, doubt=True, late_until=state.counted_from + operations.LEASE + LATE)
    if kind_of(operation).leaks_if_stopped(operation):
        clean_ups.leak(state, replace(operation, partner=""), f"{why} during operation {operation.id}")
    else:
        operations.end(
            state, operation, FAILED, Refusal(409, f"{why} during operation {operation.id}: ask again if it is needed")
        )


def _forget_questions(state: State) -> None:
    for id in list(state.lifecycle.questions.rows):
        state.lifecycle.questions.remove(id)
