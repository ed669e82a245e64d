"""`--watch`: repeats a command's output after each change, until it is interrupted.

The command runs as usual, with a client that records its reads. Then a blocking query for each of these reads waits for
a change. Answers without an index, such as the list of servers, are read every two seconds. The client itself
leaves a server that fails, so the user hears of a loss only if no server answers.
"""

import os
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field
from itertools import count
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, NoReturn, Protocol

import click

from volstore.client import ClientError, Connection, Headers, HttpError, SyncClient, Unreachable
from volstore.client.members import pause_after
from volstore.terminal.output import Captured, complain, echo
lazy from volstore.terminal.screen import Screen

Show = Callable[[SyncClient], object]
"""This is a command to watch. It prints its output, and may raise ClickException or ClientError."""

_WAIT = "15s"
"""Each blocking query waits for so long."""
_SILENCE = 30.0
"""The time limit of a request, in seconds. It must be longer than a blocking query takes."""
_POLL = 2.0
"""An answer without an index is read again after so many seconds."""
_PACE = 0.2
"""At least so many seconds pass between two reads of the same answer, which limits the load on a busy registry."""


@dataclass(frozen=True, slots=True)
class State:
    """The output of a run of the command, and its error."""

    text: str
    complaints: str
    error: click.ClickException | ClientError | None = field(default=None, compare=False)


class Surface(Protocol):
    """The place where a watch shows the command's output, and messages about the connection."""

    def draw(self, text: str, complaints: str) -> None: ...
    def say(self, text: str) -> None: ...


def watch(show: Show, like: SyncClient) -> None:
    """Show the output of `show`, and show it again after each change, until the user interrupts. Raises the first run's
    error if that run printed nothing, and later only the refusal of an invalid token."""
    with _surface() as surface:
        _Watch(show, surface, _NotingClient(like.connection, like.stale)).follow()


def poll(show: Callable[[], object]) -> NoReturn:
    """Watch a command that asks no server, by running it again and again."""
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

    def __init__(self, connection: Connection, stale: bool) -> None:
        super().__init__(connection, _SILENCE, patience=0, stale=stale)
        # The members are learnt first, so that the watch can survive its server as soon as anything is shown.
        self._client._members.learn_members()
        self.forget()

    def forget(self) -> None:
        self.reads: dict[_Read, _Answer] = {}
        self.polls = False
        """True if the command has read an answer without an index, which no blocking query can wait for."""
        self.error: ClientError | None = None
        """This is the error of the last request that failed."""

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
"""A read is identified by the path and the parameters of its GET."""
_Answer = tuple[Any, str]
"""An answer is noted as its value and its index."""


class _Lost(Exception):
    """No server answers, or all answer that they can't serve now."""


class _Watch:
    def __init__(self, show: Show, surface: Surface, client: _NotingClient) -> None:
        self._show = show
        self._surface = surface
        self._client = client
        self._drawn: State | None = None

    def follow(self) -> None:
        state, address = self._run(), self._client.connection.address
        if state.error is not None and not state.text:
            raise state.error
        while True:
            try:
                self._stay(state)
            except _Lost as lost:
                self._surface.say(f"lost {address}{lost}; looking for a server that answers")
            state = self._find()
            self._surface.say("found a server again")

    def _stay(self, state: State) -> None:
        """Draw `state` and all its changes, as long as a server answers. Raises _Lost when none does."""
        changes, client = _Changes(), self._client
        self._draw(state)
        while True:
            until = time.monotonic() + _POLL if client.polls or not client.reads else None
            while not changes.wait(client, until):
                pass
            began = time.monotonic()
            self._draw(self._look())
            # Pause for as long as the command took, so that a slow server is kept busy for at most half of the time.
            time.sleep(max(_PACE, time.monotonic() - began))

    def _find(self) -> State:
        """Run the command until a server answers, and return its output."""
        for attempt in count():
            with suppress(_Lost):
                return self._look()
            time.sleep(pause_after(attempt + 1))
        raise AssertionError("counting has no end")

    def _look(self) -> State:
        """Run the command. Raises _Lost, and the refusal of an invalid token."""
        state = self._run()
        error = self._client.error
        if isinstance(error, Unreachable):
            raise _Lost
        if isinstance(error, HttpError) and state.error is not None and not state.text:
            if error.status in (401, 403):
                raise state.error
            if error.status >= 500 or error.status == 429:
                raise _Lost(f" ({error.text})")
        return state

    def _run(self) -> State:
        self._client.forget()
        return _captured(lambda: self._show(self._client))

    def _draw(self, state: State) -> None:
        if state != self._drawn:
            self._surface.draw(state.text, state.complaints)
            self._drawn = state


class _Changes:
    """Runs the blocking queries. Each has a thread of its own, which ends when the server answers or is lost."""

    def __init__(self) -> None:
        self._asked: set[_Read] = set()
        self._answered: SimpleQueue[tuple[_Read, _Answer | ClientError]] = SimpleQueue()

    def wait(self, client: _NotingClient, until: float | None) -> bool:
        """Wait until one of the queries answers, or until the time `until`. Returns whether the recorded answers may
        have changed. Raises _Lost."""
        for read in client.reads.keys() - self._asked:
            self._asked.add(read)
            Thread(target=self._ask, args=(client, read, client.reads[read]), daemon=True).start()
        try:
            read, answer = self._answered.get(timeout=None if until is None else max(0.0, until - time.monotonic()))
        except Empty:
            return True
        self._asked.discard(read)
        if isinstance(answer, Unreachable):
            raise _Lost
        if read not in client.reads:
            return False
        if isinstance(answer, ClientError):  # The command will get the same error when it runs again, and will show it.
            return True
        changed: bool = answer[0] != client.reads[read][0]
        client.reads[read] = answer
        return changed

    def _ask(self, client: _NotingClient, read: _Read, known: _Answer) -> None:
        (path, parameters), (value, index) = read, known
        began, waiting = time.monotonic(), {**dict(parameters), "index": index, "wait": _WAIT}
        try:
            found, headers = SyncClient.ask(client, "GET", path, waiting)  # This is no read of the command.
        except ClientError as error:
            if isinstance(error, HttpError) and (error.status == 400 or error.status >= 429):
                # The route takes no index, or the server is overloaded or has no leader. So the watch polls slowly.
                time.sleep(_POLL)
            self._answered.put((read, error))
            return
        if found == value:
            # An unrelated change may have woken the query, and may do so all the time, so there is always a short
            # pause. If even the index is the same, the read may not block at all, and is polled slowly.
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
    """Choose how to show the output. On a terminal that can move its cursor, each state replaces the last."""
    if sys.stdout.isatty() and os.environ.get("TERM") not in (None, "", "dumb"):
        return Screen()
    return nullcontext(_Lines())
