"""A volume's history is in order, can be undone to any moment, and is the same on every member."""

from contextlib import suppress
from hashlib import sha256
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import asdict

from tests.registry.core.machine import SECOND, Machine, allocation, machine_with_plugin, volume
from tests.registry.core.steps import Step, new_fsm, perform, sequences
from volstore.registry.api.volumes.histories import Forgotten, as_of, changes_of, index_at
from volstore.registry.core.claims.allocation_commands import PutAllocations, PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim, SweepClaims
from volstore.registry.core.codec import Stamped
from volstore.registry.core.commands import Command
from volstore.registry.core.fsm import Fsm
from volstore.registry.core.history import changes, table
from volstore.registry.core.history.changes import (
    ALLOCATION_ENDED,
    ANYBODY,
    NODE_GONE,
    PLUGIN_BACK,
    PLUGIN_LOST,
    REQUEST,
    Who,
    values,
)
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.history.recorder import Recorder
from volstore.registry.core.history.table import HistoryBounds
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key, Volume

pytestmark = pytest.mark.timeout(600)

Row = dict[str, object]

DAY = 24 * 3600


def shown(row: Volume) -> Row:
    """The comparable form: without secrets, its form, and the indexes and dates that a repetition moves."""
    untold = ("secrets", "modify_index", "touch_index", "modify_time", "create_time", "top_level", "own_modes", "empty")
    return {name: value for name, value in asdict(row).items() if name not in untold}


def rows(fsm: Fsm) -> dict[Key, Row]:
    return {(row.namespace, row.id): shown(row) for row in fsm.state.volumes(VolumeQuery(None))}


@settings(max_examples=60, deadline=None)
@given(sequences, st.booleans(), st.sampled_from((None, Who(ANYBODY))))
def test_random_changes_are_undone_to_every_index(steps: list[Step], restored: bool, who: Who | None) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Recorder, "_who", lambda self, state: who)
        check_undoing(steps, restored)


def check_undoing(steps: list[Step], restored: bool) -> None:
    fsm = new_fsm()
    perform(fsm, steps[0]) if steps else None
    past: dict[int, dict[Key, Row]] = {fsm.state.index: rows(fsm)}
    for step in steps[1:]:
        perform(fsm, step)
        past[fsm.state.index] = rows(fsm)
    if restored:
        other = Fsm()
        other.restore(fsm.capture().chunks())
        assert other.digest() == fsm.digest()
        fsm = other
    keys = {key for known in past.values() for key in known}
    forgotten: list[tuple[Key, int, int]] = []
    for index, known in past.items():
        for key in keys:
            try:
                found = as_of(fsm.state, *key, index)
            except Forgotten as error:
                forgotten.append((key, index, error.oldest))
                continue
            assert (None if found is None else shown(found)) == known.get(key), (key, index)
    for key, index, oldest in forgotten:
        assert index < oldest
        assert not recorded(fsm, key, index), "history reaches back so far"


_bounds = st.builds(HistoryBounds, changes=st.integers(1, 4), total=st.integers(1, 9))
_interventions = st.lists(st.tuples(st.integers(0, 40), st.one_of(st.integers(0, 40), _bounds)), max_size=3)
"""After which step, and what: restore the backup from after such a step, or set bounds."""


@settings(max_examples=60, deadline=None)
@given(sequences, _interventions, st.sampled_from((None, Who(ANYBODY))))
def test_no_index_or_time_gives_a_state_that_was_not(
    steps: list[Step], interventions: list[tuple[int, int | HistoryBounds]], who: Who | None
) -> None:
    """Also with restores and new bounds in between: it may be unknown then, but not wrong."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Recorder, "_who", lambda self, state: who)
        fsm, past, backups, now = new_fsm(), dict[int, tuple[int, dict[Key, Row]]](), list[bytes](), 1_700_000_000

        def take(command: Command) -> None:
            perform(fsm, Stamped((now + len(past)) * SECOND, command))
            past[fsm.state.index] = (now + len(past)) * SECOND, rows(fsm)

        take(BoundHistory(HistoryBounds()))  # from the first volume on, history is kept
        for number, step in enumerate(steps):
            take(step.command)
            backups.append(b"".join(fsm.capture().chunks()))
            for what in (what for when, what in interventions if when == number):
                if isinstance(what, HistoryBounds):
                    take(BoundHistory(what))
                else:
                    backup = backups[what % len(backups)]
                    take(BeginRestore("r", len(backup), sha256(backup).digest()))
                    take(RestorePiece("r", 1, backup))
                    take(RestoreBackup("r"))
    for index, (date, known) in past.items():
        for key in {key for _, known in past.values() for key in known}:
            with suppress(Forgotten):
                found = as_of(fsm.state, *key, index)
                assert (None if found is None else shown(found)) == known.get(key), (key, index)
            with suppress(Forgotten):
                found = as_of(fsm.state, *key, index_at(fsm.state, *key, date))
                assert (None if found is None else shown(found)) == known.get(key), (key, date)


def recorded(fsm: Fsm, key: Key, index: int) -> bool:
    """Whether a change at or before this index is kept, and nothing after it replaced everything."""
    known = fsm.state.recorder.table.changes(key)
    return index >= fsm.state.restored_at and any(change.index <= index for change in known)


def merged(machine: Machine, *ids: str, **fields: object) -> None:
    machine.done(RegisterVolumes(tuple(volume(id, **fields) for id in ids)))


def causes(machine: Machine, id: str = "v") -> list[int]:
    return [change.cause for change in changes_of(machine.state, "default", id)]


def test_it_tells_why_a_claim_ended() -> None:
    machine = machine_with_plugin()
    machine.done(PutAllocationsAnywhere((allocation("a1"), allocation("a2"))))
    merged(machine, "v", access_mode="multi-node-multi-writer")
    machine.done(ClaimVolume("default", "v", "a1", 1))
    machine.done(ClaimVolume("default", "v", "a2", 0))
    machine.done(PutAllocations((allocation("a1", client_status="complete"),)))
    machine.done(DeleteNode("n1"))
    assert causes(machine) == [REQUEST, REQUEST, REQUEST, ALLOCATION_ENDED, NODE_GONE, PLUGIN_LOST]
    machine.done(SweepClaims(()))
    machine.report("n1")
    assert causes(machine)[-1] == PLUGIN_BACK


def test_fields_are_kept_as_they_were_and_secrets_are_not() -> None:
    machine = machine_with_plugin()
    merged(machine, "v", context={"a": "1"}, secrets={"k": "hush"})
    merged(machine, "v", context={"a": "1"}, secrets={"k": "hush"})
    merged(machine, "v", context={"a": "2"}, secrets={"k": "other"})
    machine.done(DeregisterVolume("default", "v"))
    _, updated, gone = changes_of(machine.state, "default", "v")
    assert {moved.name: values(moved) for moved in updated.fields} == {
        "context": ({"a": "1"}, {"a": "2"}),
        "secrets": None,
    }
    assert gone.row is not None
    frames = b"".join(machine.state.recorder.table.frames.values())
    assert b"hush" not in frames
    assert b"other" not in frames


def test_a_large_change_is_told_without_its_values() -> None:
    machine = machine_with_plugin()
    merged(machine, "v", context={"a": "x" * changes.MOST_BYTES})
    merged(machine, "v", context={"a": "y"})
    came, updated = changes_of(machine.state, "default", "v")
    assert [(moved.name, values(moved)) for moved in updated.fields] == [("context", None)]
    with pytest.raises(Forgotten, match=f"index {updated.index}"):
        as_of(machine.state, "default", "v", came.index)


def test_a_volume_whose_changes_were_all_dropped_is_not_denied() -> None:
    fsm = machine_with_plugin().fsm
    commands: tuple[Command, ...] = (
        BoundHistory(HistoryBounds(changes=1, total=1)),
        RegisterVolumes((volume("v"), volume("w"))),
        DeregisterVolume("default", "v"),
        DeregisterVolume("default", "w"),
    )
    for second, command in enumerate(commands, 1_700_000_000):
        perform(fsm, Stamped(second * SECOND, command))
    assert changes_of(fsm.state, "default", "v") == []
    with pytest.raises(Forgotten):
        index_at(fsm.state, "default", "v", 1_700_000_001 * SECOND)


def test_a_dropped_life_of_a_volume_that_came_back_is_not_denied() -> None:
    fsm = machine_with_plugin().fsm
    commands: tuple[Command, ...] = (
        BoundHistory(HistoryBounds(changes=1, total=1)),
        RegisterVolumes((volume("v"), volume("w"))),
        DeregisterVolume("default", "v"),
        DeregisterVolume("default", "w"),
        RegisterVolumes((volume("v"),)),
    )
    for second, command in enumerate(commands, 1_700_000_000):
        perform(fsm, Stamped(second * SECOND, command))
    with pytest.raises(Forgotten):
        as_of(fsm.state, "default", "v", index_at(fsm.state, "default", "v", 1_700_000_001 * SECOND))


def test_a_long_history_is_hashed_once_for_a_change_and_its_sum_stays_right() -> None:
    machine = machine_with_plugin()
    machine.done(BoundHistory(HistoryBounds(changes=3, total=4)))
    histories = machine.state.recorder.table
    for id, size in ("v", 900), ("v", 1), ("v", 900), ("w", 900):
        for number in range(5):
            merged(machine, id, context={"a": str(number) * size})
            assert histories.sum == sum(map(histories._weight, histories.frames.values())) % 2**128
    assert len(histories._weights) == 1
    with mock.patch.object(histories, "_weight", side_effect=histories._weight) as hashed:
        merged(machine, "w", context={"a": "short"})
    assert hashed.call_count == 1


def test_bounds_hold_and_the_oldest_goes_first() -> None:
    machine = machine_with_plugin()
    machine.done(BoundHistory(HistoryBounds(changes=3, total=6)))
    for id in ("v", "w", "x"):
        for number in range(5):
            merged(machine, id, context={"a": str(number)})
    kept = machine.state.recorder.table
    assert (kept.count, [len(kept.changes(("default", id))) for id in ("v", "w", "x")]) == (6, [0, 3, 3])
    assert machine.restored().state.recorder.table.count == 6
    with pytest.raises(Forgotten):
        as_of(machine.state, "default", "w", kept.changes(("default", "w"))[0].index - 1)


def test_lower_bounds_hold_from_the_next_changes_on_and_outlive_a_restart() -> None:
    machine = machine_with_plugin()
    for number in range(9):
        merged(machine, "v", context={"a": str(number)})
    assert machine.do(BoundHistory(HistoryBounds(changes=0))).text == "validation: Changes is 0: it is from 1 to 250"
    machine.done(BoundHistory(HistoryBounds(changes=2)))
    for one in (machine, machine.restored()):
        merged(one, "v", context={"a": "last"})
        assert len(one.state.recorder.table.changes(("default", "v"))) == 2
    assert machine.restored().fsm.digest() == machine.fsm.digest()


def test_old_history_goes_with_log_time() -> None:
    machine = machine_with_plugin().measured()
    machine.done(BoundHistory(HistoryBounds(seconds=DAY)))
    merged(machine, "v")
    machine.done(DeregisterVolume("default", "v"))
    merged(machine, "w")
    assert len(changes_of(machine.state, "default", "v")) == 2
    machine.pass_(2 * DAY)
    merged(machine, "w", context={"a": "b"})
    assert changes_of(machine.state, "default", "v") == []


def test_history_that_expires_together_leaves_a_few_at_a_time_and_the_same_on_every_member() -> None:
    machine = machine_with_plugin().measured()
    machine.done(BoundHistory(HistoryBounds(seconds=DAY)))
    for number in range(50):
        merged(machine, f"v{number}")
        merged(machine, f"v{number}", context={"a": "b"})
    machine.pass_(2 * DAY)
    for number in range(5):
        same, before = machine.restored(), len(machine.state.recorder.table)
        for one in (machine, same):
            merged(one, "w", context={"a": str(number)})
        assert before - len(machine.state.recorder.table) <= table.FORGOTTEN_AT_ONCE
        assert machine.fsm.digest() == same.fsm.digest()
    assert len(machine.state.recorder.table) == 2  # where it begins, and w


def test_a_row_that_the_table_keeps_beside_is_no_volume() -> None:
    machine = machine_with_plugin()
    merged(machine, "v")
    backup = b"".join(machine.fsm.capture().chunks())
    machine.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    machine.done(RestorePiece("r", 1, backup))
    machine.done(RestoreBackup("r"))
    assert changes_of(machine.state, *table.RESTORES) == []


def test_history_survives_a_restore_and_says_so() -> None:
    machine = machine_with_plugin()
    merged(machine, "v")
    backup = b"".join(machine.fsm.capture().chunks())
    machine.done(DeregisterVolume("default", "v"))
    before = len(changes_of(machine.state, "default", "v"))
    machine.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    machine.done(RestorePiece("r", 1, backup))
    machine.done(RestoreBackup("r"))
    told = changes_of(machine.state, "default", "v")
    assert (before, len(told), told[-1].cause) == (2, 4, changes.RESTORED)
    assert as_of(machine.state, "default", "v", machine.state.index) is not None
    assert as_of(machine.state, "default", "v", machine.state.index - 1) is None


def test_a_change_takes_less_than_200_bytes_on_average() -> None:
    machine = machine_with_plugin()
    long = "a8198d79-cfdb-6593-a999-{:012d}".format
    machine.done(PutAllocationsAnywhere(tuple(allocation(long(n), job_id="example") for n in range(20))))
    for number in range(20):
        id = f"volume-{number:06}"
        merged(machine, id)
        for _ in range(4):
            machine.done(ClaimVolume("default", id, long(number), 1))
            machine.done(ReleaseClaim("default", id, long(number), 3))
        merged(machine, id, context={"rotated": "yes"})
    kept = machine.state.recorder.table
    assert kept.count == 1 + 180  # the plugin came, too
    assert kept.bytes / kept.count < 170
