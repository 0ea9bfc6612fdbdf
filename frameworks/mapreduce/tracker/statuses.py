"""Conversion of Mesos task statuses to attempt outcomes."""

from __future__ import annotations

from frameworks.mapreduce.core.state.effects import (
    AttemptOutcome,
    Failed,
    Finished,
    Killed,
    Lost,
    Preempted,
)
from frameworks.mapreduce.model.codec import decode
from frameworks.mapreduce.model.ids import AttemptName
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone
from mesos_py import (
    TASK_ERROR,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    InvalidValue,
    TaskStatus,
    is_preempted,
    short_name,
)
from mesos_py.scheduler.outcomes import NO_FAULT, has_ended


def attempt_outcome(name: AttemptName, status: TaskStatus) -> AttemptOutcome | None:
    """Return the attempt's outcome, or None if the status is not terminal.

    An unreachable attempt counts as lost, and is killed if it reappears.
    """
    state = status.state
    if state == TASK_FINISHED:
        return _finished(name, status)
    if is_preempted(status):
        return Preempted(_describe(status))
    if state == TASK_KILLED:
        return Killed(_describe(status))
    if state == TASK_ERROR:
        # Usually the worker just exited, and the offer was too small to start another.
        return Failed(Failure(blame="place", message=f"launch failed: {_describe(status)}"))
    if state == TASK_FAILED:
        return _failed(status)
    if has_ended(status):
        return Lost(_describe(status))
    return None


def lacks_result(status: TaskStatus) -> bool:
    """Return whether this is a terminal reconciliation reply, which lacks the result data.

    The agent resends the full update until it is acknowledged.
    """
    asked = status.reason == TaskStatus.REASON_RECONCILIATION and not status.uuid
    return asked and status.state in (TASK_FINISHED, TASK_FAILED)


def _finished(name: AttemptName, status: TaskStatus) -> AttemptOutcome:
    kind: type[MapDone] | type[ReduceDone] = MapDone if name.kind == "map" else ReduceDone
    try:
        return Finished(decode(kind, status.data, f"result of {name}"))
    except InvalidValue as error:
        return Failed(Failure(blame="place", message=error.message))


def _failed(status: TaskStatus) -> AttemptOutcome:
    if status.data:
        try:
            return Failed(decode(Failure, status.data, f"failure of {status.task_id.value}"))
        except InvalidValue as error:
            return Failed(Failure(blame="place", message=error.message))
    if status.reason in NO_FAULT:
        return Lost(_describe(status))
    return Failed(Failure(blame="place", message=_describe(status)))


def _describe(status: TaskStatus) -> str:
    """Format a status's message and reason on one line."""
    message = " ".join(status.message.split())
    reason = ""
    if status.HasField("reason") and status.reason in TaskStatus.Reason.values():
        reason = (
            TaskStatus.Reason.Name(status.reason).removeprefix("REASON_").lower().replace("_", " ")
        )
    text = ": ".join(each for each in (message, reason) if each)
    return text or f"task {short_name(status.state).lower()}"
