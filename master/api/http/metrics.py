"""Prometheus service discovery, and the metrics of the master's HTTP server."""

from __future__ import annotations

from aiohttp import web
from prometheus_client.metrics_core import Metric

from master.api.http.leader import require_operator
from master.api.metrics.catalog import family, unlabelled
from master.api.metrics.discovery import agent_targets
from master.api.server import LeaderState
from mesos_py.http import access
from mesos_py.http.server import HttpServer, Routes, as_json


def add_discovery_route(routes: Routes, leader_state: LeaderState) -> None:
    """Register `/metrics/agents`, the Prometheus service discovery route.

    Without a leader the route returns an error, so that Prometheus keeps its last list of targets.
    """

    async def answer(request: web.Request) -> web.StreamResponse:
        return as_json(agent_targets(require_operator(leader_state, request).cluster))

    routes.add("/metrics/agents", answer, access=access.METRICS)


def http_families(server: HttpServer) -> list[Metric]:
    """Collect the response, connection and error counts of the HTTP server."""
    answers = [((str(status),), count) for status, count in sorted(server.answered.items())]
    values = {
        "http_connections": server.connections,
        "http_failures_total": server.failures,
        "http_crowded_out_total": server.crowded_out,
        "http_unreadable_total": server.unreadable,
    }
    return [family("http_answers_total", answers), *unlabelled(values)]
