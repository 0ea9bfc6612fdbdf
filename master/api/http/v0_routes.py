"""Read-only legacy (v0) HTTP routes: /state and related pages, /flags and metrics."""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Hashable, Mapping
from typing import Final

from aiohttp import web

from master.api.http.leader import require_operator
from master.api.operator.service import OperatorService
from master.api.operator.visibility import Visibility
from master.api.server import LeaderState
from master.api.v0.metrics import snapshot
from master.api.v0.pages import DEFAULT_LIMIT, MasterSummary, Pages, TaskQuery
from mesos_py.errors import InvalidValue
from mesos_py.http import access
from mesos_py.http.access import caller_of
from mesos_py.http.cache import PageCache
from mesos_py.http.json_models import text
from mesos_py.http.jsonpb import as_object
from mesos_py.http.pages import answer, callback_of, json_answer
from mesos_py.http.server import Routes
from mesos_py.http.system_metrics import stats
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.telemetry.metrics import CONTENT_TYPE
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import MESOS_VERSION

type Render = Callable[[], Awaitable[bytes]]

_NUMBER: Final = re.compile(r"[0-9]{1,18}", re.ASCII)
_HEX: Final = re.compile(r"0[xX][0-9a-fA-F]{1,15}", re.ASCII)
_DURATION: Final = re.compile(r"[0-9]+(\.[0-9]+)?(ns|us|ms|secs|mins|hrs|days|weeks)", re.ASCII)


class V0Endpoints:
    """Handlers for the read-only v0 endpoints. As in Mesos, any HTTP method is accepted."""

    def __init__(
        self,
        leader_state: LeaderState,
        flags: Mapping[str, str],
        render: Callable[[Caller], Awaitable[bytes]] | None = None,
        now_s: Callable[[], float] = time.monotonic,
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        """Create the handlers. /metrics is served only if `render` is given."""
        self._leader_state = leader_state
        self._render = render
        self._flags = dict(flags)
        self._now_s, self._wall_s = now_s, wall_s
        self._started_wall_s = wall_s()
        self._cache = PageCache(now_s)
        # Identifies the term that the cached pages belong to.
        self._operator: OperatorService | None = None

    def add_to(self, routes: Routes) -> None:
        """Register the read-only v0 routes."""
        routes.add("/state", self.state, access=access.READ)
        routes.add("/state-summary", self.state_summary, access=access.READ)
        routes.add("/slaves", self.slaves, access=access.READ)
        routes.add("/frameworks", self.frameworks, access=access.READ)
        routes.add("/tasks", self.tasks, access=access.READ)
        routes.add("/roles", self.roles, access=access.READ)
        routes.add("/flags", self.flags, access=access.FLAGS)
        routes.add("/metrics/snapshot", self.metrics, access=access.METRICS)
        routes.add("/system/stats.json", self.system, access=access.READ)
        if self._render is not None:
            routes.add("/metrics", self.prometheus, exact=True, access=access.METRICS)

    def metric_values(self, caller: Caller = UNRESTRICTED) -> dict[str, float]:
        """Return the current values for /metrics/snapshot."""
        operator = self._leader_state.operator
        cluster = operator.cluster if operator is not None else None
        uptime_s = self._wall_s() - self._started_wall_s
        return snapshot(cluster, uptime_s=uptime_s, leading=operator is not None, caller=caller)

    # --- Leader only -----------------------------------------------------------------------------

    async def state(self, request: web.Request) -> web.Response:
        return await self._page(request, "state", self._current_pages(request).state)

    async def state_summary(self, request: web.Request) -> web.Response:
        return await self._page(
            request, "state-summary", self._current_pages(request).state_summary
        )

    async def slaves(self, request: web.Request) -> web.Response:
        pages, agent_id = self._current_pages(request), request.query.get("slave_id", "")
        return await self._page(request, ("slaves", agent_id), lambda: pages.slaves(agent_id))

    async def frameworks(self, request: web.Request) -> web.Response:
        pages, wanted = self._current_pages(request), request.query.get("framework_id", "")
        return await self._page(request, ("frameworks", wanted), lambda: pages.frameworks(wanted))

    async def tasks(self, request: web.Request) -> web.Response:
        pages, query = self._current_pages(request), request.query
        wanted = TaskQuery(
            limit=_parse_int(query.get("limit"), DEFAULT_LIMIT),
            offset=_parse_int(query.get("offset"), 0),
            newest=query.get("order") != "asc",
            framework_id=query.get("framework_id", ""),
            task_id=query.get("task_id", ""),
        )
        return await self._page(request, ("tasks", wanted), lambda: pages.tasks(wanted))

    async def roles(self, request: web.Request) -> web.Response:
        return await self._page(request, "roles", self._current_pages(request).roles)

    def _current_pages(self, request: web.Request) -> Pages:
        """Return the current term's page renderer. Raises HttpRefusal if not the leader."""
        operator = require_operator(self._leader_state, request)
        if operator is not self._operator:
            # Replace the cache, so that requests from the previous term can still finish.
            self._operator, self._cache = operator, PageCache(self._now_s)
        return Pages(
            lambda: operator.cluster,
            lambda: master_summary(operator, self._started_wall_s),
            as_object,
            view=Visibility(caller_of(request)),
        )

    # --- Any master ------------------------------------------------------------------------------

    async def flags(self, request: web.Request) -> web.Response:
        async def make() -> bytes:
            return text({"flags": self._flags}).encode()

        return await self._page(request, "flags", make)

    async def metrics(self, request: web.Request) -> web.Response:
        timeout = request.query.get("timeout")
        if timeout is not None and not _DURATION.fullmatch(timeout):
            raise InvalidValue("timeout", timeout, "is not a valid duration, such as 5secs")

        async def make() -> bytes:
            return text(dict(sorted(self.metric_values(caller).items()))).encode()

        caller = caller_of(request)
        key = "metrics", self._leader_state.operator is None
        return await self._page(request, key, make)

    async def system(self, request: web.Request) -> web.Response:
        """Serve the host's system statistics."""
        return json_answer(request, stats())

    async def prometheus(self, request: web.Request) -> web.Response:
        """Serve the mesos-py metrics in Prometheus format."""
        assert self._render is not None, "/metrics is not registered"
        body = await self._render(caller_of(request))
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE})

    async def _page(self, request: web.Request, key: Hashable, make: Render) -> web.Response:
        # Reject an invalid JSONP callback before rendering the page.
        callback_of(request.query)
        key = (key, Visibility(caller_of(request)).key)
        return await answer(request, await self._cache.get(key, make))


def master_summary(operator: OperatorService, started_wall_s: float) -> MasterSummary:
    """Collect the master's own fields for /state."""
    info = operator.cluster.info
    return MasterSummary(
        version=MESOS_VERSION,
        id=info.id,
        hostname=info.hostname,
        ip=info.address.ip,
        port=info.port,
        started_wall_s=started_wall_s,
        elected_wall_s=operator.master.term_info.elected_wall_s,
        capabilities=[pb.MasterInfo.Capability.Type.Name(each.type) for each in info.capabilities],
        flags=dict(operator.master.flags),
    )


# --- Query parameters ----------------------------------------------------------------------------


def _parse_int(given: str | None, absent: int) -> int:
    """Parse an integer parameter. As in Mesos, invalid or negative values count as absent."""
    if given is not None and _NUMBER.fullmatch(given):
        return int(given)
    return int(given, 16) if given is not None and _HEX.fullmatch(given) else absent
