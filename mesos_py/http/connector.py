"""An aiohttp connector for daemons: it checks their owner, and leaves no TLS socket open."""

from __future__ import annotations

import asyncio
import weakref
from typing import Any

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection

from mesos_py.security import own_account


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

    async def _create_connection(
        self, req: aiohttp.ClientRequest, *args: Any, **options: Any
    ) -> ResponseHandler:
        handler = await super()._create_connection(req, *args, **options)
        if not req.is_ssl() and handler.transport is not None:
            try:
                own_account.check_connection(handler.transport.get_extra_info("socket"))
            except OSError:
                handler.close()
                raise
        return handler

    async def close(self, **options: Any) -> None:
        await super().close(**options)
        if transports := list(self._tls_transports):
            self._tls_transports.clear()
            for transport in transports:
                transport.abort()
            # The sockets close in the next iteration.
            await asyncio.sleep(0)
