"""Writes a batch that is too large for one command as several. Only callers with all rights may send such a batch."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import pairwise
from typing import TypeVar

from msgspec.structs import replace

from volstore.core.commands import Command
from volstore.core.log_format import Idempotency, Outcome
from volstore.core.store.errors import ApiError
from volstore.http.limits.shares import is_repeated
from volstore.http.server.call import Call

T = TypeVar("T")


class Pieces:
    """The commands of one request. `index`: that of the last one. `is_repeated`: the first was applied before."""

    def __init__(self, call: Call, key: Idempotency | None) -> None:
        self._call, self._key = call, key
        self.is_repeated = is_repeated(call.service.registry.state, key)
        self.index = 0

    def of(self, rows: Sequence[T]) -> list[Sequence[T]]:
        """Cut rows that correspond to the batch's members. That depends on the body alone, so a repeated request has
        the same pieces."""
        return [rows[start:end] for start, end in pairwise((0, *self._call.cuts, len(rows)))]

    async def write(self, number: int, command: Command) -> Outcome:
        """Write the piece of this number, counted from 0. Raises ApiError, which says where the request stopped."""
        call, key = self._call, self._key
        registry, deadline = call.service.registry, asyncio.get_running_loop().time() + call.service.settings.deadline
        if key is not None and number:
            key = replace(key, key=f"{key.key}\t{number}")  # no client's key has a tab
        try:
            outcome = await registry.submit(command, deadline, key, call.caller.identity(registry.state))
            if outcome.status != 200:
                raise ApiError(outcome.status, outcome.text, retry_after=1 if outcome.status in (429, 503) else None)
        except ApiError as error:
            if self.index:
                error.text += f"; the batch is written in pieces, and its first {call.cuts[number - 1]} rows are done"
            raise
        self.index = outcome.index
        return outcome
