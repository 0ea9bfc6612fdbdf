"""Proxy requests from a standby to the leader, because clients drop Authorization on redirects."""

from __future__ import annotations

import asyncio
from typing import Final
from urllib.parse import quote, unquote_to_bytes

import aiohttp
from aiohttp import web
from yarl import URL

from master.api.http.leader import redirect
from master.api.http.marathon.replies import CHUNK_BYTES, disconnect, sending
from master.api.server import LeaderState
from master.jobs.child import ROUND_TIMEOUT_S
from mesos_py.base.address import Address
from mesos_py.errors import Unavailable
from mesos_py.http.connector import Connector
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard, Realm, peer_chain

VIA: Final = "X-Marathon-Via"
_CLIENT_ADDRESS: Final = "X-Forwarded-For"
# The percent-encoded PEM chain that the client presented to the standby.
_CLIENT_CHAIN: Final = "X-Mesos-Py-Client-Cert"
_REQUEST_HEADERS: Final = ("Authorization", "Accept")
_HOP_HEADERS: Final = ("connection", "transfer-encoding")
_TIMEOUT: Final = aiohttp.ClientTimeout(connect=10.0, sock_read=ROUND_TIMEOUT_S + 30.0)


class LeaderProxy:
    """The standby-to-leader proxy. `forward` runs on the standby, and `identify` on the leader."""

    def __init__(self, guard: Guard, leader_state: LeaderState) -> None:
        self._guard = guard
        self._leader_state = leader_state

    def identify(self, request: web.Request, realm: Realm | None) -> Caller:
        """Authenticate the original client of a request, not the standby that proxied it.

        Raises Unauthenticated. If a client certificate was forwarded by a peer that is not a
        trusted master, raises a redirect so that the client presents the certificate directly.
        """
        headers, guard = request.headers, self._guard
        header, peer = headers.get("Authorization"), request.remote or ""
        chain = peer_chain(request.transport)
        if VIA not in headers:
            return guard.caller(realm, header, chain, peer)
        self.connection_of(request)
        if self._is_master(chain):
            chain = unquote_to_bytes(headers.get(_CLIENT_CHAIN, "").encode(errors="replace"))
            return guard.caller(realm, header, chain, headers.get(_CLIENT_ADDRESS, peer))
        own = self._leader_state.own_http
        if own and header is None and _CLIENT_CHAIN in headers and realm in guard.realms:
            raise redirect(own, request.rel_url.raw_path_qs)
        return guard.caller(realm, header, None, peer)

    def connection_of(self, request: web.Request) -> Caller:
        """Return the direct peer, such as a standby, as an anonymous caller.

        Raises Unauthenticated if the peer's certificate is revoked.
        """
        return self._guard.caller(None, None, peer_chain(request.transport), request.remote or "")

    def _is_master(self, chain: bytes | None) -> bool:
        """Return whether a certificate belongs to a master, by comparing its principal with ours.

        The result is false if that principal may register agents, because the peer could then be an
        agent.
        """
        if self._guard.tls is None or chain is None:
            return False
        from mesos_py.security.tls.certificates import principal_of

        tls, acls = self._guard.tls.current, self._guard.policy.authorizer
        own = principal_of(tls.chain[0])
        if not own or acls.decide(own, Action.REGISTER_AGENTS).allowed:
            return False
        return tls.trust.peer(chain).common_name == own

    async def forward(
        self, request: web.Request, body: bytes, leader: Address
    ) -> web.StreamResponse:
        """Relay a request to the leader and stream back the response. Raises Unavailable."""
        if VIA in request.headers:
            raise Unavailable("the request was proxied to a master that is not the leader")
        response = web.StreamResponse()
        relay = asyncio.create_task(self._relay(request, body, leader, response))
        # Also watch for a leader change. A hung or partitioned leader does not close the
        # connection, so the relay would keep waiting.
        deposed = asyncio.create_task(self._leader_state.wait_until_deposed(leader))
        try:
            await asyncio.wait([relay, deposed], return_when=asyncio.FIRST_COMPLETED)
            if relay.done():
                relay.result()
                return response
            reason = f"{leader} is no longer the leader"
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = f"proxying to the leader {leader} failed: {error}"
        finally:
            relay.cancel()
            deposed.cancel()
        if not response.prepared:
            raise Unavailable(f"{reason}; the outcome is unknown")
        disconnect(request, reason)
        return response

    async def _relay(
        self, request: web.Request, body: bytes, leader: Address, response: web.StreamResponse
    ) -> None:
        identity = self._guard.identity
        headers = {key: request.headers[key] for key in _REQUEST_HEADERS if key in request.headers}
        headers[VIA] = response.headers[VIA] = f"1.1 {self._leader_state.own_http}"
        headers[_CLIENT_ADDRESS] = request.remote or ""
        if chain := peer_chain(request.transport):
            headers[_CLIENT_CHAIN] = quote(chain)
        # Forward the path unchanged. Normalizing ".." could lead to another route, which would
        # authenticate the request with the standby's own certificate.
        url = URL(f"{identity.scheme}://{leader}{request.rel_url.raw_path_qs}", encoded=True)
        # Use a new connection per request, so that clients never share a connection and renewed
        # certificates take effect.
        connector = Connector(ssl=identity.ssl_context() or True)
        async with (
            aiohttp.ClientSession(
                connector=connector, timeout=_TIMEOUT, read_bufsize=CHUNK_BYTES
            ) as session,
            session.request(
                request.method, url, headers=headers, data=body or None, allow_redirects=False
            ) as reply,
        ):
            response.set_status(reply.status)
            for name, value in reply.headers.items():
                if name.lower() not in _HOP_HEADERS:
                    response.headers[name] = value
            resolve_location(request, response)
            async with sending(request, response) as write:
                async for data in reply.content.iter_any():
                    await write(data)


def resolve_location(request: web.Request, response: web.StreamResponse) -> None:
    """Make a Location header absolute, using the host name to which the client connected."""
    if (location := response.headers.get("Location")) and VIA not in request.headers:
        host = quote(request.host, safe=":[]", errors="replace")
        authority = "" if location.startswith("//") else f"//{host}"
        response.headers["Location"] = f"{request.scheme}:{authority}{location}"
