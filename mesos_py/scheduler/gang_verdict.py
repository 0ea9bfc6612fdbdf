"""The rule that decides what becomes of a gang when its members end. This module does no I/O.

Suppose that member 2 of a gang is preempted. Member 0 loses its connection to member 2 and crashes,
and the update about that crash arrives first. The verdict is then RETRY, or FAILED if no retry is
left, and the scheduler stops the other members. When the update about the preemption arrives, the
verdict changes to RESTART, so that the crash does not count against the retry limit.

A scheduler therefore fails or relaunches a gang only after all of its members have ended.
"""

from __future__ import annotations

from enum import StrEnum

from mesos_py.model.task_states import TASK_FINISHED
from mesos_py.scheduler.retry import Retry
from mesos_py.v1.types_pb2 import TaskStatus


class Verdict(StrEnum):
    """The outcome of a gang's attempt. The job scheduler stores these values in the registry."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"
    # Launch all members again, and count a failure.
    RETRY = "retry"
    # Launch all members again without counting a failure.
    RESTART = "restart"


def new_verdict(
    current: Verdict | None,
    status: TaskStatus,
    retry: Retry | None,
    *,
    failures: int,
    completes_gang: bool,
) -> Verdict | None:
    """Return the gang's verdict after a member has ended, or None if `current` still holds.

    Args:
        current: The verdict so far, or None if there is none yet.
        status: The update that ended the member.
        retry: What `RetryPolicy.after` returns for `status` and `failures`.
        failures: The number of the gang's earlier attempts that counted as failures.
        completes_gang: Whether the gang succeeds if this member has succeeded.
    """
    if status.state == TASK_FINISHED:
        return Verdict.SUCCEEDED if completes_gang else None
    if retry is not None and retry.failures == failures:
        # The member was interrupted, for example by preemption. That probably caused any failure
        # that another member reported earlier.
        return None if current in (Verdict.SUCCEEDED, Verdict.RESTART) else Verdict.RESTART
    if current is not None:
        # Once the gang is stopping, its other members are expected to crash or be killed.
        return None
    return Verdict.FAILED if retry is None else Verdict.RETRY
