"""Handles a log that has lost its end: the cluster was recovered from a surviving server, or a backup was restored into
another cluster.

The known hosts must report again, as after any restore (restored.py). But a host may have joined in the lost part of
the log, and no rule can wait for a host that nobody knows. So volumes also wait until an operator says that there is no
such host.
"""

from msgspec.structs import replace

from volstore.registry.core.attachments import fences
from volstore.registry.core.attachments.rows import Loss
from volstore.registry.core.claims import numbers
from volstore.registry.core.failover.rows import FailoverPause
from volstore.registry.core.lifecycle.queue import restoring
from volstore.registry.core.restores import pause
from volstore.registry.core.restores.rows import Ancestor
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.core.store import levels

LEAP = 10**9
"""A recovery raises the index by at least this much. That is more than the lost part of the log can have used, so no
index is used twice."""


def note(state: State, *, leaps: bool) -> None:
    ancestors = ancestors_of(state)
    begin(state, recovered=True, checked=False, leaps=leaps)
    if state.has(levels.NUMBERS_LEAP_AT_ONCE):
        numbers.leap(state, state.stamp)
    if state.has(levels.RESTORES_LEAVE_MACHINES) or (state.has(levels.RESTORE_PAUSE) and state.attachments.used):
        note_ancestors(state, ancestors)
        pause.begin(state, pause.RECOVERED, is_copy=True)
        if state.has(levels.RECOVERY_PAUSES_REPLICAS):
            state.failover.pauses.put(FailoverPause(paused=True, reason=pause.RECOVERED, index=state.index))
    restoring.stop_all(state, pause.RECOVERED)
    for host in list(state.attachments.hosts):
        if host.fenced:  # The fence may have been lifted in the lost part of the log.
            fences.forget(state, host)


def begin(state: State, *, recovered: bool, checked: bool, leaps: bool = False) -> None:
    """Note the loss, and make the index leap beyond all that the lost part of the log can have used.

    Node agents still have work from the lost part, and their reports name its indexes, which must not be taken for new
    ones. The leap depends on the date, so that two recoveries from the same data get different indexes. Without node
    agents the index leaps only if `leaps` is set.
    """
    if leaps or state.attachments.used:
        date = state.stamp // 10**6
        state.index = max(date, state.index + LEAP + date % LEAP)  # An earlier leap may have reached the date.
    state.attachments.losses.put(Loss(state.index, recovered, state.index if checked else 0))
    state.attachments.restored(state.index)
    _wake_hosts(state)


def keep(before: State, after: State) -> None:
    """Carry the present note of a loss over into a restored state. A restore neither ends the wait for the operator,
    nor brings back a wait that has ended."""
    if (loss := before.attachments.loss) is not None:
        after.attachments.losses.put(loss)


def confirm(state: State) -> Refusal | None:
    loss = state.attachments.loss
    if loss is None:
        return Refusal(409, "nothing waits for that: this cluster wasn't recovered, nor restored from another one")
    if not loss.checked_at:
        state.attachments.losses.put(replace(loss, checked_at=state.index))
        _wake_hosts(state)
    return None


def ancestors_of(state: State) -> list[Ancestor]:
    """Return the stretches of logs that the state knows: those that it has inherited, and its own since its last
    loss."""
    own = [Ancestor(*stretch_of(state), state.index)] if state.timers.origin else []
    return [*state.ancestors, *own]


def note_ancestors(state: State, ancestors: list[Ancestor]) -> None:
    for row in ancestors:
        if (known := state.ancestors.get(row.key)) is None or known.last < row.last:
            state.ancestors.put(row)


def is_ancestor(state: State, backup: State) -> bool:
    """Whether the cluster has inherited all that the backup knows, although the backup is another cluster's."""
    return any(row.origin == backup.timers.origin and row.first <= backup.index <= row.last for row in state.ancestors)


def stretch_of(state: State) -> tuple[int, int]:
    """Return the key of the stretch of the log in which a state lies."""
    loss = state.attachments.loss
    return state.timers.origin, loss.index if loss is not None else 0


def _wake_hosts(state: State) -> None:
    for id in list(state.attachments.hosts.rows):
        state.attachments.touch(id, state.index)
