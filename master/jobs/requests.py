"""Queue API requests for the job scheduler, with per-caller limits and round-robin order."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable
from typing import Final

from mesos_py.errors import MesosPyError, TooLarge, Unavailable
from mesos_py.model.job_requests import AFTER, MAX_BODY_BYTES, error_response
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1.jobs_pb2 import Input, Output, Request, Response

# The maximum open requests and long polls per principal. All anonymous callers share one limit, and
# so do all job tokens of one owner.
MAX_REQUESTS: Final = 64
MAX_POLLS: Final = 1024
# The maximum combined size of a request's method, path and query.
MAX_HEAD_BYTES: Final = 4096
_CALLERS_PER_ROUND: Final = 16
_EVENTS: Final = "/v2/events"


class Requests:
    """The unanswered jobs API requests. `wake` is called when there are requests to send."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._ids = itertools.count(1)
        self._replies: dict[int, asyncio.Future[Response]] = {}
        # The number of open requests by caller. Long polls have their own count, so that they
        # cannot crowd out requests that change jobs.
        self._open: Counter[object] = Counter()
        self._unsent: dict[object, dict[int, Input.Forwarded]] = {}
        self._sent: set[int] = set()
        self._cancelled: list[int] = []

    async def submit(self, caller: Caller, request: Request) -> Response:
        """Queue a request and wait for its response. Raises TooLarge or Unavailable."""
        _check_size(request)
        # Count an event stream's first request as a long poll too. After a failover, all streams
        # reconnect at once, and could exceed the lower limit for ordinary requests.
        is_poll = (AFTER in request.query or request.path == _EVENTS) and not request.body
        key = (caller is UNRESTRICTED, caller.principal, caller.login.scope is None, is_poll)
        limit, what = (MAX_POLLS, "long polls") if is_poll else (MAX_REQUESTS, "requests")
        if self._open[key] >= limit:
            raise Unavailable(f"{caller} already has {limit} {what} open; try again")
        number = next(self._ids)
        self._unsent.setdefault(key, {})[number] = Input.Forwarded(
            id=number,
            request=request,
            principal=caller.principal,
            login_method=caller.login.method,
            scope=caller.login.scope,
            peer=caller.peer,
            unrestricted=caller is UNRESTRICTED,
        )
        self._replies[number] = asyncio.get_running_loop().create_future()
        self._open[key] += 1
        self._wake()
        try:
            return await self._replies[number]
        finally:
            del self._replies[number]
            self._open[key] -= 1
            self._unsent.get(key, {}).pop(number, None)
            if number in self._sent:
                self._sent.remove(number)
                self._cancelled.append(number)

    def fill(self, message: Input) -> None:
        """Add the next requests to a message for the job scheduler, taking callers round-robin."""
        message.cancelled.extend(self._cancelled)
        self._cancelled.clear()
        for key in list(itertools.islice(self._unsent, _CALLERS_PER_ROUND)):
            if queue := self._unsent.pop(key):
                for number in _next_ids(queue):
                    message.requests.append(queue.pop(number))
                    self._sent.add(number)
            if queue:
                self._unsent[key] = queue
            # Send at most one request with a large reply per message, because decoding several
            # large replies at once would stall the event loop.
            if message.requests and _may_have_large_reply(message.requests[-1].request):
                break
        if self._unsent:
            self._wake()

    def answer(self, reply: Output.Reply) -> None:
        """Complete the requests that still wait for this reply."""
        for number in reply.ids:
            self._sent.discard(number)
            if (future := self._replies.get(number)) is not None and not future.done():
                future.set_result(reply.response)

    def fail_all(self, error: MesosPyError) -> None:
        """Answer every open request with `error`."""
        self._unsent.clear()
        self.answer(Output.Reply(ids=list(self._replies), response=error_response(error)))


def _next_ids(queue: dict[int, Input.Forwarded]) -> list[int]:
    """Return the IDs of the queued requests that the next reply will answer.

    This is the first request and, if it is a long poll for events, all identical requests.
    """
    first = next(iter(queue.values()))
    request = first.request
    if request.path != _EVENTS or AFTER not in request.query:
        return [first.id]
    return [number for number, each in queue.items() if each.request == request]


def _may_have_large_reply(request: Request) -> bool:
    path = request.path
    return request.method == "GET" and path.startswith("/v2/") and path != _EVENTS


def _check_size(request: Request) -> None:
    body = len(request.body)
    for field, size, limit in (
        ("body", body, MAX_BODY_BYTES),
        ("path and query", request.ByteSize() - body, MAX_HEAD_BYTES),
    ):
        if size > limit:
            raise TooLarge(f"{field}: {size} bytes; the limit is {limit}", limit=limit)
