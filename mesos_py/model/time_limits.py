"""The time limits of roles and tasks.

A task's time limit is the run time at which the task is asked to stop. Its grace period follows,
and ends at `max_completion_time`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import grace_of
from mesos_py.policy import RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.resources.gpus import count_gpus
from mesos_py.v1 import types_pb2 as pb

# How far a grace period may reach beyond a role's maximum time limit.
GRACE_ALLOWANCE_S: Final = 60.0


class RoleLimits(NamedTuple):
    """The default and the maximum time limit in a role. The maximum may be infinite."""

    role: str
    default_s: float
    max_s: float

    def check(self, field: str, limit_s: float, grace_s: float) -> None:
        """Raise InvalidValue if a time limit or its grace period exceeds the maximum."""
        if limit_s > self.max_s:
            raise InvalidValue(field, duration_text(limit_s), f"is above {self.maximum}")
        if not self.allows(limit_s + grace_s):
            grace = f"its grace period of {duration_text(round(grace_s, 3))}"
            reason = f"{grace} would end more than 1m after {self.maximum}"
            raise InvalidValue(field, duration_text(limit_s), reason)

    def allows(self, total_s: float) -> bool:
        """Return whether a task may take this long, including its grace period."""
        return total_s <= self.max_s + GRACE_ALLOWANCE_S

    @property
    def maximum(self) -> str:
        """A description of a finite maximum, for messages."""
        return f"the maximum time limit of role {self.role!r}, {duration_text(self.max_s)}"

    def default_with(self, grace_s: float) -> float:
        """Return the default time limit, shortened if a long grace period requires that."""
        fitting_s = self.max_s + GRACE_ALLOWANCE_S - grace_s
        return fitting_s if 1 <= fitting_s < self.default_s else self.default_s

    def impose(self, task: pb.TaskInfo) -> None:
        """Give a task the default time limit, or check its own. Raises InvalidValue."""
        policy, limit_s = task.kill_policy, limit_of(task)
        grace_s = grace_of(policy) or 0.0
        if limit_s == math.inf:
            task.max_completion_time.nanoseconds = round(self.default_s * 1e9)
            if policy.HasField("stop"):
                # The allocator has planned with the default, so the grace period must end by then.
                after_s = max(self.default_s - grace_s, self.default_s / 2)
                policy.stop.after.nanoseconds = round(after_s * 1e9)
            return
        if not task.HasField("max_completion_time"):
            task.max_completion_time.nanoseconds = min(round((limit_s + grace_s) * 1e9), 2**63 - 1)
        self.check("max_completion_time", limit_s, grace_after_limit_s(task))


def obeys_limits(resources: Resources, *, is_service: bool) -> bool:
    """Return whether the time limits of a role apply to a task with these resources.

    A service is meant to run for ever, so it is normally exempt. But any user can call work a
    service, and GPUs are what the limits exist to share. To exempt a service with GPUs, the
    operator lets it use a role without limits.
    """
    return not is_service or count_gpus(resources.plain.scalars) > 0


def limits_in(policies: Mapping[str, RolePolicy], role: str) -> RoleLimits | None:
    """Return a role's own or inherited time limits, or None if the role has neither limit."""
    default_s = max_s = None
    for name in ancestors(role):
        if (policy := policies.get(name)) is not None:
            default_s = default_s or policy.default_time_limit_s
            max_s = max_s or policy.max_time_limit_s
    if not (default_s or max_s):
        return None
    return RoleLimits(role, min(default_s or math.inf, max_s or math.inf), max_s or math.inf)


def encode_limits(
    policies: Mapping[str, RolePolicy], roles: Iterable[str]
) -> dict[str, pb.TimeLimits]:
    """Describe the time limits of `roles` for a scheduler."""
    found = filter(None, (limits_in(policies, role) for role in roles))
    return {
        role: pb.TimeLimits(
            default_seconds=default_s, max_seconds=max_s if max_s < math.inf else None
        )
        for role, default_s, max_s in found
    }


def decode_limits(encoded: Mapping[str, pb.TimeLimits], role: str) -> RoleLimits | None:
    """Look up a role or its nearest ancestor in the result of `encode_limits`."""
    for found in (encoded[name] for name in ancestors(role) if name in encoded):
        return RoleLimits(role, found.default_seconds, found.max_seconds or math.inf)
    return None


def limit_of(task: pb.TaskInfo | pb.Task) -> float:
    """Return a task's time limit in seconds, or infinity."""
    return min((each.nanoseconds / 1e9 for each in _limits(task)), default=math.inf)


def grace_after_limit_s(task: pb.TaskInfo | pb.Task) -> float:
    """Return the time between a task's time limit and its `max_completion_time`."""
    return max(0.0, task.max_completion_time.nanoseconds / 1e9 - limit_of(task))


def extend_to(task: pb.TaskInfo | pb.Task, limit_s: float) -> None:
    """Raise a task's time limit, and postpone its notice and its kill by the same amount."""
    stop, added_ns = task.kill_policy.stop, round(max(0.0, limit_s - limit_of(task)) * 1e9)
    for each in _limits(task) + [stop.notice_after] * stop.HasField("notice_after"):
        each.nanoseconds = min(each.nanoseconds + added_ns, 2**63 - 1)


def _limits(task: pb.TaskInfo | pb.Task) -> list[pb.DurationInfo]:
    stop = task.kill_policy.stop
    found = [stop.after] * stop.HasField("after")
    return found + [task.max_completion_time] * task.HasField("max_completion_time")
