"""The budgets of the benches, and whether they are met."""

from __future__ import annotations

from dataclasses import dataclass

Figures = dict[str, float]

UNITS = {
    "per_s": "{:,.0f}/s",
    "seconds": "{:.2f} s",
    "last_ms": "{:,.0f} ms",
    "kib_each": "{:.1f} KiB each",
    "rss_mib": "{:,.0f} MiB",
    "growth": "{:.2f} x that with 1,000",
    "worst_s": "{:.2f} s worst",
    "failed": "{:g} failed",
    "lost": "{:g} lost",
    "p50_ms": "{:g} ms p50",
    "p99_ms": "{:g} ms p99",
    "p999_ms": "{:g} ms p99.9",
    "core": "{:g}% of a core",
}
"""How a figure is written."""


@dataclass(frozen=True, slots=True)
class Budget:
    """`figure` of the case must be at least, or at most, `limit`."""

    figure: str
    limit: float
    at_least: bool = False

    def met(self, figures: Figures) -> bool:
        reached = figures[self.figure]
        return reached >= self.limit if self.at_least else reached <= self.limit

    def __str__(self) -> str:
        return ("≥ " if self.at_least else "≤ ") + UNITS[self.figure].format(self.limit)


_FLAT = (Budget("growth", 1.5),)
"""A million rows don't fit the processor's caches as a thousand do; anything that grew with their number would show."""

_LINEAR = (Budget("growth", 3),)
"""By volume. A list reads every row's strings and writes tens of megabytes twice, all of it beyond the caches."""

OF_THE_FLEET: dict[str, tuple[Budget, ...]] = {
    "claims": (Budget("p50_ms", 8), Budget("p99_ms", 40), Budget("p999_ms", 150)),
    "wake-ups": (Budget("p99_ms", 60),),
    "the busiest node": (Budget("core", 60),),
    "the largest node": (Budget("rss_mib", 350),),
    "refusals": (Budget("failed", 0),),
}

BUDGETS: dict[str, tuple[Budget, ...]] = {
    **OF_THE_FLEET,
    "read one via a follower, 32 clients": (Budget("per_s", 7_000, at_least=True),),
    "read one, stale, 32 clients": (Budget("per_s", 15_000, at_least=True),),
    "list 6,098 volumes, 8 clients": (Budget("per_s", 600, at_least=True),),
    "list 100,000 volumes, cold": (Budget("seconds", 0.5),),
    "memory with 100,000 volumes, largest of three nodes": (Budget("rss_mib", 300),),
    "5,000 waiters on one volume, the last one woken": (Budget("last_ms", 350),),
    "5,000 waiters, memory": (Budget("kib_each", 12),),
    "5,000 event streams, the last one told": (Budget("last_ms", 350),),
    "5,000 event streams, memory": (Budget("kib_each", 12),),
    "a million volumes: register": _FLAT,
    "a million volumes: register again": _FLAT,
    "a million volumes: deregister": _FLAT,
    "a million volumes: read": _FLAT,
    "a million volumes: claim": _FLAT,
    "a million volumes: release": _FLAT,
    "a million volumes: list, each volume": _LINEAR,
    "a million volumes: memory": (Budget("rss_mib", 1.1e9 / 2**20),),
    "kill -9 of the leader under load, outage of writers": (
        Budget("worst_s", 0.25),
        Budget("failed", 0),
        Budget("lost", 0),
    ),
}
"""By the case's name."""
