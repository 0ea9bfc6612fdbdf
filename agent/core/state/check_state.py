"""State of checks and health checks, and evaluation of probe results."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mesos_py.model.check_specs import CommandProbe, HttpProbe, Plan, Probe
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.v1 import types_pb2 as pb

# The two kinds of checks; a task may have one of each.
HEALTH: Final = "health"
CHECK: Final = "check"


@dataclass(frozen=True)
class Outcome:
    """The result of one probe.

    `value` is the exit code, the HTTP status or whether the connection succeeded. It is None if the
    probe timed out, was killed or could not run. `good` is None if the probe was inconclusive for a
    reason unrelated to the task.
    """

    good: bool | None
    value: int | None
    text: str
    # Whether nothing listens at the probed address, so that another address is worth a try.
    refused: bool = field(default=False, compare=False)


class Verdict(NamedTuple):
    """The actions that follow from a health probe's result."""

    # Whether to send a status update.
    report: bool
    healthy: bool
    kill: bool


class Health:
    """A task's health status and its number of consecutive failures."""

    __slots__ = ("_grace_until_s", "_plan", "failures", "healthy", "is_kept")

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._grace_until_s = 0.0
        self.failures = 0
        # None until the first result that counts.
        self.healthy: bool | None = None
        # Whether a check with `keeps_unhealthy` has passed, so that it no longer kills the task.
        self.is_kept = False

    def begin(self, now_s: float, last: pb.TaskStatus | None = None) -> None:
        """Start the grace period, during which initial failures are ignored.

        `last` is the task's latest status. A restarted agent learns from it that a task has already
        passed its check, and so does not mistake a later failure for a slow start.
        """
        self._grace_until_s = now_s + self._plan.grace_s
        if self._plan.keeps_unhealthy and last is not None and (last.healthy or last.failed_probes):
            self.is_kept, self.healthy, self.failures = True, last.healthy, last.failed_probes

    def extend_grace(self, seconds: float) -> None:
        """Extend the grace period by the time for which the agent was stalled."""
        self._grace_until_s += seconds

    def evaluate(self, outcome: Outcome, now_s: float) -> Verdict:
        """Update the health status from a conclusive result and return the actions to take."""
        if outcome.good:
            changed = self.healthy is not True or self.failures > 0
            self.healthy, self.failures, self.is_kept = True, 0, self._plan.keeps_unhealthy
            return Verdict(report=changed, healthy=True, kill=False)
        if self.healthy is None and now_s < self._grace_until_s:
            return Verdict(report=False, healthy=False, kill=False)
        self.failures += 1
        if self.is_kept:
            was_healthy, self.healthy = self.healthy, self.failures < self._plan.failures
            return Verdict(report=bool(was_healthy), healthy=False, kill=False)
        self.healthy = False
        # As in Mesos, every failure is reported.
        return Verdict(report=True, healthy=False, kill=self.failures >= self._plan.failures)


@dataclass(slots=True)
class Check:
    """Runtime state of one check or health check of a task."""

    # HEALTH or CHECK.
    kind: str
    # Unique within the container.
    name: str
    plan: Plan
    # Set for health checks only.
    health: Health | None = None
    # Last result of a general check.
    value: int | None = None
    # Sequence number of the current or last probe.
    number: int = 0
    in_flight: bool = False
    # Reports of failed probes during the grace period are rate-limited. These fields hold the
    # earliest time of the next report, and the current interval between reports.
    next_notice_s: float = -math.inf
    notice_pause_s: float = 0.0


def fill(status: pb.TaskStatus, checks: Iterable[Check]) -> None:
    """Copy check and health results into a status.

    As in Mesos, a task with a check always has `check_status`, which is empty before the first
    result and when the task is not running.
    """
    runs = status.state == TASK_RUNNING
    for check in checks:
        if check.health is None:
            status.check_status.CopyFrom(
                check_status(check.plan.probe, check.value if runs else None)
            )
        elif runs and check.health.healthy is not None:
            status.healthy = check.health.healthy
            if check.health.is_kept and check.health.failures:
                status.failed_probes = check.health.failures


def check_status(probe: Probe, value: int | None) -> pb.CheckStatusInfo:
    """Build the CheckStatusInfo for a result, leaving it empty if `value` is None."""
    if isinstance(probe, CommandProbe):
        command = pb.CheckStatusInfo.Command(exit_code=value)
        return pb.CheckStatusInfo(type=pb.CheckInfo.COMMAND, command=command)
    if isinstance(probe, HttpProbe):
        http = pb.CheckStatusInfo.Http(status_code=value)
        return pb.CheckStatusInfo(type=pb.CheckInfo.HTTP, http=http)
    tcp = pb.CheckStatusInfo.Tcp(succeeded=None if value is None else bool(value))
    return pb.CheckStatusInfo(type=pb.CheckInfo.TCP, tcp=tcp)
