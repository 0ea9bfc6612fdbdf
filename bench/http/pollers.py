"""Emulated dashboards, run as a separate process so that they do not delay the probe.

The lines `on` and `off` on stdin start and stop polling. At EOF, the process prints its statistics
as one line of JSON.
"""

from __future__ import annotations

import asyncio
import json
import re
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import click

from bench.http.client import request_head
from bench.stats import percentile
from mesos_py.base.address import Address, parse_address

PAGE: Final = "/state"
_END: Final = b"\r\n\r\n"
_LENGTH: Final = re.compile(rb"\r\ncontent-length: *([0-9]+)", re.IGNORECASE)


@dataclass
class PollStats:
    """Statistics accumulated by all pollers."""

    latencies_ms: list[float] = field(default_factory=list)
    received_bytes: int = 0
    refused: int = 0


class Poller(asyncio.Protocol):
    """A client that requests a page at a fixed rate, with at most one request in flight."""

    def __init__(
        self, request: bytes, every_s: float, stats: PollStats, on: Callable[[], bool]
    ) -> None:
        self._request = request
        self._every_s = every_s
        self._stats = stats
        self._on = on
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._sent_s: float | None = None
        self._due_s = 0.0
        self._head = b""
        # Body bytes still to read, or None while reading headers.
        self._remaining: int | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def begin(self, after_s: float) -> None:
        self._due_s = self._loop.time() + after_s
        self._loop.call_at(self._due_s, self._send_request)

    def _send_request(self) -> None:
        if not self._on() or self._transport is None:
            return
        self._sent_s = time.monotonic()
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        self._stats.received_bytes += len(data)
        if self._remaining is None:
            headers, matched, data = (self._head + data).partition(_END)
            if not matched:
                self._head = headers
                return
            self._head = b""
            self._stats.refused += not headers.startswith(b"HTTP/1.1 200")
            length = _LENGTH.search(headers + b"\r\n")
            self._remaining = int(length[1]) if length is not None else 0
        self._remaining -= len(data)
        if self._remaining <= 0:
            self._remaining = None
            self._on_response()

    def _on_response(self) -> None:
        if self._sent_s is not None:
            self._stats.latencies_ms.append((time.monotonic() - self._sent_s) * 1e3)
            self._sent_s = None
        self._due_s = max(self._loop.time(), self._due_s + self._every_s)
        self._loop.call_at(self._due_s, self._send_request)


async def poll(to: Address, clients: int, every_s: float, packed: bool) -> PollStats:
    """Start and stop polling as commands arrive on stdin, until EOF."""
    loop = asyncio.get_running_loop()
    stats, on = PollStats(), False
    accept = ("Accept-Encoding: gzip",) if packed else ()
    request = request_head("GET", to, PAGE, *accept) + b"\r\n"
    pollers = []
    for _ in range(clients):
        _, poller = await loop.create_connection(
            lambda: Poller(request, every_s, stats, lambda: on), to.host, to.port
        )
        pollers.append(poller)
    lines = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    while line := (await lines.readline()).strip():
        on = line == b"on"
        for number, poller in enumerate(pollers if on else []):
            poller.begin(every_s * number / clients)
    return stats


@click.command()
@click.option("--http", required=True, help="HTTP address of the master.")
@click.option("--clients", type=int, required=True)
@click.option("--every-s", type=float, required=True)
@click.option("--packed/--plain", default=True, help="Whether to accept gzip responses.")
def main(http: str, clients: int, every_s: float, packed: bool) -> None:
    stats = asyncio.run(poll(parse_address(http, "--http"), clients, every_s, packed))
    took = stats.latencies_ms or [0.0]
    payload = {
        "answers": len(stats.latencies_ms),
        "refused": stats.refused,
        "bytes": stats.received_bytes,
        "p50_ms": percentile(took, 50),
        "p99_ms": percentile(took, 99),
    }
    print(json.dumps(payload))


if __name__ == "__main__":
    main()
