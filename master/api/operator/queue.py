"""The operator calls that list the queue, and say what a drain would do to it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from master.api.runtime.shell import Shell
from master.core.queue import outages, servers, work
from master.core.queue.drain_preview import preview
from master.core.queue.gpus import GpuListing
from master.core.queue.listing import Listing
from master.core.roles import blocking
from mesos_py.base.time_slicing import SLICE_S, sliced
from mesos_py.errors import MesosPyError
from mesos_py.model.drains import DrainOptions
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.security.caller import Caller
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.queue_pb2 import Outage

_JOBS_TIMEOUT_S: Final = 5.0


class QueueCalls:
    """The handlers of GET_QUEUE and CHECK_DRAIN. `list_jobs` asks the job scheduler."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell
        self.list_jobs: Callable[[], Awaitable[list[QueuedJob]]] | None = None
        # All callers ask the job scheduler as the master, and must not use up its request limit.
        self._turn = asyncio.Lock()

    async def get(self, caller: Caller) -> op.Response:
        found, waiting, gaps = await self._work()
        c, now = self._shell.core.cluster, self._shell.now()
        listing = Listing(c, caller, now)
        await sliced(listing.count, list(c.agents.values()), SLICE_S)
        response = op.Response(type=op.Response.GET_QUEUE, get_queue=listing.overview())
        response.get_queue.entries.extend(filter(None, await sliced(listing.entry, found, SLICE_S)))
        blocked = blocking.find(c, [each.queued for each in waiting if each.queued], now)
        response.get_queue.blocked.extend(filter(None, map(listing.blocked, blocked)))
        gpus = GpuListing(c, listing, found)
        for some in await sliced(gpus.of, gpus.agents, SLICE_S):
            response.get_queue.gpus.extend(some)
        response.get_queue.unlisted_gpus = gpus.unlisted
        response.get_queue.gaps.extend(gaps)
        absent = list(servers.out_of_service(c))
        response.get_queue.outages.extend(await self._outages(listing, absent, found))
        visible = sum(outages.is_visible(listing, each) for each in absent)
        response.get_queue.unlisted_outages = visible - len(response.get_queue.outages)
        return response

    async def outage(self, caller: Caller, server: servers.Server) -> Outage | None:
        """Describe one server as `get` does, or return None if the caller may not see it."""
        found, _, _ = await self._work()
        listing = Listing(self._shell.core.cluster, caller, self._shell.now())
        return next(iter(await self._outages(listing, [server], found)), None)

    async def check_drain(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.check_drain
        within_s = request.deadline_seconds if request.HasField("deadline_seconds") else None
        found, _, gaps = await self._work()
        c, now = self._shell.core.cluster, self._shell.now()
        options = DrainOptions(within_s, mark_gone=request.mark_gone)
        lines = preview(c, Listing(c, caller, now), request.agent_id.value, options, found, now)
        return op.Response(
            type=op.Response.CHECK_DRAIN, check_drain=op.Response.CheckDrain(lines=lines + gaps)
        )

    async def _work(self) -> tuple[list[work.Work], list[work.Work], list[str]]:
        """Return all work in the queue's order, the waiting part of it, and what is missing."""
        jobs, gaps = [], []
        try:
            async with asyncio.timeout(_JOBS_TIMEOUT_S), self._turn:
                jobs = await self.list_jobs() if self.list_jobs else []
        except MesosPyError, TimeoutError:
            gaps.append("the job scheduler did not answer, so waiting jobs and numbers are missing")
        c, now = self._shell.core.cluster, self._shell.now()
        waiting = work.waiting(c, jobs, now)
        launched = await sliced(lambda each: each, work.launched(c, jobs, now), SLICE_S)
        return work.by_end(launched) + waiting, waiting, gaps

    async def _outages(
        self, listing: Listing, absent: list[servers.Server], found: list[work.Work]
    ) -> list[Outage]:
        if not absent:
            return []
        builder = outages.Outages(self._shell.core.cluster, listing, absent, self._shell.now())
        await sliced(builder.add, found, SLICE_S)
        return await sliced(builder.describe, builder.listed(), SLICE_S)
