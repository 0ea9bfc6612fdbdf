"""Sizing, placement and lifecycle of a driver's executor tasks on the cluster.

The pool consumes offers, status updates and registrations, and returns commands. Times come from
any monotonic clock. The engine decides which executors are idle.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from frameworks.common.pool import Member, Phase, Pool, PoolRules
from frameworks.common.task_outcomes import AGENT_LOST, describe_status, has_ended, is_fault
from mesos_py import (
    AskedBack,
    InvalidResources,
    Offer,
    Resources,
    TaskStatus,
    resources_of,
)

# Refusal period for declined offers. New demand revives them sooner.
REFUSE_S: Final = 5.0
# Give up after this many consecutive failed launches if no executor has ever registered. Concurrent
# launches count once, because one bad machine can fail them all.
MOST_FAILED_STARTS: Final = 3
RECONCILE_EVERY_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class Shape:
    """An executor's task slots, the memory its tasks share, and its own memory overhead."""

    slots: int
    mem_mb: int
    overhead_mb: int

    @property
    def resources(self) -> Resources:
        return Resources.of(cpus=self.slots, mem=self.mem_mb + self.overhead_mb)


@dataclass(frozen=True, slots=True)
class Start:
    """A command to launch an executor on an offer."""

    executor_id: str
    offer: Offer


@dataclass(frozen=True, slots=True)
class Gone:
    """An executor that exited or whose agent was lost.

    Attributes:
        outputs_lost: Whether its map outputs are no longer readable.
        blame: Whether the executor or its host may have caused the loss.
    """

    executor_id: str
    reason: str
    outputs_lost: bool
    blame: bool


@dataclass(slots=True)
class Orders:
    """Commands for the backend to execute in order. `needs_offers` is None if unchanged."""

    gone: list[Gone] = field(default_factory=list)
    starts: list[Start] = field(default_factory=list)
    declined: list[str] = field(default_factory=list)
    kills: list[tuple[str, str]] = field(default_factory=list)
    leaving: list[str] = field(default_factory=list)
    needs_offers: bool | None = None
    given_up: str = ""
    reconcile: list[tuple[str, str]] = field(default_factory=list)


class Fleet:
    """The executors of one driver. `name` is the prefix of their ids."""

    def __init__(self, name: str, shape: Shape, rules: PoolRules) -> None:
        self.shape = shape
        self._name = name
        self._pool = Pool(rules)
        self._last = 0
        self._wanted = rules.min_size
        self._needs_offers: bool | None = None
        self._offers: dict[str, Offer] = {}
        self._failed_starts = 0
        # Unregistered executor id -> the failed-start count at its launch.
        self._begun_after: dict[str, int] = {}
        self._joined = False
        self._last_failure = ""
        self._leaving: set[str] = set()
        # Executor id -> agent id, for those that the current master has not reported yet.
        self._unconfirmed: dict[str, str] = {}
        self._reconcile_at_s = 0.0

    # --- Events ----------------------------------------------------------------------------------

    def want(self, slots: int) -> None:
        """Set the demand: the number of running and runnable tasks."""
        self._wanted = -(-slots // self.shape.slots)

    def offered(self, offers: Iterable[Offer]) -> None:
        self._offers.update((offer.id.value, offer) for offer in offers)

    def rescinded(self, offer_id: str) -> None:
        self._offers.pop(offer_id, None)

    def unlinked(self) -> None:
        """Discard offers and reconciliation state after disconnecting from the master."""
        self._offers.clear()
        self._needs_offers = None
        self._unconfirmed.clear()

    def subscribed(self, now_s: float) -> None:
        """Reconcile explicitly: a new master does not know agents that died in the failover."""
        self._unconfirmed = {member.task_id: member.agent_id for member in self._pool}
        self._reconcile_at_s = now_s

    def joined(self, executor_id: str, now_s: float) -> bool:
        """Register an executor. Returns False if it is unknown or being stopped."""
        member = self._pool.get(executor_id)
        if member is None or member.phase == Phase.ENDING:
            return False
        self._joined = True
        self._failed_starts = 0
        self._begun_after.pop(executor_id, None)
        self._pool.mark_serving(executor_id, now_s)
        return True

    def status(self, status: TaskStatus, now_s: float) -> Orders:
        """Handle a task status update, which may be duplicated, late or for an unknown task."""
        orders = Orders()
        task_id = status.task_id.value
        self._unconfirmed.pop(task_id, None)
        if not has_ended(status):
            if task_id not in self._pool:
                # Its agent returned after being marked lost, or an earlier kill was dropped.
                orders.kills.append((task_id, status.agent_id.value))
            return orders
        fault = is_fault(status)
        member = self._pool.ended(task_id, now_s, fault=fault)
        if member is None:
            return orders
        self._leaving.discard(task_id)
        asked = member.phase == Phase.ENDING
        reason = f"{task_id} on {member.hostname}: {describe_status(status)}"
        if asked:
            reason = "was asked to shut down"
        lost = status.state in AGENT_LOST
        orders.gone.append(Gone(task_id, reason, outputs_lost=lost, blame=fault and not asked))
        if fault and not asked and member.served_s is None:
            orders.given_up = self._failed_start(member, reason, now_s)
        self._begun_after.pop(task_id, None)
        return orders

    def asked_back(self, asked: AskedBack) -> Orders:
        """Handle a revocation by draining the selected executors until the deadline kills them."""
        orders = Orders()
        for task_id in asked.task_ids:
            if task_id in self._pool and task_id not in self._leaving:
                self._leaving.add(task_id)
                orders.leaving.append(task_id)
        return orders

    def drop(self, executor_id: str, now_s: float) -> Orders:
        """Kill an executor that is no longer needed or has disconnected."""
        orders = Orders()
        member = self._pool.get(executor_id)
        if member is not None and self._pool.ending(executor_id, now_s):
            orders.kills.append((executor_id, member.agent_id))
        return orders

    # --- Decisions -------------------------------------------------------------------------------

    def look(self, now_s: float) -> Orders:
        """Launch missing executors and handle timeouts. Call after each event and at `wake_s`."""
        orders = Orders()
        if self._unconfirmed and now_s >= self._reconcile_at_s:
            orders.reconcile = list(self._unconfirmed.items())
            self._reconcile_at_s = now_s + RECONCILE_EVERY_S
        for member in self._pool.overdue(now_s):
            if self._pool.give_up(member.task_id, now_s):
                start_s = self._pool.rules.start_s
                reason = (
                    f"{member.task_id} on {member.hostname} did not register within {start_s:g} s"
                )
                orders.given_up = self._failed_start(member, reason, now_s)
                orders.kills.append((member.task_id, member.agent_id))
        missing = self._pool.missing(self._wanted, now_s)
        rooms = {name: _room(offer) for name, offer in self._offers.items()}
        while missing > 0 and (offer := self._next(rooms, now_s)) is not None:
            rooms[offer.id.value] -= self.shape.resources
            orders.starts.append(self._start(offer, now_s))
            missing -= 1
        used = {start.offer.id.value for start in orders.starts}
        orders.declined = [name for name in self._offers if name not in used]
        self._offers.clear()
        if (missing > 0) != self._needs_offers:
            self._needs_offers = orders.needs_offers = missing > 0
        return orders

    def wake_s(self, now_s: float) -> float | None:
        """Return the time at which `look` must next be called, or None."""
        wakes = (self._pool.wake_s(now_s), self._reconcile_at_s if self._unconfirmed else None)
        return min((at_s for at_s in wakes if at_s is not None), default=None)

    def waiting(self, now_s: float) -> str:
        """Explain why there are fewer executors than needed, or return "" if there are enough."""
        wanted = self._pool.wanted(self._wanted)
        there = self._pool.count(Phase.SERVING)
        starting = self._pool.count(Phase.STARTING)
        if there >= wanted:
            return ""
        if self._pool.paused_until_s(now_s) > now_s:
            return self._last_failure
        if there + starting >= wanted:
            return f"{starting} executors are starting"
        shape = self.shape
        return (
            f"{wanted - there - starting} more executors are needed, each with {shape.slots} cpus "
            f"and {shape.mem_mb + shape.overhead_mb} MB: no offer is large enough"
        )

    @property
    def asks(self) -> bool:
        """Whether the pool currently needs offers."""
        return bool(self._needs_offers)

    @property
    def missing_executors(self) -> int:
        """The number of needed executors that are neither starting nor running."""
        there = self._pool.count(Phase.STARTING, Phase.SERVING)
        return max(0, self._pool.wanted(self._wanted) - there)

    def __contains__(self, executor_id: object) -> bool:
        return executor_id in self._pool

    def _next(self, rooms: dict[str, Resources], now_s: float) -> Offer | None:
        """Choose a large enough offer from the agent with the fewest executors."""
        there = Counter(member.agent_id for member in self._pool)
        fitting = [
            offer
            for name, offer in self._offers.items()
            if rooms[name].contains(self.shape.resources)
            and self._pool.allows(offer.agent_id.value, now_s)
        ]
        return min(fitting, key=lambda offer: there[offer.agent_id.value], default=None)

    def _failed_start(self, member: Member, reason: str, now_s: float) -> str:
        """Record a failed launch; return the reason for giving up, or "" to keep trying."""
        if self._begun_after.pop(member.task_id, -1) == self._failed_starts:
            self._failed_starts += 1
        pause_s = self._pool.paused_until_s(now_s) - now_s
        self._last_failure = f"{reason}; retrying in {pause_s:.0f} s"
        if self._joined or self._failed_starts < MOST_FAILED_STARTS:
            return ""
        return (
            f"executors failed to start {self._failed_starts} times; last failure: {reason} "
            f"(`mesos-py logs {member.task_id}` shows its output)"
        )

    def _start(self, offer: Offer, now_s: float) -> Start:
        self._last += 1
        executor_id = f"{self._name}-{self._last}"
        self._begun_after[executor_id] = self._failed_starts
        size = self.shape.resources
        self._pool.begin(executor_id, offer.agent_id.value, offer.hostname, size, now_s)
        return Start(executor_id, offer)


def _room(offer: Offer) -> Resources:
    """Return an offer's resources, or none if it is limited to short tasks or invalid."""
    if offer.HasField("max_task_duration"):
        return Resources()
    try:
        return resources_of(offer)
    except InvalidResources:
        return Resources()
