"""Exports a server's metrics for programs that import them from here. They are made in `api/operator/metrics.py`."""

from prometheus_client.core import Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from volstore.api.operator.metrics import Figures, as_json, as_text, counter, families, gauge, gauges

__all__ = ["CONTENT_TYPE_LATEST", "Figures", "Metric", "as_json", "as_text", "counter", "families", "gauge", "gauges"]
