"""Which commands an earlier moment includes."""

from contextlib import suppress
from hashlib import sha256

import pytest

from tests.registry.core.machine import SECOND, Machine, machine_with_plugin, volume
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.commands import Command
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.server.point_in_time import _Reached, _Until


def elsewhere() -> Machine:
    """Another cluster, with higher indexes."""
    machine = machine_with_plugin()
    for _ in range(20):
        machine.done(RegisterVolumes((volume("theirs"),)))
    return machine


def test_before_a_restore_that_skipped_indexes_is_what_was_before_it() -> None:
    backup = b"".join(elsewhere().fsm.capture().chunks())
    ours = machine_with_plugin()
    commands: tuple[Command, ...] = (
        BeginRestore("r", len(backup), sha256(backup).digest()),
        RestorePiece("r", 1, backup),
    )
    for command in commands:
        ours.done(command)
    index, digest = ours.state.index, ours.fsm.digest()
    restored = ours.done(RestoreBackup("r")).index
    assert restored > index + 1
    for asked in (index, index + 1, restored - 1):
        past, start = _Until(asked, None), machine_with_plugin().clock
        past.fsm.restore(machine_with_plugin().fsm.capture().chunks())
        for command in commands:
            start += SECOND
            past.apply(encode(Stamped(start, command)))
        with pytest.raises(_Reached):
            past.apply(encode(Stamped(start + SECOND, RestoreBackup("r"))))
        assert (past.fsm.state.index, past.fsm.digest()) == (index, digest)


@pytest.mark.parametrize(
    ("dates", "doubt"),
    [
        ((10, 20, 600, 700), ""),
        ((10, 20, 510, 490), ""),  # two clocks that differ a little
        ((10, 20, 900, 30, 600), "dated 1970-01-01T00:15:00Z, and a later one 1970-01-01T00:00:30Z"),
        ((10, 20, 9000), "dated 1970-01-01T02:30:00Z, which is still to come"),
    ],
)
def test_a_wrong_date_that_ends_the_replay_is_told(dates: tuple[int, ...], doubt: str) -> None:
    past = _Until(None, 500 * SECOND, now=1000 * SECOND)
    with suppress(_Reached):
        for date in dates:
            past.apply(encode(Stamped(date * SECOND, RegisterVolumes((volume("v"),)))))
    assert (past.fsm.state.index, past.time) == (3, 20 * SECOND)
    assert (doubt in past.doubt) if doubt else not past.doubt
