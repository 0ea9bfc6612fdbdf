"""HTTP routes for operators, dashboards and monitoring."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from master.api.http.files import MasterFiles
from master.api.http.metrics import add_discovery_route
from master.api.http.operator import BodyReader, OperatorApi
from master.api.http.v0_calls import V0Calls
from master.api.http.v0_routes import V0Endpoints
from master.api.server import LeaderState
from mesos_py.http import access, help, log_toggle
from mesos_py.http.help import Help
from mesos_py.http.log_file import OwnLog
from mesos_py.http.log_toggle import LoggingToggle
from mesos_py.http.server import Routes
from mesos_py.security.caller import Caller


def add_operator_routes(
    routes: Routes,
    leader_state: LeaderState,
    body: BodyReader,
    flags: Mapping[str, str],
    render: Callable[[Caller], Awaitable[bytes]] | None = None,
    log: OwnLog | None = None,
) -> None:
    """Register the operator routes.

    `body` reads a request body, `render` produces the Prometheus page at /metrics, and `log` is the
    master's log file (stderr by default).
    """
    v0 = V0Endpoints(leader_state, flags, render)
    v0.add_to(routes)
    add_discovery_route(routes, leader_state)
    V0Calls(leader_state, body).add_to(routes)
    files = MasterFiles(log)
    files.add_to(routes)
    routes.add(
        "/api/v1",
        OperatorApi(leader_state, body, v0.metric_values, files).answer,
        access=access.OPERATOR,
    )
    routes.add(log_toggle.PATH, LoggingToggle().answer, access=log_toggle.ACCESS)
    routes.add(help.PATH, Help(routes).answer, access=access.READ)
