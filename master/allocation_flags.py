"""Master flags that configure the allocator."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from mesos_py.allocation import AllocatorOptions
from mesos_py.base import plugins
from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, flag
from mesos_py.config.types import Kind
from mesos_py.errors import InvalidValue
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.victims import OFF, POLICIES, VictimPolicy

FIRST_OFFER_TIMEOUT_S: Final = 2.0
VICTIMS: Final = (*POLICIES, OFF)
_VICTIMS_GROUP: Final = "mesos_py.victims"
# Built-in allocators that ignore priorities.
_WITHOUT_PRIORITIES: Final = ("drf", "lottery", "plan")


def _parse_scalars(given: str) -> Resources:
    if not given.strip():
        return EMPTY
    resources = Resources.parse(given)
    if resources.ranges or resources.sets:
        raise ValueError("must contain only scalar resources")
    return resources


def _parse_alternatives(given: str) -> tuple[Resources, ...]:
    if not given.strip():
        return ()
    parts = tuple(_parse_scalars(part) for part in given.split("|"))
    if EMPTY in parts:
        raise ValueError("has an empty alternative")
    return parts


scalars: Final = Kind(
    "scalars", "NAME:AMOUNT;...", "scalar resources such as cpus:8;mem:32768", _parse_scalars, str
)
alternatives: Final = Kind(
    "alternatives",
    "NAME:AMOUNT;...|...",
    "scalar resources such as cpus:0.01, with alternatives separated by a vertical bar",
    _parse_alternatives,
    lambda v: "|".join(map(str, v)),
)


def above_zero(value: float) -> None:
    """Validate that a flag value is positive."""
    if not value > 0:
        raise ValueError("must be above zero")


def zero_or_a_second(value: float) -> None:
    """Validate that a duration is 0 (disabled) or at least one second."""
    if value and not value >= 1:
        raise ValueError("must be 0 or at least 1s")


def known_victims(value: str) -> None:
    """Validate that a flag names a built-in or installed victim policy."""
    known = plugins.names(_VICTIMS_GROUP, dict.fromkeys(VICTIMS, ""))
    if value not in known:
        raise ValueError(f"is unknown; choose from: {', '.join(known)}")


@dataclass(frozen=True)
class AllocationFlags:
    """Allocation and revocation flags, inherited by `MasterFlags`."""

    min_offer: tuple[Resources, ...] = flag(
        (Resources.of(cpus=0.01), Resources.of(mem=32)),
        kind=alternatives,
        group="Offers",
        help=(
            "Minimum size of an offer; any one alternative is enough. A framework can "
            "override it with its own minimum"
        ),
    )
    min_offer_share: float = flag(
        0.0,
        kind=config.percent,
        group="Offers",
        help=(
            "Percentage of an agent's unreserved cpus and mem that must be free before they "
            "are offered, unless they are booked for a need. Higher values favour large tasks"
        ),
    )
    max_offer: Resources = flag(
        EMPTY,
        kind=scalars,
        group="Offers",
        help=(
            "Maximum quantity of each named resource in one offer (default: everything that "
            "is free)"
        ),
    )
    scarce_resources: tuple[str, ...] = flag(
        (),
        kind=config.text_list,
        group="Allocation",
        help="Resources that do not count towards usage, because few frameworks can use them",
    )
    filter_gpu_resources: bool = flag(
        True,
        kind=config.boolean,
        group="Allocation",
        help=(
            "Keep agents with GPUs for frameworks that declare GPU_RESOURCES. Turn this off to let "
            "all frameworks use them"
        ),
    )
    later_bookings: bool = flag(
        True,
        kind=config.boolean,
        group="Allocation",
        help="Book a later start for work that does not fit now, so that it cannot starve",
    )
    usage_half_life_s: float = flag(
        0.0,
        kind=config.duration_s,
        check=zero_or_a_second,
        group="Allocation",
        help=(
            "Let past usage, which loses half of its weight in this time, count in the order of "
            "waiting work and in the division of free resources; 0 counts only current usage. "
            "Under a plan, it orders only the roles and users within a consumer"
        ),
    )
    short_task_share: float = flag(
        0.0,
        kind=config.percent,
        group="Offers",
        help=(
            "Percentage of each agent offered only to tasks that finish within "
            "short-task-max-duration"
        ),
    )
    short_task_max_duration_s: float = flag(
        60.0,
        kind=config.duration_s,
        check=above_zero,
        group="Offers",
        help="How long a task may run on the short-task share before it is killed",
    )
    fair_guarantee: bool = flag(
        True,
        kind=config.boolean,
        group="Revocation",
        help=(
            "Give every role a fair share, for which tasks can be preempted. Without this, only "
            "explicit guarantees preempt"
        ),
    )
    revocation: str = flag(
        "least-work",
        kind=config.text,
        check=known_victims,
        group="Revocation",
        help=(
            "Policy for choosing tasks to revoke when a framework's needs are unmet: "
            "least-work (size times age), youngest, most-over (users furthest above their share), "
            "cost (as declared by frameworks), the name of a plug-in, or off"
        ),
    )
    fair_share_wait_s: float | None = flag(
        None,
        kind=config.duration_s,
        check=at_least(0),
        group="Revocation",
        help=(
            "Let work that has waited this long within its fair share preempt other users' tasks "
            "that are not preemptible (default: a fair share preempts only preemptible tasks)"
        ),
    )
    revocation_patience_s: float = flag(
        1.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Revocation",
        help="How long a framework's needs must stay unmet before resources are revoked for it",
    )
    revocation_interval_s: float = flag(
        1.0,
        kind=config.duration_s,
        check=at_least(0.01),
        group="Revocation",
        help="Interval between revocation rounds",
    )
    revocation_cap: float = flag(
        100.0,
        kind=config.percent,
        check=above_zero,
        group="Revocation",
        help="Maximum percentage of the cluster revoked in one round",
    )
    revocation_hold_s: float = flag(
        30.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Revocation",
        help="How long booked resources are kept for a framework that does not use them",
    )
    revocation_grace_s: float = flag(
        5.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Revocation",
        help=(
            "How long a framework has to release resources of its choice before its tasks "
            "are killed; 0 kills them immediately"
        ),
    )
    revocation_kill_grace_s: float = flag(
        30.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Revocation",
        help=(
            "The longest time between the stop signal and SIGKILL for a task whose resources "
            "other work needs, even if the task was already stopping"
        ),
    )
    max_kill_grace_s: float = flag(
        3600.0,
        kind=config.duration_s,
        check=at_least(0),
        group="Revocation",
        help="The longest time between the stop signal and SIGKILL for any task or executor",
    )
    priority_preemption: bool = flag(
        False,
        kind=config.boolean,
        group="Revocation",
        help=(
            "Revoke resources from lower-priority roles and frameworks to meet the needs of "
            "higher-priority ones"
        ),
    )
    allocator_seed: int = flag(
        0,
        kind=config.integer,
        group="Allocation",
        help=(
            "Random seed for the lottery allocator and for the order in which agents are offered"
        ),
    )
    first_offer_timeout_s: float | None = flag(
        None,
        kind=config.duration_s,
        check=at_least(0),
        group="Offers",
        help=(
            "Initial timeout for offers whose resources another framework wants. It doubles, "
            "up to offer-timeout, after each expiry and shrinks after a response; 0 always "
            "uses offer-timeout (default: 2s, or offer-timeout if that is shorter)"
        ),
    )


def first_offer_timeout_s(flags: AllocationFlags, max_s: float) -> float:
    """Return the initial offer timeout, capped at `max_s` unless that is 0.

    A result of 0 means that the regular offer timeout applies from the start.
    """
    first_s = flags.first_offer_timeout_s
    if first_s is None:
        first_s = FIRST_OFFER_TIMEOUT_S
    return min(first_s, max_s) if max_s else first_s


def allocator_options(
    flags: AllocationFlags, policies: Mapping[str, RolePolicy]
) -> AllocatorOptions:
    """Build the allocator options. Raises InvalidValue if a plug-in cannot be loaded."""
    return AllocatorOptions(
        policies=policies,
        min_offer=flags.min_offer,
        min_offer_share=flags.min_offer_share / 100,
        max_offer=flags.max_offer,
        unfair=frozenset(flags.scarce_resources),
        short_share=flags.short_task_share / 100,
        short_max_s=flags.short_task_max_duration_s,
        fair_guarantee=flags.fair_guarantee,
        victims=flags.revocation,
        victim_policy=victim_policy(flags.revocation),
        revocation_patience_s=flags.revocation_patience_s,
        revocation_interval_s=flags.revocation_interval_s,
        revocation_cap=flags.revocation_cap / 100,
        revocation_hold_s=flags.revocation_hold_s,
        preempt=flags.priority_preemption,
        seed=flags.allocator_seed,
        later_bookings=flags.later_bookings,
        fair_share_wait_s=math.inf if flags.fair_share_wait_s is None else flags.fair_share_wait_s,
        revocation_grace_s=flags.revocation_grace_s,
    )


def victim_policy(name: str) -> VictimPolicy | None:
    """Load the named victim policy plug-in, or return None for a built-in policy."""
    return None if name in VICTIMS else plugins.resolve(_VICTIMS_GROUP, {}, name, "revocation")


def require_consistent(flags: AllocationFlags, allocator: str, offer_timeout_s: float) -> None:
    """Raise InvalidValue, naming both flags, if two flag values conflict."""
    first_s = flags.first_offer_timeout_s
    longest = config.duration_s.show(offer_timeout_s)
    if first_s is not None and not offer_timeout_s:
        _raise_conflict(
            flags, "first_offer_timeout_s", "has no effect with --offer-timeout 0s (never)"
        )
    if first_s is not None and first_s > offer_timeout_s:
        _raise_conflict(flags, "first_offer_timeout_s", f"is longer than --offer-timeout {longest}")
    if flags.priority_preemption and flags.revocation == "off":
        _raise_conflict(flags, "priority_preemption", "has no effect with --revocation off")
    if flags.priority_preemption and allocator in _WITHOUT_PRIORITIES:
        reason = f"has no effect with --allocator {allocator}, which ignores priorities"
        _raise_conflict(flags, "priority_preemption", reason)
    if flags.usage_half_life_s and allocator == "lottery":
        reason = "has no effect with --allocator lottery, which ignores usage"
        _raise_conflict(flags, "usage_half_life_s", reason)
    for field in ("short_task_share", "min_offer_share") if allocator == "plan" else ():
        if getattr(flags, field):
            reason = "cannot be combined with --allocator plan: it would withhold owned resources"
            _raise_conflict(flags, field, reason)
    if flags.min_offer and not any(
        _fits_max_offer(flags.max_offer, each) for each in flags.min_offer
    ):
        wanted = alternatives.show(flags.min_offer)
        _raise_conflict(
            flags, "max_offer", f"is less than --min-offer {wanted}: nothing could be offered"
        )


def _fits_max_offer(maximum: Resources, minimum: Resources) -> bool:
    return all(maximum.scalars.get(name, milli) >= milli for name, milli in minimum.scalars.items())


def _raise_conflict(flags: AllocationFlags, field: str, reason: str) -> None:
    (declared,) = (each for each in config.flags_of(type(flags)) if each.field == field)
    value: Any = declared.kind.show(getattr(flags, field))
    raise InvalidValue(f"--{declared.name}", value, reason)
