"""Makes the Idempotency-Keys of writes, in a way that lets the servers forget them soon.

A key belongs to a *series*, which has one request at a time. The servers remember only the latest key of each series,
and refuse a late copy of an earlier one. So a process takes as many places at the servers as it has writes under way at
once, however fast it writes. All clients of a process share the series, because a program may make a client per write.
"""

import os

_idle: list[tuple[str, int]] = []
"""The name and the latest number of each series that has no request now."""
os.register_at_fork(after_in_child=_idle.clear)


def new_key() -> str:
    """Make a key of no series, which the servers remember for ten minutes."""
    return os.urandom(16).hex()


class Key:
    """The next key of an idle series, or the first of a new series."""

    def __init__(self) -> None:
        try:
            name, number = _idle.pop()
        except IndexError:
            name, number = new_key(), 0
        self._series: tuple[str, int] | None = name, number + 1
        self._process = os.getpid()
        self.text = f"series:{name}:{number + 1}"

    def give_back(self) -> None:
        """Say that the request won't be repeated, so that its series can go on."""
        series, self._series = self._series, None
        if series is not None and self._process == os.getpid():
            _idle.append(series)
