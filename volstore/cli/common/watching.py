"""`--watch`: repeats a command's output after each change, until it is interrupted.

The command runs as usual, with a client that records its reads. Then a blocking query for each of these reads waits for
a change. Answers without an index, such as the list of servers, are read every two seconds.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field
from itertools import count
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, NoReturn, Protocol

import click

from volstore.cli.common.output import Captured, complain, echo
from volstore.client import ClientError, Connection, Headers, HttpError, SyncClient, Unreachable, members_of
from volstore.client.members import pause_after

Show = Callable[[SyncClient], object]
"""A command: it prints, and raises ClickException or ClientError."""

_WAIT = "15s"
"""The time of a blocking query."""
_SILENCE = 30.0
"""Seconds without an answer after which a server counts as lost: more than a blocking query takes."""
_POLL = 2.0
"""Seconds between two reads of an answer without an index."""
_PACE = 0.2
"""The least seconds between two reads of the same answer, to limit the load with a busy registry."""


@dataclass(frozen=True, slots=True)
class State:
    """The output of a run of the command, and its error."""

    text: str
    complaints: str
    error: click.ClickException | ClientError | None = field(default=None, compare=False)


class Surface(Protocol):
    """Shows states and messages about the connection."""

    def draw(self, text: str, complaints: str) -> None: ...

    def say(self, text: str) -> None: ...


def watch(show: Show, connection: Connection) -> None:
    """Show the output of `show`, and again after each change. Never ends. Raises the error of the first run if it
    printed nothing, and later the refusal of an invalid token.
    """
    with _surface() as surface:
        _Watch(show, surface).follow(connection)


def poll(show: Callable[[], object]) -> NoReturn:
    """As `watch`, for a command that asks no server."""
    with _surface() as surface:
        drawn = None
        while True:
            state = _captured(show)
            if drawn is None and state.error is not None:
                raise state.error
            if state != drawn:
                drawn = state
                surface.draw(state.text, state.complaints)
            time.sleep(_POLL)


def _captured(show: Callable[[], object]) -> State:
    text, complaints = Captured(sys.stdout), Captured(sys.stderr)
    failure: click.ClickException | ClientError | None = None
    with redirect_stdout(text), redirect_stderr(complaints):
        try:
            show()
        except click.UsageError:
            raise
        except click.ClickException as error:
            failure = error
            error.show()
        except ClientError as error:
            failure = error
            complain(f"Error: {error}")
    return State(text.getvalue(), complaints.getvalue(), failure)


class _NotingClient(SyncClient):
    """A client that records reads and errors."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection, _SILENCE)
        self.reads: dict[_Read, _Answer] = {}
        self.polls = False
        """Whether an answer without an index was read."""
        self.error: ClientError | None = None
        """The last error."""

    def ask(
        self,
        method: str,
        path: str,
        parameters: Mapping[str, str],
        body: Any = None,
        *,
        headers: Mapping[str, str] | None = None,
    ) -> tuple[Any, Headers]:
        try:
            value, answered = super().ask(method, path, parameters, body, headers=headers)
        except ClientError as error:
            self.error = error
            raise
        index = answered.get("X-Nomad-Index", "")
        if method == "GET" and index:
            self.reads[path, tuple(parameters.items())] = value, index
        else:
            self.polls = True
        return value, answered


_Read = tuple[str, tuple[tuple[str, str], ...]]
"""The path and the parameters of a GET."""
_Answer = tuple[Any, str]
"""The answer's value, and its index."""


class _Lost(Exception):
    """The server doesn't answer, or another one may have a better answer."""


class _Watch:
    def __init__(self, show: Show, surface: Surface) -> None:
        self._show = show
        self._surface = surface
        self._drawn: State | None = None
        self._others: list[Connection] = []
        """The other members, for when the server is lost."""

    def follow(self, connection: Connection) -> None:
        client, state = self._run(connection)
        if state.error is not None and not state.text:
            raise state.error
        while True:
            try:
                self._stay(client, state)
            except _Lost as lost:
                self._surface.say(f"lost {client.connection.address}{lost}; looking for a server that answers")
            before = client.connection
            client, state = self._find([*self._others, before])
            self._surface.say(f"found {client.connection.address}{' again' if client.connection == before else ''}")

    def _stay(self, client: _NotingClient, state: State) -> None:
        """Draw `state` and all changes. Never ends; raises _Lost."""
        changes = _Changes()
        self._learn_members(client)  # first: once a state shows, the watch survives its server
        self._draw(state)
        while True:
            until = time.monotonic() + _POLL if client.polls or not client.reads else None
            while not changes.wait(client, until):
                self._learn_members(client)
            began = time.monotonic()
            client, state = self._look(client.connection)
            self._draw(state)
            # Don't keep a slow server busy for more than half of the time.
            time.sleep(max(_PACE, time.monotonic() - began))
            self._learn_members(client)

    def _learn_members(self, client: SyncClient) -> None:
        self._others = _other_members(client) or self._others

    def _find(self, members: Sequence[Connection]) -> tuple[_NotingClient, State]:
        """The first member that answers, and its state."""
        for attempt in count():
            for connection in members:
                with suppress(_Lost):
                    return self._look(connection)
            time.sleep(pause_after(attempt + 1))
        raise AssertionError("counting has no end")

    def _look(self, connection: Connection) -> tuple[_NotingClient, State]:
        """The output of the command with this server. Raises _Lost, and the refusal of an invalid token."""
        client, state = self._run(connection)
        error = client.error
        if isinstance(error, Unreachable):
            raise _Lost
        if isinstance(error, HttpError) and state.error is not None and not state.text:
            if error.status in (401, 403):
                raise state.error
            if error.status >= 500 or error.status == 429:
                raise _Lost(f" ({error.text})")
        return client, state

    def _run(self, connection: Connection) -> tuple[_NotingClient, State]:
        client = _NotingClient(connection)
        return client, _captured(lambda: self._show(client))

    def _draw(self, state: State) -> None:
        if state != self._drawn:
            self._surface.draw(state.text, state.complaints)
            self._drawn = state


def _other_members(client: SyncClient) -> list[Connection]:
    """The other members, as far as the server knows them and the caller may."""
    try:
        found = [member.connection for member in members_of(SyncClient(client.connection, _SILENCE)).values()]
    except ClientError:  # other requests will notice if the server is lost
        return []
    return [connection for connection in found if connection.address != client.connection.address]


class _Changes:
    """Blocking queries, each in a thread of its own, which ends with the server or after `_WAIT`."""

    def __init__(self) -> None:
        self._asked: set[_Read] = set()
        self._answered: SimpleQueue[tuple[_Read, _Answer | ClientError]] = SimpleQueue()

    def wait(self, client: _NotingClient, until: float | None) -> bool:
        """Wait for one of the queries, or until `until`. Returns whether the recorded answers may have changed. Raises
        _Lost."""
        for read in client.reads.keys() - self._asked:
            self._asked.add(read)
            Thread(target=self._ask, args=(client.connection, read, client.reads[read]), daemon=True).start()
        try:
            read, answer = self._answered.get(timeout=None if until is None else max(0.0, until - time.monotonic()))
        except Empty:
            return True
        self._asked.discard(read)
        if isinstance(answer, Unreachable):
            raise _Lost
        if read not in client.reads:
            return False
        if isinstance(answer, ClientError):  # the command will get and show the same error
            return True
        changed: bool = answer[0] != client.reads[read][0]
        client.reads[read] = answer
        return changed

    def _ask(self, connection: Connection, read: _Read, known: _Answer) -> None:
        (path, parameters), (value, index) = read, known
        client, began = SyncClient(connection, _SILENCE), time.monotonic()
        try:
            found, headers = client.ask("GET", path, {**dict(parameters), "index": index, "wait": _WAIT})
        except ClientError as error:
            if isinstance(error, HttpError) and (error.status == 400 or error.status >= 429):
                time.sleep(_POLL)  # it has no index; or the server is overloaded or has no leader
            self._answered.put((read, error))
            return
        if found == value:
            # Other changes may have woken it, and may do so all the time. Without any, the read doesn't block.
            rest = _POLL - (time.monotonic() - began) if headers.get("X-Nomad-Index", "") == index else 0.0
            time.sleep(max(_PACE, rest))
        self._answered.put((read, (found, headers.get("X-Nomad-Index", index))))


class _Lines:
    """Prints each state below the last one."""

    def draw(self, text: str, complaints: str) -> None:
        if text:
            echo(text.removesuffix("\n"))
        if complaints:
            click.echo(complaints, err=True, nl=False)

    def say(self, text: str) -> None:
        complain(f"# {text}")


def _surface() -> AbstractContextManager[Surface]:
    """On a terminal that can move its cursor, each state replaces the last one."""
    if sys.stdout.isatty() and os.environ.get("TERM") not in (None, "", "dumb"):
        from volstore.cli.common.terminal import Screen

        return Screen()
    return nullcontext(_Lines())
