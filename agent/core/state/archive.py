"""Records of ended tasks and executors, which fill gaps in a new leading master's history."""

from __future__ import annotations

from typing import Protocol

from agent.core.state.records import Executor, Task, task_message
from agent.core.state.task_details import fill_details
from mesos_py.base.clock import Now
from mesos_py.model.history_records import MAX_TEXT_CHARS, kept_statuses, trim
from mesos_py.security.authorization.launches import effective_user
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb


class Archive(Protocol):
    """The agent's durable history.

    Attributes:
        existed: Whether an earlier run of the agent left a history file.
    """

    existed: bool

    def add(self, record: history_pb2.Record) -> None:
        """Queue a record without blocking."""
        ...


def task_record(task: Task, agent_id: str, now: Now) -> history_pb2.Record:
    message = task_message(task, agent_id, None)
    message.user = task.user
    del message.statuses[:]
    message.statuses.extend(kept_statuses(task.statuses))
    trim(message)
    record = _record(message, task.executor, task.launched, now)
    fill_details(record.details, task)
    return record


def executor_record(executor: Executor, agent_id: str, now: Now) -> history_pb2.Record | None:
    """Return a history record for an executor's own resources, or None if it has none."""
    if executor.info is None or not executor.info.resources or executor.launched is None:
        return None
    message = pb.Task(
        resources=executor.info.resources, user=executor.user, allocation_role=executor.role
    )
    message.framework_id.value, message.task_id.value = executor.key
    message.agent_id.value = agent_id
    record = _record(message, executor, executor.launched, now)
    record.executor = True
    return record


def _record(message: pb.Task, executor: Executor, launched: Now, now: Now) -> history_pb2.Record:
    # The launch time comes from the master's clock, which may differ from this host's. Measure the
    # run time on the monotonic clock where possible.
    ran_s = now.monotonic_s - launched.monotonic_s
    if not executor.has_monotonic_end:
        ran_s = now.wall_s - launched.wall_s
    message.launched_time, message.ended_time = launched.wall_s, launched.wall_s + max(0.0, ran_s)
    return history_pb2.Record(
        task=message,
        framework_name=executor.framework.info.name[:MAX_TEXT_CHARS],
        framework_user=effective_user(executor.framework.info.user),
        estimated=executor.predates_boot,
    )
