"""Warn the owners of tasks that do not use their GPUs, and mark such tasks for reclaiming.

Everything here follows an agent's report, never a timer. So a task whose use is unknown, because
its agent or the driver has stopped answering, does not become reclaimable. Nothing is persisted: a
new leader warns again, and gives the owner the full time to react.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Idleness, Task
from master.core.tasks import reconcile
from mesos_py.base.clock import Now
from mesos_py.config.types import duration_text
from mesos_py.model.task_devices import devices_of
from mesos_py.model.task_states import is_terminal
from mesos_py.policy import RolePolicy, ancestors
from mesos_py.v1 import types_pb2 as pb

# GPUs count as idle after this long, and the owner has at least as long to react to the warning.
# Both periods shrink to half of the role's `max_gpu_idle`, if that is shorter.
IDLE_S: Final = 1800.0


def holders(c: Cluster, agent: Agent) -> Iterator[tuple[Task, list[str]]]:
    """Yield the agent's active tasks that have devices, each with the names of its devices."""
    for framework_id, task_id in sorted(agent.tasks) if agent.devices else ():
        framework = c.frameworks.get(framework_id)
        task = framework.tasks.get(task_id) if framework is not None else None
        if task and not is_terminal(task.state) and (names := devices_of(task.statuses)):
            yield task, names


def review(c: Cluster, agent: Agent, now: Now) -> None:
    """Update the tasks of an agent that has just reported its devices."""
    idle_s = {each.name: each.idle_seconds for each in agent.devices}
    for task, names in holders(c, agent):
        old, new = task.idle, _idleness(c, task, min(idle_s.get(n, 0) for n in names), now)
        if new == old:
            continue
        task.idle, task.tenant = new, None
        c.freed(agent.agent_id, now)
        if old is None or new is None or new.warning != old.warning:
            text = new.warning.message if new else "Its GPUs no longer count as idle"
            reconcile.send_running(c, c.frameworks[task.framework_id], task, text, now)


def _idleness(c: Cluster, task: Task, idle_s: float, now: Now) -> Idleness | None:
    limit_s = limit_in(c.policies, task.role)
    if idle_s < (period_s := warning_s(limit_s)):
        return None
    if (known := task.idle) is not None and known.limit_s == limit_s:
        is_due = now.monotonic_s >= known.reclaim_s and idle_s >= limit_s
        return known._replace(is_reclaimable=is_due)
    left_s = max(period_s, limit_s - idle_s)
    text = f"Has not used its GPUs for more than {duration_text(period_s)}"
    warning = pb.IdleGpus(since_time=now.wall_s - idle_s, message=text)
    if limit_s < math.inf:
        warning.reclaim_time = now.wall_s + left_s
        warning.message += (
            f"; after {duration_text(limit_s)} idle, it is stopped if other work waits for them"
        )
    return Idleness(warning, limit_s, now.monotonic_s + left_s)


def warning_s(limit_s: float) -> float:
    """Return after how long unused GPUs count as idle, given their role's `max_gpu_idle`."""
    return min(IDLE_S, limit_s / 2)


def limit_in(policies: Mapping[str, RolePolicy], role: str) -> float:
    """Return the role's own or inherited `max_gpu_idle`, or infinity."""
    for name in ancestors(role):
        if (policy := policies.get(name)) is not None and policy.max_gpu_idle_s:
            return policy.max_gpu_idle_s
    return math.inf
