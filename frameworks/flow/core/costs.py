"""The costs of leaving tasks unscheduled and of keeping them where they are."""

from __future__ import annotations

from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Floats, Ints, compact, ints
from frameworks.flow.core.policies.base import (
    MAX_AGE_S,
    MAX_SLOT_COST,
    MAX_TIME_COST,
    PRIORITY_COST,
    Policy,
)
from frameworks.flow.core.tasks import WAITING, TaskTable

# Makes waiting more expensive than any slot, so that no task waits while it fits somewhere.
BASE_WAIT_COST: Final = MAX_SLOT_COST + 1


def waited_s(tasks: TaskTable, rows: Ints, now_s: float) -> Floats:
    """Return the total time for which tasks have waited."""
    current = np.maximum(now_s - tasks.since_s[rows], 0)
    total: Floats = tasks.waited_s[rows] + current * (tasks.state[rows] == WAITING)
    return total


def age_costs(policy: Policy, tasks: TaskTable, rows: Ints, now_s: float) -> Ints:
    """Return the part of `wait_costs` that grows with the time waited."""
    return _bounded(policy.waiting_costs(np.minimum(waited_s(tasks, rows, now_s), MAX_AGE_S)))


def wait_costs(policy: Policy, tasks: TaskTable, rows: Ints, now_s: float) -> Ints:
    """Return the cost of leaving tasks unscheduled."""
    aged = age_costs(policy, tasks, rows, now_s)
    return tasks.worst_cost[rows] + aged + tasks.priority[rows] * PRIORITY_COST + BASE_WAIT_COST


def fix_launch_costs(policy: Policy, tasks: TaskTable, rows: Ints) -> None:
    """Store the costs that stay constant while tasks are launched."""
    tasks.arc_cost[rows] = tasks.cost_at(rows, tasks.machine[rows])
    least = tasks.arc_cost[rows] + tasks.passed_value[rows]
    tasks.wait_cost[rows] = np.maximum(wait_costs(policy, tasks, rows, 0.0), least)
    tasks.inertia[rows] = -1


def record_passed(policy: Policy, tasks: TaskTable, placed: Ints, left: Ints, now_s: float) -> None:
    """Protect newly `placed` tasks from preemption by the waiting tasks that they overtook.

    `left` has the tasks that are still waiting. Fair sharing or a reservation can start a new task
    before an older one, which would then preempt the new task in the next round. To prevent that,
    each placed task gets the highest value of any waiting task of the same priority.
    """
    best = np.zeros(tasks.priority.max(initial=0) + 1, np.int64)
    value = wait_costs(policy, tasks, left, now_s) - tasks.least_cost[left]
    np.maximum.at(best, tasks.priority[left], ints(value))
    tasks.passed_value[placed] = best[tasks.priority[placed]]


def restart_costs(policy: Policy, tasks: TaskTable, rows: Ints, now_s: float) -> Ints:
    """Return the cost of killing running tasks. One extra unit makes them stay in a tie."""
    running_s = now_s - tasks.since_s.take(rows)
    return _bounded(policy.restart_costs(running_s.clip(0, MAX_AGE_S, out=running_s))) + 1


def _bounded(costs: Floats) -> Ints:
    low, high = costs.min(initial=0), costs.max(initial=0)
    if not 0 <= low <= high <= MAX_TIME_COST:
        raise ValueError(f"time costs must be from 0 to {MAX_TIME_COST}, not {low} to {high}")
    return compact(costs)
