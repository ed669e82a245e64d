"""After a restore or a recovery, nothing is destroyed until a person resumes failover.

A restore brings back old settings, such as a schedule that keeps fewer snapshots, and it often follows a mistake that
isn't yet understood. So schedules don't prune, the bin doesn't expire, and clean-ups wait. Snapshots are still taken,
and a delete that somebody asks for after the restore is carried out. at_stake.py lists what waits.
"""

from __future__ import annotations

from volstore.core.backups.rows import RestorePause
from volstore.core.lifecycle.rows import CLEAN_UP, DELETE, DELETE_SNAPSHOT, VolumeOperation
from volstore.core.state import State
from volstore.protocol.backup_jobs import PRUNE

RESTORED, RECOVERED = "a backup was restored", "the cluster was recovered"
WAITS = "it waits for volstore operator failover resume"


def begin(state: State, why: str) -> None:
    state.restore_pauses.put(RestorePause(state.index, why))


def reason(state: State) -> str:
    """Return why nothing is destroyed unasked, or "" if there is no such pause."""
    pause = state.restore_pauses.get("")
    return pause.why if pause is not None else ""


def holds(state: State, operation: VolumeOperation) -> bool:
    """Whether the operation may make no call until the pause ends."""
    pause = state.restore_pauses.get("")
    if pause is None:
        return False
    is_older_delete = operation.kind in (DELETE, DELETE_SNAPSHOT, PRUNE) and operation.create_index <= pause.index
    return is_older_delete or operation.kind == CLEAN_UP
