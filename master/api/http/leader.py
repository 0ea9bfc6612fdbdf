"""Redirect HTTP clients to the leading master."""

from __future__ import annotations

from aiohttp import web

from master.api.operator.service import OperatorService
from master.api.server import LeaderState
from master.api.stream_handler import Streams
from master.jobs.host import JobHost
from mesos_py.base.address import Address
from mesos_py.http.error_responses import HttpRefusal


def redirect(leader: Address, path: str) -> HttpRefusal:
    """Build a 307 redirect to the leader. As in Mesos, the URL has no scheme."""
    where = f"//{leader}{path}"
    return HttpRefusal(
        307, f"this master is not the leader; the leader is {leader}", {"Location": where}
    )


def require_leading(leader_state: LeaderState, request: web.Request) -> Streams:
    """Return the stream handlers of the current term.

    Raises HttpRefusal: 307 if another master leads, 503 if no leader is known or ready.
    """
    if leader_state.streams is not None:
        return leader_state.streams
    raise not_leading(leader_state, request)


def require_operator(leader_state: LeaderState, request: web.Request) -> OperatorService:
    """Return the current term's operator service. Raises like `require_leading`."""
    if leader_state.operator is not None:
        return leader_state.operator
    raise not_leading(leader_state, request)


def require_jobs(leader_state: LeaderState, request: web.Request) -> JobHost:
    """Return the current term's job scheduler. Raises like `require_leading`."""
    if leader_state.jobs is not None:
        return leader_state.jobs
    raise not_leading(leader_state, request)


def not_leading(leader_state: LeaderState, request: web.Request) -> HttpRefusal:
    """Build the redirect to the leader, or a 503 if no leader is known or ready."""
    leader = leader_state.other_leader_http()
    if leader is not None:
        return redirect(leader, str(request.rel_url.raw_path_qs))
    if leader_state.detected is None:
        return HttpRefusal(503, "No leader elected")
    return HttpRefusal(503, "this master is not ready to lead yet")
