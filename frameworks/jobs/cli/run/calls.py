"""The calls that an attached run makes to the job scheduler, from an event loop."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, Final

from frameworks.jobs.client import JobClient
from frameworks.jobs.protocol import Json
from mesos_py.errors import NotLeader, Unavailable

_RETRY_S: Final = 0.5


class Caller:
    """A connection of its own for one kind of call about one submission. Call `close` at the end.

    `JobClient` blocks, so its calls run in a thread. That is a daemon thread, because the process
    must be able to exit in the middle of a long poll.
    """

    def __init__(self, master: str | None, number: int) -> None:
        self._master, self._number = master, number
        self._requests: SimpleQueue[tuple[Callable[[JobClient], Any], Future[Any]] | None]
        self._requests = SimpleQueue()
        self._thread = threading.Thread(target=self._serve, name="jobs-api", daemon=True)

    def close(self) -> None:
        self._requests.put(None)

    async def call[T](
        self, function: Callable[[JobClient], T], on_outage: Callable[[str], None] = lambda _: None
    ) -> T:
        """Repeat a call until a master answers it, for any length of time. Raises MesosPyError."""
        if self._thread.ident is None:
            self._thread.start()
        has_failed = False
        while True:
            result: Future[T] = Future()
            self._requests.put((function, result))
            try:
                return await asyncio.wrap_future(result)
            except (Unavailable, NotLeader) as error:
                if not has_failed:
                    on_outage(error.message)
                has_failed = True
            await asyncio.sleep(_RETRY_S)

    async def tasks(
        self, query: Mapping[str, str], on_outage: Callable[[str], None] = lambda _: None
    ) -> Json:
        """Return the submission's tasks. See `call`."""
        whole = {"number": str(self._number), **query}
        return await self.call(
            lambda client: dict(client.request("GET", "/submissions/tasks", whole)), on_outage
        )

    async def act(self, action: str, **body: object) -> None:
        """Apply an action, such as "cancel", to the submission. See `call`."""
        path = f"/submissions/{self._number}:{action}"
        await self.call(lambda client: client.request("POST", path, body=body))

    def _serve(self) -> None:
        with contextlib.ExitStack() as stack:
            client = None
            while (request := self._requests.get()) is not None:
                function, result = request
                if not result.set_running_or_notify_cancel():
                    continue
                try:
                    client = client or stack.enter_context(
                        JobClient(self._master or None, election_timeout_s=0.0)
                    )
                    result.set_result(function(client))
                except Exception as error:
                    result.set_exception(error)
