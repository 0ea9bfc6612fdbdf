"""HTTP clients that connect directly if they can, and otherwise through the relay.

The relay carries TLS unopened, so the server authenticates the client on either route.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any

import aiohttp
from aiohttp.client_proto import ResponseHandler

from mesos_py.errors import Forbidden, MesosPyError, Unauthenticated, Unavailable
from mesos_py.http.connector import Connector
from mesos_py.security.identity import Identity
from mesos_py.security.tls import tls_errors
from mesos_py.streams.relay import DIRECT_S, Detour
from mesos_py.streams.sockets import dial, reason_of


def http_client(
    identity: Identity, timeout_s: float, detour: Detour | None, kind: str
) -> aiohttp.ClientSession:
    """Create a client for one "agent" or "master". A request with no route raises MesosPyError."""
    return aiohttp.ClientSession(
        connector=_Routes(identity, timeout_s, detour, kind),
        timeout=aiohttp.ClientTimeout(total=None),
        headers=identity.headers(),
    )


class _Routes(Connector):
    def __init__(
        self, identity: Identity, timeout_s: float, detour: Detour | None, kind: str
    ) -> None:
        super().__init__(limit=0)
        self._kind = kind
        self._identity = identity
        self._timeout_s = timeout_s
        self._detour = detour if detour and detour.relay.mode != "never" else None

    async def _create_connection(
        self, req: aiohttp.ClientRequest, *_: Any, **__: Any
    ) -> ResponseHandler:
        if self._detour is None:
            return await self._direct(req, self._timeout_s)
        relay = self._detour.relay
        if relay.mode == "always":
            return await self._relayed(req, self._detour)
        if not relay.is_needed:
            with contextlib.suppress(Unavailable):
                return await self._direct(req, DIRECT_S)
        try:
            return await self._relayed(req, self._detour)
        except Forbidden, Unauthenticated:
            raise
        except MesosPyError as relayed:
            if relay.is_needed:
                relay.is_needed = None
                raise
            # The master may have no relay, and the direct route may only be slow. Leave time
            # to report both failures before the request's own timeout.
            try:
                return await self._direct(req, self._timeout_s / 3)
            except Unavailable as direct:
                text = f"{direct.message}; through the master: {relayed.message}"
                raise Unavailable(text, **direct.fields) from None

    async def _direct(self, req: aiohttp.ClientRequest, timeout_s: float) -> ResponseHandler:
        try:
            async with asyncio.timeout(timeout_s):
                connection = await dial(
                    req.host, req.port or 0, check_owner=not self._identity.uses_tls
                )
        except OSError as error:
            raise self._unreachable(req, error) from None
        return await self._start(req, connection)

    async def _relayed(self, req: aiohttp.ClientRequest, detour: Detour) -> ResponseHandler:
        handler = await self._start(req, await detour.relay.open(detour.request))
        detour.relay.is_needed = True
        return handler

    async def _start(
        self, req: aiohttp.ClientRequest, connection: socket.socket
    ) -> ResponseHandler:
        loop, tls = asyncio.get_running_loop(), self._identity.ssl_context()
        try:
            async with asyncio.timeout(self._timeout_s):
                _, handler = await loop.create_connection(
                    lambda: ResponseHandler(loop),
                    sock=connection,
                    ssl=tls,
                    server_hostname=req.host if tls else None,
                )
        except OSError as error:
            raise self._unreachable(req, error) from None
        return handler

    def _unreachable(self, req: aiohttp.ClientRequest, error: OSError) -> Unavailable:
        reason, address = tls_errors.explain(str(error)) or reason_of(error), req.url.authority
        return Unavailable(f"{self._kind} {address} cannot be reached: {reason}", address=address)
