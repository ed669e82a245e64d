"""Values that only have to differ from each other. They come from a fixed seed, so a run can be repeated."""

from random import Random
from uuid import UUID

_source = Random(0)


def generator() -> Random:
    return Random(_source.getrandbits(64))


def some_bytes(count: int) -> bytes:
    return _source.randbytes(count)


def some_uuid() -> UUID:
    return UUID(bytes=some_bytes(16), version=4)
