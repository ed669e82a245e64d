"""The encoding of commands and outcomes in the log."""

from __future__ import annotations

import msgspec

from volstore.core.acl.commands import Caller
from volstore.core.command_levels import level_of
from volstore.core.commands import Command
from volstore.core.store.frozen import Frozen
from volstore.core.store.levels import LEVEL


class UnknownCommand(Exception):
    """A command from a newer version. The node must stop, as it would diverge."""


class Idempotency(Frozen, frozen=True):
    """A client's Idempotency-Key, with its caller and the SHA-256 of the request."""

    caller: str
    key: str
    request_hash: bytes


class Stamped(Frozen, frozen=True):
    """A command with the proposer's wall clock (nanoseconds since 1970) and the caller. The time is only for dates that
    users see (`State.stamp`). It moves log time only before the measured time began.
    """

    time: int
    command: Command
    idempotency: Idempotency | None = None
    caller: Caller | None = None


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Stamped)


def encode(stamped: Stamped) -> bytes:
    return bytes((level_of(stamped.command),)) + _encoder.encode(stamped)


def decode(data: bytes) -> Stamped:
    """Raises UnknownCommand for a higher level, an unknown kind, or invalid bytes."""
    if not data or not 1 <= data[0] <= LEVEL:
        raise UnknownCommand(
            f"a command of the log needs feature level {data[0] if data else 'none'}, and this version of volstore "
            f"is at {LEVEL}: a newer member wrote it; upgrade this node"
        )
    try:
        return _decoder.decode(memoryview(data)[1:])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise UnknownCommand(f"a command of the log can't be read by this version of volstore: {error}") from None


class Outcome(Frozen, frozen=True):
    """The outcome of a command: the FSM's index, and the refusal if there was one. `status` is HTTP's (200: applied).
    `text` is the refusal's text (never a secret), or the refused parts of a partly applied command
    (`rules.refused_parts`).
    """

    index: int
    status: int = 200
    text: str = ""


_outcome_decoder = msgspec.msgpack.Decoder(Outcome)


def encode_outcome(outcome: Outcome) -> bytes:
    return _encoder.encode(outcome)


def decode_outcome(data: bytes) -> Outcome:
    return _outcome_decoder.decode(data)
