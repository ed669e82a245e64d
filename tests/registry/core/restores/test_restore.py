"""A backup that comes through the log, piece by piece: all of it or nothing, and indexes only go up."""

import gc
import weakref
from hashlib import sha256

import pytest

from tests.registry.core.machine import SECOND, Machine, volume
from tests.registry.core.restores.helpers import backup_of, restore, stage
from volstore.registry.core.events import Restored
from volstore.registry.core.fsm import Fsm
from volstore.registry.core.restores import upload
from volstore.registry.core.restores.commands import AbandonRestore, BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.store.outcomes import Outcome
from volstore.registry.core.store.snapshot import SnapshotReader


def rows(data: bytes) -> list[bytes]:
    """All rows as they lie in the backup, but for those that tell of a restore."""
    reader = SnapshotReader([data])
    telling = ("history", "restore_pause", "failover_pause", "losses", "claim_number")
    return [row for name, count in reader.header.tables for row in reader.rows(count) if name not in telling]


def restore_elsewhere(machine: Machine, data: bytes, size: int = 400) -> None:
    stage(machine, data, size=size)
    machine.done(RestoreBackup("r", foreign=True))


def filled(count: int) -> Machine:
    machine = Machine()
    machine.report("n1")
    for number in range(count):
        machine.register(volume(f"v{number}"))
    return machine


def staged(machine: Machine) -> bool:
    return machine.state.upload.announced is not None


def test_a_restored_backup_is_the_same_backup_again_row_by_row() -> None:
    source, target = filled(20), Machine()
    backup = backup_of(source)
    restore_elsewhere(target, backup)
    assert rows(backup_of(target)) == rows(backup)
    again = Machine()
    restore_elsewhere(again, backup_of(target))
    assert rows(backup_of(again)) == rows(backup)


@pytest.mark.parametrize(("source_size", "target_size"), [(50, 0), (0, 50)])
def test_the_index_after_a_restore_is_above_both_states(source_size: int, target_size: int) -> None:
    source, target = filled(source_size), filled(target_size)
    backup = backup_of(source)
    stage(target, backup)
    before = target.state.index
    outcome = target.done(RestoreBackup("r", foreign=True))
    assert outcome.index == target.state.index == target.state.restored_at > max(before, source.state.index)
    target.report("n1")
    assert target.state.index == outcome.index + 1


def test_everybody_is_woken() -> None:
    machine = filled(3)
    stage(machine, backup_of(machine))
    machine.fsm.take_events()
    machine.done(RestoreBackup("r"))
    assert machine.fsm.take_events() == [Restored()]
    assert machine.state.upload.announced is None


def test_log_time_does_not_go_back() -> None:
    source, target = Machine(), Machine()
    source.clock += 1000 * SECOND
    source.report("n1")
    restore_elsewhere(target, backup_of(source))
    assert target.state.log_time >= source.state.log_time
    early = Machine()
    backup = backup_of(early)
    restore(source, backup)
    assert source.state.log_time == source.clock


def test_a_member_that_starts_in_the_middle_finishes_the_same() -> None:
    data = backup_of(filled(10))
    machine = Machine()
    stage(machine, data)
    other = Machine()
    other.clock = machine.clock
    other.fsm = Fsm()
    other.fsm.restore(list(machine.fsm.capture().chunks()))
    assert other.fsm.digest() == machine.fsm.digest()
    for one in (machine, other):
        one.done(RestoreBackup("r"))
    assert other.fsm.digest() == machine.fsm.digest()
    third = Fsm()
    third.restore(list(machine.fsm.capture().chunks()))
    assert third.digest() == machine.fsm.digest()
    assert third.state.restored_at == machine.state.restored_at


def test_a_backup_that_is_not_whole_or_not_a_backup_changes_nothing() -> None:
    data = backup_of(filled(5))
    machine = filled(2)
    kept = rows(backup_of(machine))

    def refused(outcome: Outcome, status: int, text: str) -> None:
        assert outcome.status == status
        assert text in outcome.text

    refused(machine.do(RestoreBackup("r")), 409, "has not begun")
    refused(machine.do(RestorePiece("r", 1, b"x")), 409, "has not begun")
    machine.done(BeginRestore("r", len(data), sha256(data).digest()))
    refused(machine.do(RestorePiece("other", 1, data)), 409, "another one replaced it")
    refused(machine.do(RestorePiece("r", 2, data)), 409, "piece 2 came before piece 1")
    machine.done(RestorePiece("r", 1, data[:100]))
    machine.done(RestorePiece("r", 1, data[:100]))
    refused(machine.do(RestorePiece("r", 1, data[:99])), 409, "other bytes")
    refused(machine.do(RestoreBackup("r")), 409, "of")
    refused(machine.do(RestorePiece("r", 2, data)), 409, "longer than")
    machine.done(RestorePiece("r", 2, bytes(len(data) - 100)))
    refused(machine.do(RestoreBackup("r")), 409, "SHA-256 differs")
    damaged = data[:-1] + bytes([data[-1] ^ 1])
    stage(machine, damaged)
    refused(machine.do(RestoreBackup("r")), 400, "the backup can't be restored")
    machine.done(AbandonRestore("r"))
    assert rows(backup_of(machine)) == kept


def test_an_abandoned_or_forgotten_restore_leaves_nothing_behind() -> None:
    machine = filled(1)
    data = backup_of(machine)
    stage(machine, data)
    machine.done(AbandonRestore("another"))
    assert staged(machine)
    machine.done(AbandonRestore("r"))
    assert not staged(machine)
    stage(machine, data)
    machine.clock += upload.KEPT_FOR
    machine.report("n2")
    assert not staged(machine)
    assert machine.do(RestoreBackup("r")).status == 409


def test_a_backup_with_a_restore_under_way_restores_without_it() -> None:
    machine = filled(2)
    stage(machine, backup_of(machine), id="unfinished")
    target = Machine()
    restore(target, backup_of(machine))
    assert target.state.upload.announced is None


def test_pieces_show_nothing_of_what_they_hold() -> None:
    assert "secret" not in repr(RestorePiece("r", 1, b"secret")) + repr(upload.Piece(id="r", number=1, data=b"secret"))


def test_rows_are_loaded_as_their_pieces_come_wherever_these_are_cut() -> None:
    data = backup_of(filled(30))
    for size in (11, 100, 1000, len(data)):
        machine = Machine()
        restore_elsewhere(machine, data, size)
        assert rows(backup_of(machine)) == rows(data)


def test_a_damaged_row_in_the_middle_is_told_at_the_commit_alike_on_all_members() -> None:
    data = backup_of(filled(30))
    place = data.index(b"ext-v15")
    damaged = data[:place] + b"\xff" + data[place + 1 :]
    machine = Machine()
    stage(machine, damaged)
    other = machine.restored()
    outcomes = {one.do(RestoreBackup("r")).text for one in (machine, other)}
    assert len(outcomes) == 1
    assert "the backup can't be restored: " in outcomes.pop()
    assert machine.fsm.digest() == other.fsm.digest()


@pytest.mark.parametrize("by_a_snapshot", [False, True])
def test_a_replaced_state_is_freed_without_the_garbage_collector(by_a_snapshot: bool) -> None:
    """A node hardly ever collects old objects, and never those from its start."""
    machine = Machine()
    backup, replaced = backup_of(filled(3)), weakref.ref(machine.state)
    gc.disable()
    try:
        if by_a_snapshot:
            machine.fsm.restore([backup])
        else:
            restore_elsewhere(machine, backup)
        assert replaced() is None
    finally:
        gc.enable()
