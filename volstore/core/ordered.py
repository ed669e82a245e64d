"""Sorted keys with ranges: a typed wrapper of sortedcontainers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import takewhile
from operator import methodcaller
from typing import Any, Generic, Protocol, TypeVar

from sortedcontainers import SortedList

_sorted: Callable[[Iterable[Any]], Any] = SortedList


class _Comparable(Protocol):
    def __lt__(self, other: Any, /) -> bool: ...


T = TypeVar("T", bound=_Comparable)


class Ordered(Generic[T]):
    """Distinct keys in ascending order; adding, removing and finding a place cost O(log n).

    Strings compare by code point, which is also the order of their UTF-8 bytes. Don't add or remove keys while reading
    a range.
    """

    __slots__ = ("_keys",)

    def __init__(self, keys: Iterable[T] = ()) -> None:
        self._keys = _sorted(keys)

    def __len__(self) -> int:
        return len(self._keys)

    def __iter__(self) -> Iterator[T]:
        return iter(self._keys)

    def add(self, key: T) -> None:
        self._keys.add(key)

    def update(self, keys: Iterable[T]) -> None:
        self._keys.update(keys)

    def remove(self, key: T) -> None:
        """Raises ValueError if the key is missing."""
        self._keys.remove(key)

    def starting(self, first: T, *, after: bool = False) -> Iterator[T]:
        """The keys from `first` on, without `first` itself when `after`."""
        found: Iterator[T] = self._keys.irange(first, None, (not after, True))
        return found


def with_prefix(keys: Ordered[str], prefix: str) -> Iterator[str]:
    """The keys that start with `prefix`, in order; costs what it yields."""
    return takewhile(methodcaller("startswith", prefix), keys.starting(prefix)) if prefix else iter(keys)
