"""Measures what volumes and snapshots take, without delaying anything else.

A directory's size is known only after a walk over all its files, which takes minutes on NFS. So at most two threads
walk, callers get the last result, and a tree is walked the more rarely the longer its walk takes. One thread is for
small trees, so that their figures don't wait for those of a large tree.
"""

import asyncio
import logging
import stat
import threading
import time
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path

from volstore.hosts.csi import threads
from volstore.hosts.plugins.dir.room import Amount
from volstore.linux.filesystem import trees

QUICK_SECONDS = 0.25
"""A walk that takes longer than this is left to the thread for large trees."""
REST_FACTOR = 50
"""A large tree rests for this many times the duration of its walk, before it is walked again."""
_SHARED_REST_FACTOR = 10
"""For the reports, every tree also rests for this many times the duration of all walks together. Otherwise a folder
with hundreds of small volumes would be walked without a pause."""
_LONGEST_REST = 24 * 3600.0

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Tree:
    """What is known about a volume or a snapshot. The times are in seconds of the monotonic clock."""

    path: Path
    used: Amount | None = None
    measured_at: float = float("-inf")
    took: float = 0.0
    is_queued: bool = False

    @property
    def is_large(self) -> bool:
        return self.took > QUICK_SECONDS


class _Lane:
    """Does one job after the other, in a thread that exists only while there are jobs."""

    def __init__(self, work: Callable[[_Tree], object]) -> None:
        self._work, self._lock = work, threading.Lock()
        self._queue: deque[_Tree] = deque()
        self._is_running = False

    def add(self, tree: _Tree, *, first: bool) -> None:
        with self._lock:
            (self._queue.appendleft if first else self._queue.append)(tree)
            if not self._is_running:
                self._is_running = True
                threads.start(self._run)

    def _run(self) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._is_running = False
                    return
                tree = self._queue.popleft()
            try:
                self._work(tree)
            except Exception:
                log.exception("Error: measuring %s has failed", tree.path)


class Usage:
    """The sizes of the trees in a folder. Only the event loop's thread may call the methods."""

    def __init__(self) -> None:
        self._trees: dict[Path, _Tree] = {}
        self._shared_rest = 0.0
        self._small, self._large = _Lane(self._try_quickly), _Lane(self._measure)

    def last(self, path: Path, *, fresh_for: float) -> Amount | None:
        """Return the last result at once, or None if there is none. If that result is older than `fresh_for` seconds,
        the tree is walked again in the background."""
        return self._ask(path, max(fresh_for, self._shared_rest), first=False).used

    async def current(self, path: Path, *, wait_seconds: float) -> Amount | None:
        """Measure a small tree now. For a large tree, or if the time runs out, return the last result or None."""
        tree, end = self._ask(path, 0, first=True), time.monotonic() + wait_seconds
        while tree.is_queued and (tree.used is None or not tree.is_large) and time.monotonic() < end:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        return tree.used

    def forget(self, volume_id: str) -> None:
        """Drop the result of a deleted volume, because a new volume may get its ID."""
        self._trees = {path: tree for path, tree in self._trees.items() if path.name != volume_id}

    def follow(self, volumes: Collection[Path], snapshots: Collection[Path]) -> None:
        """Take note of the trees that the folder has now."""
        self._trees = {path: self._trees[path] for path in (*volumes, *snapshots) if path in self._trees}
        walking = sum(self._trees[path].took for path in volumes if path in self._trees)
        self._shared_rest = min(walking * _SHARED_REST_FACTOR, _LONGEST_REST)

    def _ask(self, path: Path, fresh_for: float, *, first: bool) -> _Tree:
        tree = self._trees.setdefault(path, _Tree(path))
        rest = min(tree.took * REST_FACTOR, _LONGEST_REST) if tree.is_large or not first else 0
        if not tree.is_queued and time.monotonic() - tree.measured_at >= max(fresh_for, rest):
            tree.is_queued = True
            (self._large if tree.is_large else self._small).add(tree, first=first and not tree.is_large)
        return tree

    def _try_quickly(self, tree: _Tree) -> None:
        if not self._measure(tree, seconds=QUICK_SECONDS):
            self._large.add(tree, first=False)

    def _measure(self, tree: _Tree, seconds: float = float("inf")) -> bool:
        """Returns False if the walk was given up because it took longer than `seconds`."""
        began, size, inodes, is_given_up = time.monotonic(), 0, 0, False
        try:
            with trees.own_files(tree.path) as view:
                for directory, _, found in trees.once_each(trees.walk(view.path)):
                    # The top directory counts for no bytes, so that an empty volume is shown as empty.
                    is_top = directory is None and stat.S_ISDIR(found.st_mode)
                    size, inodes = size + (0 if is_top else found.st_blocks * 512), inodes + 1
                    if is_given_up := time.monotonic() - began > seconds:
                        return False
            tree.used = Amount(size, inodes) if inodes else None
        except OSError as error:
            log.warning("Warning: %s can't be measured: %s", tree.path, error)
        finally:
            if not is_given_up:
                tree.measured_at = time.monotonic()
                tree.took, tree.is_queued = tree.measured_at - began, False
        return True
