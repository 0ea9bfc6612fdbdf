"""Collection of the proxy commands that the launcher generates for each host."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
import tempfile
from pathlib import Path
from typing import Final

from frameworks.mpi.backends.base import Backend, Proxy

AGENT: Final = Path(__file__).with_name("agent.py")
_MAX_REQUEST_BYTES: Final = 1024 * 1024


class ProxyRequests:
    """A collector that waits for one proxy command per host."""

    def __init__(self, backend: Backend, hosts: int) -> None:
        self._backend = backend
        self._commands: list[str | None] = [None] * hosts
        self._complete = asyncio.Event()
        self._server: asyncio.Server | None = None
        self._directory: tempfile.TemporaryDirectory[str] | None = None

    async def listen(self) -> list[str]:
        """Start the Unix socket server and return the ssh replacement command that calls it."""
        self._directory = tempfile.TemporaryDirectory(prefix="mesos-py-mpi-")
        path = f"{self._directory.name}/ask"
        self._server = await asyncio.start_unix_server(
            self._handle_request, path, limit=_MAX_REQUEST_BYTES
        )
        return [sys.executable, "-I", "-S", str(AGENT), path]

    @property
    def directory(self) -> str:
        """A private temporary directory, which `close` removes."""
        assert self._directory is not None
        return self._directory.name

    def put(self, proxy: Proxy) -> bool:
        """Store the first command for a host. Return False if the host index is invalid."""
        if not 0 <= proxy.host < len(self._commands):
            return False
        if self._commands[proxy.host] is None:
            self._commands[proxy.host] = proxy.command
        if None not in self._commands:
            self._complete.set()
        return True

    async def all(self) -> list[str]:
        """Wait for all proxy commands and return them in host order."""
        await self._complete.wait()
        return [command for command in self._commands if command is not None]

    def close(self) -> None:
        """Stop the server and remove the temporary directory. Idempotent."""
        if self._server is not None:
            self._server.close()
        if self._directory is not None:
            self._directory.cleanup()
            self._directory = None

    async def _handle_request(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            request = json.loads(await reader.readline())
            proxy = self._backend.asked(request["host"], request["words"])
            known = proxy is not None and self.put(proxy)
            writer.write(b"ok\n" if known else b"no\n")
            await writer.drain()
        writer.close()
