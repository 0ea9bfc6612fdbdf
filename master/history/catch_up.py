"""Fill gaps in the master's task history by copying records from the agents' histories."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from master.history import rows, store
from mesos_py.base.clock import Clock
from mesos_py.base.history_file import Db, HistoryFile
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.telemetry import logs
from mesos_py.v1 import history_pb2

log = logs.get("master.history")

# Reads one page of an agent's history. Raises MesosPyError.
type Fetch = Callable[[Agent, history_pb2.AgentQuery], Awaitable[history_pb2.AgentPage]]

MAX_PARALLEL: Final = 4
# The sleep after each page of records, so that copying leaves most of the CPU to scheduling.
PAUSE_S: Final = 0.1
MAX_RETRY_S: Final = 60.0


class CatchUp:
    """A copier that fetches an agent's task history each time the agent registers.

    Attributes:
        idle: Set while no agent's history is queued or being copied.
    """

    def __init__(
        self, c: Cluster, file: HistoryFile, limits: store.Limits, fetch: Fetch, clock: Clock
    ) -> None:
        self._cluster, self._file, self._limits = c, file, limits
        self._fetch, self._clock = fetch, clock
        self.idle = asyncio.Event()
        self.idle.set()
        self._queue: dict[str, None] = {}
        self._copying: dict[str, asyncio.Task[None]] = {}
        self._copied: set[str] = set()
        # Agent ID -> monotonic times of its first failure and its next attempt.
        self._failed: dict[str, tuple[float, float]] = {}
        self._enabled = False

    def request(self, agent: Agent) -> None:
        """Queue a newly registered agent to have its task history copied."""
        if agent.has_history:
            self._enqueue(agent.agent_id)
            self._dispatch()
        elif agent.has_history is not None or agent.agent_id.startswith(self._cluster.info.id):
            # There is nothing to copy. Either the agent's history is empty, or the agent joined
            # under this leader, which has seen all its tasks. If neither holds, the agent stays in
            # `uncopied`, and queries can report a gap.
            self._copied.add(agent.agent_id)

    def request_all(self) -> None:
        """Copy from every agent again, because the master's history file has lost records."""
        self._copied.clear()
        for agent in self._cluster.agents.values():
            if agent.has_history is not None:
                self._enqueue(agent.agent_id)

    def resume(self) -> None:
        """Start copying, and retry failed agents that are due. Call after each history write."""
        self._enabled, now_s = True, self._clock.now().monotonic_s
        for agent_id, (_, retry_s) in self._failed.items():
            if retry_s <= now_s and agent_id not in self._copying:
                self._enqueue(agent_id)
        self._dispatch()

    async def wait(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for copying to finish, unless only retries are in progress."""
        if any(each not in self._failed for each in self._copying):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self.idle.wait()

    async def close(self) -> None:
        self._enabled = False
        for task in self._copying.values():
            task.cancel()
        await asyncio.gather(*self._copying.values(), return_exceptions=True)

    def uncopied(self) -> dict[str, float]:
        """Return the agents whose history has not been copied yet.

        Each agent maps to the time at which it was lost, or to infinity if it is not lost.
        """
        c = self._cluster
        found = dict.fromkeys(c.expected, math.inf)
        found.update((each, c.gone[each]) for each in c.gone.keys() - self._copied)
        for agent_id in c.agents.keys() - self._copied:
            lost = c.agents[agent_id].unreachable
            found[agent_id] = math.inf if lost is None else lost.wall_s
        return found

    def name_of(self, agent_id: str) -> str:
        """Return an agent's host name, or its ID if the master no longer knows the name."""
        agent = self._cluster.agents.get(agent_id) or self._cluster.expected.get(agent_id)
        return agent_name(agent.info.hostname) if agent else agent_id

    def _enqueue(self, agent_id: str) -> None:
        self._copied.discard(agent_id)
        self._queue[agent_id] = None

    def _dispatch(self) -> None:
        while self._enabled and len(self._copying) < MAX_PARALLEL:
            agent_id = next((each for each in self._queue if each not in self._copying), None)
            if agent_id is None:
                break
            del self._queue[agent_id]
            self._copying[agent_id] = asyncio.create_task(self._attempt(agent_id))
        if self._copying:
            self.idle.clear()
        else:
            self.idle.set()

    async def _attempt(self, agent_id: str) -> None:
        try:
            agent = self._cluster.agents.get(agent_id)
            if agent is not None and agent.connected:
                more = await self._copy_page(agent)
                while more:
                    await asyncio.sleep(PAUSE_S)
                    more = await self._copy_page(agent)
                if agent_id not in self._queue:
                    self._copied.add(agent_id)
            self._failed.pop(agent_id, None)
            if self._queue:
                await asyncio.sleep(PAUSE_S)
        except MesosPyError as error:
            if agent_id not in self._failed:
                log.warning("cannot copy an agent's task history", agent=agent_id, error=error)
            now_s = self._clock.now().monotonic_s
            first_s, _ = self._failed.get(agent_id, (now_s, now_s))
            self._failed[agent_id] = first_s, now_s + min(now_s - first_s, MAX_RETRY_S)
        finally:
            del self._copying[agent_id]
            self._dispatch()

    async def _copy_page(self, agent: Agent) -> bool:
        """Copy the next page of an agent's history, and return whether more pages remain."""
        c, agent_id = self._cluster, agent.agent_id
        query = await self._file.read(partial(store.next_query, agent_id=agent_id))
        page = await self._fetch(agent, query)
        # Records can carry a different agent ID, usually a former ID of this agent. If that ID
        # belongs to another connected agent, the work directory was cloned, so skip those records.
        named = {each.task.agent_id.value for each in page.records} - {agent_id}
        foreign = {each for each in named if each in c.agents and c.agents[each].connected}
        now_s = self._clock.now().wall_s

        def save(db: Db) -> int:
            if store.next_query(db, agent_id).after != query.after:
                raise Unavailable("the history file was replaced")
            valid, outside, invalid = [], [], 0
            for record in page.records:
                try:
                    if record.HasField("outside"):
                        outside.append(rows.of_outside_use(record.outside))
                    elif record.task.agent_id.value not in foreign:
                        valid.append(rows.of_record(record, agent_id))
                except MesosPyError:
                    invalid += 1
            if invalid:
                store.mark_lost(db, 0.0, now_s)
            store.add(db, valid)
            store.add_outside_use(db, outside)
            store.advance(db, agent_id, page, now_s)
            store.prune(db, self._limits, now_s)
            return invalid

        dropped = await self._file.write(save)
        c.counters["history_records_dropped"] += dropped
        return page.more
