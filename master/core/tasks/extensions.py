"""Extend the time limits of running tasks.

The agent enforces and stores a task's limit. The master therefore only checks and forwards an
extension, and plans with the new limit once the agent reports it in a status.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from master.core.state.cluster import Cluster
from master.core.state.records import Task, time_limit_s
from mesos_py.base.clock import Now
from mesos_py.base.human_units import format_duration
from mesos_py.errors import Conflict, InvalidValue, Refused
from mesos_py.model.task_states import TASK_RUNNING, is_terminal
from mesos_py.model.task_units import is_short
from mesos_py.model.time_limits import (
    extend_to,
    grace_after_limit_s,
    limit_of,
    limits_in,
    obeys_limits,
)
from mesos_py.policy import MAX_TIME_LIMIT_S, is_under
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb


def with_gangs(c: Cluster, wanted: Mapping[Task, float]) -> dict[Task, float]:
    """Add the other members of the tasks' gangs, and give each gang the lowest of its limits."""
    gangs: dict[str, dict[str, float]] = {}
    for task, limit_s in wanted.items():
        if not 0 < limit_s <= MAX_TIME_LIMIT_S:
            raise InvalidValue("limit_seconds", limit_s, "must be positive and at most 3650 days")
        if name := task.unit.gang:
            limits = gangs.setdefault(task.framework_id, {})
            limits[name] = min(limit_s, limits.get(name, math.inf))
    return dict(wanted) | {
        task: limits[task.unit.gang]
        for framework_id, limits in gangs.items()
        for task in c.frameworks[framework_id].tasks.values()
        if task.unit.gang in limits and not is_terminal(task.state)
    }


def check(c: Cluster, wanted: Mapping[Task, float], now: Now, *, force: bool) -> None:
    """Raise MesosPyError unless each task may get its new limit."""
    queue = c.allocator.queue(c.ledger, now.monotonic_s)
    booked: dict[tuple[str, str], float] = {}
    users = {name: c.user_of(each) or name for name, each in c.frameworks.items()}
    for entry in queue:
        for key in ((each.framework_id, each.task_id) for each in entry.waits_for):
            # Users may delay their own waiting work, unless it keeps resources idle meanwhile.
            is_own = not entry.idle and users.get(key[0]) == users.get(entry.framework_id)
            if entry.start_s is not None and not is_own:
                booked[key] = min(entry.start_s, booked.get(key, math.inf))
    for task, limit_s in wanted.items():
        if _check_possible(c, task, limit_s) and not force:
            booked_s = booked.get((task.framework_id, task.task_id), math.inf)
            _check_allowed(c, task, limit_s, booked_s, now)


def request(c: Cluster, wanted: Mapping[Task, float], now: Now, *, force: bool) -> None:
    """Send each task's new limit to its agent, or raise MesosPyError and send nothing."""
    check(c, wanted, now, force=force)
    for task, limit_s in wanted.items():
        event = agent_pb2.Event(type=agent_pb2.Event.EXTEND_TASK)
        order = event.extend_task
        order.framework_id.value, order.task_id.value = task.framework_id, task.task_id
        order.limit_seconds = limit_s
        c.to_agent(c.agents[task.agent_id], event)


def _check_possible(c: Cluster, task: Task, limit_s: float) -> bool:
    """Raise MesosPyError if nobody can extend a task. Return whether its limit would grow."""
    agent, subject = c.agents.get(task.agent_id), f"task {task.task_id!r}"
    if task.state != TASK_RUNNING or task.kill_pending:
        raise Conflict(f"{subject} is not running, or is being stopped")
    if task.extras is None or (old_s := limit_of(task.extras)) == math.inf:
        raise Conflict(f"{subject} has no time limit")
    if round(limit_s - old_s, 3) < 0:
        raise InvalidValue("limit_seconds", limit_s, f"is below the time limit of {subject}")
    if task.executor_id is not None:
        raise Refused(f"{subject} runs in an executor, and only command tasks can be extended")
    if agent is None or not agent.connected:
        raise Conflict(f"{subject}: its agent is not connected")
    has_loans = c.ledger.lent(task.agent_id) or c.ledger.overdrawn(task.agent_id)
    if task.short or (has_loans and is_short(time_limit_s(task.extras))):
        raise Conflict(f"{subject} uses CPUs that are available only to short tasks")
    return limit_s > old_s


def _check_allowed(c: Cluster, task: Task, limit_s: float, booked_s: float, now: Now) -> None:
    """Raise MesosPyError if an extension needs an operator."""
    assert task.extras is not None
    is_limited = obeys_limits(task.resources, is_service=bool(task.unit.service))
    if is_limited and (limits := limits_in(c.policies, task.role)):
        limits.check("the new time limit", limit_s, grace_after_limit_s(task.extras))
    obstacles = [(booked_s, "delay waiting work that has booked its resources")]
    for each in c.windows.of(c.agents[task.agent_id], c.calendar, now):
        if each.end_s > now.monotonic_s and not (each.role and is_under(task.role, each.role)):
            what = "an advance reservation" if each.role else "maintenance"
            obstacles.append((each.start_s, f"run into {what} of its agent"))
    at_s, effect = min(obstacles)
    if task.until_s + limit_s - limit_of(task.extras) > at_s:
        spare_s = at_s - task.until_s
        fits = f"at most {format_duration(spare_s)} more would fit, and " if spare_s >= 1 else ""
        raise Conflict(f"task {task.task_id!r} would {effect}; {fits}an operator can use --force")


def on_reported(c: Cluster, task: Task, item: pb.Task, now: Now) -> None:
    """Adopt the extension that a registering agent reports."""
    for status in item.statuses:
        adopt(c, task, status, now)


def adopt(c: Cluster, task: Task, status: pb.TaskStatus, now: Now) -> None:
    """Record the extended time limit in an agent's status, if the status has a new one."""
    limit_s = status.extended_limit_seconds
    # An executor writes its own statuses, and so could claim any limit.
    if task.extended_s < limit_s <= MAX_TIME_LIMIT_S and task.extras and task.executor_id is None:
        extend_to(task.extras, limit_s)
        task.extended_s, task.tenant = limit_s, None
        c.ledger.touch(task.agent_id)
        c.freed(task.agent_id, now)
