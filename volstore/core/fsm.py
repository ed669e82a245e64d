"""The replicated state machine: applies committed commands and returns their outcomes. No I/O.

Every applied command moves the FSM's index by one, including refused ones. A command with a known Idempotency-Key gets
the remembered outcome. An applier checks everything before it changes anything, so a refusal changes only the index and
log time.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from volstore.core import command_levels, log_format, rules
from volstore.core.acl import apply as acl_tables
from volstore.core.acl import grants, methods
from volstore.core.acl.check import check_caller
from volstore.core.attachments import apply as attach
from volstore.core.attachments import claiming, fences, operations
from volstore.core.backups import recovery, unlisted
from volstore.core.backups.rebuilding import Rebuilding
from volstore.core.claims import apply as claims
from volstore.core.commands import (
    AbandonRestore,
    AdoptLevel,
    AdoptRestore,
    AdvanceTime,
    BeginRestore,
    BoundHistory,
    CommitRestore,
    DeregisterVolume,
    NoteLeader,
    RegisterVolumes,
    ReplaceRegistry,
    ReplaceState,
    RestoreBackup,
    RestoreElsewhere,
    RestorePiece,
    RestoreState,
)
from volstore.core.events import Event, LeaderNoted
from volstore.core.history import table as bounds
from volstore.core.history.causes import CAUSES
from volstore.core.history.changes import REQUEST
from volstore.core.host_volumes import apply as host_volumes
from volstore.core.log_format import Idempotency, Outcome, Stamped
from volstore.core.model import NOTHING, Volume
from volstore.core.nodes import apply as nodes
from volstore.core.nodes.plugins import release_plugin
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.core.store.idempotency import CAPACITY
from volstore.core.store.levels import LEVEL
from volstore.core.store.logtime import FORGOTTEN_BY_A_MOVE, MAX_STEP
from volstore.core.store.snapshot import Captured
from volstore.core.volumes import register


class Fsm:
    """The state and the only way to change it (`cluster.api.StateMachine`).

    Don't store `state`: `restore` and a restored backup replace it.
    """

    def __init__(self) -> None:
        self.state = State()

    def apply(self, command: bytes) -> bytes:
        """Apply one committed command. Returns its encoded `Outcome`. Raises log_format.UnknownCommand without a
        change: the node must stop, as it can't follow the others.
        """
        outcome = apply(self.state, log_format.decode(command))
        if self.state.successor is not None:
            self.state = self.state.successor
        return log_format.encode_outcome(outcome)

    def take_events(self) -> list[Event]:
        """The events since the last call, in order."""
        return self.state.take_events()

    def digest(self) -> bytes:
        """16 bytes that differ when states differ; O(1)."""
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


def apply(state: State, stamped: Stamped) -> Outcome:
    """Apply one command to `state`."""
    state.advance(stamped.time if type(stamped.command) is not AdvanceTime else 0)
    if state.level < LEVEL and (level := command_levels.level_of(stamped.command)) > state.level:
        state.level = level
    state.recorder.begin(stamped.caller, CAUSES.get(type(stamped.command), REQUEST))
    state.outcomes.forget_expired(state.log_time)
    state.staging.forget_expired(state.log_time)
    forbidden = check_caller(state, stamped.caller, stamped.command)
    if forbidden is not None:
        return _refused(state, forbidden)
    key = stamped.idempotency
    if key is not None:
        remembered = state.outcomes.find(key, state.log_time)
        if remembered is not None:
            if remembered.request_hash == key.request_hash:
                return remembered.outcome
            return _refused(state, _key_of_another_request(key))
        if state.outcomes.full:
            return _refused(state, _TOO_MANY_KEYS)
    refusal = _APPLIERS[type(stamped.command)](state, stamped.command)
    if state.draining.left:
        nodes.end_drains(state)
    outcome = Outcome(state.index) if refusal is None else _refused(state, refusal)
    if key is not None:
        state.outcomes.remember(key, state.counted_from, outcome)
    return outcome


def _refused(state: State, refusal: Refusal) -> Outcome:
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


def _register_volumes(state: State, command: RegisterVolumes) -> Refusal | None:
    refusal = rules.check_register(state, command)
    if refusal is not None:
        return refusal
    for volume in command.volumes:
        state.put_volume(_registered(state, command.namespace, volume))
        for row in state.attachments.of_volume(volume.plugin_id, volume.external_id):
            state.attachments.touch(row.node_id, state.index)  # its secrets may have changed
    return None


def _registered(state: State, namespace: str, volume: Volume) -> Volume:
    """The row of a valid volume: only the fields that a client may set are taken from it."""
    existing = state.volume(namespace, volume.id)
    plugin = state.plugin(volume.plugin_id)
    if plugin is None:
        raise ValueError("a volume is registered only with a plugin that is there")
    access_mode, attachment_mode, capabilities = rules.modes_and_capabilities(volume)
    return replace(
        volume,
        namespace=namespace,
        access_mode=access_mode,
        attachment_mode=attachment_mode,
        requested_capabilities=capabilities,
        provider=plugin.provider,
        provider_version=plugin.version,
        secrets=volume.secrets or NOTHING,
        parameters=volume.parameters or NOTHING,
        context=volume.context or NOTHING,
        read_claims=NOTHING,
        write_claims=NOTHING,
        past_claims=existing.past_claims if existing is not None else NOTHING,
        create_index=existing.create_index if existing is not None else state.index,
        modify_index=state.index,
        touch_index=state.index,
    )


def _deregister_volume(state: State, command: DeregisterVolume) -> Refusal | None:
    volume = state.volume(command.namespace, command.id)
    refusal = rules.check_deregister(state, command) or _attached_refusal(state, volume)
    if refusal is not None or volume is None:
        return refusal
    state.remove_volume(volume.namespace, volume.id)
    release_plugin(state, volume.plugin_id)
    return None


def _attached_refusal(state: State, volume: Volume | None) -> Refusal | None:
    """Refused even with `force`: its secrets are needed until every node has given the volume up."""
    if volume is None:
        return None
    for row in state.attachments.of_volume(volume.plugin_id, volume.external_id):
        if (row.namespace, row.volume_id) == (volume.namespace, volume.id):
            return Refusal(409, f"volume in use: {volume.id}: {claiming.words(row)}")
    return None


def _advance_time(state: State, command: AdvanceTime) -> Refusal | None:
    if not state.timers.measured:
        state.timers.begin(state.log_time, command.wall)
        return None
    if command.base == state.log_time:
        state.log_time += min(max(command.elapsed, 0), MAX_STEP)
    state.outcomes.forget_expired(state.log_time, FORGOTTEN_BY_A_MOVE)
    state.access.remove_expired(state.log_time, state.index, FORGOTTEN_BY_A_MOVE)
    state.staging.forget_expired(state.log_time)
    operations.follow_time(state)
    return None


def _begin_restore(state: State, command: BeginRestore) -> Refusal | None:
    state.staging.begin(command, state.counted_from)
    return None


def _restore_piece(state: State, command: RestorePiece) -> Refusal | None:
    staging = state.staging
    before = len(staging.table)
    flaw = staging.add(command.id, command.number, command.data)
    if flaw is not None:
        return Refusal(409, flaw)
    if len(staging.table) > before:
        if command.number == 1:
            with contextlib.suppress(ValueError):  # the commit tells
                staging.rebuilding = Rebuilding(command.data)
        elif staging.rebuilding is not None:
            staging.rebuilding.feed(command.data)
    return None


def _commit_restore(
    state: State, command: CommitRestore | AdoptRestore | ReplaceState | ReplaceRegistry | RestoreBackup
) -> Refusal | None:
    pieces = state.staging.whole(command.id)
    if isinstance(pieces, str):
        return Refusal(409, pieces)
    try:
        rebuilding = state.staging.rebuilding
        backup = rebuilding.finish() if rebuilding is not None else State.restored(pieces)
    except ValueError as error:
        return Refusal(400, f"validation: the backup can't be restored: {error}")
    state.put_on(backup, foreign=isinstance(command, RestoreElsewhere))
    return None


def _replace_state(state: State, command: ReplaceState | ReplaceRegistry | RestoreBackup) -> Refusal | None:
    refusal = _commit_restore(state, command)
    if state.successor is not None:
        fences.keep(state, state.successor)
    return refusal


def _replace_registry(state: State, command: ReplaceRegistry | RestoreBackup) -> Refusal | None:
    refusal = _replace_state(state, command)
    after = state.successor
    if after is not None:
        after.access.take_over(state.access, after.index, after.log_time - state.log_time)
    return refusal


def _restore_backup(state: State, command: RestoreBackup, *, leaps: bool = False) -> Refusal | None:
    refusal = _replace_registry(state, command) if command.keep_access else _replace_state(state, command)
    if (after := state.successor) is not None:
        for host in state.attachments.hosts:
            if after.attachments.host(host.id) is None and unlisted.may_have_any(state, host):
                nodes.carry_over(state, after, host.id)
            unlisted.remember(state, after, host)
        recovery.keep(state, after)
        if isinstance(command, RestoreElsewhere):
            recovery.begin(after, recovered=False, checked=command.hosts_checked, leaps=leaps)
            state.index = after.index
    return refusal


def _restore_state(state: State, command: RestoreState) -> Refusal | None:
    id, keep_access = command.id, command.keep_access
    if command.foreign:
        refusal = _restore_backup(state, RestoreElsewhere(id, keep_access, command.hosts_checked), leaps=True)
    else:
        refusal = _restore_backup(state, RestoreBackup(id, keep_access))
    if state.successor is not None:
        state.successor.timers.keep_origin(state.timers)
    return refusal


def _note_leader(state: State, command: NoteLeader) -> Refusal | None:
    state.note(LeaderNoted(command.name, command.term, command.members))
    return None


def _adopt_level(state: State, command: AdoptLevel) -> Refusal | None:
    """`apply` has raised the level already."""
    return None


def _bound_history(state: State, command: BoundHistory) -> Refusal | None:
    if why := bounds.refusal_of(command.bounds):
        return Refusal(400, why)
    state.recorder.bound(command.bounds)
    return None


def _abandon_restore(state: State, command: AbandonRestore) -> Refusal | None:
    announced = state.staging.announced
    if announced is not None and announced.id == command.id:
        state.staging.clear()
    return None


_APPLIERS: dict[type, Callable[[State, Any], Refusal | None]] = {
    RegisterVolumes: _register_volumes,
    DeregisterVolume: _deregister_volume,
    AdvanceTime: _advance_time,
    BeginRestore: _begin_restore,
    RestorePiece: _restore_piece,
    CommitRestore: _commit_restore,
    AdoptRestore: _commit_restore,
    ReplaceState: _replace_state,
    ReplaceRegistry: _replace_registry,
    RestoreBackup: _restore_backup,
    RestoreElsewhere: _restore_backup,
    RestoreState: _restore_state,
    NoteLeader: _note_leader,
    AdoptLevel: _adopt_level,
    BoundHistory: _bound_history,
    AbandonRestore: _abandon_restore,
    **nodes.APPLIERS,
    **host_volumes.APPLIERS,
    **claims.APPLIERS,
    **register.APPLIERS,
    **attach.APPLIERS,
    **acl_tables.APPLIERS,
    **grants.APPLIERS,
    **methods.APPLIERS,
}
