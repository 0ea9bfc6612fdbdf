"""Build large operator responses without blocking the event loop.

Converting 50,000 agents and 100,000 tasks takes seconds. References to the records are therefore
captured in one short step and converted in time slices. Each entry appears once, in its state at
conversion time. Agents removed in the meantime are omitted.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, TypeVar

from master.api.operator import convert
from master.api.operator.filters import AgentFilter, TaskFilter
from master.api.operator.visibility import EVERYTHING, Visibility
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, Task
from mesos_py.base.time_slicing import SLICE_S, sliced
from mesos_py.errors import NotFound
from mesos_py.v1 import operator_pb2 as op

T = TypeVar("T")
M = TypeVar("M")
PendingResponse = Coroutine[Any, Any, op.Response]


class Snapshots:
    """Builders that capture a list of records when called and return an awaitable response."""

    def __init__(
        self,
        cluster: Callable[[], Cluster],
        slice_s: float = SLICE_S,
        now_s: Callable[[], float] = lambda: -math.inf,
    ) -> None:
        self._cluster = cluster
        self._now_s = now_s
        self._slice_s = slice_s

    def agents(
        self, view: Visibility = EVERYTHING, only: op.Call.AgentFilter | None = None
    ) -> PendingResponse:
        c = self._cluster()
        agent_filter = AgentFilter(op.Call.AgentFilter() if only is None else only)
        present = agent_filter.candidates(c)
        absent = [(agent_id, "expected") for agent_id in c.expected]
        absent += [(agent_id, "gone") for agent_id in c.gone]

        def one(agent: Agent) -> op.Response.GetAgents.Agent | None:
            if c.agents.get(agent.agent_id) is not agent or not agent_filter.admits(agent):
                return None
            return convert.agent_message(c, agent)

        def one_absent(entry: tuple[str, str]) -> op.Response.GetAgents.Agent | None:
            if not agent_filter.admits_absent(c, *entry):
                return None
            return convert.absent_agent_message(c, *entry)

        async def response() -> op.Response:
            found = await self._sliced(one, present)
            found += await self._sliced(one_absent, absent)
            if not view.everything:
                await self._sliced(view.filter_agent, found)
            return op.Response(
                type=op.Response.GET_AGENTS, get_agents=op.Response.GetAgents(agents=found)
            )

        return response()

    def frameworks(self, view: Visibility = EVERYTHING) -> PendingResponse:
        c = self._cluster()
        present = view.frameworks(c.frameworks.values())
        completed = view.frameworks(c.completed_frameworks.values())

        def one(framework: Framework) -> op.Response.GetFrameworks.Framework:
            return convert.framework_message(c, framework)

        async def response() -> op.Response:
            found = op.Response.GetFrameworks(
                frameworks=await self._sliced(one, present),
                completed_frameworks=await self._sliced(one, completed),
            )
            return op.Response(type=op.Response.GET_FRAMEWORKS, get_frameworks=found)

        return response()

    def executors(self, view: Visibility = EVERYTHING) -> PendingResponse:
        present = [
            executor
            for framework in view.frameworks(self._cluster().frameworks.values())
            for executor in view.executors(framework)
        ]

        async def response() -> op.Response:
            found = await self._sliced(convert.executor_message, present)
            return op.Response(
                type=op.Response.GET_EXECUTORS,
                get_executors=op.Response.GetExecutors(executors=found),
            )

        return response()

    def tasks(
        self,
        framework_id: str = "",
        task_id: str = "",
        view: Visibility = EVERYTHING,
        only: op.Call.GetTasks | None = None,
    ) -> PendingResponse:
        """List tasks, optionally filtered. Raises NotFound for an unknown framework."""
        c = self._cluster()
        owners = view.frameworks([*c.frameworks.values(), *c.completed_frameworks.values()])
        if framework_id:
            owners = [each for each in owners if each.framework_id == framework_id]
            if not owners:
                raise NotFound("framework", framework_id)
        task_filter = TaskFilter(op.Call.GetTasks() if only is None else only)

        def wanted(owner: Framework, tasks: Iterable[Task]) -> list[Task]:
            tasks = task_filter.select(tasks)
            return view.tasks(owner, [t for t in tasks if not task_id or t.task_id == task_id])

        live = [task for each in owners for task in wanted(each, each.tasks.values())]
        away = [task for each in owners for task in wanted(each, each.unreachable_tasks.values())]
        completed = (task for each in owners for task in wanted(each, each.completed_tasks))
        ended = task_filter.limit(completed)

        async def response() -> op.Response:
            found, now_s = op.Response.GetTasks(), self._now_s()
            # Append directly, because an intermediate list would double the memory use.
            await self._sliced(
                lambda each: found.tasks.append(convert.task_message(each, now_s)), live
            )
            await self._sliced(
                lambda each: found.unreachable_tasks.append(convert.task_message(each)), away
            )
            await self._sliced(
                lambda each: found.completed_tasks.append(convert.task_message(each)), ended
            )
            return op.Response(type=op.Response.GET_TASKS, get_tasks=found)

        return response()

    def state(self, view: Visibility = EVERYTHING) -> PendingResponse:
        parts = (
            self.tasks(view=view),
            self.executors(view),
            self.frameworks(view),
            self.agents(view),
        )

        async def response() -> op.Response:
            try:
                tasks, executors, frameworks, agents = [await part for part in parts]
            finally:
                # Close coroutines that never started, in case the request was cancelled.
                for part in parts:
                    part.close()
            found = op.Response.GetState(
                get_tasks=tasks.get_tasks,
                get_executors=executors.get_executors,
                get_frameworks=frameworks.get_frameworks,
                get_agents=agents.get_agents,
            )
            return op.Response(type=op.Response.GET_STATE, get_state=found)

        return response()

    async def _sliced(self, convert: Callable[[T], M | None], items: Iterable[T]) -> list[M]:
        return await sliced(convert, items, self._slice_s)
