"""HTTP routes for operators, dashboards and monitoring."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from master.api.http.files import MasterFiles
from master.api.http.operator import Body, OperatorApi
from master.api.http.v0_calls import OlderCalls
from master.api.http.v0_routes import OlderEndpoints
from master.api.server import Leading
from mesos_py.http import help, log_toggle
from mesos_py.http.help import Help
from mesos_py.http.log_file import OwnLog
from mesos_py.http.log_toggle import LoggingToggle
from mesos_py.http.server import Routes


def add_operators(
    routes: Routes,
    leading: Leading,
    body: Body,
    flags: Mapping[str, str],
    render: Callable[[], bytes] | None = None,
    log: OwnLog | None = None,
) -> None:
    """Register the operator routes.

    `body` reads a request body, `render` produces the Prometheus page at /metrics, and `log` is the
    master's log file (stderr by default).
    """
    older = OlderEndpoints(leading, flags, render)
    older.add_to(routes)
    OlderCalls(leading, body).add_to(routes)
    files = MasterFiles(log)
    files.add_to(routes)
    routes.add("/api/v1", OperatorApi(leading, body, older.numbers, files).answer)
    routes.add(log_toggle.PATH, LoggingToggle().answer)
    routes.add(help.PATH, Help(routes).answer)
