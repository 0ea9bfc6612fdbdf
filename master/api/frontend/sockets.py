"""A front end's TCP transport, which can read many sockets in one wake-up.

asyncio wakes up for each message, and allocates a callback and a 256 KB buffer to read it. Here the
sockets are in an epoll set of their own, and the event loop watches only that set.
"""

from __future__ import annotations

import asyncio
import os
import select
import socket
from collections.abc import Callable
from typing import Any, Final, cast

from mesos_py.telemetry import logs

log = logs.get("master.front")

# Stay below malloc's mmap threshold. A larger buffer would map new pages for every read.
_READ_BYTES: Final = 64 * 1024
_MAX_EVENTS: Final = 4096
_IN: Final = 1
_OUT: Final = 4


class Poller:
    """A set of sockets that is polled at most once per `pause_s`."""

    def __init__(self) -> None:
        self.pause_s = 0.0
        self.epoll = select.epoll()
        self.transports: dict[int, SocketTransport] = {}
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._watching = False

    def start(self) -> None:
        """Start watching the sockets, and poll as soon as one is ready."""
        if not self._watching:
            self._watching = True
            self._loop.add_reader(self.epoll.fileno(), self._poll)

    def stop(self) -> None:
        """Stop polling the sockets until `start` is called."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._watching:
            self._watching = False
            self._loop.remove_reader(self.epoll.fileno())

    def _poll(self) -> None:
        self._timer = None
        ready = self.epoll.poll(0, _MAX_EVENTS)
        has_more = len(ready) == _MAX_EVENTS
        for descriptor, events in ready:
            if self.transports[descriptor].handle(events):
                has_more = True
        if self.pause_s and ready and not has_more:
            self.stop()
            self._timer = self._loop.call_later(self.pause_s, self._poll)
        else:
            self.start()


class SocketTransport:
    """The part of `asyncio.Transport` that `Connection` and `TlsLayer` use."""

    __slots__ = (
        "_aborted",
        "_closing",
        "_descriptor",
        "_events",
        "_high_bytes",
        "_on_closed",
        "_peer",
        "_poller",
        "_protocol",
        "_reading",
        "_unsent",
        "_writing_paused",
    )

    def __init__(self, descriptor: int, poller: Poller, on_closed: Callable[[], None]) -> None:
        """Take ownership of a connected socket.

        If the client has already disconnected, close the socket and raise OSError.
        """
        with socket.socket(fileno=descriptor) as connected:
            connected.setblocking(False)
            self._peer: object = connected.getpeername()
            self._descriptor = connected.detach()
        self._poller = poller
        self._on_closed = on_closed
        self._protocol: asyncio.Protocol | None = None
        self._unsent: bytearray | None = None
        self._high_bytes = _READ_BYTES
        # The epoll event mask with which the socket is registered.
        self._events = 0
        self._reading = True
        self._closing = self._aborted = self._writing_paused = False

    def start(self, protocol: asyncio.Protocol) -> None:
        """Connect the socket to its protocol and begin reading."""
        self._protocol = protocol
        self._poller.transports[self._descriptor] = self
        self._update_events()
        protocol.connection_made(cast(Any, self))

    def move_to(self, poller: Poller) -> None:
        """Let another poller serve this socket. Must not be called during a poll."""
        if poller is not self._poller and not self._aborted:
            self._register(0)
            poller.transports[self._descriptor] = self._poller.transports.pop(self._descriptor)
            self._poller = poller
            self._update_events()

    def handle(self, events: int) -> bool:
        """Handle the socket's epoll events.

        Returns true during a bulk transfer, so that the poller skips its pause before the next
        poll.
        """
        protocol, has_more = self._protocol, False
        if protocol is None:
            return False
        try:
            if self._unsent is not None and events != _IN:
                has_more = True
                self._write_unsent(self._unsent, protocol)
            if self._reading and events != _OUT:
                data = os.read(self._descriptor, _READ_BYTES)
                if data:
                    protocol.data_received(data)
                    return has_more or len(data) == _READ_BYTES
                self.close()
        except BlockingIOError:
            pass
        except OSError:
            self.abort()
        except Exception:
            log.exception("connection failed", peer=self._peer)
            self.abort()
        return has_more

    def write(self, data: bytes) -> None:
        if self._aborted:
            return
        if self._unsent is None:
            try:
                sent = os.write(self._descriptor, data)
            except BlockingIOError:
                sent = 0
            except OSError:
                self.abort()
                return
            if sent == len(data):
                return
            self._unsent = bytearray(data[sent:])
            self._update_events()
        else:
            self._unsent.extend(data)
        is_full = len(self._unsent) > self._high_bytes
        if is_full and not self._writing_paused and self._protocol is not None:
            self._writing_paused = True
            self._protocol.pause_writing()

    def _write_unsent(self, unsent: bytearray, protocol: asyncio.Protocol) -> None:
        del unsent[: os.write(self._descriptor, unsent)]
        if not unsent:
            self._unsent = None
            self._update_events()
            if self._closing:
                self.abort()
        if self._writing_paused and len(unsent) <= self._high_bytes // 4:
            self._writing_paused = False
            protocol.resume_writing()

    def close(self) -> None:
        """Close the socket once the buffered output has been written."""
        self._closing = True
        self.pause_reading()
        if self._unsent is None:
            self.abort()

    def abort(self) -> None:
        if not self._aborted:
            self._closing = self._aborted = True
            self._unsent = None
            self.pause_reading()
            asyncio.get_running_loop().call_soon(self._release)

    def _release(self) -> None:
        protocol, self._protocol = self._protocol, None
        del self._poller.transports[self._descriptor]
        os.close(self._descriptor)
        self._on_closed()
        if protocol is not None:
            protocol.connection_lost(None)

    def is_closing(self) -> bool:
        return self._closing

    def is_reading(self) -> bool:
        return self._reading

    def pause_reading(self) -> None:
        self._reading = False
        self._update_events()

    def resume_reading(self) -> None:
        self._reading = not self._closing
        self._update_events()

    def set_write_buffer_limits(self, high: int, low: int | None = None) -> None:
        self._high_bytes = high

    def get_extra_info(self, name: str, default: object = None) -> object:
        return self._peer if name == "peername" else default

    def _update_events(self) -> None:
        self._register((_IN if self._reading else 0) | (0 if self._unsent is None else _OUT))

    def _register(self, events: int) -> None:
        if events == self._events:
            return
        if not events:
            # Unregister instead of setting an empty mask. Even with an empty mask, epoll would
            # report a reset connection in every poll.
            self._poller.epoll.unregister(self._descriptor)
        elif self._events:
            self._poller.epoll.modify(self._descriptor, events)
        else:
            self._poller.epoll.register(self._descriptor, events)
        self._events = events
