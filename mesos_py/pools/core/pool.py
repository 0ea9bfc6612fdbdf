"""Lifecycle tracking for an elastic pool of daemons that run as tasks.

The caller picks the target size and calls `missing` and `surplus` to learn what to start or stop. A
member passes through STARTING, SERVING, DRAINING and ENDING and is then removed; a draining member
can resume serving. Late and duplicate events are ignored.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from mesos_py import Backoff, InvalidValue, Need, Resources
from mesos_py.scheduler.avoidance import (
    NO_AGENTS,
    REVIEW_S,
    Avoidance,
)

# The single task key for `Avoidance`. Pool members are interchangeable, so all their launches count
# as attempts of one task.
_START: Final = "start"


class Phase(IntEnum):
    """The lifecycle phases of a pool member, in order."""

    STARTING = 0
    SERVING = 1
    # Receives no new work.
    DRAINING = 2
    # Was asked to stop and has not exited yet.
    ENDING = 3


@dataclass(slots=True)
class Member:
    """One daemon in the pool.

    Attributes:
        since_s: Start time of the current phase.
        served_s: Time at which the member became ready, or None if it has not.
        idle_since_s: Time at which the member became idle, or None if it is busy.
    """

    task_id: str
    agent_id: str
    hostname: str
    size: Resources
    phase: Phase
    since_s: float
    served_s: float | None = None
    idle_since_s: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolRules:
    """The size limits and timeouts of a pool.

    Attributes:
        min_size: Minimum number of members.
        max_size: Maximum number, including stopping members, which still hold resources.
        start_s: Time within which a new member must become ready.
        idle_s: Idle time after which a member may be removed.
        one_per_agent: Whether to allow only one member on each agent.
        backoff_first_s: Delay after a failed start; doubles with each further failure.
        backoff_cap_s: Upper bound of that delay.
        settled_s: Serving time after which an exit no longer counts as a failed start.
    """

    min_size: int = 0
    max_size: int
    start_s: float = 60.0
    idle_s: float = 60.0
    one_per_agent: bool = False
    backoff_first_s: float = 2.0
    backoff_cap_s: float = 120.0
    settled_s: float = 30.0

    def __post_init__(self) -> None:
        """Raise InvalidValue if a limit or timeout is out of range."""
        if not 0 <= self.min_size <= self.max_size:
            raise InvalidValue(
                "min_size", self.min_size, f"must be from 0 to {self.max_size} (max_size)"
            )
        for name in ("start_s", "idle_s", "backoff_first_s", "backoff_cap_s", "settled_s"):
            if not 0 <= getattr(self, name) < 2**33:
                raise InvalidValue(name, getattr(self, name), "must be zero or more seconds")


class Pool:
    """The worker tasks (members) of a pool, and their launch backoff.

    All times are seconds on one monotonic clock.

    Attributes:
        suitable: The agents that are large enough for a member, or None if they are unknown. After
            a launch fails, the pool waits for an offer from another suitable agent. With None, the
            pool waits only a few seconds for such an offer.
    """

    def __init__(self, rules: PoolRules) -> None:
        self.rules = rules
        self._members: dict[str, Member] = {}
        self._agent_backoffs: dict[str, Backoff] = {}
        self.suitable: Collection[str] | None = None
        self._avoidance = Avoidance()
        # Up to two agents that have been offered. Two are enough to show that a failed launch could
        # be retried on another agent.
        self._offered: set[str] = set()
        self._avoided_until_s: dict[str, float] = {}
        self._pool_backoff = Backoff(rules.backoff_first_s, rules.backoff_cap_s)

    # --- Membership ------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[Member]:
        """Iterate in launch order over a snapshot, so the caller may modify the pool."""
        return iter(list(self._members.values()))

    def __contains__(self, task_id: object) -> bool:
        return task_id in self._members

    def get(self, task_id: str) -> Member | None:
        return self._members.get(task_id)

    def count(self, *phases: Phase) -> int:
        return sum(member.phase in phases for member in self._members.values())

    # --- State transitions -----------------------------------------------------------------------

    def begin(
        self, task_id: str, agent_id: str, hostname: str, size: Resources, now_s: float
    ) -> Member:
        """Add a member that is being launched; raise InvalidValue for a duplicate task ID."""
        return self.adopt(
            Member(task_id, agent_id, hostname, size, phase=Phase.STARTING, since_s=now_s)
        )

    def adopt(self, member: Member) -> Member:
        """Add a member launched by a previous scheduler instance, ignoring the size limits.

        Its timestamps must use the current clock, so a STARTING member gets a full start timeout
        again.
        """
        if member.task_id in self._members:
            raise InvalidValue("task_id", member.task_id, "is already in the pool")
        self._members[member.task_id] = member
        return member

    def mark_serving(self, task_id: str, now_s: float) -> bool:
        """Mark a starting member as ready and return whether its phase changed."""
        member = self._members.get(task_id)
        if member is None or member.phase != Phase.STARTING:
            return False
        self._avoidance.succeeded(_START, member.agent_id)
        member.served_s = now_s
        member.idle_since_s = now_s
        self._set_phase(member, Phase.SERVING, now_s)
        return True

    def set_busy(self, task_id: str, busy: bool, now_s: float) -> None:
        """Record whether a member currently has work."""
        member = self._members.get(task_id)
        if member is None or member.phase == Phase.STARTING:
            return
        if busy:
            member.idle_since_s = None
        elif member.idle_since_s is None:
            member.idle_since_s = now_s

    def drain(self, task_id: str, now_s: float) -> bool:
        """Stop giving a member new work and return whether its phase changed.

        A starting member has no work to finish; use `ending` for it.
        """
        return self._transition(task_id, (Phase.SERVING,), Phase.DRAINING, now_s)

    def resume(self, task_id: str, now_s: float) -> bool:
        """Return a draining member to service and report whether its phase changed."""
        if not self._transition(task_id, (Phase.DRAINING,), Phase.SERVING, now_s):
            return False
        member = self._members[task_id]
        if member.idle_since_s is not None:
            member.idle_since_s = now_s
        return True

    def ending(self, task_id: str, now_s: float) -> bool:
        """Record that a member was asked to stop and return whether its phase changed."""
        before = (Phase.STARTING, Phase.SERVING, Phase.DRAINING)
        return self._transition(task_id, before, Phase.ENDING, now_s)

    def ended(self, task_id: str, now_s: float, fault: bool = True) -> Member | None:
        """Remove and return a member that exited, or return None if it is unknown.

        `fault` says whether an unexpected exit may trigger backoff. Pass False for a lost agent or
        revoked resources.
        """
        member = self._members.pop(task_id, None)
        if member is not None and fault and member.phase < Phase.ENDING:
            self._record_failure(member, now_s)
        return member

    def overdue(self, now_s: float) -> list[Member]:
        """Return the members that missed the start timeout; pass each to `give_up`."""
        return [
            member
            for member in self._members.values()
            if member.phase == Phase.STARTING and now_s >= member.since_s + self.rules.start_s
        ]

    def give_up(self, task_id: str, now_s: float) -> bool:
        """Mark a member as stopping, like `ending`, and count it as failed."""
        member = self._members.get(task_id)
        if member is None or not self.ending(task_id, now_s):
            return False
        self._record_failure(member, now_s)
        return True

    # --- Sizing ----------------------------------------------------------------------------------

    def wanted(self, count: int) -> int:
        """Clamp `count` to the pool's size limits."""
        return max(self.rules.min_size, min(count, self.rules.max_size))

    def missing(self, count: int, now_s: float) -> int:
        """Return how many members may be launched now to reach `count` active members."""
        if self.paused_until_s(now_s) > now_s:
            return 0
        active = self.count(Phase.STARTING, Phase.SERVING)
        return max(0, min(self.wanted(count) - active, self.rules.max_size - len(self)))

    def surplus(self, count: int) -> list[Member]:
        """Return the members to stop so that `count` active members remain.

        Starting members come first (newest first), then idle ones (longest idle first), then busy
        ones (newest first).
        """
        active = [m for m in self._members.values() if m.phase <= Phase.SERVING]
        excess = len(active) - self.wanted(count)
        return sorted(active, key=_removal_order)[: max(0, excess)]

    def unneeded(self, now_s: float) -> list[Member]:
        """Return the members past the idle timeout, longest idle first, sparing `min_size`."""
        until_s = now_s - self.rules.idle_s
        idle = [
            member
            for member in self._members.values()
            if member.phase == Phase.SERVING
            and member.idle_since_s is not None
            and member.idle_since_s <= until_s
        ]
        spare = self.count(Phase.STARTING, Phase.SERVING) - self.rules.min_size
        return sorted(idle, key=_removal_order)[: max(0, spare)]

    # --- Placement and backoff -------------------------------------------------------------------

    def offered(self, agent_id: str) -> None:
        """Record that an agent was offered."""
        if len(self._offered) < 2:
            self._offered.add(agent_id)

    def failed_agents(self, now_s: float) -> frozenset[str]:
        """Return the agents that the next launch avoids, because earlier launches failed there."""
        if self.suitable is None and len(self._offered) < 2:
            return NO_AGENTS
        return self._avoidance.avoided(_START, now_s, self.suitable)

    def allows(self, agent_id: str, now_s: float) -> bool:
        """Return whether a member may launch on this agent now; `missing` checks pool size."""
        backoff = self._agent_backoffs.get(agent_id)
        if backoff is not None and now_s < backoff.until_s:
            return False
        if agent_id in self.failed_agents(now_s):
            return False
        if not self.rules.one_per_agent:
            return True
        return all(member.agent_id != agent_id for member in self._members.values())

    def avoid(self, agent_id: str, until_s: float) -> None:
        """Record that the caller will decline an agent's offers until `until_s`; see `avoided`."""
        self._avoided_until_s[agent_id] = until_s

    def avoided(self, now_s: float) -> frozenset[str]:
        """Return the agents on which the master should not preempt tasks for a new pool member."""
        marked = self._avoided_until_s.items()
        self._avoided_until_s = {agent_id: at_s for agent_id, at_s in marked if now_s < at_s}
        found = {agent_id for agent_id, one in self._agent_backoffs.items() if now_s < one.until_s}
        if self.rules.one_per_agent:
            found.update(member.agent_id for member in self._members.values())
        return frozenset(found.union(self._avoided_until_s, self.failed_agents(now_s)))

    def paused_until_s(self, now_s: float) -> float:
        """Return the end of the pool-wide launch backoff, or `now_s` if there is none.

        While any member has served for `settled_s`, failures are attributed to individual agents
        and do not pause the pool.
        """
        settled = any(
            member.served_s is not None and now_s - member.served_s >= self.rules.settled_s
            for member in self._members.values()
        )
        return now_s if settled else max(now_s, self._pool_backoff.until_s)

    def failures(self, agent_id: str) -> int:
        """Return the number of consecutive failed starts on an agent."""
        backoff = self._agent_backoffs.get(agent_id)
        return backoff.failures if backoff is not None else 0

    def wake_s(self, now_s: float) -> float | None:
        """Return the time at which the next timeout or backoff expires, or None."""
        rules = self.rules
        times = [
            self._pool_backoff.until_s,
            *self._avoided_until_s.values(),
            *(each.until_s for each in self._agent_backoffs.values()),
        ]
        if self.failed_agents(now_s):
            times.append(self.paused_until_s(now_s) + REVIEW_S)
        for member in self._members.values():
            if member.phase == Phase.STARTING:
                times.append(member.since_s + rules.start_s)
            elif member.phase == Phase.SERVING and member.idle_since_s is not None:
                times.append(member.idle_since_s + rules.idle_s)
        return min((at_s for at_s in times if at_s > now_s), default=None)

    # --- Internals -------------------------------------------------------------------------------

    def _transition(
        self, task_id: str, before: tuple[Phase, ...], phase: Phase, now_s: float
    ) -> bool:
        member = self._members.get(task_id)
        if member is None or member.phase not in before:
            return False
        self._set_phase(member, phase, now_s)
        return True

    @staticmethod
    def _set_phase(member: Member, phase: Phase, now_s: float) -> None:
        member.phase = phase
        member.since_s = now_s

    def _record_failure(self, member: Member, now_s: float) -> None:
        rules = self.rules
        if member.served_s is not None and now_s - member.served_s >= rules.settled_s:
            return
        backoff = self._agent_backoffs.get(member.agent_id)
        if backoff is None:
            backoff = Backoff(rules.backoff_first_s, rules.backoff_cap_s)
            self._agent_backoffs[member.agent_id] = backoff
        backoff.failed(now_s)
        self._pool_backoff.failed(now_s)
        self._avoidance.failed(_START, member.agent_id, self.paused_until_s(now_s))
        # Drop long-expired entries so that agent churn does not grow the table without bound.
        expired = [
            agent_id
            for agent_id, each in self._agent_backoffs.items()
            if now_s > each.until_s + rules.backoff_cap_s
        ]
        for agent_id in expired:
            del self._agent_backoffs[agent_id]


def held_needs(
    name: str, members: Iterable[Member], *, service: bool = False, preemptible: bool = False
) -> list[Need]:
    """Return the resource demand of running pool members, with one `Need` per size.

    List these entries before the entries for waiting work, because the master matches a framework's
    resources to its demand in order.
    """
    sizes = Counter(member.size for member in members)
    return [
        Need(name, size, count, service=service, preemptible=preemptible)
        for size, count in sizes.items()
    ]


def _removal_order(member: Member) -> tuple[int, float]:
    if member.phase == Phase.STARTING:
        return 0, -member.since_s
    if member.idle_since_s is not None:
        return 1, member.idle_since_s
    return 2, -member.since_s
