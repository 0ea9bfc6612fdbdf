"""The filters of GET_AGENTS and GET_TASKS, applied before the slow conversion to protobuf."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import count

from master.core.agents.registry_record import record_of
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from mesos_py.base.local_hosts import agent_names
from mesos_py.errors import InvalidValue
from mesos_py.model.task_states import TERMINAL
from mesos_py.v1 import operator_pb2 as op

MAX_SAMPLE_BY = 16


class AgentFilter:
    """The filter of one GET_AGENTS call. Raises InvalidValue."""

    def __init__(self, message: op.Call.AgentFilter) -> None:
        self._ids = dict.fromkeys(message.agent_ids)
        self._search = message.search
        self._sample = message.sample
        self._sample_by = list(message.sample_by)
        self._seen: Counter[object] = Counter()
        if len(self._sample_by) > MAX_SAMPLE_BY:
            reason = f"must have at most {MAX_SAMPLE_BY} names"
            raise InvalidValue("agent_filter.sample_by", len(self._sample_by), reason)
        if self._sample_by and not self._sample:
            raise InvalidValue("agent_filter.sample_by", self._sample_by, "requires sample")

    def candidates(self, c: Cluster) -> list[Agent]:
        """Return the agents to pass to `admits`."""
        if self._ids:
            return [c.agents[each] for each in self._ids if each in c.agents]
        return list(c.agents.values())

    def admits(self, agent: Agent) -> bool:
        """Return whether an agent passes the filter, counting it against the `sample` limit."""
        if self._search and not self._matches(agent.agent_id, agent.host.hostname):
            return False
        if not self._sample:
            return True
        kind = frozenset(agent.total.scalars.items()), *map(agent.host.value_of, self._sample_by)
        self._seen[kind] = seen = self._seen[kind] + 1
        return seen <= self._sample

    def admits_absent(self, c: Cluster, agent_id: str, state: str) -> bool:
        """Return whether to list an agent that is known only from the registry."""
        if (self._ids and agent_id not in self._ids) or (self._sample and state == "gone"):
            return False
        if not self._search:
            return True
        record = record_of(c, agent_id)
        return record is not None and self._matches(agent_id, record.info.hostname)

    def _matches(self, agent_id: str, hostname: str) -> bool:
        return self._search in agent_id or self._search in agent_names(hostname)


class TaskFilter:
    """The `search`, `agent_ids` and `max_completed` of one GET_TASKS call."""

    def __init__(self, message: op.Call.GetTasks) -> None:
        self._search = message.search
        self._agent_ids = frozenset(message.agent_ids)
        self._max_completed = message.max_completed if message.HasField("max_completed") else None

    def select(self, tasks: Iterable[Task]) -> Iterable[Task]:
        """Return the tasks that match."""
        if search := self._search:
            tasks = [each for each in tasks if search in each.task_id or search == each.name]
        if agent_ids := self._agent_ids:
            tasks = [each for each in tasks if each.agent_id in agent_ids]
        return tasks

    def limit(self, completed: Iterable[Task]) -> list[Task]:
        """Keep at most `max_completed` terminal tasks.

        `completed` can also hold unreachable tasks that no longer fit in the unreachable list.
        Those tasks are not terminal, and are always kept.
        """
        if (most := self._max_completed) is None:
            return list(completed)
        terminal = count()
        return [each for each in completed if each.state not in TERMINAL or next(terminal) < most]
