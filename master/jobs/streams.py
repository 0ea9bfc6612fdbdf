"""The scheduler streams that the job scheduler opens on behalf of the jobs' owners."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from master.api.runtime.batch_encoding import MAX_BATCH_BYTES, MAX_BATCH_ITEMS
from master.api.runtime.link import Link
from master.api.stream_handler import StreamHandler
from mesos_py.security.caller import JOB_LOGIN, Caller, Login, Policy
from mesos_py.v1.jobs_pb2 import Input

_PEER = "job scheduler"


class OwnerStreams:
    """The scheduler API streams that one job scheduler process has opened to the master.

    `wake` is called when there are events for `fill` to send.
    """

    def __init__(self, handler: StreamHandler, policy: Policy, wake: Callable[[], None]) -> None:
        self._handler = handler
        self._policy = policy
        self._wake = wake
        self._links: dict[int, Link] = {}
        # The streams that have queued events or have closed, oldest first.
        self._ready: dict[int, None] = {}

    def open(self, stream: int, principal: str | None) -> None:
        """Open a scheduler stream as `principal`.

        Only the job scheduler is trusted to name a principal without presenting credentials.
        """
        self.close(stream)
        notify = partial(self._notify, stream)
        link = self._links[stream] = self._handler.links.open(_PEER, notify)
        link.queue.on_some = notify
        self._handler.attach(link, Caller(self._policy, Login(principal, JOB_LOGIN), _PEER))

    def call(self, stream: int, calls: bytes) -> None:
        """Handle a batch of scheduler calls. The caller must have just checked the leader lease."""
        link = self._links.get(stream)
        if link is not None and link.queue.closed is None:
            self._handler.handle_message(link, calls)

    def close(self, stream: int) -> None:
        """Disconnect a stream, if it is open."""
        self._ready.pop(stream, None)
        if (link := self._links.pop(stream, None)) is not None:
            self._handler.disconnect(link, self._handler.shell.rearm_soon)

    def close_all(self) -> None:
        for stream in list(self._links):
            self.close(stream)

    def fill(self, message: Input) -> None:
        """Add a bounded batch of events, and the closed streams, to the job scheduler's input."""
        items, size = MAX_BATCH_ITEMS, MAX_BATCH_BYTES
        while self._ready and items > 0 and size > 0:
            stream = next(iter(self._ready))
            del self._ready[stream]
            queue = self._links[stream].queue
            events = queue.take(items, size)
            entry = message.streams.add(id=stream, events=b"".join(events))
            items, size = items - len(events), size - sum(map(len, events))
            if len(queue):
                self._ready[stream] = None
            elif queue.closed is not None:
                entry.closed = queue.closed
                self.close(stream)
        if self._ready:
            self._wake()

    def _notify(self, stream: int) -> None:
        if stream in self._links:
            self._ready[stream] = None
            self._wake()
