"""Tell the scheduler what a slow launch is waiting for, in further TASK_STARTING updates.

This module also rate-limits the TASK_RUNNING updates that report exits of sidecars.

Tasks that run under an executor get no such updates. These tasks stay in TASK_STAGING until their
executor reports on them, and both schedulers and agent recovery rely on that.
"""

from __future__ import annotations

from typing import Final

from agent.core.state.agent_state import AgentState
from agent.core.state.records import Executor
from mesos_py.base.clock import Now
from mesos_py.errors import shortened
from mesos_py.v1 import types_pb2 as pb

# A launch that waits for less than this sends no extra status update.
FIRST_REPORT_S: Final = 2.0
REPORT_INTERVAL_S: Final = 5.0
MAX_REASON_CHARS: Final = 500


def set_reason(s: AgentState, container_id: str, reason: str, now: Now) -> None:
    """Record what a launch is waiting for. A timer reports the latest reason."""
    executor = s.containers.get(container_id)
    if executor is None or executor.custom:
        return
    executor.wait_reason = shortened(reason, MAX_REASON_CHARS)
    if s.timers.at_s(("wait", container_id)) is None:
        s.timers.set(("wait", container_id), now.monotonic_s + FIRST_REPORT_S)


def on_timer(s: AgentState, executor: Executor, now: Now, *, is_urgent: bool = False) -> None:
    """Send a status update if a task's `wait_reason` or its sidecars' exits have changed."""
    for task in executor.tasks.values():
        if task.state not in (pb.TASK_STARTING, pb.TASK_RUNNING) or executor.terminating:
            continue
        last = task.status or pb.TaskStatus()
        # The new update replaces the previous one, so carry over any message about a failing health
        # check.
        reason = executor.wait_reason if task.state == pb.TASK_STARTING else last.wait_reason
        is_failing = last.failed_probes or (last.HasField("healthy") and not last.healthy)
        failure = last.message if is_failing else None
        reported = last.wait_reason, last.sidecar_exits, last.sidecar_down
        if reported == (reason, executor.sidecar_exits, executor.is_sidecar_down):
            continue
        # Skip the update while earlier updates are unacknowledged, so that they do not pile up for
        # a disconnected scheduler.
        if is_urgent or not s.updates.waiting(task.key):
            s.report(task, task.state, now, message=failure, wait_reason=reason)
        s.timers.set(("wait", executor.container_id), now.monotonic_s + REPORT_INTERVAL_S)
