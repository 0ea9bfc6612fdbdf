"""Redirect HTTP clients to the leading master."""

from __future__ import annotations

from aiohttp import web

from master.api.operator.service import OperatorService
from master.api.server import Leading
from master.api.stream_handler import Streams
from mesos_py.base.address import Address
from mesos_py.http.error_responses import HttpRefusal


def redirect(leader: Address, path: str) -> HttpRefusal:
    """Build a 307 redirect to the leader. As in Mesos, the URL has no scheme."""
    where = f"//{leader}{path}"
    return HttpRefusal(
        307, f"this master is not the leader; the leader is {leader}", {"Location": where}
    )


def require_leading(leading: Leading, request: web.Request) -> Streams:
    """Return the stream handlers of the current term.

    Raises HttpRefusal: 307 if another master leads, 503 if no leader is known or ready.
    """
    if leading.streams is not None:
        return leading.streams
    raise _not_leading(leading, request)


def require_operator(leading: Leading, request: web.Request) -> OperatorService:
    """Return the current term's operator service. Raises like `require_leading`."""
    if leading.operator is not None:
        return leading.operator
    raise _not_leading(leading, request)


def _not_leading(leading: Leading, request: web.Request) -> HttpRefusal:
    leader = leading.http_of_other()
    if leader is not None:
        return redirect(leader, str(request.rel_url.raw_path_qs))
    if leading.detected is None:
        return HttpRefusal(503, "No leader elected")
    return HttpRefusal(503, "this master is not ready to lead yet")
