"""The log has lost its end: a survivor was recovered, or a backup went into another cluster.

Known hosts must report again, as after any restore (restored.py). But a host may have joined in the lost part, and no
rule can wait for a host that nobody knows. So volumes also wait until an operator says that there is no such host.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.attachments import fences
from volstore.core.attachments.rows import Loss
from volstore.core.lifecycle import restoring
from volstore.core.rules import Refusal
from volstore.core.state import State

LEAP = 10**9
"""More indexes than a lost part of the log can have had."""


def note(state: State, *, leaps: bool) -> None:
    begin(state, recovered=True, checked=False, leaps=leaps)
    restoring.stop_all(state)
    for host in list(state.attachments.hosts):
        if host.fenced:  # the fence may have ended in the lost part
            fences.forget(state, host)


def begin(state: State, *, recovered: bool, checked: bool, leaps: bool = False) -> None:
    """Agents still have work of the lost part, and their reports and outcomes name its indexes. So the index leaps
    beyond those. The date in milliseconds keeps two attempts from the same data apart. `leaps`: also without agents.
    """
    if leaps or state.attachments.used:
        date = state.stamp // 10**6
        state.index = max(date, state.index + LEAP + date % LEAP)  # An earlier leap may have reached the date.
    state.attachments.losses.put(Loss(state.index, recovered, state.index if checked else 0))
    state.attachments.restored(state.index)
    _wake_hosts(state)


def keep(before: State, after: State) -> None:
    """A restore doesn't end the wait for the operator, and doesn't bring an ended one back."""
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


def _wake_hosts(state: State) -> None:
    for id in list(state.attachments.hosts.rows):
        state.attachments.touch(id, state.index)
