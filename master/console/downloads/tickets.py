"""Downloads that the browser streams to disk.

A download link cannot send an Authorization header. The page therefore first makes an authenticated
request for a single-use ticket, which goes into the link's URL.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import AsyncGenerator, Callable
from typing import Final, NamedTuple

from aiohttp import web

from master.api.operator.service import OperatorService
from master.console import assets
from mesos_py.errors import MesosPyError, NotFound
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.model.task_output import describe_gap
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard
from mesos_py.v1.agent_pb2 import ReadLogRequest

TICKET_S: Final = 30.0
MAX_TICKETS_PER_PRINCIPAL: Final = 32
# These headers make browsers save the file instead of rendering it.
_HEADERS: Final = {
    **assets.HEADERS,
    "Cache-Control": "no-store",
    "Content-Type": "application/octet-stream",
    "Content-Disposition": "attachment",
}


# Yields the bytes of a download, which it reads as the caller.
type Content = Callable[[OperatorService, Caller], AsyncGenerator[bytes]]


async def read_file(
    file: ReadLogRequest, operator: OperatorService, caller: Caller
) -> AsyncGenerator[bytes]:
    """Yield one sandbox file. Raises NotFound if log rotation leaves a gap in it."""
    expected: int | None = None
    async for chunk in operator.sandboxes.read_log(file, caller):
        if expected is not None and chunk.offset != expected:
            raise NotFound("log", file.path, describe_gap(expected, chunk.offset))
        expected = chunk.offset + len(chunk.data)
        yield chunk.data


class Ticket(NamedTuple):
    """A single-use permission to download some content as `caller`."""

    content: Content
    caller: Caller
    expires_s: float


class Downloads:
    """The download tickets that this master has issued and that have not been redeemed."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard
        self._tickets: dict[str, Ticket] = {}

    def issue(self, content: Content, caller: Caller, now_s: float) -> str:
        """Issue a download ticket and return its key. At the limit, drop the caller's oldest."""
        tickets = self._tickets = {k: t for k, t in self._tickets.items() if now_s < t.expires_s}
        own = [key for key, each in tickets.items() if each.caller.principal == caller.principal]
        if len(own) >= MAX_TICKETS_PER_PRINCIPAL:
            del tickets[own[0]]
        tickets[key := secrets.token_urlsafe()] = Ticket(content, caller, now_s + TICKET_S)
        return key

    def redeem(self, key: str, now_s: float) -> Ticket:
        """Consume a download ticket. Raises HttpRefusal if it or its credentials are invalid."""
        ticket = self._tickets.pop(key, None)
        if ticket is None or now_s >= ticket.expires_s or not self._guard.is_valid(ticket.caller):
            raise HttpRefusal(404, "ticket: is unknown, used or expired; start the download again")
        return ticket

    async def stream(self, request: web.Request, operator: OperatorService) -> web.StreamResponse:
        """Send the content of the request's ticket, and abort if its holder loses access."""
        content, caller, _ = self.redeem(
            request.query.get("ticket", ""), operator.now().monotonic_s
        )

        def abort(_: object) -> None:
            # Ending the response normally would pass a partial file off as complete.
            if request.transport is not None:
                request.transport.abort()

        response = web.StreamResponse(headers=_HEADERS)
        untrack = self._guard.track(caller, abort, caller.recheck)
        try:
            async with contextlib.aclosing(content(operator, caller)) as parts:
                async for data in parts:
                    await response.prepare(request)
                    await response.write(data)
        except MesosPyError as error:
            if not response.prepared:
                raise
            abort(error)
        finally:
            untrack()
        return response
