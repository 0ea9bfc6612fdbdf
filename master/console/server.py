"""The console's routes: /ui/ for its files, and /ui/api/ for its data and actions.

The API is private to the console, and authenticates callers as the operator API does. Its actions
are operator calls or job requests, so the same ACLs and audit log apply.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from aiohttp import web

from master.api.http.leader import redirect
from master.api.http.operator import BodyReader, read_call
from master.api.operator.call_table import authorize, spec_of
from master.api.operator.service import OperatorService
from master.api.operator.visibility import Visibility
from master.api.server import LeaderState
from master.console import assets, history, permissions, revisions
from master.console.cache import Cache, Pacer
from master.console.changes.table import Changes
from master.console.downloads import results
from master.console.downloads.tickets import Content, Downloads, read_file
from master.console.pages import (
    activity,
    agents,
    calendar,
    explanations,
    frameworks,
    home,
    jobs,
    outages,
    reservations,
    roles,
    runs,
    sandbox,
    task_details,
    tasks,
    usage,
)
from master.console.paging import Json, Query
from master.core.roles import plans
from master.plans.reports import as_dict
from mesos_py.base.address import Address
from mesos_py.config.textfiles import decode_text, parse_json
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, shown
from mesos_py.http import access
from mesos_py.http.error_responses import HttpRefusal, not_allowed
from mesos_py.http.media import Media
from mesos_py.http.server import Routes, as_json, refusal
from mesos_py.security.guard import Guard
from mesos_py.telemetry import logs
from mesos_py.v1 import operator_pb2 as op
from mesos_py.version import VERSION

log = logs.get("master.console")

# Set on a 503 response if another master leads.
LEADER_HEADER: Final = "X-Mesos-Leader"
# X-Mesos-Console lets the page distinguish the master's responses from a proxy's responses.
_HEADERS: Final = {**assets.HEADERS, "Cache-Control": "no-store", "X-Mesos-Console": "1"}
PAGES: Final[dict[str, Callable[[Query], Awaitable[Json]]]] = {
    "home": home.home,
    "outages": outages.outages,
    "agents": agents.agents,
    "agent": agents.agent,
    "heat-map": agents.heat_map,
    "frameworks": frameworks.frameworks,
    "framework": frameworks.framework,
    "waiting": frameworks.waiting,
    "explain": explanations.explain,
    "job": jobs.job,
    "job-history": jobs.history,
    "job-definition": jobs.definition,
    "runs": runs.runs,
    "run": runs.run,
    "run-record": runs.record,
    "tasks": tasks.tasks,
    "task": tasks.task,
    "task-history": tasks.history,
    "task-details": task_details.details,
    "files": sandbox.files,
    "file": sandbox.file,
    "usage": usage.usage,
    "roles": roles.roles,
    "plan": roles.plan,
    "reservations": reservations.reservations,
    "volumes": reservations.volumes,
    "offers": activity.offers,
    "conflicts": activity.conflicts,
    "reclaims": activity.reclaims,
    "maintenance": activity.maintenance,
    "advance-reservations": calendar.reservations,
    "timeline": calendar.timeline,
}


async def _no_masters() -> list[Address]:
    return []


class Console:
    """The console of one master process.

    Attributes:
        find_masters: Returns the HTTP addresses of all masters.
        site_port: The port on which all masters serve the site's own certificate, if any.
    """

    def __init__(self, leader_state: LeaderState, body: BodyReader, guard: Guard) -> None:
        self.find_masters: Callable[[], Awaitable[list[Address]]] = _no_masters
        self.site_port: int | None = None
        self._leader_state = leader_state
        self._body = body
        self._cache = Cache()
        self._changes = Changes()
        self._downloads = Downloads(guard)
        self._history = history.History()
        self._term: OperatorService | None = None
        self._masters: list[Address] = []
        self._is_watched = False
        self._editing = asyncio.Lock()
        self._pages = {
            **PAGES,
            "session": self._session,
            "overview": self._overview,
            "download": self._file_ticket,
            "download-results": self._results_ticket,
        }

    def add_to(self, routes: Routes) -> None:
        """Register the console's routes."""
        routes.add("/", self._root, exact=True, access=access.PUBLIC)
        routes.add("/ui", self._file, access=access.PUBLIC)
        routes.add("/ui/api", self._api, access=access.OPERATOR)
        routes.add("/ui/download", self._download, exact=True, access=access.PUBLIC)
        routes.add("/ui/leading", self._leading, exact=True, access=access.PUBLIC)

    async def run(self) -> None:
        """Sample the cluster for the charts while this master leads, until cancelled."""
        try:
            while True:
                try:
                    await self._sample()
                except Exception:
                    log.exception("sampling the cluster for the console failed")
                await asyncio.sleep(history.SAMPLE_S)
        finally:
            await self._cache.close()

    async def _sample(self) -> None:
        operator, recorded = self._current(), self._history
        self._cache.prune()
        if operator is not None:
            pacer = Pacer(pause_s=0.002)
            recorded.add(await history.measure(operator.cluster, operator.now().wall_s, pacer))
        if self._is_watched:
            self._is_watched = False
            await self._refresh_masters()

    async def _refresh_masters(self) -> None:
        with contextlib.suppress(TimeoutError, MesosPyError):
            async with asyncio.timeout(1.0):
                self._masters = await self.find_masters()

    def _current(self) -> OperatorService | None:
        """Return the operator service of the current term, forgetting the previous term."""
        operator = self._leader_state.operator
        if operator is not self._term:
            self._term, self._history = operator, history.History()
            self._cache.clear()
        return operator

    def _for_browser(self, request: web.Request, master: Address) -> Address:
        """Return a master's address, so that a browser stays with the site's certificate."""
        port = request.get_extra_info("sockname", ("", 0))[1]
        return Address(master.host, port) if port == self.site_port else master

    def _require_term(self, request: web.Request) -> OperatorService:
        if (operator := self._current()) is not None:
            return operator
        # A redirect would cross origins, which a script cannot follow.
        leader = self._leader_state.other_leader_http()
        leader = leader and self._for_browser(request, leader)
        text = "no leader is elected" if leader is None else f"the leader is {leader}"
        raise HttpRefusal(503, text, {LEADER_HEADER: str(leader or "")})

    # --- Files -----------------------------------------------------------------------------------

    async def _root(self, request: web.Request) -> web.StreamResponse:
        if request.method != "GET" or "text/html" not in request.headers.get("Accept", ""):
            raise HttpRefusal(404, "path: '/': not found; the web console is at /ui/")
        raise HttpRefusal(302, "the web console is at /ui/", {"Location": "ui/"})

    async def _file(self, request: web.Request) -> web.StreamResponse:
        if request.method not in ("GET", "HEAD"):
            raise not_allowed(request.method, "GET", "HEAD")
        _, slash, name = request.path.partition("/ui/")
        if not slash:
            raise HttpRefusal(302, "the web console is at /ui/", {"Location": "ui/"})
        leader = self._leader_state.other_leader_http()
        if not name and leader is not None and self._leader_state.operator is None:
            raise redirect(self._for_browser(request, leader), "/ui/")
        return assets.serve(request, name or "index.html")

    async def _leading(self, request: web.Request) -> web.StreamResponse:
        """Tell the page of another master, which has stopped, whether it can move here."""
        if request.method != "GET":
            raise not_allowed(request.method, "GET")
        self._require_term(request)
        return web.Response(headers={"Access-Control-Allow-Origin": "*"})

    async def _download(self, request: web.Request) -> web.StreamResponse:
        if request.method != "GET":
            raise not_allowed(request.method, "GET")
        return await self._downloads.stream(request, self._require_term(request))

    # --- API -------------------------------------------------------------------------------------

    async def _api(self, request: web.Request) -> web.StreamResponse:
        try:
            response = as_json(await self._answer(request))
        except MesosPyError as error:
            response = refusal(error)
        response.headers.update(_HEADERS)
        return response

    async def _answer(self, request: web.Request) -> Json:
        caller, name = access.caller_of(request), request.path.partition("/ui/api/")[2]
        # Pages of other sites cannot set this header, because no response allows them to.
        if access.SCRIPT_HEADER not in request.headers:
            raise caller.denied(f"a request without {access.SCRIPT_HEADER}", None, "same origin")
        posts = {
            "call": self._call,
            "change": self._changes.handle,
            "edit-plan": self._edit_plan,
        }
        if name not in (*self._pages, *posts):
            raise HttpRefusal(404, f"path: {shown(request.path)}: not found")
        if request.method != (method := "POST" if name in posts else "GET"):
            raise not_allowed(request.method, method)
        body = await self._body(request) if name in posts else b""
        operator, view = self._require_term(request), Visibility(caller)
        query = Query(name, request.query, operator, view, self._cache, self._leader_state.jobs)
        page = await (posts[name](query, body) if name in posts else self._pages[name](query))
        if name == "session":
            own = self._leader_state.own_http
            page["leader"] = str(own and self._for_browser(request, own))
            page["masters"] = [str(self._for_browser(request, each)) for each in self._masters]
        return page

    async def _file_ticket(self, query: Query) -> Json:
        # Check that the file is readable now, because the page cannot see why a download fails.
        await sandbox.size_of(query)
        content = partial(read_file, sandbox.read_request(query, query.required("path")))
        return {"ticket": self._issue(query, content)}

    async def _results_ticket(self, query: Query) -> Json:
        found = await results.find(query)
        name = f"{found.name}{'.partial' * bool(found.gaps)}.zip"
        return {"ticket": self._issue(query, partial(results.pack, found)), "name": name}

    def _issue(self, query: Query, content: Content) -> str:
        return self._downloads.issue(content, query.view.caller, query.operator.now().monotonic_s)

    async def _session(self, query: Query) -> Json:
        c, period = query.cluster, query.cluster.plans.period
        if not self._masters and not self._is_watched:
            await self._refresh_masters()
        self._is_watched = True
        plan = c.plans.plan and {
            "name": c.plans.plan.name,
            "version": c.plans.version,
            "timezone": str(c.plans.plan.zone),
            "interval": period.name,
            "until": period.until_s if period.until_s < float("inf") else None,
        }
        return {
            "principal": query.view.caller.principal,
            "login": query.view.caller.login.method,
            "may": permissions.of_cluster(query.view.caller),
            "has_gpus": bool(c.ledger.cluster_total().get("gpus")),
            "cluster": query.operator.master.flags.get("cluster", ""),
            "version": VERSION,
            "elected": query.operator.master.term_info.elected_wall_s,
            "jobs": query.jobs is not None and query.jobs.enabled,
            "registry_warning": "; also, ".join(
                filter(None, (c.identity.warning, self._leader_state.unused_registry()))
            ),
            "follows_plans": plans.follows_plans(c),
            "plan": plan,
            "time": query.operator.now().wall_s,
        }

    async def _overview(self, query: Query) -> Json:
        c, name = query.cluster, query.choice("range", history.RANGES, "15m")

        async def measure(pacer: Pacer) -> Json:
            return await history.measure(c, query.operator.now().wall_s, pacer)

        return {
            "now": await self._cache.get("overview", measure),
            "history": self._history.series(name),
            "frameworks": len(query.view.frameworks(c.frameworks.values())),
            "offers": len(c.offers),
            "reclaims": len(c.revocations.by_name),
            "expected": len(c.expected),
        }

    async def _call(self, query: Query, body: bytes) -> Json:
        """Make a call of the plan editor, which shows its own dry run."""
        call = read_call(Media.JSON, body)
        spec = spec_of(call)
        if call.type not in (op.Call.GET_PLAN, op.Call.CHECK_PLAN, op.Call.APPLY_PLAN):
            raise InvalidValue("type", op.Call.Type.Name(call.type), "is not a call of the console")
        try:
            response = await query.operator.answer(
                call, query.view.caller, lambda: revisions.require_seen(query, call)
            )
        except Conflict:
            # The conflict may come from a stale cached revision, so clear the cache.
            self._cache.clear()
            raise
        if spec.mutates:
            self._cache.clear()
        member = op.Call.Type.Name(call.type).lower()
        return {} if response.type == op.Response.DONE else as_dict(getattr(response, member))

    async def _edit_plan(self, query: Query, body: bytes) -> Json:
        """Apply `edits` to `text`, and return the new text with its grid and review."""
        # Imported lazily to keep start-up fast.
        from master.console import plan_editing

        call = op.Call(type=op.Call.CHECK_PLAN)
        authorize(query.view.caller, call)
        given = parse_json("body", decode_text("body", body, source=""), source="")
        if not isinstance(given, dict) or not isinstance(given.get("text"), str):
            raise InvalidValue("text", "", "must be a string")
        # JSON can carry lone surrogates, which protobuf cannot.
        text: str = given["text"].encode(errors="replace").decode()
        async with self._editing:
            text = await asyncio.to_thread(plan_editing.edit, text, given.get("edits", []))
            grid = await asyncio.to_thread(plan_editing.grid, text)
        call.check_plan.text = text.encode(errors="replace").decode()
        review = (await query.operator.answer(call, query.view.caller)).check_plan
        return {"text": text, "grid": grid, "review": as_dict(review)}
