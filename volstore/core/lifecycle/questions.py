"""Questions: calls that change nothing, such as a list of a driver's volumes.

They pass through the log because the node that answers may talk to any server. They are tried once, and soon forgotten.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile

from msgspec.structs import replace

from volstore.core.lifecycle.rows import QUESTION_PREFIX, SECOND, Question
from volstore.core.rules import Refusal, short
from volstore.core.state import State
from volstore.core.store.frozen import NOTHING

SECONDS = 30
"""How long a node has for its answer."""
MOST = 1024
_LARGE, _MOST_LARGE = 8 * 1024, 32
"""Only so many answers of more bytes are kept."""
_SHOWN = 1024


def ask(state: State, asked: Sequence[Question]) -> list[str] | Refusal:
    """Returns their IDs. The oldest answers make room."""
    table = state.lifecycle.questions
    surplus = len(table) + len(asked) - MOST
    answered = [one.id for one in table if one.code] if surplus > 0 else []
    if surplus > len(answered):
        return Refusal(429, f"{MOST} questions wait for plugins: repeat later")
    for id in answered[:surplus]:
        table.remove(id)
    ids = [f"{QUESTION_PREFIX}{state.index}-{number}" for number in range(len(asked))]
    for id, one in zip(ids, asked, strict=True):
        table.put(replace(one, id=id, until=state.counted_from + 2 * SECONDS * SECOND))
        state.attachments.touch(one.node_id, state.index)
    return ids


def answer(state: State, id: str, code: str, message: str, text: bytes) -> Refusal | None:
    table = state.lifecycle.questions
    one = table.get(id)
    if one is None or one.code:
        return Refusal(409, f"operation {short(id)} is over, or never was")
    if len(text) > _LARGE:
        for old in [other.id for other in table if len(other.answer) > _LARGE][: 1 - _MOST_LARGE]:
            table.remove(old)
    table.put(replace(one, args=b"", secrets=NOTHING, code=code, message=message[:_SHOWN], answer=text))
    state.attachments.touch(one.node_id, state.index)
    return None


def open_for(state: State, node_id: str) -> list[Question]:
    return [one for one in state.lifecycle.questions if one.node_id == node_id and not one.code]


def forget_expired(state: State) -> None:
    table = state.lifecycle.questions
    for one in list(takewhile(lambda one: one.until <= state.log_time, table)):
        table.remove(one.id)
