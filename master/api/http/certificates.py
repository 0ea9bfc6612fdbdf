"""The route at which agents join the cluster and renew their certificates."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from aiohttp import web

from master.core.agents import registry_record
from master.core.state.cluster import Cluster
from mesos_py.errors import Conflict, InvalidValue, Refused, Unavailable
from mesos_py.http.access import PUBLIC, caller_of
from mesos_py.http.error_responses import not_allowed
from mesos_py.http.server import HttpServer, Routes, as_json
from mesos_py.security.joining import requests
from mesos_py.security.joining.client import Reply
from mesos_py.security.joining.issuer import Approval, Issuer, require_own_name
from mesos_py.security.policy.keeper import PolicyKeeper


class CertificatesApi:
    """The HTTP API that issues and renews agent certificates.

    Any master can renew a certificate. Only the leader knows the agents, so only the leader lets a
    new agent join.
    """

    def __init__(
        self,
        server: HttpServer,
        policy: PolicyKeeper,
        issuer: Callable[[], Issuer],
        led_cluster: Callable[[], Cluster | None],
    ) -> None:
        self._server = server
        self._policy = policy
        self._issuer = issuer
        self._led_cluster = led_cluster

    def add_to(self, routes: Routes) -> None:
        """Register the route as public. The handler verifies each request's signature itself."""
        routes.add(requests.PATH, self._answer, exact=True, access=PUBLIC)

    async def _answer(self, http: web.Request) -> web.StreamResponse:
        if http.method != "POST":
            raise not_allowed(http.method, "POST")
        body, guard = await self._server.body(http, requests.MAX_BYTES), self._policy.guard
        issuer = self._issuer()
        try:
            request = requests.verify(body)
            approval = issuer.approve(request)
            if not approval.is_renewal:
                self._require_free_name(approval, request.host)
                addresses = await _resolve(request.host)
                if not approval.is_named:
                    require_own_name(request.host, addresses, http.remote or "")
        except (Refused, Conflict) as error:
            guard.reject(http.remote or "", error.message)
            raise
        chain = issuer.sign(request.key, approval.principal, request.host, approval.membership)
        caller_of(http).record(
            "renew_certificate" if approval.is_renewal else "join",
            object=approval.principal,
            credential=f"{request.credential[0].serial_number:x}",
        )
        assert guard.tls is not None
        text = self._policy.text if self._policy.revision.version else guard.files.text
        ca = (guard.tls.current.ca or b"").decode()
        reply = Reply(chain.decode(), ca, list(issuer.masters), text._asdict(), approval.is_renewal)
        return as_json(reply._asdict())

    def _require_free_name(self, approval: Approval, host: str) -> None:
        if (cluster := self._led_cluster()) is None:
            raise Unavailable("this master is not the leader")
        if not approval.may_replace and registry_record.owns_agent(cluster, approval.principal):
            raise Conflict(
                f"host: {host!r}: the cluster already has an agent of this name; choose another "
                "--name, or replace that agent with a token from `mesos-py setup token --replace`"
            )


async def _resolve(host: str) -> list[str]:
    """Return a host's addresses. Reject a name without any, as task logs would be unreachable."""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None)
    except OSError as error:
        reason = (
            f"does not resolve on the master ({error.strerror}); add the name to DNS, or pass "
            "the agent's full name or IP address as --name"
        )
        raise InvalidValue("host", host, reason) from None
    return [str(each[4][0]) for each in found]
