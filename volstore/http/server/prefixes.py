"""An index of members by prefix: finds the members whose prefix begins a given text."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from typing import Generic, TypeVar

Member = TypeVar("Member")


class ByPrefixes(Generic[Member]):
    """Members by prefixes, one for each text of a search. The cost of a search depends on the lengths of its texts and
    the matches, not on the number of other members.
    """

    __slots__ = ("_inner", "_lengths", "_members")

    def __init__(self) -> None:
        self._members: dict[Member, None] = {}
        self._inner: dict[str, ByPrefixes[Member]] = {}
        self._lengths: Counter[int] = Counter()

    def __len__(self) -> int:
        return len(self._members) + sum(map(len, self._inner.values()))

    def __bool__(self) -> bool:
        return bool(self._members or self._inner)

    def add(self, member: Member, *prefixes: str) -> None:
        if not prefixes:
            self._members[member] = None
            return
        inner = self._inner.get(prefixes[0])
        if inner is None:
            inner = self._inner[prefixes[0]] = ByPrefixes()
            self._lengths[len(prefixes[0])] += 1
        inner.add(member, *prefixes[1:])

    def discard(self, member: Member, *prefixes: str) -> None:
        if not prefixes:
            self._members.pop(member, None)
            return
        inner = self._inner.get(prefixes[0])
        if inner is None:
            return
        inner.discard(member, *prefixes[1:])
        if not inner:
            del self._inner[prefixes[0]]
            self._lengths[len(prefixes[0])] -= 1
            if not self._lengths[len(prefixes[0])]:
                del self._lengths[len(prefixes[0])]

    def matching(self, *texts: str) -> Iterator[Member]:
        """The members whose prefixes all begin the corresponding text."""
        if not texts:
            yield from self._members
            return
        for length in self._lengths:
            if length <= len(texts[0]) and (inner := self._inner.get(texts[0][:length])) is not None:
                yield from inner.matching(*texts[1:])

    def matching_any(self, firsts: Collection[str], *texts: str) -> Iterator[Member]:
        """As `matching`, with any of `firsts` as the first text. Each member comes once."""
        starts = set(firsts)
        for length in sorted(self._lengths, reverse=True):
            starts = {text[:length] for text in starts}
            for start in starts & self._inner.keys():
                if len(start) == length:
                    yield from self._inner[start].matching(*texts)


class InNamespaces(Generic[Member]):
    """Members by prefixes, each for one namespace or (None) for all."""

    __slots__ = ("_by_namespace",)

    def __init__(self) -> None:
        self._by_namespace: dict[str | None, ByPrefixes[Member]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._by_namespace.values()))

    def __bool__(self) -> bool:
        return bool(self._by_namespace)

    def add(self, member: Member, namespace: str | None, *prefixes: str) -> None:
        self._by_namespace.setdefault(namespace, ByPrefixes()).add(member, *prefixes)

    def discard(self, member: Member, namespace: str | None, *prefixes: str) -> None:
        members = self._by_namespace.get(namespace)
        if members is not None:
            members.discard(member, *prefixes)
            if not members:
                del self._by_namespace[namespace]

    def matching(self, namespace: str, *texts: str) -> Iterator[Member]:
        """The members for this namespace or for all, whose prefixes begin the texts."""
        for chosen in (namespace, None):
            members = self._by_namespace.get(chosen)
            if members is not None:
                yield from members.matching(*texts)

    def matching_any(self, namespace: str, firsts: Collection[str], *texts: str) -> Iterator[Member]:
        for chosen in (namespace, None):
            if (members := self._by_namespace.get(chosen)) is not None:
                yield from members.matching_any(firsts, *texts)
