"""Explain from the arc costs why a task waits or runs where it does."""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from frameworks.flow.core import costs
from frameworks.flow.core.arrays import Bools, Ints, ints
from frameworks.flow.core.displacement import Offer
from frameworks.flow.core.machines import BANDWIDTH
from frameworks.flow.core.network import CLUSTER, MAX_COST
from frameworks.flow.core.planner import Planner
from frameworks.flow.core.policies.base import MAX_SLOT_COST, PRIORITY_COST, Load
from frameworks.flow.core.preferences import avoided_agents, reachable
from frameworks.flow.core.records import Task
from frameworks.flow.core.slots import fitting
from frameworks.flow.core.tasks import STALE, STOPPING, WAITING
from frameworks.flow.core.views import describe_needs, task_view
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.image_runtimes import Runtime
from mesos_py.scheduler.avoidance import describe_avoided

MAX_OPTIONS: Final = 20


def explain(planner: Planner, task: Task, now_s: float) -> dict[str, Any]:
    """Return the task's summary with `reasons`, its `costs` and its current `options`."""
    found = {**task_view(planner.tasks, task), "costs": {}, "options": []}
    placement = []
    if task.hostname and task.wait_cost and found["state"] != "waiting":
        found["costs"] = {"arc": task.arc_cost, "slot": task.slot_cost, "waiting": task.wait_cost}
        placement.append(
            f"placed on {task.hostname} at cost {task.arc_cost + task.slot_cost} (arc "
            f"{task.arc_cost} + slot {task.slot_cost}); waiting would have cost {task.wait_cost}"
        )
    if task.code is not None:
        return {**found, "reasons": [f"ended with exit code {task.code}", *placement]}
    if planner.tasks.arc_count[task.row] == STALE:
        return {**found, "reasons": placement or ["it has not been in a scheduling round yet"]}
    case = _Case(planner, task, now_s)
    found["options"] = case.options()
    if found["state"] != "waiting":
        return {**found, "reasons": [*placement, *case.why_there()]}
    found["costs"] = {"waiting": case.wait_cost}
    return {**found, "reasons": case.why_waiting()}


class _Case:
    """One unfinished task, and what each machine would cost it now."""

    def __init__(self, planner: Planner, task: Task, now_s: float) -> None:
        self._planner, self._task, self._now_s = planner, task, now_s
        self._machines, self._table = machines, table = planner.machines, planner.tasks
        self._rows = ints([task.row])
        self._shape = table.shapes[table.shape[task.row]]
        self._needs = table.needs()[table.shape[task.row]]
        self._room = planner.room(now_s)
        self._hold = hold = planner.holds.current
        self._kept_out = False
        if (
            hold is not None
            and table.state[task.row] == WAITING
            and reachable(machines, table, task.row)[hold.node]
            and not planner.holds.admits(hold, self._rows, now_s)[0]
        ):
            self._kept_out = True
            held = table.needs()[table.shape[hold.row]]
            self._room[hold.node] = (self._room[hold.node] - held).clip(0)
        first = table.first_arc[task.row]
        arcs = slice(first, first + table.arc_count[task.row])
        self._arcs = list(zip(table.heads[arcs].tolist(), table.costs[arcs].tolist(), strict=True))
        self._free = fitting(self._room, self._needs) * machines.usable
        self._discount = int(table.share_discount[task.row])
        self.wait_cost = int(costs.wait_costs(planner.policy, table, self._rows, now_s)[0])
        self.wait_cost -= self._discount
        slot_costs = planner.policy.slot_costs(Load.of(machines, self._room, self._shape))
        free_cost = 0 if slot_costs is None else slot_costs[0]
        self._slot_cost = np.where(self._free > 0, free_cost, self._preemption_costs())

    def options(self) -> list[dict[str, Any]]:
        """Return each arc with the cheapest slot that it leads to."""
        options = []
        for node, cost in self._arcs[:MAX_OPTIONS]:
            below = self._below(node)
            slot_cost = np.where(below, self._slot_cost, MAX_COST)
            best = int(slot_cost.argmin())
            some = bool(slot_cost[best] < MAX_COST)
            options.append(
                {
                    "to": self._machines.labels[node],
                    "arc_cost": cost,
                    "free_slots": int(self._free[below].sum()),
                    "best_host": self._machines.labels[best] if some else "",
                    "slot_cost": int(slot_cost[best]) if some else None,
                    "preempts": some and not self._free[best],
                }
            )
        return options

    def why_waiting(self) -> list[str]:
        table, row, now_s = self._table, self._task.row, self._now_s
        priority = int(table.priority[row]) * PRIORITY_COST
        base = costs.BASE_WAIT_COST + int(table.worst_cost[row])
        waited = costs.waited_s(table, self._rows, now_s)[0]
        breakdown = (
            f"waiting costs {self.wait_cost}: base {base} + priority {priority} + "
            f"{self.wait_cost + self._discount - base - priority} for {waited:.0f} s waited"
        )
        if self._discount:
            breakdown += f" - {self._discount} for its job's share"
        if table.target[row]:
            host = self._machines.labels[table.target[row]]
            return [
                f"it is assigned to {host}, and starts once resources there are free",
                breakdown,
            ]
        if (left_s := table.not_before_s[row] - now_s) > 0:
            return [f"it is backing off for another {left_s:.1f} s", breakdown]
        hosts = [agent.hostname for agent in avoided_agents(self._machines, table, row)]
        avoided = [describe_avoided(hosts)] if hosts else []
        return [*avoided, *self._hold_reasons(), *self._obstacles(), *self._inactive(), breakdown]

    def _inactive(self) -> list[str]:
        hosts = self._task.job.spec.hosts
        found = [
            f"{agent.hostname}: {agent.inactive}"
            for agent in self._machines.present
            if agent.inactive
            and (not hosts or agent_name(agent.hostname) in map(agent_name, hosts))
        ]
        return (
            found if len(found) <= 3 else [*found[:2], f"{len(found) - 2} more agents are inactive"]
        )

    def _hold_reasons(self) -> list[str]:
        if (hold := self._hold) is None or not (hold.row == self._task.row or self._kept_out):
            return []
        host, left_s = self._machines.labels[hold.node], max(0.0, hold.start_s - self._now_s)
        known = left_s < np.inf
        when = f"within {left_s:.0f} s" if known else "once enough tasks there have ended"
        if hold.row == self._task.row:
            return [f"freed resources on {host} are held for it, and it starts {when}"]
        demand = self._table.demands[hold.row]
        assert demand is not None
        job = f"job {demand.job.name!r} (priority {demand.job.priority}, {demand.job.needs})"
        backfill = "; a task whose time_limit ends sooner may use them" if known else ""
        return [f"freed resources on {host} are held for {job}, which starts {when}{backfill}"]

    def why_there(self) -> list[str]:
        table, task, reasons = self._table, self._task, []
        if cheaper := [node for node, cost in self._arcs if cost < task.arc_cost]:
            names = ", ".join(self._machines.labels[node] for node in cheaper[:3])
            reasons.append(f"cheaper arcs ({names}) led to full agents or saved other tasks more")
        elif task.slot_cost > MAX_SLOT_COST:
            reasons.append("the slot cost is the value of the tasks that it displaced")
        elif task.slot_cost:
            reasons.append("the round had no cheaper slot left for it")
        else:
            reasons.append("no arc of this task is cheaper")
        if table.state[task.row] == STOPPING:
            reasons.append("it is being killed")
        elif self._planner.policy.preempts and task.job.spec.restartable:
            restart = costs.restart_costs(self._planner.policy, table, self._rows, self._now_s)[0]
            reasons.append(f"it moves only if that saves at least its restart cost, now {restart}")
        return reasons

    def _obstacles(self) -> list[str]:
        machines, needs = self._machines, describe_needs(self._shape)
        arc_cost = np.full(len(machines.parent), MAX_COST)
        for node, cost in reversed(self._arcs):
            arc_cost[self._below(node)] = cost
        allowed = arc_cost < MAX_COST
        if not allowed.any():
            named = " named in `hosts`" if self._task.job.spec.hosts else ""
            if self._task.job.spec.image:
                named += f" with {Runtime.ANY.description}"
            return [f"no agent{named} is active and open to this framework's role"]
        if not fitting(machines.total[allowed], self._needs).any():
            return [f"no agent that it may use is large enough for {needs}"]
        if self._free[allowed].any():
            return ["a slot is free, and the next round will assign it"]
        short = []
        for name, milli in self._shape.items():
            lacking = int((self._room[allowed, machines.names.index(name)] < milli).sum())
            short += [f"{lacking} lack {'bandwidth' if name == BANDWIDTH else name}"] * bool(
                lacking
            )
        full = f"none of {allowed.sum()} agents has {needs} free ({', '.join(short)})"
        total = np.where(
            allowed & (self._slot_cost < MAX_COST), arc_cost + self._slot_cost, MAX_COST
        )
        best = int(total.argmin())
        if not self._planner.policy.preempts:
            return [full, "this policy does not preempt"]
        if total[best] == MAX_COST:
            return [full, "preempting the queue's restartable tasks would not make room"]
        verdict = "less" if total[best] < self.wait_cost else "no less"
        host = machines.labels[best]
        return [full, f"preempting on {host} would cost {total[best]}, {verdict} than waiting"]

    def _below(self, node: int) -> Bools:
        """Return the usable machines to which an arc leads."""
        parent, usable = self._machines.parent, self._machines.usable
        if node == CLUSTER:
            return usable
        below: Bools = usable & ((parent == node) | (np.arange(len(parent)) == node))
        return below

    def _preemption_costs(self) -> Ints:
        """Return for each node what it costs to make room for the task, or `MAX_COST`."""
        table, rows = self._table, np.flatnonzero(self._planner.movable())
        rows = rows[rows != self._task.row]
        restart = costs.restart_costs(self._planner.policy, table, rows, self._now_s)
        value = table.wait_cost[rows] - table.arc_cost[rows] + restart
        sizes = table.needs()[table.shape[rows]]
        offer = Offer(self._room, self._needs, table.machine[rows], value, sizes)
        slots, cost = offer.slots(self._machines.usable), np.full(len(self._room), MAX_COST)
        np.minimum.at(cost, slots.machine, slots.cost)
        return cost
