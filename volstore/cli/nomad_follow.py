"""Keeps a volstore in step with a Nomad: lists by blocking queries, and allocations by the event stream.

A thread waits for each list, and one for the events. Only the main thread writes, and only the newest state.
"""

from __future__ import annotations

import time
from threading import Event, Lock, Thread
from typing import Any, NamedTuple, NoReturn

from volstore.cli.nomad_copy import Copy
from volstore.cli.nomad_source import NEVER_CHANGES, Nomad
from volstore.cli.output import Failed, complain
from volstore.client import ClientError

_AGAIN = 2.0
"""Seconds until a failed request is repeated."""
_RECHECK = 20.0
"""Seconds until refused volumes are tried again, and allocations are read again if Nomad has no events for us."""
_SILENCE = 60.0
"""Seconds without a list of nodes from Nomad after which their heartbeats stop."""
_MOST_CHANGED = 100_000
"""The most IDs of changed allocations that wait. With more, all copied ones are read again."""

_Rows = list[dict[str, Any]]


class _List(NamedTuple):
    """A list of Nomad. Sorted, they are in the order in which they need each other."""

    kind: str
    namespace: str = ""


_NAMESPACES, _NODES = _List("namespaces"), _List("nodes")


class Follower:
    def __init__(self, nomad: Nomad, copy: Copy) -> None:
        self.namespaces: list[str] = []
        self._nomad = nomad
        self._copy = copy
        self._reached: dict[_List, int] = {}
        self._ends: dict[_List, Event] = {}
        """For each list with a thread, the event that ends it."""
        self._heard = 0.0
        self._news = Event()
        self._lock = Lock()
        self._lists: dict[_List, _Rows] = {}
        self._allocations: set[str] | None = set()
        """The allocations that changed; None: any may have."""

    def copy_once(self) -> None:
        """Copy everything. Raises ClientError, Failed."""
        self._copy_now(_NAMESPACES)
        if not self.namespaces:
            which = "at all" if self._nomad.namespace == "*" else f'"{self._nomad.namespace}"'
            raise Failed(f"Error: Nomad shows no namespace {which}; with access control, -token must allow reading it")
        for one in self._wanted()[1:]:
            self._copy_now(one)

    def follow(self) -> NoReturn:
        """Copy all changes after `copy_once`."""
        Thread(target=self._listen, daemon=True).start()
        self._heard = time.monotonic()
        waiting: dict[_List, _Rows] = {}
        recheck = time.monotonic() + _RECHECK
        while True:
            self._adjust_threads()
            silent = time.monotonic() - self._heard > _SILENCE
            self._copy.beats.paused = silent
            self._news.wait(_AGAIN if silent else self._copy.beats.seconds_left(_RECHECK))
            with self._lock:
                self._news.clear()
                waiting |= self._lists
                changed, self._lists, self._allocations = self._allocations, {}, set()
            try:
                may_help = _NODES in waiting or time.monotonic() > recheck
                for one in sorted(waiting):
                    self._write(one, waiting[one])
                    del waiting[one]
                self._copy.allocations(changed)
                if may_help:
                    self._copy.copy(sorted(self._copy.unfinished))
                    recheck = time.monotonic() + _RECHECK
            except ClientError as error:
                complain(f"Error: {error}; trying again")
                self._note(changed)
                time.sleep(_AGAIN)
            self._copy.beats.beat()

    def _wanted(self) -> list[_List]:
        return [_NAMESPACES, _NODES, *(_List("volumes", name) for name in self.namespaces)]

    def _adjust_threads(self) -> None:
        """Follow new namespaces. One that is gone keeps its thread until Nomad has listed it as empty: a token that
        loses a right doesn't see it either, and that must remove no volume.
        """
        wanted = set(self._wanted())
        for one in wanted - self._ends.keys():
            self._ends[one] = Event()
            Thread(target=self._watch, args=(one, self._reached.pop(one, 0), self._ends[one]), daemon=True).start()
        for one in self._ends.keys() - wanted:
            if not self._copy.has_volumes(one.namespace):
                self._ends.pop(one).set()

    def _copy_now(self, one: _List) -> None:
        rows, self._reached[one] = self._fetch(one, 0)
        self._write(one, rows)

    def _fetch(self, one: _List, index: int) -> tuple[_Rows, int]:
        if one == _NAMESPACES:
            return self._nomad.namespaces(index)
        parameters = {"type": "csi", "namespace": one.namespace} if one.namespace else {}
        return self._nomad.changed(f"/v1/{one.kind}", parameters, index)

    def _write(self, one: _List, rows: _Rows) -> None:
        if one == _NAMESPACES:
            self._copy.namespaces(rows)
            self.namespaces = [row["Name"] for row in rows]
        elif one == _NODES:
            self._copy.nodes(rows)
        else:
            self._copy.volumes(one.namespace, rows)

    def _watch(self, one: _List, index: int, end: Event) -> None:
        said = ""
        while index != NEVER_CHANGES and not end.is_set():
            try:
                rows, index = self._fetch(one, index)
            except ClientError as error:
                if said != str(error):
                    said = str(error)
                    complain(f"Error: Nomad's {one.kind} aren't followed now: {said}")
                time.sleep(_AGAIN)
                continue
            if said:
                complain(f"Nomad's {one.kind} are followed again")
            said = ""
            with self._lock:
                if one == _NODES:
                    self._heard = time.monotonic()
                if not end.is_set():
                    self._lists[one] = rows
                    self._news.set()

    def _listen(self) -> None:
        said = ""
        while True:
            try:
                for changed in self._nomad.changed_allocations():
                    self._note(changed)
            except ClientError as error:
                if said != str(error):
                    said = str(error)
                    complain(f"Warning: without Nomad's events, allocations are read every {_RECHECK:g} s: {said}")
                self._note(None)
                time.sleep(_RECHECK)
            else:
                time.sleep(_AGAIN)

    def _note(self, changed: set[str] | None) -> None:
        with self._lock:
            if changed is None or self._allocations is None or len(self._allocations) > _MOST_CHANGED:
                self._allocations = None
            else:
                self._allocations |= changed
            self._news.set()
