"""Helpers that the tests of snapshots and feature levels share."""

from hashlib import sha256

from tests.registry.core.machine import Machine
from volstore.registry.core.restores.commands import BeginRestore, RestorePiece


def begin_restore(machine: Machine) -> None:
    """Send a backup of this machine as "r"."""
    backup = b"".join(machine.fsm.capture().chunks())
    machine.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    machine.done(RestorePiece("r", 1, backup))
