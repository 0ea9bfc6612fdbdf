"""Whether and when to launch an ended task again."""

from __future__ import annotations

import math
from dataclasses import dataclass

from mesos_py.base.backoff import nth_delay_s
from mesos_py.errors import InvalidValue
from mesos_py.model.task_states import TASK_FINISHED, is_preempted
from mesos_py.scheduler.outcomes import (
    has_ended,
    is_fault,
    is_maintenance,
    is_overdue,
    is_retryable,
    never_arrived,
)
from mesos_py.v1.types_pb2 import TaskStatus


def backoff_s(doublings: int, first_s: float, max_s: float) -> float:
    """Return `first_s` doubled `doublings` times, but at most `max_s`."""
    return nth_delay_s(doublings, first_s, max_s)


@dataclass(frozen=True, slots=True)
class Retry:
    """A decision to launch a task again, under a new task id.

    Attributes:
        failures: The number of failed attempts so far. Pass it to the next `RetryPolicy.after`.
        delay_s: How long to wait first.
    """

    failures: int
    delay_s: float


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """The rules for repeating a task that should run to completion.

    A preempted task, or a launch that never reached its agent, is repeated at once and does not
    count as a failure. The same applies to a task ended by maintenance, unless `retries` is 0. A
    task that finished, was invalid or was killed on request is not repeated.

    Attributes:
        retries: How many failures are retried.
        first_delay_s: The delay after the first failure. It doubles with each further one.
        max_delay_s: The maximum delay.
        restartable: Also repeat, without counting a failure, a task whose agent was lost or
            drained. On a partitioned agent, the earlier attempt may still be running.
        rerun: If false, never repeat a task that was preempted, or whose agent was lost or drained.
    """

    retries: int = 0
    first_delay_s: float = 0.5
    max_delay_s: float = 60.0
    restartable: bool = False
    rerun: bool = True

    def __post_init__(self) -> None:
        if type(self.retries) is not int or self.retries < 0:
            raise InvalidValue("retries", self.retries, "must be a non-negative integer")
        for name in ("first_delay_s", "max_delay_s"):
            value = getattr(self, name)
            if not isinstance(value, (int, float)) or not 0 <= value < math.inf:
                raise InvalidValue(name, value, "must be zero or more seconds")
        if self.first_delay_s > self.max_delay_s:
            reason = f"must be at most max_delay_s ({self.max_delay_s:g})"
            raise InvalidValue("first_delay_s", self.first_delay_s, reason)

    def after(self, status: TaskStatus, failures: int, *, ran: bool = True) -> Retry | None:
        """Return how to repeat the task, or None if it is still active or must not be repeated.

        Args:
            status: The task's latest status update.
            failures: The number of failed attempts before this one.
            ran: Pass False if this attempt was never reported as running; see `never_arrived`.
        """
        if status.state == TASK_FINISHED or not has_ended(status):
            return None
        if never_arrived(status, ran=ran):
            return Retry(failures, 0.0)
        is_interrupted = not (is_fault(status) or is_overdue(status))
        if is_interrupted and (self.restartable or is_preempted(status) or not self.rerun):
            return Retry(failures, 0.0) if self.rerun else None
        if self.retries and is_maintenance(status):
            return Retry(failures, 0.0)
        if failures < self.retries and is_retryable(status):
            return Retry(failures + 1, backoff_s(failures, self.first_delay_s, self.max_delay_s))
        return None


class Backoff:
    """Exponential backoff for something that is restarted indefinitely, such as a service.

    Attributes:
        failures: The number of consecutive failures.
        until_s: The end of the current delay, on the caller's clock.
    """

    __slots__ = ("_cap_s", "_first_s", "failures", "until_s")

    def __init__(self, first_s: float, cap_s: float) -> None:
        self._first_s = first_s
        self._cap_s = cap_s
        self.failures = 0
        self.until_s = 0.0

    def failed(self, now_s: float) -> None:
        """Record a failure. Reset the backoff if the last delay ended more than `cap_s` ago."""
        if now_s > self.until_s + self._cap_s:
            self.failures = 0
        self.until_s = now_s + backoff_s(self.failures, self._first_s, self._cap_s)
        self.failures += 1


__all__ = ["Backoff", "Retry", "RetryPolicy", "backoff_s"]
