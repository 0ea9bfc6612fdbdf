"""Acquire all slots of an MPI job with one all-or-nothing transaction."""

from __future__ import annotations

import math
from collections.abc import Container, Sequence

from frameworks.common.gang import AgentSlots, GangRequest
from mesos_py.cell.loop import backoff_s
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.errors import InsufficientResources, NotFound
from mesos_py.v1.types_pb2 import TaskInfo


class SharedGang:
    """The placement and backoff state of a job. `committed` has the latest transaction's tasks."""

    def __init__(self, request: GangRequest) -> None:
        self._request = request
        self._failures = 0
        self._not_before_s = -math.inf
        self.committed: Sequence[TaskInfo] = ()

    def place(
        self, view: CellView | None, known: Container[str], now_s: float
    ) -> tuple[AgentSlots, ...] | None:
        """Choose slots on the `known` agents, or return None if the job must wait."""
        if view is None or now_s < self._not_before_s:
            return None
        empty = Transaction(view)
        placed = self._request.place({a.id: empty.free(a) for a in empty.agents() if a.id in known})
        if placed is None:
            return None
        return tuple(AgentSlots(agent_id, (), slots) for agent_id, slots in placed.items())

    def transaction(self, view: CellView | None, tasks: Sequence[TaskInfo]) -> Transaction | None:
        """Build the transaction, or return None if the slots were taken since `place`."""
        if view is None:
            return None
        transaction = Transaction(view, gang=True)
        try:
            for task in tasks:
                transaction.launch(task)
        except (InsufficientResources, NotFound):
            return None
        self.committed = tasks
        return transaction

    def back_off(self, now_s: float, jitter: float) -> None:
        """Record a failed transaction. `jitter` is random in [0, 1)."""
        self._failures += 1
        self._not_before_s = now_s + backoff_s(self._failures, jitter)
