"""Group running tasks into units, which are preempted whole: a task, or all members of a gang."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final, NamedTuple

from master.allocator.holds import latest_end_s
from master.allocator.needs import Rank
from master.allocator.roles import Roster
from master.allocator.scheduler.waits import Wait
from master.allocator.sorter import OnFailure
from mesos_py.allocation import ClusterView, Tenant
from mesos_py.model.task_units import is_preemptible

# If a task still runs this long after it was killed, the allocator stops expecting it to exit.
_EXIT_S: Final = 60.0

# A (framework ID, task ID) pair.
TaskKey = tuple[str, str]


@dataclass(eq=False)
class Unit:
    """A single task, or all members of a gang, which must be preempted as a whole.

    Attributes:
        is_leaving: Whether the tasks are about to end anyway.
        noticed_for: The ID of the framework for which the tasks are being preempted, or "".
    """

    tasks: list[Tenant]
    is_leaving: bool = False
    noticed_for: str = ""

    @property
    def first(self) -> Tenant:
        return self.tasks[0]

    @property
    def rank(self) -> Rank:
        return rank_of(self.tasks[0])

    @cached_property
    def since_s(self) -> float:
        """When the oldest member was launched."""
        return min(task.since_s for task in self.tasks)

    @cached_property
    def is_preemptible(self) -> bool:
        """Whether the framework has declared that killing these tasks loses little work."""
        return all(is_preemptible(task.cost) for task in self.tasks)

    @property
    def is_lending(self) -> bool:
        return all(task.paused_since_s is not None for task in self.tasks)

    def on(self, agent_id: str) -> list[Tenant]:
        return [task for task in self.tasks if task.agent_id == agent_id]


class Survey(NamedTuple):
    """A summary of the tasks on some agents, used to skip hopeless searches for victims.

    Attributes:
        yielding: The (role, user) pairs with tasks that are preemptible or below priority 0.
        with_ending_work: The agents with tasks that have been killed or are about to end.
        examples: The oldest task from each set of similar tasks. If no example may be preempted, no
            other task on the agents may be either.
    """

    agent_ids: Sequence[str]
    with_cheap_work: list[str]
    yielding: set[tuple[str, str]]
    with_ending_work: list[str]
    examples: dict[Hashable, Tenant]


def rank_of(task: Tenant) -> Rank:
    return task.unit.priority, bool(task.unit.service)


def cpus_of(tasks: Iterable[Tenant]) -> int:
    return sum(task.resources.scalars.get("cpus", 0) for task in tasks)


def ready_without(instances: Sequence[Tenant], stopped: Iterable[Unit]) -> int:
    """Count the ready instances of a service, excluding the tasks in `stopped`."""
    gone = {(task.framework_id, task.task_id) for unit in stopped for task in unit.tasks}
    return sum(each.ready and (each.framework_id, each.task_id) not in gone for each in instances)


def keeps_minimum(instances: Sequence[Tenant], stopped: Iterable[Unit]) -> bool:
    """Return whether a service keeps its minimum of ready instances if `stopped` tasks end."""
    ready = ready_without(instances, stopped)
    # Each instance carries the `min_ready` from its launch, and scaling does not restart instances.
    # Use the newest instance's value, which is the most current.
    return ready >= max(1, max(instances, key=lambda each: each.since_s).unit.min_ready)


class Units:
    """The running tasks and gangs, read on demand and cached for one scheduling pass.

    Args:
        noticed: For each task being preempted, the framework that will get its resources. The value
            is "" for an unconditional preemption.
        killed_s: The `killed_s` attribute from the previous pass.

    Attributes:
        killed_s: When each killed task was first seen as killed.
    """

    def __init__(
        self,
        view: ClusterView,
        now_s: float,
        noticed: Mapping[TaskKey, str],
        killed_s: Mapping[TaskKey, float],
        has_agent: Callable[[str], bool],
        on_failure: OnFailure,
    ) -> None:
        self._view = view
        self._now_s = now_s
        self._noticed = noticed
        self._killed_before_s = killed_s
        self._has_agent = has_agent
        self._on_failure = on_failure
        self.killed_s: dict[TaskKey, float] = {}
        self._by_agent: dict[str, list[Unit]] = {}
        self._by_framework: dict[str, Sequence[Tenant]] = {}
        self._by_service: dict[tuple[str, str], list[Tenant]] = {}
        self._gangs: dict[tuple[str, str, str], Unit] = {}
        self._tasks: dict[str, list[Tenant]] = {}
        self._killed: dict[str, list[Unit]] = {}

    def tasks_on(self, agent_id: str) -> list[Tenant]:
        """Return the tasks on an agent that have not been killed."""
        found = self._tasks.get(agent_id)
        if found is None:
            found = self._tasks[agent_id] = [
                task if task.agent_id else replace(task, agent_id=agent_id)
                for task in self._read(self._view.tenants, agent_id)
            ]
        return found

    def _read(self, method: Callable[[str], Sequence[Tenant]], key: str) -> Sequence[Tenant]:
        """Read the tasks of an agent or framework. One broken record must not stop the pass."""
        try:
            return [
                task if task.paused_since_s is None else replace(task, until_s=latest_end_s(task))
                for task in method(key)
            ]
        except Exception as error:
            self._on_failure(key, error)
            return ()

    def on(self, agent_id: str) -> list[Unit]:
        """Return the tasks and gangs on an agent, except tasks that use the short-task share."""
        found = self._by_agent.get(agent_id)
        if found is None:
            tasks = (t for t in self.tasks_on(agent_id) if t.resources.scalars and not t.short)
            found = list(dict.fromkeys(map(self.unit_of, tasks)))
            found = self._by_agent[agent_id] = found + self.killed_on(agent_id)
        return found

    def killed_on(self, agent_id: str) -> list[Unit]:
        """Return the tasks on an agent that have been killed and are expected to exit."""
        found = self._killed.get(agent_id)
        if found is None:
            found = self._killed[agent_id] = []
            for task in self._read(self._view.leaving, agent_id):
                key = task.framework_id, task.task_id
                self.killed_s[key] = self._killed_before_s.get(key, self._now_s)
                if self._now_s < self.killed_s[key] + _EXIT_S and not task.short:
                    found.append(Unit([task], is_leaving=True))
        return found

    @property
    def agents_read(self) -> int:
        return len(self._tasks)

    def survey(
        self,
        agent_ids: Sequence[str],
        ends_s: float,
        roster: Roster,
        pool_of: Callable[[str], object],
    ) -> Survey:
        """Group similar tasks, and find the agents with tasks that are preemptible or ending."""
        found = Survey(agent_ids, [], set(), [], {})
        for agent_id in agent_ids:
            is_ending, is_cheap, pool = bool(self.killed_on(agent_id)), False, pool_of(agent_id)
            for task in self.tasks_on(agent_id):
                is_cheap = is_cheap or is_preemptible(task.cost)
                is_ending = is_ending or task.until_s <= ends_s
                notice = self._noticed.get((task.framework_id, task.task_id))
                kind = (
                    *(pool, task.framework_id, task.role, task.resources, task.unit, task.short),
                    *(task.precedence, task.ready, is_preemptible(task.cost), notice, task.is_idle),
                )
                if task.since_s <= found.examples.setdefault(kind, task).since_s:
                    found.examples[kind] = task
            if is_ending:
                found.with_ending_work.append(agent_id)
            if is_cheap or is_ending:
                found.with_cheap_work.append(agent_id)
        for task in found.examples.values():
            if is_preemptible(task.cost) or task.unit.priority < 0:
                row = roster.row(task.framework_id)
                found.yielding.add((task.role, (row and row.user) or task.framework_id))
        return found

    def next_overdue_s(self) -> float | None:
        """Return the next time at which a killed task becomes overdue to exit. See `_EXIT_S`."""
        times = (since_s + _EXIT_S for since_s in self.killed_s.values())
        return min((each for each in times if each > self._now_s), default=None)

    def of_framework(self, framework_id: str) -> Sequence[Tenant]:
        """Return a framework's tasks on all agents."""
        if framework_id not in self._by_framework:
            tasks = self._read(self._view.tenants_of, framework_id)
            self._by_framework[framework_id] = [t for t in tasks if self._has_agent(t.agent_id)]
        return self._by_framework[framework_id]

    def instances_of(self, task: Tenant) -> Sequence[Tenant]:
        """Return the instances of the service that a task belongs to."""
        key = task.framework_id, task.unit.service
        if key not in self._by_service:
            tasks = self.of_framework(task.framework_id)
            self._by_service[key] = [t for t in tasks if t.unit.service == task.unit.service]
        return self._by_service[key] or [task]

    def members_on(self, agent_id: str, wait: Wait) -> int:
        """Count the running tasks on an agent that appear to belong to the `Need` of `wait`."""
        return sum(
            wait.serves(task) and task.resources.scalars == wait.size
            for task in self.tasks_on(agent_id)
        )

    def unit_of(self, task: Tenant) -> Unit:
        if not task.unit.gang:
            return self._new_unit([task])
        key = task.framework_id, task.role, task.unit.gang
        if key not in self._gangs:
            gangs: dict[tuple[str, str, str], list[Tenant]] = {}
            for each in self.of_framework(task.framework_id):
                if each.unit.gang:
                    name = each.framework_id, each.role, each.unit.gang
                    gangs.setdefault(name, []).append(each)
            self._gangs.update((name, self._new_unit(tasks)) for name, tasks in gangs.items())
        return self._gangs.get(key) or self._new_unit([task])

    def _new_unit(self, tasks: list[Tenant]) -> Unit:
        for task in tasks if self._noticed else ():
            beneficiary = self._noticed.get((task.framework_id, task.task_id))
            if beneficiary is not None:
                return Unit(tasks, is_leaving=not beneficiary, noticed_for=beneficiary)
        return Unit(tasks)
