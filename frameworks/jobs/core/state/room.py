"""One framework's view of the agents' free resources, minus its unconfirmed launches."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from functools import cached_property

from frameworks.common.open_commits import OpenCommit
from frameworks.jobs.core.spec.rules import attributes_of
from frameworks.jobs.core.spec.task import TaskSpec
from mesos_py.builders.volumes import volumes_in
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.model.image_runtimes import Runtime, lacks_runtime
from mesos_py.resources import Resources
from mesos_py.resources.overlap import without
from mesos_py.resources.usable import for_role, usable
from mesos_py.scheduler.maintenance import Maintenance, maintenance_of
from mesos_py.v1.types_pb2 import AgentInfo


def down_s(agent: CellAgent | None) -> float:
    """Return the start of an agent's scheduled maintenance, or infinity."""
    return math.inf if agent is None else maintenance_of(agent.unavailability).start_s


def drain_deadline_s(agent: CellAgent | None) -> float:
    """Return the announced end of an agent's drain, or infinity. See `mesos_py.model.drains`."""
    return math.inf if agent is None or agent.drain_deadline_s is None else agent.drain_deadline_s


class Room:
    """The free resources that a role can use on each agent in a snapshot of the cluster."""

    def __init__(
        self, view: CellView, role: str, commits: Iterable[OpenCommit], previous: Room | None
    ) -> None:
        self.view, self.role = view, role
        self.is_idle = False
        self._free: dict[str, Resources] = {}
        self._fitting: dict[Resources, list[CellAgent]] = {}
        self._attributes: dict[str, tuple[AgentInfo, Mapping[str, str]]] = {}
        self._lacking: dict[Runtime, bool] = {}
        if previous is not None and len(previous._attributes) <= len(view.agents):
            self._attributes = previous._attributes
        for commit in commits:
            for agent_id, claimed in commit.claimed.items():
                if agent_id in view.agents:
                    self.take(view.agents[agent_id], claimed)

    def copy(self, agents: Iterable[CellAgent] | None = None) -> Room:
        """Return a copy for trial placements. With `agents`, the copy covers only those agents."""
        other = Room(self.view, self.role, (), self)
        other.is_idle = self.is_idle
        other._free = dict(self._free) if agents is None else {a.id: self.free(a) for a in agents}
        return other

    def idle(self) -> Room:
        """Return a copy in which the agents run no tasks."""
        other = Room(self.view, self.role, (), self)
        other._free, other.is_idle = {a.id: self.total(a) for a in self.view}, True
        return other

    def suits_system_jobs(self, agent: CellAgent) -> bool:
        """Return whether a system job should run on an agent."""
        return bool(agent.roles) and not agent.inactive

    def attributes(self, agent: CellAgent) -> Mapping[str, str]:
        """Return the agent's attributes, as placement rules see them."""
        found = self._attributes.get(agent.id)
        if found is None or found[0] is not agent.info:
            found = self._attributes[agent.id] = agent.info, attributes_of(agent.info)
        return found[1]

    def exclusion(self, task: TaskSpec, agent: CellAgent) -> str:
        """Return why an agent's features or attributes rule out a task, or an empty string."""
        if task.runtime and lacks_runtime(agent.info, task.runtime):
            return f"no {task.runtime.description}"
        return task.rules.mismatch(self.attributes(agent)) if task.rules else ""

    def is_confined_by_image(self, task: TaskSpec) -> bool:
        """Return whether any agent lacks the image runtime that a task needs."""
        if (runtime := task.runtime) is None:
            return False
        if runtime not in self._lacking:
            self._lacking[runtime] = any(lacks_runtime(each.info, runtime) for each in self.view)
        return self._lacking[runtime]

    def total(self, agent: CellAgent) -> Resources:
        """Return the resources that the role could use if the agent were idle."""
        return for_role(self.view.capacity(agent), self.role, refines=True)

    def free(self, agent: CellAgent) -> Resources:
        """Return the resources that the role can use on an agent now."""
        found = self._free.get(agent.id)
        if found is None:
            found = self._free[agent.id] = for_role(agent.free, self.role, refines=True)
        return found

    def change(self, agent: CellAgent, name: str) -> float:
        """Return how much `release` has added to a scalar, minus what `take` has subtracted."""
        start = self.total(agent) if self.is_idle else for_role(agent.free, self.role, refines=True)
        return usable(self.free(agent)).scalar(name) - usable(start).scalar(name)

    def take(self, agent: CellAgent, resources: Resources) -> None:
        """Subtract `resources` from an agent's free resources."""
        self._free[agent.id] = without(self.free(agent), resources)

    def release(self, agent: CellAgent, resources: Resources) -> None:
        """Add `resources` to an agent's free resources, in a copy made for trial placements.

        Call this before `fitting`, which caches its result.
        """
        self._free[agent.id] = (
            without(self.free(agent), Resources({}, resources.ranges)) + resources
        )

    def fitting(self, size: Resources) -> list[CellAgent]:
        """Return the usable agents on which `size` fits.

        The result is cached, so it may include agents that later calls to `take` have filled.
        """
        if size not in self._fitting:
            active = (agent for agent in self.view if agent.roles and not agent.inactive)
            self._fitting[size] = [a for a in active if usable(self.free(a)).contains(size)]
        return self._fitting[size]

    def fits(self, size: Resources) -> bool:
        """Return whether a task of `size` still fits on any usable agent."""
        agents = self.fitting(size)
        while agents and not usable(self.free(agents[-1])).contains(size):
            agents.pop()
        return bool(agents)

    def capacity(self, size: Resources) -> int:
        """Return how many tasks of a size fit on the usable agents, ignoring placement rules."""
        return sum(self.slots(agent, size) for agent in self.fitting(size))

    def slots(self, agent: CellAgent, size: Resources) -> int:
        """Return how many tasks of a size fit on one agent."""
        free = usable(self.free(agent)).scalars
        return min(free.get(name, 0) // milli for name, milli in size.scalars.items())

    @cached_property
    def maintenance(self) -> set[Maintenance]:
        """The distinct maintenance windows that are scheduled for the agents."""
        return {maintenance_of(a.unavailability) for a in self.view if a.unavailability is not None}

    @cached_property
    def volumes(self) -> Mapping[str, list[CellAgent]]:
        """The agents that hold each of the role's volumes, by volume ID."""
        found: dict[str, list[CellAgent]] = {}
        for agent in self.view:
            for volume_id in volumes_in(self.total(agent)) if agent.total.has_volumes else ():
                found.setdefault(volume_id, []).append(agent)
        return found
