"""Creation of a task's checks and scheduling of their probes.

    running -> (delay) -> probe -> result -> (interval) -> probe -> ...

Each check has at most one probe in flight. The timeout is a core timer, so it fires even if the
probe hangs.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace
from typing import Final

from agent.core.state.agent_state import AgentState
from agent.core.state.check_state import CHECK, HEALTH, Check, Health
from agent.core.state.effects import StartProbe
from agent.core.state.records import Executor, Task
from mesos_py.base.clock import Now
from mesos_py.model.check_specs import HttpProbe, TcpProbe, check_plan, health_plan
from mesos_py.v1 import types_pb2 as pb

# Timer kinds for the start of a probe and for its timeout.
DUE: Final = {f"{HEALTH} due": HEALTH, f"{CHECK} due": CHECK}
LIMIT: Final = {f"{HEALTH} limit": HEALTH, f"{CHECK} limit": CHECK}


def require_checks(info: pb.TaskInfo) -> None:
    """Raise InvalidValue if the task's check or health check is invalid."""
    _build_checks(info, "")


def create_checks(task: Task) -> tuple[Check, ...]:
    """Create the state for a task's checks. Raises InvalidValue."""
    return _build_checks(task.info, _suffix(task))


def _build_checks(info: pb.TaskInfo, suffix: str) -> tuple[Check, ...]:
    found: list[Check] = []
    if info.HasField("health_check"):
        plan = health_plan("health_check", info.health_check)
        found.append(Check(HEALTH, HEALTH + suffix, plan, Health(plan)))
    if info.HasField("check"):
        found.append(Check(CHECK, CHECK + suffix, check_plan("check", info.check)))
    return tuple(found)


def _suffix(task: Task) -> str:
    """Return a suffix that makes the task's check names unique within its container."""
    if not task.executor.custom:
        return ""
    # A hash has a fixed length and is stable across agent restarts.
    return f"-{hashlib.sha256(task.key[1].encode()).hexdigest()[:16]}"


def find_check(executor: Executor, name: str) -> tuple[Task, Check] | None:
    """Find the named check and its task. Return None if the task has ended."""
    for task in executor.tasks.values():
        for check in task.checks:
            if check.name == name:
                return task, check
    return None


def start(s: AgentState, task: Task, now: Now) -> None:
    """Schedule the first probes of a task that has started or been recovered."""
    if task.executor.terminating or task.kill is not None or task.cause is not None:
        return
    if task.ends_with_group:
        return
    for check in task.checks:
        if check.health is not None:
            check.health.begin(now.monotonic_s, task.status)
        has_started = check.health is not None and check.health.is_kept
        schedule_probe(s, task, check, 0.0 if has_started else check.plan.delay_s, now)


def schedule_probe(s: AgentState, task: Task, check: Check, pause_s: float, now: Now) -> None:
    """Schedule the next probe in `pause_s` seconds."""
    s.timers.set(_due(task, check), now.monotonic_s + pause_s)


def probe(s: AgentState, task: Task, check: Check, now: Now) -> None:
    """Start a probe and its timeout."""
    check.number += 1
    check.in_flight = True
    plan, container_id = check.plan, task.executor.container_id
    target = plan.probe
    if (
        check.health
        and task.info.health_check.try_host_address
        and isinstance(target, HttpProbe | TcpProbe)
    ):
        # Use the agent's hostname rather than $HOST, which the task can set to anything.
        target = replace(target, agent_host=s.info.hostname)
    s.effects.append(StartProbe(container_id, check.name, check.number, target, plan.timeout_s))
    if plan.timeout_s:
        s.timers.set(_limit(task, check), now.monotonic_s + plan.timeout_s)


def finish_probe(s: AgentState, task: Task, check: Check) -> None:
    """Mark the current probe as finished and cancel its timeout."""
    check.in_flight = False
    s.timers.cancel(_limit(task, check))


def _due(task: Task, check: Check) -> tuple[str, ...]:
    return (f"{check.kind} due", task.executor.container_id, check.name)


def _limit(task: Task, check: Check) -> tuple[str, ...]:
    return (f"{check.kind} limit", task.executor.container_id, check.name)
