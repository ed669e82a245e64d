"""The replicated state machine: applies committed commands and returns their outcomes. No I/O.

Every applied command moves the FSM's index by one, including refused ones. A command with a known Idempotency-Key gets
the remembered outcome. An applier checks everything before it changes anything, so a refusal changes only the index and
log time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from volstore.core import codec
from volstore.core.acl.callers import PERMISSION_DENIED, TOKEN_NOT_FOUND, rights_of
from volstore.core.cluster_commands import AdvanceTime
from volstore.core.codec import Stamped
from volstore.core.commands import DECLARATIONS, level_of, may
from volstore.core.events import Event
from volstore.core.group_locks import granting
from volstore.core.history import failures
from volstore.core.kept import bin, keeping, older_disks
from volstore.core.lifecycle.disks import owners
from volstore.core.nodes.commands import end_drains
from volstore.core.replicas import following as replicas
from volstore.core.replicas import hand_over
from volstore.core.rules import Refusal, Result
from volstore.core.schedules import running as schedules
from volstore.core.standbys import queue
from volstore.core.state import State
from volstore.core.store import levels
from volstore.core.store.levels import LEVEL
from volstore.core.store.outcomes import CAPACITY, Idempotency, Outcome, encode_outcome
from volstore.core.store.snapshot import Captured
from volstore.core.volume_backups import schedules as backup_schedules


class Fsm:
    """The state and the only way to change it (`cluster.api.StateMachine`).

    Don't store `state`: `restore` and a restored backup replace it.
    """

    def __init__(self) -> None:
        self.state = State()

    def apply(self, command: bytes) -> bytes:
        """Apply one committed command. Returns its encoded `Outcome`. Raises codec.UnknownCommand without a
        change: the server must stop, as it can't follow the others.
        """
        outcome = apply(self.state, codec.decode(command))
        if self.state.successor is not None:
            self.state = self.state.successor
        return encode_outcome(outcome)

    def take_events(self) -> list[Event]:
        """The events since the last call, in order."""
        return self.state.take_events()

    def digest(self) -> bytes:
        """Return 16 bytes that differ when states differ. This takes constant time."""
        return self.state.digest()

    def capture(self) -> Captured:
        return self.state.capture()

    def load(self, chunks: Iterable[bytes]) -> Callable[[], None]:
        """Decode the chunks of `Captured.chunks` without touching the present state. The returned function replaces it.
        Raises ValueError on anything else.
        """
        state = State.restored(chunks)

        def adopt() -> None:
            self.state = state

        return adopt

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by the chunks of `Captured.chunks`. Raises ValueError on anything else, without a
        change."""
        self.load(chunks)()


def _raise_level(state: State, level: int) -> None:
    had_kept_volumes, had_main_volumes = state.has(levels.KEPT_VOLUMES), state.has(levels.MAIN_VOLUMES)
    if state.level < levels.THIN_COPIES <= level:
        replicas.follow_upgrade(state)
    state.level = level
    if state.has(levels.KEPT_VOLUMES) and not had_kept_volumes:
        older_disks.follow_upgrade(state)
    if state.has(levels.MAIN_VOLUMES) and not had_main_volumes:
        owners.follow_upgrade(state)


def apply(state: State, stamped: Stamped) -> Outcome:
    """Apply one command to `state`."""
    command, declared = stamped.command, DECLARATIONS[type(stamped.command)]
    state.advance(stamped.time if type(command) is not AdvanceTime else 0)
    if state.level < LEVEL and (level := level_of(command)) > state.level:
        _raise_level(state, level)
    state.recorder.begin(stamped.caller, declared.cause)
    state.outcomes.forget_expired(state.log_time)
    state.upload.forget_expired(state.log_time)
    if stamped.caller is not None:
        rights = rights_of(state, stamped.caller, state.log_time)
        if rights is None or not may(state, rights, command):
            return _refused(state, TOKEN_NOT_FOUND if rights is None else PERMISSION_DENIED)
    key = stamped.idempotency
    if key is not None:
        remembered = state.outcomes.find(key, state.log_time)
        if remembered is not None:
            if remembered.request_hash == key.request_hash:
                return remembered.outcome
            return _refused(state, _key_of_another_request(key))
        if state.outcomes.full:
            return _refused(state, _TOO_MANY_KEYS)
    earlier_events = state.event_count()
    result = declared.apply(state, command)
    if state.draining.left:
        end_drains(state)
    if state.successor is not None:
        if state.successor.has(levels.MAIN_VOLUMES):
            owners.follow_upgrade(state.successor)  # The backup may be that of an earlier release.
        queue.follow_all(state.successor)
        schedules.follow_restore(state.successor)
        granting.keep(state, state.successor)
        replicas.follow(state.successor, state.successor.events_from(0))
    else:
        if state.lifecycle.disks.rows or state.volume_backups.targets.rows:
            owners.follow(state, state.events_from(earlier_events))
        if state.volume_backups.is_used:
            backup_schedules.follow(state, earlier_events)
        if state.tickets.rows:
            granting.follow(state)
        if state.kept.rows or state.held_names.rows:
            keeping.follow_registers(state, state.events_from(earlier_events))
            bin.follow_deletes(state, state.events_from(earlier_events))
        if state.standbys.rows.rows or state.standbys.services.rows:
            hand_over.follow(state)
            queue.follow(state, state.events_from(earlier_events))
        if state.classes.rows or state.schedules.rows:
            schedules.follow(state, state.events_from(earlier_events))
        if state.replicas.used:
            replicas.follow(state, state.events_from(earlier_events))
        if state.attachments.used:
            failures.follow(state, state.events_from(earlier_events))
    if result is None:
        outcome = Outcome(state.index)
    elif isinstance(result, Result):
        outcome = Outcome(state.index, text=result.text)
    else:
        outcome = _refused(state, result)
    if key is not None:
        state.outcomes.remember(key, state.counted_from, outcome)
    return outcome


def _refused(state: State, refusal: Refusal) -> Outcome:
    state.outcomes.note_reason(refusal.text, refusal.reason)
    return Outcome(state.index, refusal.status, refusal.text)


_TOO_MANY_KEYS = Refusal(
    429, f"{CAPACITY} Idempotency-Keys are remembered, each for 10 minutes: repeat later, or send none"
)


def _key_of_another_request(key: Idempotency) -> Refusal:
    return Refusal(
        409,
        f'the Idempotency-Key "{key.key}" was used for another request, which cannot be updated by this one: use a new '
        "key",
    )
