"""Relay a single-request gRPC call between a front end's client and the scheduling process."""

from __future__ import annotations

from collections import deque

from master.api.frontend import channel
from master.api.frontend.channel import Channel
from master.api.http2.frames import PREFIX_BYTES
from master.api.http2.stream import Stream


class ChildCall:
    """The front end's side of one gRPC call. `remote_calls.RemoteStream` is the master's side."""

    def __init__(self, number: int, stream: Stream, master: Channel) -> None:
        self._number = number
        self._stream = stream
        self._master = master
        self._requests = 0
        self._responses: deque[bytes] = deque()
        self._trailer: bytes | None = None

    def received(self, message: bytes) -> bool:
        self._requests += 1
        # Forward at most two requests. The call allows only one, so the second already makes it
        # fail.
        if self._requests <= 2:
            self._master.send(channel.REQUEST, self._number, message)
        return True

    def half_closed(self) -> None:
        self._master.send(channel.REQUEST, self._number, None)

    def gone(self) -> None:
        self._responses.clear()

    def respond(self, message: bytes) -> None:
        """Send a response as soon as flow control allows."""
        self._responses.append(message)
        self.writable()

    def finish(self, trailer: bytes | None, answered: bool) -> None:
        """End the call after its responses, or reset it at once if `trailer` is None."""
        self._stream.answered |= answered
        if trailer is None:
            self._stream.reset()
        else:
            self._trailer = trailer
            self.writable()

    def writable(self) -> None:
        stream = self._stream
        while self._responses:
            if not stream.ready:
                stream.wait()
                return
            message = self._responses.popleft()
            stream.send(message)
            self._master.send(channel.WRITTEN, self._number, len(message) + PREFIX_BYTES)
        if self._trailer is not None:
            stream.finish(self._trailer)
