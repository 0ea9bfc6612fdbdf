"""Sizing, placement and lifecycle of a driver's executor tasks on the cluster.

The pool consumes offers, status updates and registrations, and returns commands. Times come from
any monotonic clock. The engine decides which executors are idle.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import ClassVar, Final

from mesos_py import (
    AskedBack,
    InvalidResources,
    Need,
    Offer,
    Resources,
    TaskStatus,
    resources_of,
)
from mesos_py.model.gpu_models import supply_of
from mesos_py.pools.core.demand import WAITING
from mesos_py.pools.core.pool import Member, Phase, Pool, PoolRules, held_needs
from mesos_py.resources.gpus import GpuRequest
from mesos_py.resources.usable import take_any
from mesos_py.scheduler.avoidance import (
    NO_AGENTS,
    describe_avoided,
)
from mesos_py.scheduler.outcomes import AGENT_LOST, describe_status, has_ended, is_fault

# Refusal period for declined offers. New demand revives them sooner.
REFUSE_S: Final = 5.0
# Give up after this many consecutive failed launches if no executor has ever registered. Concurrent
# launches count once, because one bad machine can fail them all.
MAX_FAILED_STARTS: Final = 3


@dataclass(frozen=True, slots=True)
class ExecutorSize:
    """An executor's task slots, the memory its tasks share, and its own memory overhead.

    The executor gets one CPU per slot unless `cpus` is set. `devices` has the amounts of GPUs and
    custom resources, by name. `gpu_request` gives the model or the MIG profile of the GPUs.
    """

    slots: int
    mem_mb: int
    overhead_mb: int
    cpus: float | None = None
    devices: tuple[tuple[str, int], ...] = ()
    gpu_request: GpuRequest = GpuRequest()  # noqa: RUF009 (immutable)

    @property
    def resources(self) -> Resources:
        size = Resources.of(cpus=self.cpus or self.slots, mem=self.mem_mb + self.overhead_mb)
        names = {"gpus": self.gpu_request.resource}
        return size + Resources(
            {names.get(name, name): 1000 * count for name, count in self.devices}
        )


@dataclass(frozen=True, slots=True)
class LaunchExecutor:
    """A command to launch an executor on part of an offer, which may include reservations."""

    executor_id: str
    offer: Offer
    resources: Resources


@dataclass(frozen=True, slots=True)
class LostExecutor:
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
class PoolCommands:
    """Commands for the backend to execute in order. `needs_offers` is None if unchanged."""

    gone: list[LostExecutor] = field(default_factory=list)
    starts: list[LaunchExecutor] = field(default_factory=list)
    declined: list[str] = field(default_factory=list)
    kills: list[tuple[str, str]] = field(default_factory=list)
    leaving: list[str] = field(default_factory=list)
    needs_offers: bool | None = None
    fatal_error: str = ""


class ExecutorPool:
    """The executors of one driver. `name` is the prefix of their ids."""

    # What messages call the members.
    PLURAL: ClassVar[str] = "executors"

    def __init__(self, name: str, shape: ExecutorSize, rules: PoolRules) -> None:
        self.shape = shape
        self._name = name
        self._pool = Pool(rules)
        self._last = 0
        self._wanted = rules.min_size
        self._needs_offers: bool | None = None
        self._offers: dict[str, Offer] = {}
        self._failed_starts = 0
        # Unregistered executor id -> the failed-start count at its launch.
        self._failures_at_launch: dict[str, int] = {}
        self._joined = False
        self._last_failure = ""
        self._failed_hosts: dict[str, str] = {}
        self._suitable: Collection[str] | None = None
        self._unwanted = self._declined = NO_AGENTS

    # --- Events ----------------------------------------------------------------------------------

    def request_slots(self, slots: int) -> None:
        """Set the demand: the number of running and runnable tasks."""
        self._wanted = -(-slots // self.shape.slots)

    def offered(self, offers: Iterable[Offer]) -> None:
        for offer in offers:
            self._offers[offer.id.value] = offer
            self._pool.offered(offer.agent_id.value)

    def request_elsewhere(self, agent_ids: frozenset[str]) -> None:
        """Request an executor on an agent outside `agent_ids`, to retry a failed task there.

        An empty set cancels the request.
        """
        self._unwanted = agent_ids

    def set_suitable(self, agent_ids: Collection[str] | None) -> None:
        """Set the agents that are large enough for an executor, or None if they are unknown."""
        self._suitable = agent_ids
        # Until an executor has registered, only a limited number of launches may fail, so a retry
        # waits for another suitable agent. Afterwards there is no limit, and None keeps that wait
        # short.
        self._pool.suitable = None if self._joined else agent_ids

    @property
    def wants_suitable(self) -> bool:
        """Whether the pool is retrying after a failure, and needs `set_suitable` updates."""
        return bool(self._unwanted or (self._failed_starts and not self._joined))

    def rescinded(self, offer_id: str) -> None:
        self._offers.pop(offer_id, None)

    def disconnected(self) -> None:
        """Discard offers after disconnecting from the master."""
        self._offers.clear()
        self._needs_offers = None

    def joined(self, executor_id: str, now_s: float) -> bool:
        """Register an executor. Returns False if it is unknown or being stopped."""
        member = self._pool.get(executor_id)
        if member is None or member.phase == Phase.ENDING:
            return False
        self._joined = True
        self._failed_starts = 0
        self._failures_at_launch.pop(executor_id, None)
        self._pool.mark_serving(executor_id, now_s)
        return True

    def status(self, status: TaskStatus, now_s: float) -> PoolCommands:
        """Handle a task status update, which may be duplicated, late or for an unknown task."""
        commands = PoolCommands()
        task_id = status.task_id.value
        if not has_ended(status):
            if task_id not in self._pool:
                # Its agent returned after being marked lost, or an earlier kill was dropped.
                commands.kills.append((task_id, status.agent_id.value))
            return commands
        fault = is_fault(status)
        member = self._pool.ended(task_id, now_s, fault=fault)
        if member is None:
            return commands
        asked = member.phase == Phase.ENDING
        reason = f"{task_id} on {member.hostname}: {describe_status(status)}"
        if asked:
            reason = "was asked to shut down"
        lost = status.state in AGENT_LOST
        commands.gone.append(
            LostExecutor(task_id, reason, outputs_lost=lost, blame=fault and not asked)
        )
        if fault and not asked and member.served_s is None:
            commands.fatal_error = self._failed_start(member, reason, now_s)
        self._failures_at_launch.pop(task_id, None)
        return commands

    def revoked(self, revocation: AskedBack, now_s: float) -> PoolCommands:
        """Handle a revocation by draining the selected executors."""
        return PoolCommands(leaving=[name for name in revocation.task_ids if name in self._pool])

    def evacuate(self, agent_id: str, now_s: float) -> PoolCommands:
        """Drain all executors on an agent."""
        return PoolCommands(leaving=[m.task_id for m in self._pool if m.agent_id == agent_id])

    def avoid(self, agent_id: str, until_s: float) -> None:
        """Tell the master not to free resources for this pool on an agent, until `until_s`.

        Use this for an agent whose offers the caller would decline.
        """
        self._pool.avoid(agent_id, until_s)

    def drop(self, executor_id: str, now_s: float) -> PoolCommands:
        """Kill an executor that is no longer needed or has disconnected."""
        commands = PoolCommands()
        member = self._pool.get(executor_id)
        if member is not None and self._pool.ending(executor_id, now_s):
            commands.kills.append((executor_id, member.agent_id))
        return commands

    # --- Decisions -------------------------------------------------------------------------------

    def schedule(self, now_s: float) -> PoolCommands:
        """Launch missing executors and handle timeouts. Call after each event and at `wake_s`."""
        commands = PoolCommands()
        for member in self._pool.overdue(now_s):
            if self._pool.give_up(member.task_id, now_s):
                start_s = self._pool.rules.start_s
                reason = (
                    f"{member.task_id} on {member.hostname} did not register within {start_s:g} s"
                )
                commands.fatal_error = self._failed_start(member, reason, now_s)
                commands.kills.append((member.task_id, member.agent_id))
        missing = self._pool.missing(max(self._launch_target(now_s), self._retry_target()), now_s)
        if self._retry_target() > self._pool.rules.max_size:
            commands.leaving = [member.task_id for member in self._pool][-1:]
        model = self.shape.gpu_request.model
        available = {name: _usable_resources(offer, model) for name, offer in self._offers.items()}
        while missing > 0 and (offer := self._choose_offer(available, now_s)) is not None:
            taken = self._take(available[offer.id.value])
            assert taken is not None
            available[offer.id.value] -= taken
            commands.starts.append(self._start(offer, taken, now_s))
            missing -= 1
        used = {start.offer.id.value for start in commands.starts}
        commands.declined = [name for name in self._offers if name not in used]
        self._offers.clear()
        before, self._declined = self._declined, self._unwanted | self._pool.failed_agents(now_s)
        if (missing > 0) != self._needs_offers or (missing > 0 and before - self._declined):
            self._needs_offers = commands.needs_offers = missing > 0
        return commands

    def needs(self, now_s: float) -> list[Need]:
        """Return the demand to declare: the executors in use, then the executors to launch now."""
        pool, needed = self._pool, max(self._needed(now_s), self._retry_target())
        if not (missing := pool.missing(needed, now_s)):
            active = [member for member in pool if member.phase <= Phase.SERVING]
            return held_needs(self.PLURAL, active[: pool.wanted(needed)], preemptible=True)
        # Declare stopping executors too. Otherwise the master would count their resources towards
        # the request for new executors.
        name, avoid = f"{WAITING} {self.PLURAL}", pool.avoided(now_s) | self._unwanted
        size, model = self.shape.resources, self.shape.gpu_request.model
        more = Need(name, size, missing, avoid=avoid, preemptible=True, gpu_model=model)
        return [*held_needs(self.PLURAL, pool, preemptible=True), more]

    def wake_s(self, now_s: float) -> float | None:
        """Return the time at which `schedule` must next be called, or None."""
        return self._pool.wake_s(now_s)

    def tasks(self) -> list[tuple[str, str]]:
        """Return the task and agent ids of all executors, for reconciliation."""
        return [(member.task_id, member.agent_id) for member in self._pool]

    def waiting(self, now_s: float) -> str:
        """Explain why there are fewer executors than needed, or return "" if there are enough."""
        wanted = self._pool.wanted(max(self._wanted, self._retry_target()))
        existing = self._pool.count(Phase.SERVING)
        starting = self._pool.count(Phase.STARTING)
        if existing >= wanted:
            return ""
        if self._pool.paused_until_s(now_s) > now_s:
            return self._last_failure
        if existing + starting >= wanted:
            return f"{starting} {self.PLURAL} are starting"
        if avoided := self._unwanted | self._pool.failed_agents(now_s):
            hosts = self._failed_hosts | {each.agent_id: each.hostname for each in self._pool}
            reason = describe_avoided(hosts.get(each, each) for each in avoided)
            return f"{reason}; no other agent has room"
        shape = self.shape
        devices = "".join(f", {count} {name}" for name, count in shape.devices)
        return (
            f"{wanted - existing - starting} more {self.PLURAL} are needed, "
            f"each with {shape.cpus or shape.slots:g} cpus{devices} "
            f"and {shape.mem_mb + shape.overhead_mb} MB: no offer is large enough"
        )

    @property
    def needs_offers(self) -> bool:
        """Whether the pool currently needs offers."""
        return bool(self._needs_offers)

    def __contains__(self, executor_id: object) -> bool:
        return executor_id in self._pool

    def _needed(self, now_s: float) -> int:
        """Return how many executors to demand from the master, which may preempt tasks for them."""
        return self._wanted

    def _launch_target(self, now_s: float) -> int:
        """Return the pool size at which the pool stops accepting offers."""
        return self._wanted

    def _take(self, available: Resources) -> Resources | None:
        """Return the part of `available` that the next executor would get, or None."""
        return take_any(available, self.shape.resources)

    def _retry_target(self) -> int:
        """Return the pool size needed to have one executor outside the `_unwanted` agents.

        Returns 0 if no agent is unwanted, or if no other suitable agent is known.
        """
        if not self._unwanted or self._unwanted.issuperset(self._suitable or ()):
            return 0
        return 1 + sum(
            m.phase <= Phase.SERVING and m.agent_id in self._unwanted for m in self._pool
        )

    def _choose_offer(self, available: dict[str, Resources], now_s: float) -> Offer | None:
        """Choose a large enough offer from the agent with the fewest executors."""
        existing = Counter(member.agent_id for member in self._pool)
        fitting = [
            offer
            for name, offer in self._offers.items()
            if self._take(available[name]) is not None
            and offer.agent_id.value not in self._unwanted
            and self._pool.allows(offer.agent_id.value, now_s)
        ]
        return min(fitting, key=lambda offer: existing[offer.agent_id.value], default=None)

    def _failed_start(self, member: Member, reason: str, now_s: float) -> str:
        """Record a failed launch; return the reason for giving up, or "" to keep trying."""
        if self._failures_at_launch.pop(member.task_id, -1) == self._failed_starts:
            self._failed_starts += 1
        self._failed_hosts[member.agent_id] = member.hostname
        pause_s = self._pool.paused_until_s(now_s) - now_s
        self._last_failure = f"{reason}; retrying in {pause_s:.0f} s"
        if self._joined or self._failed_starts < MAX_FAILED_STARTS:
            return ""
        return (
            f"{self.PLURAL} failed to start {self._failed_starts} times; last failure: {reason} "
            f"(`mesos-py logs --stderr {member.task_id}` shows its log)"
        )

    def _start(self, offer: Offer, resources: Resources, now_s: float) -> LaunchExecutor:
        self._last += 1
        executor_id = f"{self._name}-{self._last}"
        self._failures_at_launch[executor_id] = self._failed_starts
        size = self.shape.resources
        self._pool.begin(executor_id, offer.agent_id.value, offer.hostname, size, now_s)
        return LaunchExecutor(executor_id, offer, resources)


def _usable_resources(offer: Offer, gpu_model: str) -> Resources:
    """Return an offer's resources without the GPUs of other models.

    Returns none if the offer is limited to short tasks or invalid.
    """
    if offer.HasField("max_task_duration"):
        return Resources()
    try:
        offered = resources_of(offer)
    except InvalidResources:
        return Resources()
    if not (gpu_model and offer.HasField("gpu_models")):
        return offered
    others = offered.plain.scalar("gpus") - supply_of(offer.gpu_models, gpu_model).free
    unwanted = take_any(offered, Resources.of(gpus=others)) if others > 0 else None
    return offered if unwanted is None else offered - unwanted
