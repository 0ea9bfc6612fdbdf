"""Batch all socket writes at the end of each event loop iteration."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

from mesos_py.telemetry import logs

log = logs.get("master.front")


class BufferedConnection(Protocol):
    """A connection with buffered output."""

    def flush(self) -> None:
        """Write the buffered output to the socket."""
        ...

    def abort(self) -> None:
        """Drop the connection after a failure."""
        ...


class BufferedStream(Protocol):
    def flush(self) -> None:
        """Send queued messages as far as flow control allows."""
        ...

    def cut(self) -> None:
        """Reset the stream after a failure."""
        ...


class Flusher:
    """A scheduler that flushes pending streams, then connections, once per loop iteration."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._streams: list[BufferedStream] = []
        self._connections: list[BufferedConnection] = []
        self._scheduled = False

    def add(self, adapter: BufferedStream) -> None:
        self._streams.append(adapter)
        self._schedule()

    def add_connection(self, connection: BufferedConnection) -> None:
        self._connections.append(connection)
        self._schedule()

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        adapters, self._streams = self._streams, []
        for adapter in adapters:
            _flush_or_close(adapter.flush, adapter.cut)
        connections, self._connections = self._connections, []
        for connection in connections:
            _flush_or_close(connection.flush, connection.abort)
        self._scheduled = False
        if self._streams or self._connections:
            self._schedule()


def _flush_or_close(step: Callable[[], None], end: Callable[[], None]) -> None:
    """Run one peer's flush and drop that peer if it raises.

    An escaping exception would stop all future flushes.
    """
    try:
        step()
    except Exception:
        log.exception("cannot write to a peer")
        try:
            end()
        except Exception:
            log.exception("cannot close a peer")
