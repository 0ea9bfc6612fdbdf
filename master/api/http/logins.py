"""The routes at which agents get certificates for Unix accounts."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Sequence

from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec

from master.api.operator.security_policy import SecurityPolicyCalls
from master.api.server import LeaderState
from mesos_py.errors import Unavailable
from mesos_py.http.access import Access, caller_of
from mesos_py.http.error_responses import not_allowed
from mesos_py.http.server import HttpServer, Routes, as_json
from mesos_py.security.caller import Caller
from mesos_py.security.directory import configs
from mesos_py.security.guard import Realm
from mesos_py.security.joining import requests
from mesos_py.security.joining.issuer import Issuer
from mesos_py.security.logins import vouching
from mesos_py.security.logins.client import Answer


class LoginsApi:
    """The HTTP API for the logins of accounts and of their tasks. Only the leader serves it."""

    def __init__(
        self, server: HttpServer, state: LeaderState, issuer: Callable[[], Issuer]
    ) -> None:
        self._server = server
        self._state = state
        self._issuer = issuer

    def add_to(self, routes: Routes) -> None:
        """Register the routes."""
        access = Access(Realm.AGENTS)
        routes.add(vouching.PATH, self._answer_report, exact=True, access=access)
        routes.add(vouching.WORK_PATH, self._answer_work, exact=True, access=access)

    async def _answer_report(self, http: web.Request) -> web.StreamResponse:
        report, caller = vouching.parse_report(await self._body(http)), caller_of(http)
        key = requests.parse_public_key(report.key) if report.key else None
        await self._policy_calls().record_account(report, caller)
        if key is None:
            return as_json({})
        return self._certify(caller, key, report.user, report.groups)

    async def _answer_work(self, http: web.Request) -> web.StreamResponse:
        request, caller = vouching.parse_work_request(await self._body(http)), caller_of(http)
        key = requests.parse_public_key(request.key)
        await self._policy_calls().record_work(request, caller)
        groups = caller.policy.authorizer.admission.accounts.get(request.user, ())
        return self._certify(caller, key, request.user, groups, request.agent_id)

    async def _body(self, http: web.Request) -> bytes:
        if http.method != "POST":
            raise not_allowed(http.method, "POST")
        return await self._server.body(http, vouching.MAX_BYTES)

    def _policy_calls(self) -> SecurityPolicyCalls:
        if (operator := self._state.operator) is None:
            raise Unavailable("this master is not the leader")
        return operator.security_policy

    def _certify(
        self,
        caller: Caller,
        key: ec.EllipticCurvePublicKey,
        user: str,
        groups: Sequence[str],
        workplace: str = "",
    ) -> web.StreamResponse:
        admission, issuer = caller.policy.authorizer.admission, self._issuer()
        role = admission.roles_for(user, groups)[0]
        lifetime_s = admission.lifetime_at(workplace)
        lifetime = datetime.timedelta(seconds=lifetime_s)
        chain = issuer.sign_account(key, user, lifetime, workplace).decode()
        caller.record("log_in_work" if workplace else "log_in_account", object=user)
        assert self._server.guard.tls is not None
        ca = (self._server.guard.tls.current.ca or b"").decode()
        master = configs.master_at(issuer.masters)
        return as_json(Answer(chain, ca, master, role, user, lifetime_s)._asdict())
