"""Ask the policy for the arcs of tasks, and store them in the task table."""

from __future__ import annotations

import contextlib

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints, ints, sort_order
from frameworks.flow.core.costs import fix_launch_costs
from frameworks.flow.core.machines import Machines
from frameworks.flow.core.network import CLUSTER, MAX_COST
from frameworks.flow.core.policies.base import MAX_ARC_COST, Demand, Policy, Preferences
from frameworks.flow.core.slots import fitting
from frameworks.flow.core.tasks import STALE, TaskTable
from mesos_py.cell.view import CellAgent


def compute_arcs(
    policy: Policy, machines: Machines, tasks: TaskTable, rows: Ints
) -> list[tuple[Ints, str]]:
    """Replace the arcs of tasks. Return the rows and the error of each job that gets none."""
    # A plug-in can raise anything. Retrying job by job keeps one job from blocking the others.
    with contextlib.suppress(Exception):
        _compute(policy, machines, tasks, rows)
        return []
    jobs: dict[int, list[int]] = {}
    for row in rows.tolist():
        if (demand := tasks.demands[row]) is not None:
            jobs.setdefault(id(demand.job), []).append(row)
    failures = []
    for own in map(ints, jobs.values()):
        try:
            _compute(policy, machines, tasks, own)
        except Exception as error:
            tasks.arc_count[own] = tasks.max_saving[own] = 0
            tasks.least_cost[own] = MAX_COST
            failures.append((own, f"the policy failed: {type(error).__name__}: {error}"))
    return failures


def reachable(machines: Machines, tasks: TaskTable, row: int) -> Bools:
    """Return a mask of the usable machines that a task can reach in the flow network."""
    first, heads = tasks.first_arc[row], np.zeros(len(machines.parent), bool)
    heads[tasks.heads[first : first + max(0, tasks.arc_count[row])]] = True
    nodes: Bools = machines.usable & (heads | heads[machines.parent] | heads[CLUSTER])
    return nodes


def avoided_agents(machines: Machines, tasks: TaskTable, row: int) -> list[CellAgent]:
    """Return the usable agents that a retried task avoids because of earlier failures."""
    closed = machines.usable & ~reachable(machines, tasks, row)
    nodes = sorted(machines.node_of.get(each, 0) for each in tasks.avoided.get(row, ()))
    return [machines.agents[node] for node in nodes if closed[node]]


def _compute(policy: Policy, machines: Machines, tasks: TaskTable, rows: Ints) -> None:
    of_row = [demand for row in rows.tolist() if (demand := tasks.demands[row]) is not None]
    demands = list({id(demand): demand for demand in of_row}.values())
    position = {id(demand): number for number, demand in enumerate(demands)}
    group = ints([position[id(demand)] for demand in of_row])
    # Retried tasks need their own arcs, so copy their `Demand` once for each distinct set of
    # avoided agents.
    copies: dict[tuple[int, frozenset[str]], int] = {}
    retry_rows: dict[int, int] = {}
    for index, row in enumerate(rows.tolist() if tasks.avoided else ()):
        if row in tasks.avoided:
            if (key := (int(group[index]), tasks.avoided[row])) not in copies:
                copies[key], retry_rows[len(demands)] = len(demands), row
                demands.append(of_row[index])
            group[index] = copies[key]

    arcs = Preferences(*map(ints, policy.preferences(demands, machines)))
    limits = (0, len(demands) - 1), (CLUSTER, len(machines.parent) - 1), (0, MAX_ARC_COST)
    for name, column, (low, high) in zip(arcs._fields, arcs, limits, strict=True):
        if column.shape != arcs.demand.shape or ((column < low) | (column > high)).any():
            raise ValueError(
                f"preferences: `{name}` must have one value from {low} to {high} per arc"
            )
    if any(demand.job.hosts for demand in demands):
        arcs = _restrict(arcs, demands, machines)
    if machines.without_images:
        arcs = _require_images(arcs, demands, machines)
    if retry_rows:
        arcs = _avoid(arcs, retry_rows, machines, tasks)

    order = sort_order(arcs.demand, arcs.cost)
    count = np.bincount(arcs.demand, minlength=len(demands))
    least, worst = np.full(len(demands), MAX_COST), np.zeros(len(demands), np.int64)
    np.minimum.at(least, arcs.demand, arcs.cost)
    np.maximum.at(worst, arcs.demand, arcs.cost)
    tasks.arc_count[rows] = STALE
    first = tasks.store_arcs(arcs.node[order], arcs.cost[order]) + np.cumsum(count) - count
    tasks.first_arc[rows] = np.where(count > 0, first, 0)[group]
    tasks.arc_count[rows] = count[group]
    tasks.least_cost[rows], tasks.worst_cost[rows] = least[group], worst[group]
    anywhere = np.full(len(demands), MAX_COST)
    to_cluster = arcs.node == CLUSTER
    anywhere[arcs.demand[to_cluster]] = arcs.cost[to_cluster] - least[arcs.demand[to_cluster]]
    tasks.max_saving[rows] = anywhere[group]
    fix_launch_costs(policy, tasks, rows[tasks.machine[rows] > 0])


def _avoid(
    arcs: Preferences, rows: dict[int, int], machines: Machines, tasks: TaskTable
) -> Preferences:
    """Rewrite the arcs of retried tasks, so that none leads to an agent that the task must avoid.

    `rows` maps the index of each affected group of tasks (`Demand`) to the row of one of its tasks.
    """
    parts, kept = [], np.ones(len(arcs.demand), bool)
    for demand, row in rows.items():
        avoided = ints([machines.node_of[a] for a in tasks.avoided[row] if a in machines.node_of])
        detour, allowed = _detour(arcs, demand, avoided, machines.parent)
        # Use the new arcs only if they still reach a machine that is large enough for the task.
        totals = machines.total[allowed & machines.usable]
        if fitting(totals, tasks.needs()[tasks.shape[row]]).any():
            parts.append(detour)
            kept &= arcs.demand != demand
    return _joined(arcs, kept, parts)


def _require_images(arcs: Preferences, demands: list[Demand], machines: Machines) -> Preferences:
    """Change the arcs of jobs with an image, so that they reach only machines that run images."""
    with_image = [number for number, each in enumerate(demands) if each.job.image]
    if not with_image:
        return arcs
    lacking = ints(list(machines.without_images))
    parts = [_detour(arcs, each, lacking, machines.parent)[0] for each in with_image]
    return _joined(arcs, ~np.isin(arcs.demand, with_image), parts)


def _detour(
    arcs: Preferences, demand: int, avoided: Ints, parent: Ints
) -> tuple[Preferences, Bools]:
    """Rewrite the arcs of one group of tasks, so that no arc leads to an `avoided` machine.

    Returns the new arcs and a mask of the nodes that they reach.
    """
    own = arcs.demand == demand
    direct = np.full(len(parent), MAX_COST)
    np.minimum.at(direct, arcs.node[own], arcs.cost[own])
    cost = np.minimum(np.minimum(direct, direct[parent]), direct[CLUSTER])
    closed = np.zeros(len(parent), bool)
    closed[avoided] = closed[parent[avoided]] = closed[CLUSTER] = True
    allowed = ~closed & (cost < MAX_COST)
    # An arc to the cluster node or to a rack reaches every machine below it. If that includes an
    # avoided machine, use one arc to each allowed child node instead.
    nodes = np.flatnonzero(allowed & (closed[parent] | (direct < MAX_COST)))
    return Preferences(np.full(len(nodes), demand), nodes, cost[nodes]), allowed


def _joined(arcs: Preferences, kept: Bools, parts: list[Preferences]) -> Preferences:
    columns = zip((column[kept] for column in arcs), *parts, strict=True)
    return Preferences(*map(np.concatenate, columns))


def _restrict(arcs: Preferences, demands: list[Demand], machines: Machines) -> Preferences:
    """Replace the arcs of jobs that name `hosts` by one arc to each of those machines."""
    nodes = len(machines.parent)
    position, machine = machines.find([host for each in demands for host in each.job.hosts])
    demand = np.repeat(np.arange(len(demands)), [len(each.job.hosts) for each in demands])[position]
    keys = arcs.demand * nodes + arcs.node
    order = np.argsort(keys)
    keys, costs = np.append(keys[order], -1), np.append(arcs.cost[order], 0)
    cost = np.full(len(machine), MAX_ARC_COST + 1)
    for node in (machine, machines.parent[machine], np.full_like(machine, CLUSTER)):
        found = np.searchsorted(keys[:-1], demand * nodes + node)
        cost = np.where(keys[found] == demand * nodes + node, np.minimum(cost, costs[found]), cost)
    reachable = cost <= MAX_ARC_COST
    unrestricted = np.array([not each.job.hosts for each in demands])[arcs.demand]
    pairs = zip(arcs, (demand, machine, cost), strict=True)
    return Preferences(*(np.concatenate([old[unrestricted], new[reachable]]) for old, new in pairs))
