"""Streaming RecordIO responses fed from a queue.

Each record is sent as one HTTP chunk, because some clients expect the length prefix at the start of
a chunk.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Final

from aiohttp import web
from aiohttp.http import HttpVersion11

from mesos_py.errors import Unavailable
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox

log = logs.get("http.stream")

MAX_BATCH_RECORDS: Final = 1_000
MAX_BATCH_BYTES: Final = 1024 * 1024
# Write timeout while draining a closed queue.
MAX_STALL_S: Final = 300.0


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A record to send periodically, for streams whose source has no heartbeat."""

    # Already framed with `recordio.framed`.
    record: bytes
    interval_s: float
    at_once: bool = False


async def _always() -> bool:
    return True


def cutter(request: web.Request) -> Callable[[], None]:
    """Return a callback that aborts the request's connection, discarding unsent data."""

    def cut() -> None:
        if request.transport is not None:
            request.transport.abort()

    return cut


async def respond(
    request: web.Request,
    queue: Outbox[bytes],
    headers: Mapping[str, str],
    *,
    may_write: Callable[[], Awaitable[bool]] = _always,
    heartbeat: Heartbeat | None = None,
) -> web.StreamResponse:
    """Stream framed records from `queue` as the response to `request`.

    Stops when the queue closes, the client disconnects, or `may_write` returns False before a
    batch. The connection is aborted if the queue overflows, or if the client stalls for MAX_STALL_S
    after the queue closes. Give the queue `cutter(request)` as its overflow callback, because the
    writer may be blocked on the client.
    """
    response = web.StreamResponse(headers=headers)
    if request.version >= HttpVersion11:
        # Use chunks even with "Connection: close".
        response.enable_chunked_encoding()
    await response.prepare(request)
    async with _heartbeats(queue, heartbeat):
        try:
            async with _drain_timeout(queue) as reset_timeout:
                async for records in queue.batches(MAX_BATCH_RECORDS, MAX_BATCH_BYTES):
                    if not await may_write():
                        break
                    for record in records:
                        await response.write(record)
                        if queue.closed is not None:
                            reset_timeout()
                reset_timeout()
                await response.write_eof()
        except Unavailable as error:
            log.warning("stream aborted", peer=request.remote, reason=error.message)
            cutter(request)()
        except TimeoutError:
            log.warning("stream aborted", peer=request.remote, reason="the client stopped reading")
            cutter(request)()
        except ConnectionError:
            log.debug("stream client disconnected", peer=request.remote)
    return response


@contextlib.asynccontextmanager
async def _drain_timeout(queue: Outbox[bytes]) -> AsyncIterator[Callable[[], None]]:
    """Raise TimeoutError if draining the closed queue stalls for MAX_STALL_S.

    A closed queue cannot overflow, so nothing else would end the wait. The yielded callback
    restarts the timeout.
    """
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(None) as limit:

        def reset_timeout() -> None:
            limit.reschedule(loop.time() + MAX_STALL_S)

        queue.on_close = reset_timeout
        if queue.closed is not None:
            reset_timeout()
        try:
            yield reset_timeout
        finally:
            queue.on_close = None


@contextlib.asynccontextmanager
async def _heartbeats(queue: Outbox[bytes], heartbeat: Heartbeat | None) -> AsyncIterator[None]:
    if heartbeat is None:
        yield
        return
    task = asyncio.create_task(_send_heartbeats(queue, heartbeat))
    try:
        yield
    finally:
        task.cancel()


async def _send_heartbeats(queue: Outbox[bytes], heartbeat: Heartbeat) -> None:
    if heartbeat.at_once:
        queue.put(heartbeat.record, len(heartbeat.record))
    while queue.closed is None:
        await asyncio.sleep(heartbeat.interval_s)
        queue.put(heartbeat.record, len(heartbeat.record))


__all__ = ["Heartbeat", "cutter", "respond"]
