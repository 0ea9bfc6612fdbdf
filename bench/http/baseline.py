"""HTTP baseline: a bare aiohttp server that streams prerecorded events.

The first request's JSON body holds two base64 records, `first` and `record`, and a count,
`at_once`. The server sends `first`, then `at_once` copies of `record`, and then one more copy for
every call that it receives. Like the master, it sends each record as a separate chunk.
"""

from __future__ import annotations

import asyncio
import base64
import itertools
import json
import signal
from pathlib import Path

import click
from aiohttp import web

from bench.http.client import STREAM_ID
from bench.processes import LOOPBACK
from mesos_py.base.atomic_files import write_atomically
from mesos_py.http.recordio import framed


class _Stream:
    """The number of records owed to one client, and the event that wakes its writer."""

    def __init__(self) -> None:
        self.due = 0
        self.wakeup = asyncio.Event()


class BaselineServer:
    def __init__(self) -> None:
        self._streams: dict[str, _Stream] = {}
        self._numbers = itertools.count(1)

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        body = await request.read()
        known = self._streams.get(request.headers.get(STREAM_ID, ""))
        if known is None:
            return await self._stream(request, json.loads(body))
        known.due += 1
        known.wakeup.set()
        return web.Response(status=202)

    async def _stream(self, request: web.BaseRequest, params: dict[str, str]) -> web.StreamResponse:
        number = str(next(self._numbers))
        stream = self._streams[number] = _Stream()
        stream.due = int(params["at_once"])
        record = framed(base64.b64decode(params["record"]))
        response = web.StreamResponse(headers={STREAM_ID: number})
        response.enable_chunked_encoding()
        await response.prepare(request)
        await response.write(framed(base64.b64decode(params["first"])))
        try:
            while True:
                due, stream.due = stream.due, 0
                for _ in range(due):
                    await response.write(record)
                stream.wakeup.clear()
                if not stream.due:
                    await stream.wakeup.wait()
        finally:
            del self._streams[number]


async def serve(port_file: Path) -> None:
    runner = web.ServerRunner(web.Server(BaselineServer().handle, handler_cancellation=True))
    await runner.setup()
    site = web.TCPSite(runner, LOOPBACK, 0, shutdown_timeout=0.5)
    await site.start()
    ended = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
    write_atomically(port_file, f"{runner.addresses[0][1]}\n")
    await ended.wait()
    await runner.cleanup()


@click.command()
@click.option("--port-file", type=click.Path(path_type=Path), required=True)
def main(port_file: Path) -> None:
    asyncio.run(serve(port_file))


if __name__ == "__main__":
    main()
