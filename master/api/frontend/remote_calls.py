"""Proxies in the scheduling process for the connections and gRPC calls of a front end."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from master.api.frontend import channel
from master.api.frontend.channel import Channel
from master.api.http2.frames import PREFIX_BYTES
from master.api.http2.stream import Receiver
from mesos_py.transport import rpc

# The flow control window. A call stops sending while the front end has this many bytes of its
# responses still to write.
WINDOW_BYTES: Final = 256 * 1024


@dataclass(slots=True, eq=False)
class RemoteConnection:
    """A client's address and verified certificate."""

    peer: str
    certificate: bytes | None


class RemoteStream:
    """A `CallStream` whose HTTP/2 stream is in a front end."""

    def __init__(self, front_end: Channel, number: int, connection: RemoteConnection) -> None:
        self._front_end = front_end
        self.number = number
        self.connection = connection
        self.max_message_bytes = rpc.MAX_MESSAGE_BYTES
        self.answered = self.done = False
        self._receiver: Receiver | None = None
        self._begun = False
        self._unwritten_bytes = 0

    def begin(self, receiver: Receiver) -> None:
        """Accept the call, so that the front end forwards the client's request."""
        self._receiver, self._begun = receiver, True
        self._front_end.send(channel.BEGIN_CALL, self.number, self.max_message_bytes)

    # --- CallStream ------------------------------------------------------------------------------

    @property
    def ready(self) -> bool:
        return not self.done and self._unwritten_bytes < WINDOW_BYTES

    def wait(self) -> None:
        """Do nothing: `written` always calls `Receiver.writable`, without being asked to."""

    def send(self, message: bytes) -> None:
        self._unwritten_bytes += len(message) + PREFIX_BYTES
        self._front_end.send(channel.RESPONSE, self.number, message)

    def finish(self, trailer: bytes) -> None:
        if not self._begun:
            self._front_end.send(channel.REFUSE, self.number, trailer, self.answered)
        elif self._receiver is not None:
            self._receiver = None
            self._front_end.send(channel.FINISH_CALL, self.number, trailer, self.answered)

    def reset(self) -> None:
        self._receiver = None
        self._front_end.send(channel.FINISH_CALL, self.number, None, self.answered)

    # --- Records from the front end --------------------------------------------------------------

    def request(self, message: bytes | None) -> None:
        """Deliver a request to the receiver. None means that the client has half-closed."""
        if self._receiver is None:
            return
        if message is None:
            self._receiver.half_closed()
        else:
            self._receiver.received(message)

    def written(self, size: int) -> None:
        """Reopen the flow control window by the `size` bytes that the front end has written."""
        self._unwritten_bytes -= size
        if self._receiver is not None:
            self._receiver.writable()

    def closed(self) -> None:
        """Cancel the call unless it has finished."""
        receiver, self._receiver, self.done = self._receiver, None, True
        if receiver is not None:
            receiver.gone()
