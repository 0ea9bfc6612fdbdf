"""Work out what one agent can contribute to an advance reservation. Nothing here changes state."""

from __future__ import annotations

import datetime
import math
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from master.allocator.plan.groups import HostOwners
from master.allocator.plan.model import Plan
from master.allocator.reservations import Reservations, may_use
from master.core.state.calendar import Booked, Calendar, Reservation
from master.core.state.cluster import Cluster
from master.core.state.ledger import Holder
from master.core.state.records import Agent, Task
from master.core.state.windows import maintenance_times
from mesos_py.allocation import AgentRow
from mesos_py.base.clock import Now
from mesos_py.base.local_hosts import agent_names
from mesos_py.model.messages import role_name
from mesos_py.model.task_units import is_preemptible
from mesos_py.policy import is_under
from mesos_py.v1 import types_pb2 as pb


class Obstacle(NamedTuple):
    """A task or executor of another role that would still run at a reservation's start.

    `task` is None for an executor, and `until_s` is on the wall clock.
    """

    agent: Agent
    holder: Holder
    task: Task | None
    scalars: Mapping[str, int]
    until_s: float


def format_time(wall_s: float) -> str:
    """Format a time for messages."""
    return f"{datetime.datetime.fromtimestamp(wall_s, datetime.UTC):%Y-%m-%d %H:%M:%S} UTC"


def peak(periods: Iterable[tuple[Reservation, Mapping[str, int]]], from_s: float) -> Counter[str]:
    """Return the peak amount of each scalar that is reserved at any time from `from_s` on."""
    steps: list[tuple[float, bool, Mapping[str, int]]] = []
    for each, scalars in periods:
        steps += (max(each.start_s, from_s), True, scalars), (each.end_s, False, scalars)
    found, held = Counter[str](), Counter[str]()
    # At equal times, ends sort before starts, so back-to-back reservations do not add up.
    for _, starts, scalars in sorted(steps, key=lambda step: step[:2]):
        if starts:
            held.update(scalars)
            found |= held
        else:
            held.subtract(scalars)
    return found


def agents_by_name(c: Cluster) -> dict[str, list[Agent]]:
    """Index the reachable agents by each name of their host."""
    found: dict[str, list[Agent]] = {}
    for agent in c.agents.values():
        for name in agent_names(agent.host.hostname) if agent.unreachable is None else ():
            found.setdefault(name, []).append(agent)
    return found


class Room:
    """The capacity that agents have left for one advance reservation, after all the others.

    Pass `planned`, a resource plan and its host owners, to evaluate that plan instead of the
    current one.
    """

    def __init__(
        self,
        c: Cluster,
        calendar: Calendar,
        reservation: Reservation,
        now: Now,
        planned: tuple[Plan, HostOwners] | None = None,
    ) -> None:
        self._c, self._calendar, self._now = c, calendar, now
        self.reservation = reservation
        # Ignore the part of the reservation that is already in the past.
        self.start_s = max(reservation.start_s, now.wall_s)
        self._dedicated = Reservations(c.latest_policies)
        state = c.plans.allocator.state if c.plans.allocator is not None else None
        self._planned = planned or (None if state is None else (state.plan, state.host_owners))

    def capacity(self, agent: Agent) -> Mapping[str, int]:
        """Return the agent's scalar resources that are available to advance reservations."""
        return self._c.capacity(agent).unreserved.scalars

    def others(self, booked: Iterable[Booked]) -> list[Booked]:
        """Select the other reservations that overlap this one."""
        return [
            each
            for each in booked
            if each.reservation.name != self.reservation.name
            and each.reservation.overlaps(self.start_s, self.reservation.end_s)
        ]

    def why_maintained(self, times: pb.Unavailability | None) -> str:
        """Describe maintenance if it overlaps the reservation, or return ""."""
        if times is None:
            return ""
        start_s, end_s = maintenance_times(times)
        overlaps = start_s < self.reservation.end_s and self.start_s < end_s
        return f"has maintenance from {format_time(start_s)}" if overlaps else ""

    def why_unfit(self, agent: Agent) -> str:
        """Return why an agent is unsuitable regardless of other reservations, or "".

        The result is a phrase such as "is drained".
        """
        c = self._c
        if agent.unreachable is not None:
            return "is unreachable"
        if agent.deactivated:
            return "is deactivated" if agent.drain is None else "is drained"
        times = c.latest_machines.unavailability_of(agent.info) if c.latest_machines else None
        if why := self.why_maintained(times):
            return why
        if not self.reservation.where.allows(agent.agent_id, agent.host):
            return "does not have the attributes"
        bundle, has_gpus = self.reservation.bundle, "gpus" in agent.total.plain.scalars
        # Tasks without GPUs may use only a GPU agent's surplus CPUs and memory, even within a
        # reservation. A bundle without GPUs could therefore be unusable there.
        if bundle and has_gpus and "gpus" not in bundle.scalars and c.options.filter_gpu_resources:
            return "has GPUs, so only a bundle with GPUs can be booked there"
        return self._why_owned(AgentRow(agent.agent_id, agent.host, agent.total))

    def _why_owned(self, agent: AgentRow) -> str:
        role = self.reservation.role
        if (owners := self._dedicated.owners(agent)) and not may_use(role, owners):
            return "is dedicated to " + role_name(min(owners))
        if self._planned is None:
            return ""
        plan, host_owners = self._planned
        if not (owner := host_owners.of(agent)):
            return ""
        is_own = is_under(plan.leaf_of(role), owner)
        return "" if is_own else "belongs to " + role_name(owner) + " under the plan"

    def bundles(self, agent: Agent, held: Iterable[Obstacle] = ()) -> int:
        """Count the bundles that fit on an agent, after other reservations and the `held` tasks."""
        left = self._left(agent, held)
        size = self.reservation.bundle.scalars
        return max(0, min(left[name] // milli for name, milli in size.items()))

    def _left(self, agent: Agent, held: Iterable[Obstacle]) -> Counter[str]:
        capacity = self.capacity(agent)
        others = self.others(self._calendar.on(agent))
        left = Counter(capacity)
        booked = ((each.reservation, each.resources.scalars or capacity) for each in others)
        left.subtract(peak(booked, self.start_s))
        for each in held:
            left.subtract(each.scalars)
        return left

    def staying(self, agent: Agent) -> list[Obstacle]:
        """Return other roles' allocations that outlast the reservation's start, youngest first.

        Preemptible tasks are excluded, as is what a role uses within its own reservation there.
        """
        c, now, found = self._c, self._now, []
        for holder, resources in c.ledger.allocations(agent.agent_id).items():
            framework = c.frameworks.get(holder.framework_id)
            is_ending = c.lingers(agent.agent_id, holder.framework_id, holder.kind, holder.name)
            if framework is None or is_ending or is_under(holder.role, self.reservation.role):
                continue
            task = framework.tasks.get(holder.name) if holder.kind == "task" else None
            if holder.kind == "earmark" or (task is not None and task.is_terminating):
                continue
            if task is not None and is_preemptible(task.revocation_cost):
                continue
            until_s = math.inf if task is None else now.wall_s + _left_s(task, now)
            if until_s > self.start_s and (scalars := resources.unreserved.scalars):
                found.append(Obstacle(agent, holder, task, scalars, until_s))
        found.sort(key=lambda each: -each.task.launched_s if each.task is not None else math.inf)
        for other, resources in self.others(self._calendar.on(agent)):
            if other.start_s <= self.start_s:
                found = _beyond(found, other.role, resources.scalars or self.capacity(agent))
        return found

    def obstacles(self, agent: Agent, count: int = 0) -> list[Obstacle]:
        """Return the tasks and executors that must end for `count` bundles to fit on an agent.

        For a reservation of whole hosts, `count` is ignored and all of `staying` must end.
        """
        staying, size = self.staying(agent), self.reservation.bundle.scalars
        if not size:
            return staying
        left, found = self._left(agent, staying), []
        for each in staying:
            if any(left[name] < count * size.get(name, 0) for name in each.scalars if name in size):
                found.append(each)
                left.update(each.scalars)
        return found


def _left_s(task: Task, now: Now) -> float:
    """Return the longest time until a task ends, assuming that its loan runs its full length."""
    lent_s = 0.0 if task.loans is None else task.loans.current_s(math.inf)
    return task.until_s + lent_s - now.monotonic_s


def _beyond(held: list[Obstacle], role: str, booked: Mapping[str, int]) -> list[Obstacle]:
    """Return `held` after deducting the usage of `role`, up to its reserved amounts `booked`."""
    left, found = Counter(booked), []
    for each in held:
        rest = Counter(each.scalars)
        if is_under(each.holder.role, role):
            rest, left = rest - left, left - rest
        if rest:
            found.append(each._replace(scalars=rest))
    return found
