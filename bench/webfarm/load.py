"""An open-loop HTTP load generator."""

from __future__ import annotations

import asyncio
from typing import Final

from bench.processes import LOOPBACK

TIMEOUT_S: Final = 30.0
_REQUEST: Final = b"GET / HTTP/1.1\r\nHost: farm\r\nConnection: close\r\n\r\n"


class Load:
    """A client that sends `per_s` requests per second; the rate may be changed at any time.

    `lost` holds the failure reason of each request that did not get a complete 200 response.
    """

    def __init__(self, port: int) -> None:
        self.per_s = 0.0
        self.sent = 0
        self.lost: list[str] = []
        self._port = port
        self._stopped = False
        self._in_flight: set[asyncio.Task[None]] = set()

    def stop(self) -> None:
        self._stopped = True

    async def run(self) -> None:
        """Send requests until `stop` is called, then wait for those in flight."""
        loop = asyncio.get_running_loop()
        next_s = loop.time()
        while not self._stopped:
            if not self.per_s:
                await asyncio.sleep(0.05)
                next_s = loop.time()
                continue
            # After a stall, catch up on at most one second of requests.
            next_s = max(next_s + 1 / self.per_s, loop.time() - 1.0)
            await asyncio.sleep(max(0.0, next_s - loop.time()))
            task = asyncio.create_task(self._request())
            self._in_flight.add(task)
            task.add_done_callback(self._in_flight.discard)
        while self._in_flight:
            await asyncio.wait(self._in_flight)

    async def _request(self) -> None:
        self.sent += 1
        try:
            async with asyncio.timeout(TIMEOUT_S):
                response = await self._fetch()
        except (OSError, TimeoutError) as error:
            self.lost.append(repr(error))
            return
        head, blank, body = response.partition(b"\r\n\r\n")
        lines = head.lower().split(b"\r\n")
        whole = f"content-length: {len(body)}".encode() in lines
        if not (blank and whole and b" 200 " in lines[0]):
            self.lost.append(repr(head[:80]))

    async def _fetch(self) -> bytes:
        reader, writer = await asyncio.open_connection(LOOPBACK, self._port)
        try:
            writer.write(_REQUEST)
            return await reader.read(-1)
        finally:
            writer.close()
