"""Operations after a restore or a recovery. None goes on: the state no longer knows what it was checked against.

A backup's delete may have been cancelled since, and its disk be in use. What an operation may have made is leaked.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.attachments.unanswered_attach import LATE
from volstore.core.kept import after_restore, keeping
from volstore.core.lifecycle import clean_ups, lives, operations
from volstore.core.lifecycle.rows import ASSIGNED, CLEAN_UP, CREATE, FAILED, SNAPSHOT, VolumeOperation
from volstore.core.rules import Refusal
from volstore.core.state import State


def keep(before: State, after: State, *, knows_all: bool) -> None:
    """A backup (`after`) replaces the state, but not the plugins' storage: the disks, snapshots and operations that
    were known stay known. `knows_all` as in `after_restore.follow_storage`."""
    old, new, shift = before.lifecycle, after.lifecycle, after.log_time - before.log_time
    why = "a backup was restored"

    def moved(time: int) -> int:
        return time and max(1, time + shift)

    in_force = lives.in_force(before)
    if in_force:
        after_restore.follow_storage(before, after, knows_all=knows_all)
    for key, disk in old.disks.rows.items():
        if not (in_force and after_restore.is_better_known(new.disks.get(key), disk)):
            new.put_disk(replace(disk, late_until=moved(disk.late_until)))
    for row in old.snapshots:
        if after.namespace(row.namespace) is not None:
            row = replace(row, taken_at=row.taken_at + shift)
            new.put_snapshot(replace(row, late_until=moved(row.late_until), modify_index=after.index))
    for one in new.unfinished():
        if old.operations.get(one.id) is None:
            _stop(after, one, why, may_have_run=True)
    for one in old.operations:
        one = replace(one, late_until=moved(one.late_until), forget_at=moved(one.forget_at))
        if one.ended:
            operations.store(after, one)
        else:
            _stop(after, one, why, may_have_run=one.state == ASSIGNED)
    _forget_questions(after)
    if in_force:
        keeping.take_in_older_disks(after)


def stop_all(state: State) -> None:
    """The log has lost its end, in which any operation may have gone on."""
    for one in state.lifecycle.unfinished():
        _stop(state, one, "the cluster was recovered", may_have_run=True)
    _forget_questions(state)
    after_restore.stop_bin(state)


def _stop(state: State, one: VolumeOperation, why: str, *, may_have_run: bool) -> None:
    if may_have_run:
        one = replace(one, doubt=True, late_until=state.counted_from + operations.LEASE + LATE)
    makes = one.kind == CREATE or (one.kind == SNAPSHOT and not one.snapshot_id)
    if one.kind == CLEAN_UP or (makes and one.doubt):
        clean_ups.leak(state, replace(one, partner=""), f"{why} during operation {one.id}")
    else:
        operations.end(state, one, FAILED, Refusal(409, f"{why} during operation {one.id}: ask again if it is needed"))


def _forget_questions(state: State) -> None:
    for id in list(state.lifecycle.questions.rows):
        state.lifecycle.questions.remove(id)
