"""Finds the globs that match a name without trying each one."""

from __future__ import annotations

from collections.abc import Iterator


class _Node:
    """The globs that have the same pieces up to a star. `next`: by the piece before their next star, and `lengths` of
    those pieces. `last`: the globs without a further star, by their last piece."""

    __slots__ = ("last", "lengths", "next")

    def __init__(self) -> None:
        self.next: dict[str, _Node] = {}
        self.lengths: set[int] = set()
        self.last: dict[str, str] = {}

    def found(self, name: str, at: int) -> Iterator[tuple[_Node, int]]:
        """The nodes of the pieces that `name` has from `at` on, and where each piece first ends. The earliest match is
        always right: it leaves the most text for the pieces after it."""
        if len(self.next) <= len(self.lengths) * (len(name) - at):
            for piece, node in self.next.items():
                if (start := name.find(piece, at)) >= 0:
                    yield node, start + len(piece)
            return
        for length in self.lengths:
            for piece in self.next.keys() & {
                name[start : start + length] for start in range(at, len(name) - length + 1)
            }:
                yield self.next[piece], name.find(piece, at) + length


class Globs:
    """A tree of globs, by the pieces between their stars. A name visits only the branches whose pieces it has."""

    __slots__ = ("_root",)

    def __init__(self) -> None:
        self._root = _Node()

    def add(self, glob: str) -> None:
        """`glob` has a star. Of globs that differ only in repeated stars, the first by name counts, as it does in
        `rights.most_specific`."""
        first, *between, last = glob.split("*")
        node = self._root
        for piece in (first, *filter(None, between)):
            if piece not in node.next:
                node.next[piece] = _Node()
                node.lengths.add(len(piece))
            node = node.next[piece]
        node.last[last] = min(glob, node.last.get(last, glob))

    def matching(self, name: str) -> Iterator[str]:
        """In no order."""
        first = self._root.next
        todo = [(first[name[:at]], at) for at in self._root.lengths if at <= len(name) and name[:at] in first]
        while todo:
            node, at = todo.pop()
            if len(node.last) <= len(name) - at:
                yield from (glob for piece, glob in node.last.items() if name.endswith(piece, at))
            else:
                yield from (node.last[name[end:]] for end in range(at, len(name) + 1) if name[end:] in node.last)
            if node.next:
                todo += node.found(name, at)
