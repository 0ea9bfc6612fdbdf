"""The operator call that lists the queue."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from master.api.runtime.shell import Shell
from master.core.queue import work
from master.core.queue.gpus import GpuListing
from master.core.queue.listing import Listing
from master.core.roles import blocking
from mesos_py.base.time_slicing import SLICE_S, sliced
from mesos_py.errors import MesosPyError
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.security.caller import Caller
from mesos_py.v1 import operator_pb2 as op

_JOBS_TIMEOUT_S: Final = 5.0


class QueueCalls:
    """The handler of GET_QUEUE. `list_jobs` asks the job scheduler for its jobs."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell
        self.list_jobs: Callable[[], Awaitable[list[QueuedJob]]] | None = None
        # All callers ask the job scheduler as the master, and must not use up its request limit.
        self._turn = asyncio.Lock()

    async def get(self, caller: Caller) -> op.Response:
        jobs, gaps = [], []
        try:
            async with asyncio.timeout(_JOBS_TIMEOUT_S), self._turn:
                jobs = await self.list_jobs() if self.list_jobs else []
        except MesosPyError, TimeoutError:
            gaps.append("the job scheduler did not answer, so waiting jobs and numbers are missing")
        c, now = self._shell.core.cluster, self._shell.now()
        listing = Listing(c, caller, now)
        waiting = work.waiting(c, jobs, now)
        launched = await sliced(lambda each: each, work.launched(c, jobs, now), SLICE_S)
        await sliced(listing.count, list(c.agents.values()), SLICE_S)
        response = op.Response(type=op.Response.GET_QUEUE, get_queue=listing.overview())
        found = work.by_end(launched) + waiting
        response.get_queue.entries.extend(filter(None, await sliced(listing.entry, found, SLICE_S)))
        blocked = blocking.find(c, [each.queued for each in waiting if each.queued], now)
        response.get_queue.blocked.extend(filter(None, map(listing.blocked, blocked)))
        gpus = GpuListing(c, listing, found)
        for some in await sliced(gpus.of, gpus.agents, SLICE_S):
            response.get_queue.gpus.extend(some)
        response.get_queue.unlisted_gpus = gpus.unlisted
        response.get_queue.gaps.extend(gaps)
        return response
