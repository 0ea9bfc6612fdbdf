"""Connections between the nodes of one job.

Both ends authenticate with mutual TLS, using a key that belongs to the job. A message is a line of
JSON.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import socket
import ssl
from collections.abc import Awaitable, Callable
from typing import Any

from frameworks.slurm.core import environment

# The limit on a message is high because a request carries a command line and an environment.
MAX_LINE = 32 * 2**20


class Channel:
    """An authenticated connection. Its calls raise OSError once the peer has disconnected."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    def post(self, kind: str, value: object = None) -> None:
        """Queue a small message without waiting for the send buffer to drain."""
        if not self._writer.is_closing():
            self._writer.write(json.dumps([kind, value]).encode() + b"\n")

    async def send(self, kind: str, value: object = None) -> None:
        """Send a message, and wait if the send buffer is full."""
        self.post(kind, value)
        await self._writer.drain()

    async def receive(self) -> tuple[str, Any]:
        """Return the kind and value of the next message."""
        if not (line := await self._reader.readline()).endswith(b"\n"):
            raise ConnectionError("the connection to the node was lost")
        kind, value = json.loads(line)
        return kind, value

    def own_address(self) -> str:
        """Return the IP address of this end."""
        return str(self._writer.get_extra_info("sockname")[0]).removeprefix("::ffff:")

    def close(self) -> None:
        """Close the connection."""
        self._writer.close()


async def over(connected: socket.socket) -> Channel:
    """Return a channel over one end of a socket pair."""
    return Channel(*await asyncio.open_connection(sock=connected, limit=MAX_LINE))


def _context(sandbox: str, *, is_server: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
    context.load_cert_chain(key := os.path.join(sandbox, environment.KEY_FILE))
    context.load_verify_locations(key)
    return context


async def connect(sandbox: str, host: str, port: int) -> Channel:
    """Connect to another node."""
    tls = _context(sandbox, is_server=False)
    opened = asyncio.open_connection(host, port, ssl=tls, limit=MAX_LINE, happy_eyeballs_delay=0.25)
    return Channel(*await opened)


async def listen(
    sandbox: str, host: str, port: int, handle: Callable[[Channel], Awaitable[None]]
) -> asyncio.Server:
    """Accept connections from the job's other nodes, which know this node as `host`."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await handle(Channel(reader, writer))
        except OSError:
            pass
        finally:
            writer.close()

    listener, tls = _bind(host, port), _context(sandbox, is_server=True)
    return await asyncio.start_server(serve, sock=listener, ssl=tls, limit=MAX_LINE, backlog=1024)


def _bind(host: str, port: int) -> socket.socket:
    # The nodes of `mesos-py local` are named after loopback addresses.
    if re.fullmatch(r"127(\.\d+){3}", host):
        return socket.create_server((host, port))
    # Otherwise use all interfaces, because a host may resolve its own name to a loopback address.
    has_both = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if has_both else socket.AF_INET
    return socket.create_server(("", port), family=family, dualstack_ipv6=has_both)
