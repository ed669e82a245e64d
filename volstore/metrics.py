"""Metrics as Prometheus' text or Nomad's JSON, for programs that add series of their own to a server's."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from prometheus_client.core import Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from volstore.api.operator import metrics
from volstore.api.operator.metrics import Figures, families

__all__ = ["CONTENT_TYPE_LATEST", "Family", "Figures", "as_json", "as_text", "families"]


@dataclass(frozen=True, slots=True)
class Family:
    """All series of one metric. `name` lacks the prefix `volstore_`, and `kind` is gauge or counter. Each series is a
    pair of its labels and its value."""

    name: str
    kind: str
    help: str
    series: tuple[tuple[tuple[tuple[str, str], ...], float], ...]


def as_text(found: Iterable[Family | Metric]) -> bytes:
    """Prometheus' text, of type CONTENT_TYPE_LATEST."""
    return metrics.as_text([_metric(family) for family in found])


def as_json(found: Iterable[Family | Metric], now: float) -> dict[str, Any]:
    """In the shape of Nomad's `/v1/metrics`; `now` in seconds since 1970."""
    return metrics.as_json(map(_metric, found), now)


def _metric(family: Family | Metric) -> Metric:
    if not isinstance(family, Family):
        return family
    if family.kind not in ("gauge", "counter"):
        raise ValueError(f"{family.name} is a {family.kind}, but a Family is a gauge or a counter")
    make = metrics.counts if family.kind == "counter" else metrics.gauges
    names = tuple(dict(family.series[0][0])) if family.series else ()
    return make(
        family.name, family.help, names, ((tuple(dict(labels).values()), value) for labels, value in family.series)
    )
