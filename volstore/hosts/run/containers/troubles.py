"""Says whether a container of the service has started, and what is wrong with it. These are pure functions."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from volstore.hosts.run.containers.inspection import Facts

CRASHES, CRASH_SECONDS, STEADY_SECONDS = 3, 600.0, 60.0
"""A container keeps crashing after CRASHES restarts within CRASH_SECONDS, until it has run for STEADY_SECONDS."""
UP_SECONDS = 1.0
"""A container counts as started once it has run for so many seconds."""


class Life(NamedTuple):
    """A container in this turn. `crashes` has the ages of its recent crashes in seconds, oldest first. `has_data` says
    that the container is a part of a project, and can write a volume."""

    facts: Facts
    crashes: Sequence[float] = ()
    has_data: bool = False


def _has_failed(life: Life) -> bool:
    return life.facts.status in ("exited", "dead") and bool(life.facts.exit_code)


def _was_stopped(life: Life) -> bool:
    is_meant_to_run = life.facts.policy in ("always", "unless-stopped")
    return life.facts.status in ("exited", "dead") and is_meant_to_run and life.has_data


def _keeps_crashing(life: Life) -> bool:
    is_often = len(life.crashes) >= CRASHES and life.facts.is_alive
    return is_often and (life.facts.status == "restarting" or life.crashes[-1] < STEADY_SECONDS)


def _is_unhealthy(life: Life) -> bool:
    return life.facts.is_unhealthy and life.facts.status == "running"


_TROUBLES: Sequence[tuple[Callable[[Life], bool], str]] = (
    (_has_failed, "has exited with {code}"),
    (_was_stopped, "was stopped"),
    (_keeps_crashing, "keeps crashing"),
    (_is_unhealthy, "is unhealthy"),
)


def trouble_of(life: Life) -> str:
    """Describe the first of the troubles that a container has, or return ""."""
    words = next((words for applies, words in _TROUBLES if applies(life)), "")
    return words and f"its container {life.facts.name} {words.format(code=life.facts.exit_code)}"


def crashes_after(earlier: Sequence[float], restarts: int, now: float) -> list[float]:
    """Return the times of a container's recent crashes, after it has had so many further `restarts`."""
    times = [*earlier, *[now] * min(restarts, CRASHES)]
    return [at for at in times[-CRASHES:] if now - at < CRASH_SECONDS]


def is_up(life: Life, date: float) -> bool:
    """Return whether a container has started. One that has crashed must run for longer to count."""
    if life.facts.status in ("running", "paused"):
        return abs(date - life.facts.started) >= UP_SECONDS * (10 if life.crashes else 1)
    return life.facts.status != "created" and not life.facts.exit_code
