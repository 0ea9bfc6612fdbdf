"""The route at which login hosts get certificates for Unix accounts."""

from __future__ import annotations

import datetime
from collections.abc import Callable

from aiohttp import web

from master.api.server import LeaderState
from mesos_py.errors import Unavailable
from mesos_py.http.access import Access, caller_of
from mesos_py.http.error_responses import not_allowed
from mesos_py.http.server import HttpServer, Routes, as_json
from mesos_py.security.directory import configs
from mesos_py.security.guard import Realm
from mesos_py.security.joining import requests
from mesos_py.security.joining.issuer import Issuer
from mesos_py.security.logins import vouching
from mesos_py.security.logins.client import Answer


class LoginsApi:
    """The HTTP API that takes the reports of login hosts. Only the leader serves it."""

    def __init__(
        self, server: HttpServer, state: LeaderState, issuer: Callable[[], Issuer]
    ) -> None:
        self._server = server
        self._state = state
        self._issuer = issuer

    def add_to(self, routes: Routes) -> None:
        """Register the route."""
        routes.add(vouching.PATH, self._answer, exact=True, access=Access(Realm.AGENTS))

    async def _answer(self, http: web.Request) -> web.StreamResponse:
        if http.method != "POST":
            raise not_allowed(http.method, "POST")
        report = vouching.parse_report(await self._server.body(http, vouching.MAX_BYTES))
        key = requests.parse_public_key(report.key) if report.key else None
        if (operator := self._state.operator) is None:
            raise Unavailable("this master is not the leader")
        caller = caller_of(http)
        await operator.security_policy.record_account(report, caller)
        if key is None:
            return as_json({})
        admission, issuer = caller.policy.authorizer.admission, self._issuer()
        role = admission.roles_for(report.user, report.groups)[0]
        lifetime = datetime.timedelta(seconds=admission.lifetime_s)
        chain = issuer.sign_account(key, report.user, lifetime).decode()
        caller.record("log_in_account", object=report.user)
        assert self._server.guard.tls is not None
        ca = (self._server.guard.tls.current.ca or b"").decode()
        master = configs.master_at(issuer.masters)
        return as_json(Answer(chain, ca, master, role, report.user, admission.lifetime_s)._asdict())
