"""Moments as people write them: `2h` ago, `14:05`, a time as `volume history` shows it, or an index of the log."""

from __future__ import annotations

from datetime import datetime, time, timedelta

MOMENT = "AGE|TIME|INDEX"


def read_moment(text: str) -> str:
    """A moment for the API: an index, or a time with its zone. Invalid text is left to the API, which has a better
    error.

    An age counts back from now. Times without a zone are local. A time of the day is the last one: at 10:00, `14:05`
    was yesterday.
    """
    if text.isdigit():
        return text
    from volstore.common.units import parse_duration  # imported here, as most commands need no `decimal`

    now = datetime.now().astimezone()
    try:
        return (now - timedelta(seconds=parse_duration(text))).isoformat()
    except ValueError:
        pass
    try:
        clock = time.fromisoformat(text)
    except ValueError:
        return _local(text)
    if ":" not in text or clock.tzinfo is not None:  # `fromisoformat` takes T22 as 22:00, too.
        return text
    return _last_shown(clock.replace(microsecond=0), now).isoformat()


def _last_shown(clock: time, now: datetime) -> datetime:
    """The last moment at which the local clock showed that time, with the offset that it had then. When summer time
    changes, a day has one hour twice or not at all."""
    shown = (
        datetime.combine(now.date() - timedelta(days=days), clock).replace(fold=fold).astimezone()
        for days in range(3)
        for fold in (0, 1)
    )
    return max(then for then in shown if then <= now and then.time() == clock)


def _local(text: str) -> str:
    """A date and time, with the local zone if it has none."""
    try:
        then = datetime.fromisoformat(text)
    except ValueError:
        return text
    return then.astimezone().isoformat() if then.tzinfo is None and ":" in text else text
