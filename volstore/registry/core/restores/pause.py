"""After a restore or a recovery, nothing is destroyed until a person resumes failover.

A restore brings back old settings, such as a schedule that keeps fewer snapshots, and it often follows a mistake that
isn't yet understood. So schedules don't prune, the bin doesn't expire, and clean-ups wait. Snapshots are still taken,
and a delete that somebody asks for after the restore is carried out. at_stake.py lists what waits.

A cluster that was recovered, or restored from another cluster's backup, may be a rehearsal beside the original, and has
the original's backup targets. So during its pause, such a cluster also saves no backups of volumes or of the registry.
It may also lack the original's last claims. Node agents report what they have mounted (recovery.py), but nobody reports
the claims of a scheduler or of a program, so their claims are refused during the pause.
"""

from volstore.protocol.backup_jobs import PRUNE
from volstore.registry.core.lifecycle.rows import CLEAN_UP, DELETE, DELETE_SNAPSHOT, VolumeOperation
from volstore.registry.core.restores.rows import CopysPause, ExtendedPause, PauseExtras, RestorePause
from volstore.registry.core.state import State
from volstore.registry.core.store import levels

RESTORED, RECOVERED = "a backup was restored", "the cluster was recovered"
WAITS = "it waits for volstore operator failover resume"
_LEVEL_OF_SECOND_RELEASE = 9


def begin(state: State, why: str, *, is_copy: bool = False) -> None:
    """`is_copy` says that the state has just been taken from another cluster. A further restore doesn't undo that."""
    if state.has(levels.COPIES_ONLY_READ) and (is_copy or only_reads(state)):
        state.restore_pauses.put(CopysPause(state.index, why, is_copy=True))
    else:
        state.restore_pauses.put(RestorePause(state.index, why))


def note_backups_level(state: State, level: int) -> None:
    """Remember it if the pause follows the restore of another cluster's backup of release 0.1."""
    row = state.restore_pauses.get("")
    if isinstance(row, CopysPause) and level < _LEVEL_OF_SECOND_RELEASE and state.has(levels.MANAGERS_VOUCH_ON_PURPOSE):
        state.restore_pauses.put(ExtendedPause(row.index, row.why, True, PauseExtras(of_first_release=True)))


def trusts_managers(state: State, allocated_at: int) -> bool:
    """Whether a management token's ordinary claim is granted for an allocation that was created at this index. That
    holds only for the allocations in a backup of release 0.1. What a release has stored must give the same answers
    after a restore, and the recorded answers of that release include such claims."""
    row = state.restore_pauses.get("")
    return isinstance(row, ExtendedPause) and row.extras.of_first_release and allocated_at <= row.index


def only_reads(state: State) -> bool:
    """Whether the cluster must write nothing to backup targets, and to the place of its registry backups."""
    return isinstance(state.restore_pauses.get(""), CopysPause)


def why_no_backups(state: State) -> str:
    """Return why `only_reads` is true, with the cure, or "" if it isn't. Stored refusals have this text."""
    if not only_reads(state):
        return ""
    return (
        f"{reason(state)}, and the original cluster may still run, so no backup is saved or deleted here: once the "
        "original is gone for good, run volstore operator failover resume"
    )


def why_no_claims(state: State) -> str:
    """Return why schedulers and programs get no claims, with the cure, or "". Stored refusals have this text."""
    if not only_reads(state):
        return ""
    return (
        f"{reason(state)}, so the last claims of schedulers and programs may be missing, and their claims are refused: "
        "stop each user of a volume whose claim the volume's status doesn't list, then run volstore operator failover "
        "resume"
    )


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
