"""Role policies: weight, priority, guarantee, limits and dedicated agents."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.vector import MAX_SCALAR, MILLI
from mesos_py.v1 import types_pb2 as pb

MAX_TIME_LIMIT_S: Final = 3650 * 86400
_MAX_HOST_CHARS: Final = 255
_ZERO: Final = re.compile(r"[+-]?(0+(\.0*)?|\.0+)(E[+-]?[0-9]+)?\s*([KMGTP]I?)?B?", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class RolePolicy:
    """The operator's allocation policy for one role.

    Quantities are scalars in thousandths. A resource that is not listed is unconstrained.

    Attributes:
        weight: Share relative to sibling roles.
        priority: Rank under a priority-aware allocator, highest first.
        guarantee: Resources that the role and its descendants can always get.
        limit: Maximum resources of the role and its descendants.
        need_limit: Maximum needs that one framework in the role may declare.
        agents: Host names or ids of agents dedicated to the role and its descendants.
        user_limit: Maximum resources of one user in the role and its descendants.
        user_jobs: Maximum running batch tasks of one user in the role and its descendants, or None
            for no limit. A gang counts as one task.
        default_time_limit_s: The time limit of a task that has none, or None to inherit it.
        max_time_limit_s: The longest time limit of a task, or None to inherit it. Neither time
            limit applies to a service without GPUs.
        max_gpu_idle_s: For how long a task may leave its GPUs unused before waiting work may
            preempt the task, or None to inherit the setting.
    """

    weight: float = 1.0
    priority: int = 0
    guarantee: Mapping[str, int] = field(default_factory=dict)
    limit: Mapping[str, int] = field(default_factory=dict)
    need_limit: Mapping[str, int] = field(default_factory=dict)
    agents: frozenset[str] = frozenset()
    user_limit: Mapping[str, int] = field(default_factory=dict)
    user_jobs: int | None = None
    default_time_limit_s: float | None = None
    max_time_limit_s: float | None = None
    max_gpu_idle_s: float | None = None

    def check(self, role: str) -> None:
        """Raise InvalidValue if a value is out of range or a guarantee exceeds its limit."""
        check_weight(role, self.weight)
        if not -(2**31) <= self.priority < 2**31:
            raise InvalidValue(f"roles[{role}].priority", self.priority, "must be a 32-bit integer")
        for attribute in ("guarantee", "limit", "need_limit", "user_limit"):
            for name, milli in getattr(self, attribute).items():
                if not 0 <= milli <= MAX_SCALAR * MILLI:
                    text = f"roles[{role}].{attribute}.{name}"
                    raise InvalidValue(text, milli / MILLI, f"must be from 0 to {MAX_SCALAR}")
        for name, milli in self.guarantee.items():
            limit = self.limit.get(name)
            if limit is not None and limit < milli:
                text = f"roles[{role}].guarantee.{name}"
                raise InvalidValue(text, milli / MILLI, f"is above the limit, {limit / MILLI:g}")
        if self.user_jobs is not None and not 0 <= self.user_jobs < 2**31:
            reason = f"must be from 0 to {2**31 - 1}"
            raise InvalidValue(f"roles[{role}].user_jobs", self.user_jobs, reason)
        default_s, max_s = self.default_time_limit_s, self.max_time_limit_s
        for name in ("default_time_limit_s", "max_time_limit_s", "max_gpu_idle_s"):
            seconds = getattr(self, name)
            if seconds is not None and not 1 <= seconds <= MAX_TIME_LIMIT_S:
                raise InvalidValue(
                    f"roles[{role}].{name}", seconds, "must be from 1 s to 3650 days"
                )
        if default_s and max_s and default_s > max_s:
            reason = f"is above the maximum time limit, {max_s:.0f} s"
            raise InvalidValue(f"roles[{role}].default_time_limit_s", default_s, reason)

    @property
    def limits_time(self) -> bool:
        """Whether the policy sets a default or a maximum time limit."""
        return bool(self.default_time_limit_s or self.max_time_limit_s)

    @property
    def is_default(self) -> bool:
        """Whether every field has its default value."""
        return self == DEFAULT_POLICY


def _unpickle(policy: RolePolicy, state: list[Any]) -> None:
    """Unpickle a `RolePolicy`, with defaults for the fields that a stored pickle lacks."""
    RolePolicy.__init__(policy, *state)


# Assign the method here, because `dataclass` would overwrite a `__setstate__` in the class body.
RolePolicy.__setstate__ = _unpickle  # type: ignore[attr-defined]

DEFAULT_POLICY: Final = RolePolicy()


def check_weight(role: str, weight: float) -> None:
    """Raise InvalidValue unless `weight` is positive and finite."""
    if not 0 < weight < math.inf:
        raise InvalidValue(f"weights[{role}]", weight, "must be a finite number above zero")


def ancestors(role: str) -> tuple[str, ...]:
    """Return the role and its ancestors, nearest first: a/b/c, a/b, a."""
    result = [role]
    while "/" in role:
        role = role.rpartition("/")[0]
        result.append(role)
    return tuple(result)


def is_under(role: str, above: str) -> bool:
    """Return whether `role` is `above` or one of its descendants."""
    return role == above or role.startswith(f"{above}/")


# --- Conversion ----------------------------------------------------------------------------------


def policy_from_proto(field: str, message: pb.RolePolicy) -> RolePolicy:
    """Convert a protobuf policy. Raises InvalidValue for invalid names or quantities.

    Call `RolePolicy.check` on the result to verify that its fields are consistent.
    """
    for host in message.agents:
        has_invalid_char = any(char.isspace() or not char.isprintable() for char in host)
        if not host or has_invalid_char or len(host) > _MAX_HOST_CHARS:
            raise InvalidValue(f"{field}.agents", host, "must be a host name or an agent id")
    given = {each.name: value for each, value in message.ListFields()}
    return RolePolicy(
        weight=message.weight if message.HasField("weight") else DEFAULT_POLICY.weight,
        priority=message.priority,
        # A zero guarantee has no effect, unlike a zero limit.
        guarantee={
            name: milli
            for name, milli in _amounts(f"{field}.guarantees", message.guarantees).items()
            if milli
        },
        limit=_amounts(f"{field}.limits", message.limits),
        need_limit=_amounts(f"{field}.need_limits", message.need_limits),
        agents=frozenset(message.agents),
        user_limit=_amounts(f"{field}.user_limits", message.user_limits),
        user_jobs=given.get("user_jobs"),
        default_time_limit_s=given.get("default_time_limit"),
        max_time_limit_s=given.get("max_time_limit"),
        max_gpu_idle_s=given.get("max_gpu_idle"),
    )


def _amounts(field: str, scalars: Mapping[str, pb.Value.Scalar]) -> dict[str, int]:
    result: dict[str, int] = {}
    for name in sorted(scalars):
        value = scalars[name].value
        # Reuse the validation in `Resources`. It drops zeros, so substitute 1 for them.
        sample = pb.Value.Scalar(value=value or 1.0)
        item = pb.Resource(name=name, type=pb.Value.SCALAR, scalar=sample)
        milli = Resources.from_proto(field, [item]).scalars.get(name, 0)
        if value and not milli:
            raise InvalidResources(f"{field}.{name}", value, "is below 0.001, the smallest amount")
        result[name] = milli if value else 0
    return result


def policy_to_proto(policy: RolePolicy) -> pb.RolePolicy:
    """Convert a policy to protobuf, always setting the weight and priority."""
    message = pb.RolePolicy(
        weight=policy.weight,
        priority=policy.priority,
        agents=sorted(policy.agents),
        user_jobs=policy.user_jobs,
        default_time_limit=policy.default_time_limit_s,
        max_time_limit=policy.max_time_limit_s,
        max_gpu_idle=policy.max_gpu_idle_s,
    )
    for scalars, amounts in (
        (message.guarantees, policy.guarantee),
        (message.limits, policy.limit),
        (message.need_limits, policy.need_limit),
        (message.user_limits, policy.user_limit),
    ):
        for name, milli in amounts.items():
            scalars[name].value = milli / MILLI
    return message


def parse_amounts(field: str, text: str) -> dict[str, int]:
    """Parse "cpus:10;mem:2048" into thousandths by name, preserving zeros.

    Raises InvalidResources naming the invalid item.
    """
    result: dict[str, int] = {}
    for item in filter(None, (part.strip() for part in text.split(";"))):
        name, _, value = (part.strip() for part in item.partition(":"))
        zero = _ZERO.fullmatch(value) is not None
        parsed = Resources.parse(f"{name}:1" if zero else item, field)
        if name not in parsed.scalars:
            raise InvalidResources(f"{field}.{name}", value, "must be a number")
        if name in result:
            raise InvalidResources(field, name, "is given twice")
        result[name] = 0 if zero else parsed.scalars[name]
    if not result:
        raise InvalidResources(field, text, "names no resource")
    return result
