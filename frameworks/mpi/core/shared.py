"""Acquire all slots of an MPI job with one all-or-nothing transaction."""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import partial
from typing import Final

from frameworks.common.gang import AgentSlots, GangRequest
from mesos_py.cell.backoff import CommitBackoff
from mesos_py.cell.refusals import REFUSALS
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.constraints import host_of
from mesos_py.resources import Resources
from mesos_py.resources.overlap import without
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.maintenance import maintenance_of
from mesos_py.v1.cell_pb2 import Commit, CommitResult
from mesos_py.v1.types_pb2 import TaskInfo

# The name of the `Need` with which the job requests resources for all of its ranks.
NEED: Final = "rank"


class SharedGang:
    """The placement and backoff state of a job. `committed` has the latest transaction's tasks."""

    def __init__(self, request: GangRequest, limit_s: float | None = None) -> None:
        self._request, self._limit_s = request, limit_s
        self._backoff = CommitBackoff()
        self._commit = Commit()
        self.committed: Sequence[TaskInfo] = ()

    def place(
        self, view: CellView | None, known: Container[str], now_s: float, wall_s: float = 0.0
    ) -> tuple[AgentSlots, ...] | None:
        """Choose slots on the `known` agents, or return None if the job must wait.

        `wall_s` is the current Unix time, for checking the agents' maintenance windows.
        """
        if view is None or now_s < self._backoff.not_before_s:
            return None
        placed = self._backoff.refusals.place_need(
            view, NEED, partial(self._place, known=known, wall_s=wall_s), self._request.each
        )
        if placed is None:
            return None
        return tuple(AgentSlots(agent_id, (), slots) for agent_id, slots in placed.items())

    def _place(self, view: CellView, known: Container[str], wall_s: float) -> dict[str, int] | None:
        empty, same = Transaction(view), self._request.same
        periods = {a.id: maintenance_of(a.unavailability) for a in empty.agents() if a.id in known}
        agents = [
            view.agents[a] for a, p in periods.items() if not p.excludes(wall_s, self._limit_s)
        ]
        return self._request.place(
            {agent.id: empty.free(agent) for agent in agents},
            {agent_id for agent_id, period in periods.items() if period.is_pending(wall_s)},
            {agent.id: host_of(agent.info).value_of(same) for agent in agents} if same else None,
        )

    def transaction(self, view: CellView | None, tasks: Sequence[TaskInfo]) -> Transaction | None:
        """Build the transaction, or return None if the slots were taken since `place`."""
        if view is None:
            return None
        transaction = Transaction(view, gang=True)
        for task in tasks:
            agent = view.agents.get(task.agent_id.value)
            if agent is None or (fitted := transaction.fit(task, agent)) is None:
                return None
            transaction.launch(fitted)
        self.committed, self._commit = tasks, transaction.message
        return transaction

    def back_off(self, now_s: float, jitter: float, result: CommitResult | None = None) -> None:
        """Record a transaction that failed or was never sent. `jitter` is random in [0, 1)."""
        self._backoff.record(self._commit, result or CommitResult(), now_s, jitter)
        refused = {e.task_id for e in result.rejections if e.reason in REFUSALS} if result else ()
        for task in (c.task for c in self._commit.claims if c.task.task_id.value in refused):
            # All ranks on an agent form one task. The master rejected that task but may accept a
            # smaller one, so allow one rank fewer on this agent.
            size = Resources.from_proto("resources", task.resources)
            fewer = without(size, self._request.each)
            self._backoff.refusals.allowed[task.agent_id.value] = fewer if fewer != size else EMPTY
