"""What goes through the log beside a command: the client's Idempotency-Key, and the outcome."""

from __future__ import annotations

import msgspec

from volstore.core.store.frozen import Frozen


class Idempotency(Frozen, frozen=True):
    """A client's Idempotency-Key, with its caller and the SHA-256 of the request."""

    caller: str
    key: str
    request_hash: bytes


_encoder = msgspec.msgpack.Encoder()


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
