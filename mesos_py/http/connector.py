"""An aiohttp connector that leaves no TLS socket open after it is closed."""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from typing import Any

import aiohttp
from aiohttp.connector import Connection


class Connector(aiohttp.TCPConnector):
    """A `TCPConnector` whose `close` also aborts TLS shutdowns that are in progress.

    aiohttp forgets a connection once it has sent close_notify, but asyncio keeps the socket until
    the peer replies. If the event loop ends first, the socket leaks.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._tls_transports: weakref.WeakSet[asyncio.Transport] = weakref.WeakSet()

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **options: Any) -> Connection:
        connection = await super().connect(req, *args, **options)
        if req.is_ssl() and connection.transport is not None:
            self._tls_transports.add(connection.transport)
        return connection

    async def close(self, **options: Any) -> None:
        await super().close(**options)
        if transports := list(self._tls_transports):
            self._tls_transports.clear()
            for transport in transports:
                # Early releases of Python 3.11 raise this for a transport that was closed twice.
                with contextlib.suppress(AttributeError):
                    transport.abort()
            # The sockets close in the next iteration.
            await asyncio.sleep(0)
