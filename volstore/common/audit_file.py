"""The file of the audit log: lines of JSON, chained by their hashes, so that a missing or changed line shows.

Each line ends with `hash`: SHA-256 of the line's `hash` before it and of the line without its own. The first line of a
file also says what it `follows`: the last hash of the file before, which was moved away. So files are checked alone or
together, in any order. Somebody who can write the file can also write a new chain: keep a hash, or the lines,
elsewhere.
"""

from __future__ import annotations

import contextlib
import gzip
import os
import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import IO

_TAIL_BYTES = 1 << 20
"""More bytes than any line has."""
_HASHED = re.compile(rb'(\{.*),"hash":"([0-9a-f]{64})"\}\n', re.DOTALL)
_FOLLOWS = re.compile(rb'.*,"follows":"([0-9a-f]{64}|)"', re.DOTALL)


class AuditFile:
    """Appends to `path`, or to a new file of that name once the old one was moved away. One thread may use it."""

    def __init__(self, path: Path) -> None:
        """Raises OSError if the file can't be opened."""
        self.path = path
        self._descriptor = _open(path)
        tail = _tail(path)
        self._torn = bool(tail) and not tail.endswith(b"\n")
        found = _HASHED.fullmatch(tail or _tail_of_the_old(path))
        self.last = found[2].decode() if found is not None else ""
        """The hash of the last line; "" before the first one."""

    def append(self, entries: Iterable[bytes]) -> None:
        """Write JSON objects, one a line. Raises OSError; then none of them is in the file."""
        last = self.last
        lines: list[bytes] = []
        end = os.fstat(self._descriptor).st_size
        for entry in entries:
            body = entry[:-1]
            if not last or (not end and not lines):
                body += b',"follows":"%s"' % last.encode()
            last = _hash(last, body)
            lines.append(b'%s,"hash":"%s"}\n' % (body, last.encode()))
        left = memoryview(b"\n" * self._torn + b"".join(lines))
        try:
            while left:
                left = left[os.write(self._descriptor, left) :]
        except OSError:
            with contextlib.suppress(OSError):  # a pipe can't be cut
                os.ftruncate(self._descriptor, end)
            raise
        self.last, self._torn = last, False

    def reopen(self) -> None:
        """Raises OSError; then the old file stays."""
        opened = _open(self.path)
        old, self._descriptor = self._descriptor, opened
        os.close(old)

    def close(self) -> None:
        os.close(self._descriptor)


class Broken(Exception):
    """A line is missing or was changed. `line` counts from 1."""

    def __init__(self, path: Path, line: int, why: str) -> None:
        super().__init__(f"{path}:{line}: {why}")


@dataclass(frozen=True, slots=True)
class Checked:
    """`unchained`: lines of older builds without hashes, which can't be checked. `last`: the last hash."""

    entries: int
    unchained: int
    last: str


@dataclass(frozen=True, slots=True)
class _Chain:
    path: Path
    entries: int
    unchained: int
    follows: str
    last: str


def verify(paths: Sequence[Path]) -> Checked:
    """Check the lines of files (`.gz` too), and that each file follows another one, but for the oldest.

    Raises Broken for the first bad line, and OSError.
    """
    found = [_chain(path) for path in dict.fromkeys(paths)]
    chains = [chain for chain in found if chain.entries]
    ends = {chain.last for chain in chains}
    oldest = [chain for chain in chains if chain.follows not in ends]
    if len(oldest) > 1:
        one, other = oldest[:2]
        raise Broken(other.path, other.unchained + 1, f"it doesn't follow {one.path}: a file is missing")
    followed = {chain.follows for chain in chains}
    last = next((chain.last for chain in chains if chain.last not in followed), "")
    return Checked(sum(one.entries for one in found), sum(one.unchained for one in found), last)


def _chain(path: Path) -> _Chain:
    """Raises Broken."""
    follows: str | None = None
    last, count, unchained = "", 0, 0
    with _reading(path) as file:
        for count, line in enumerate(file, 1):
            found = _HASHED.fullmatch(line)
            if found is None:
                if follows is None and line.endswith(b"}\n"):
                    unchained += 1
                    continue
                raise Broken(path, count, "this line isn't whole, or was changed")
            body, own = found[1], found[2].decode()
            if follows is None:
                first = _FOLLOWS.fullmatch(body)
                if first is None or (unchained and first[1]):
                    raise Broken(path, count, "a line before this one is missing")
                follows = last = first[1].decode()
            if _hash(last, body) != own:
                raise Broken(path, count, "this line was changed, or one before it is missing")
            last = own
    return _Chain(path, count - unchained, unchained, follows or "", last)


def _hash(last: str, body: bytes) -> str:
    return sha256(last.encode() + body).hexdigest()


def _open(path: Path) -> int:
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)


@contextlib.contextmanager
def _reading(path: Path) -> Iterator[IO[bytes]]:
    with path.open("rb") as file:
        if path.suffix == ".gz":
            try:
                with gzip.open(file) as unpacked:
                    yield unpacked  # type: ignore[misc]  # it reads as any other file does
            except (EOFError, zlib.error, gzip.BadGzipFile) as error:
                raise OSError(None, f"it can't be unpacked: {error}", str(path)) from None
        else:
            yield file


def _tail(path: Path) -> bytes:
    """The last line; empty where there is none."""
    if not path.is_file():
        return b""
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - _TAIL_BYTES))
        return (file.read().splitlines(keepends=True) or [b""])[-1]


def _tail_of_the_old(path: Path) -> bytes:
    """The last line of a file that logrotate moved while no server ran."""
    name = re.compile(re.escape(path.name) + r"[.-]\d+")
    old = [one for one in path.parent.iterdir() if name.fullmatch(one.name) and one.is_file()]
    return _tail(max(old, key=lambda one: one.stat().st_mtime)) if old else b""
