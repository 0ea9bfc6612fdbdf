"""Prometheus metrics for the master's HTTP server."""

from __future__ import annotations

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from master.api.metrics.exporter import PREFIX
from mesos_py.http.server import HttpServer


def http_families(server: HttpServer) -> list[Metric]:
    """Collect the response, connection and error counts of the HTTP server."""
    answers = CounterMetricFamily(
        PREFIX + "http_answers", "HTTP responses sent", labels=("status",)
    )
    for status, count in sorted(server.answered.items()):
        answers.add_metric((str(status),), count)
    failures = "HTTP requests that failed with an internal error; see the master's log"
    crowded = "HTTP connections closed or rejected because the server was at capacity"
    unreadable = "HTTP requests with a malformed header or body"
    return [
        answers,
        GaugeMetricFamily(
            PREFIX + "http_connections", "Open HTTP connections", value=server.connections
        ),
        CounterMetricFamily(PREFIX + "http_failures", failures, value=server.failures),
        CounterMetricFamily(PREFIX + "http_crowded_out", crowded, value=server.crowded_out),
        CounterMetricFamily(PREFIX + "http_unreadable", unreadable, value=server.unreadable),
    ]
