"""gRPC message framing and flow control for one HTTP/2 stream."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from master.api.http2 import frames, status
from master.api.http2.compression import MessageRejected, decompress
from master.api.http2.frames import MESSAGE_HEAD, PREFIX_BYTES, Code, frame
from master.api.http2.limits import (
    BYTES_PER_CONTROL,
    CONTROL_PER_MESSAGE,
    POSTPONED_STREAM_BYTES,
    Budget,
)
from mesos_py.transport import rpc

# Stream-level flow-control window for incoming data.
STREAM_WINDOW: Final = 256 * 1024
# Credit at which a WINDOW_UPDATE is sent.
_UPDATE_BYTES: Final = STREAM_WINDOW // 2


class Receiver(Protocol):
    """The application callbacks for one stream."""

    def received(self, message: bytes) -> bool:
        """Handle a message. Return False to withhold window credit until `Stream.release`."""
        ...

    def half_closed(self) -> None:
        """Handle the peer closing its sending side."""
        ...

    def gone(self) -> None:
        """Handle a reset by the peer or a lost connection.

        Called at most once, and never after the receiver finished or reset the stream.
        """
        ...

    def writable(self) -> None:
        """Resume sending, because `Stream.ready` is true again."""
        ...


class StreamTransport(asyncio.Protocol):
    """The connection interface that a stream uses.

    `window` is the connection's send window; `paused` is true while its write buffer is full.

    This is a base class because compiled code accesses a `typing.Protocol`'s attributes by name.
    """

    __slots__ = ("certificate", "control_budget", "paused", "peer", "window")

    peer: str
    # The verified client certificate, if any.
    certificate: bytes | None
    window: int
    paused: bool
    control_budget: Budget

    def put(self, part: bytes) -> None:
        """Buffer bytes to be written at the end of this loop iteration."""
        raise NotImplementedError

    def put_headers(self, number: int, flags: int, block: bytes) -> None:
        """Buffer a complete header block."""
        raise NotImplementedError

    def wait(self, stream: Stream) -> None:
        """Register the stream to be woken when it can send again."""
        raise NotImplementedError

    def forget(self, stream: Stream) -> None:
        """Remove a closed stream."""
        raise NotImplementedError

    def add_pending(self, size: int) -> None:
        """Add `size`, which may be negative, to the input that awaits the scheduling process."""
        raise NotImplementedError


class Stream:
    """An HTTP/2 stream that carries one gRPC call."""

    __slots__ = (
        "_advanced_credit",
        "_credit",
        "_deadline",
        "_headers_sent",
        "_held",
        "_partial",
        "_pending_trailer",
        "_postponed",
        "_unsent",
        "answered",
        "connection",
        "done",
        "encoding",
        "max_message_bytes",
        "number",
        "on_close",
        "receiver",
        "remote_done",
        "window",
    )

    def __init__(self, connection: StreamTransport, number: int, window: int) -> None:
        self.connection = connection
        self.number = number
        # Send window, in bytes.
        self.window = window
        self.receiver: Receiver | None = None
        # The request's grpc-encoding.
        self.encoding = "identity"
        self.max_message_bytes = rpc.MAX_MESSAGE_BYTES
        # Whether the peer and the server, respectively, have closed the stream.
        self.remote_done = self.done = False
        self._partial: bytearray | None = None
        # Credit since the last WINDOW_UPDATE, and credit advanced for a partial message. The
        # advance is deducted when the message completes, to avoid counting it twice.
        self._credit = self._advanced_credit = 0
        # Bytes of the messages that the receiver has not released yet.
        self._held = 0
        # Whether a service has responded. Streams that end without that count as resets.
        self.answered = False
        self._headers_sent = False
        self._unsent: bytes | memoryview = b""
        self._deadline: asyncio.TimerHandle | None = None
        self._pending_trailer: bytes | None = None
        # The data that arrived between `postpone` and `resume`.
        self._postponed: bytearray | None = None
        self.on_close: Callable[[], None] | None = None

    @property
    def ready(self) -> bool:
        """Whether the stream can start sending another message."""
        return not (self._unsent or self.done or self.connection.paused) and self.window > 0

    def wait(self) -> None:
        """Request a call of `Receiver.writable` when the stream can send again."""
        self.connection.wait(self)

    def postpone(self) -> None:
        """Buffer incoming data undecoded. The caller must call `resume`, even after a reset."""
        self._postponed = bytearray()
        self.connection.add_pending(POSTPONED_STREAM_BYTES)

    def resume(self, receiver: Receiver | None) -> None:
        """Deliver the input buffered since `postpone`, or discard it if `receiver` is None."""
        assert self._postponed is not None
        data, self._postponed = bytes(self._postponed), None
        self.connection.add_pending(-POSTPONED_STREAM_BYTES - len(data))
        if receiver is None:
            return
        if self.done:
            receiver.gone()
            return
        self.receiver = receiver
        self._reassemble(data)
        if self.remote_done:
            self._end_input()

    def set_deadline(self, timeout_s: float) -> None:
        """End the call with DEADLINE_EXCEEDED after `timeout_s`."""
        self._deadline = asyncio.get_running_loop().call_later(timeout_s, self._expire)

    def _expire(self) -> None:
        self._refuse(status.DEADLINE_EXCEEDED, "Deadline Exceeded")
        # The status cannot overtake data that is waiting for a window.
        self.reset()

    def drop(self) -> None:
        """Close the stream because the peer reset it or the connection was lost."""
        receiver = self.receiver
        self._close()
        if receiver is not None:
            receiver.gone()

    def _close(self) -> None:
        self.done, self.receiver, self._partial, self._unsent = True, None, None, b""
        if self._deadline is not None:
            self._deadline.cancel()
        self.connection.forget(self)
        if self.on_close is not None:
            self.on_close()

    # --- Sending ---------------------------------------------------------------------------------

    def send(self, message: bytes) -> None:
        """Send a message, buffering what exceeds the windows. Call only while `ready`."""
        connection, size = self.connection, len(message) + PREFIX_BYTES
        if not self._headers_sent:
            self._respond()
        connection.control_budget.tokens += CONTROL_PER_MESSAGE
        if size <= frames.FRAME_BYTES and size <= self.window and size <= connection.window:
            self.window -= size
            connection.window -= size
            head = MESSAGE_HEAD.pack(size << 8, 0, self.number, 0, len(message))
            connection.put(head + message)
            return
        # A view, so that a peer with a tiny window cannot make us copy the rest for each frame.
        self._unsent = memoryview(b"\x00" + len(message).to_bytes(4, "big") + message)
        self.send_buffered()

    def send_buffered(self) -> None:
        """Send buffered data as far as the flow-control windows allow."""
        connection, unsent, at = self.connection, self._unsent, 0
        while at < len(unsent) and not connection.paused:
            capacity = min(self.window, connection.window, frames.FRAME_BYTES)
            if capacity <= 0:
                break
            part = bytes(unsent[at : at + capacity])
            at += len(part)
            self.window -= len(part)
            connection.window -= len(part)
            connection.put(frame(frames.DATA, 0, self.number, part))
        connection.control_budget.tokens += at // BYTES_PER_CONTROL
        self._unsent = unsent[at:] or b""
        if self._unsent:
            connection.wait(self)
        elif self._pending_trailer is not None:
            self._end(self._pending_trailer)

    def opened(self) -> None:
        """Resume sending after a window update or once the socket has drained."""
        if self._unsent:
            self.send_buffered()
        if self.receiver is None:
            return
        if self.ready:
            self.receiver.writable()
        else:
            self.connection.wait(self)

    def finish(self, trailer: bytes) -> None:
        """Finish the call with a status once buffered data has been sent."""
        if self.done or self._pending_trailer is not None:
            return
        self.receiver = None
        if self._unsent:
            self._pending_trailer = trailer
        else:
            self._end(trailer)

    def reject(self, block: bytes) -> None:
        """End a request that is not a gRPC call with the given response headers."""
        self._headers_sent = True
        self._end(block)

    def reset(self, code: Code = Code.CANCEL) -> None:
        """Abort the call with RST_STREAM, without a gRPC status."""
        if not self.done:
            self._send_reset(code)
            self._close()

    def _send_reset(self, code: Code) -> None:
        self.connection.put(frame(frames.RST_STREAM, 0, self.number, code.to_bytes(4, "big")))

    def _respond(self) -> None:
        self._headers_sent = self.answered = True
        self.connection.put_headers(self.number, 0, frames.RESPONSE_HEADERS)

    def _end(self, trailer: bytes) -> None:
        block = trailer if self._headers_sent else frames.RESPONSE_HEADERS + trailer
        self.connection.put_headers(self.number, frames.END_STREAM, block)
        if not self.remote_done:
            # Tell the peer to stop sending as well.
            self._send_reset(Code.NO_ERROR)
        self._close()

    # --- Receiving -------------------------------------------------------------------------------

    def release(self, message: bytes) -> None:
        """Return the credit for a message for which `Receiver.received` returned False."""
        self._held -= len(message) + PREFIX_BYTES
        self.grant(len(message) + PREFIX_BYTES)

    def grant(self, size: int) -> None:
        """Return `size` bytes of flow-control credit to the peer."""
        self._credit += size
        if self._credit >= _UPDATE_BYTES and not (self.done or self.remote_done):
            opened = self._credit.to_bytes(4, "big")
            self._credit = 0
            self.connection.put(frame(frames.WINDOW_UPDATE, 0, self.number, opened))

    def half_close(self) -> None:
        """Handle END_STREAM from the peer."""
        if not self.remote_done:
            self.remote_done = True
            self._end_input()

    def _end_input(self) -> None:
        if self._partial:
            self._refuse(status.INTERNAL, "the stream ended in the middle of a message")
        elif self.receiver is not None:
            self.receiver.half_closed()

    def take(self, payload: bytes) -> None:
        """Consume a DATA payload and deliver the messages that it completes."""
        receiver, size = self.receiver, len(payload)
        if receiver is None:
            if self._postponed is not None:
                self._postponed.extend(payload)
                self.connection.add_pending(size)
                return
            # The call is finishing; discard further input.
            self._partial = None
            self.grant(size)
        elif (
            self._partial is not None
            or int.from_bytes(payload[:PREFIX_BYTES]) != size - PREFIX_BYTES
        ):
            self._reassemble(payload)
        # Fast path: the payload is exactly one uncompressed message.
        elif receiver.received(payload[PREFIX_BYTES:]):
            self._credit += size
            if self._credit >= _UPDATE_BYTES:
                self.grant(0)
        else:
            self._hold(size)

    def _reassemble(self, payload: bytes) -> None:
        part = self._partial
        if part is None:
            part = self._partial = bytearray()
        part += payload
        while len(part) >= PREFIX_BYTES and self.receiver is not None:
            flag, size = part[0], int.from_bytes(part[1:PREFIX_BYTES], "big")
            if size > self.max_message_bytes:
                text = f"message of {size} bytes exceeds the limit of {self.max_message_bytes}"
                self._refuse(status.RESOURCE_EXHAUSTED, text)
                return
            end = PREFIX_BYTES + size
            if len(part) < end:
                # Advance credit, or a message larger than the window could never complete.
                self.grant(len(part) - self._advanced_credit)
                self._advanced_credit = len(part)
                return
            message = bytes(part[PREFIX_BYTES:end])
            del part[:end]
            self._credit -= self._advanced_credit
            self._advanced_credit = 0
            if flag:
                self._deliver_compressed(flag, message)
            else:
                self._deliver(message)
        if not part:
            self._partial = None

    def _deliver_compressed(self, flag: int, body: bytes) -> None:
        # Flow control counts compressed bytes, so it does not bound what a receiver holds back.
        if self._credit < -rpc.MAX_MESSAGE_BYTES:
            self._refuse(status.RESOURCE_EXHAUSTED, "too much decompressed data is waiting")
            return
        try:
            message = decompress(self.encoding, flag, body, self.max_message_bytes)
        except MessageRejected as error:
            self._refuse(error.code, str(error))
            return
        # Credit is granted for the decompressed size, but the peer used only the size on the wire.
        self._credit -= len(message) - len(body)
        self._deliver(message)

    def _deliver(self, message: bytes) -> None:
        receiver = self.receiver
        if receiver is None or receiver.received(message):
            self.grant(len(message) + PREFIX_BYTES)
        else:
            self._hold(len(message) + PREFIX_BYTES)

    def _hold(self, size: int) -> None:
        self._held += size
        # A peer that respects its window cannot exceed this, even with compression.
        if self._held > 2 * (rpc.MAX_MESSAGE_BYTES + STREAM_WINDOW):
            self._refuse(status.RESOURCE_EXHAUSTED, "the flow-control window was exceeded")

    def _refuse(self, code: int, details: str) -> None:
        receiver = self.receiver
        self.finish(frames.trailer(code, details))
        if receiver is not None:
            receiver.gone()
