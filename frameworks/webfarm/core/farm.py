"""The state machine that tracks web server instances and decides the next actions.

The wrapper feeds in offers, status updates and balancer snapshots, and executes the returned
actions. Actions derive from the observed state, so one that fails or is lost in a crash is issued
again in the next round.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, Literal

from frameworks.webfarm.core.balancer import Mode, Reading, Slot
from frameworks.webfarm.core.rollout import Rollout
from mesos_py import Need, Resources
from mesos_py.pools.core.pool import Member, Phase, Pool, PoolRules, held_needs

# Stride through the free ports, so that successive launches try different ones.
_PORT_STRIDE: Final = 7
# Interval at which an unconfirmed kill is repeated.
_KILL_RETRY_S: Final = 10.0
# An instance is replaced after failing its health checks for this long.
UNHEALTHY_S: Final = 5.0
# A deployment fails once this many instances have failed to start, even if faulty agents may be to
# blame.
MAX_FAILED_STARTS: Final = 3


@dataclass(frozen=True, slots=True)
class Instance:
    """A web server task as stored in farm.json. `version` identifies the site it serves."""

    task_id: str
    agent_id: str
    hostname: str
    address: str
    port: int
    version: int

    @property
    def at(self) -> str:
        return f"{self.address}:{self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class FarmRules:
    """Size limits and timeouts for the farm's instances.

    Attributes:
        most: The maximum number of serving instances.
        batch: The number of instances that a deployment replaces at a time.
        each: The resources of one instance, excluding its port.
        start_s: The time limit for a new instance to start serving.
        drain_s: The time limit for a draining instance to finish its sessions.
    """

    most: int
    batch: int = 1
    each: Resources
    start_s: float = 120.0
    drain_s: float = 30.0
    backoff_first_s: float = 2.0


@dataclass(frozen=True, slots=True)
class Action:
    """A change to a balancer slot, or the kill of an instance.

    An `idle` instance has no open sessions and can be killed without a grace period.
    """

    kind: Literal["put", "open", "hold", "free", "kill"]
    slot: str = ""
    instance: Instance | None = None
    idle: bool = False


class Farm:
    """The instances and deployment state of a farm. Times are monotonic seconds."""

    def __init__(self, rules: FarmRules, rollout: Rollout, wanted: int) -> None:
        self.rules = rules
        self.rollout = rollout
        # The target number of serving instances.
        self.wanted = wanted
        # An agent runs at most one instance per version, so it may have two during a deployment.
        self.pool = Pool(
            PoolRules(
                max_size=rules.most + rules.batch,
                start_s=rules.start_s,
                backoff_first_s=rules.backoff_first_s,
            )
        )
        self._instances: dict[str, Instance] = {}
        self._running: set[str] = set()
        # Endpoints to which the balancer may still send traffic.
        self._taken: set[str] = set()
        self._launch_count = 0
        # The time of each instance's last kill request, and whether it was idle at the first.
        self._killed: dict[str, tuple[float, bool]] = {}
        # The failed starts that a faulty agent may have caused. Maps each task ID to the version of
        # the site that the task tried to serve.
        self._failed_starts: dict[str, int] = {}
        # Drain deadlines of evicted instances.
        self._evictions: dict[str, float] = {}
        # Since when and why each instance fails the agent's health check.
        self._unhealthy: dict[str, tuple[float, str]] = {}
        self._replace_after_s = 0.0

    # --- Instances -------------------------------------------------------------------------------

    @property
    def instances(self) -> list[Instance]:
        return list(self._instances.values())

    def __contains__(self, task_id: object) -> bool:
        return task_id in self._instances

    def phase(self, instance: Instance) -> Phase:
        member = self.pool.get(instance.task_id)
        return member.phase if member is not None else Phase.ENDING

    @property
    def is_settled(self) -> bool:
        """Whether all instances are serving and no deployment is in progress."""
        serving = self.pool.count(Phase.SERVING)
        return serving == len(self.pool) and not self.rollout.active

    def adopt(self, instance: Instance, now_s: float) -> None:
        """Track an instance from a previous wrapper as STARTING until its state is confirmed."""
        self._instances[instance.task_id] = instance
        self.pool.adopt(
            Member(
                instance.task_id,
                instance.agent_id,
                instance.hostname,
                self.rules.each,
                phase=Phase.STARTING,
                since_s=now_s,
            )
        )

    # --- Launching -------------------------------------------------------------------------------

    def to_start(self, now_s: float) -> int:
        """Return the number of instances that may be launched now."""
        wanted = self.wanted + len(self._evicted())
        if not self.rollout.active:
            return self.pool.missing(wanted, now_s)
        new = [m for m in self._retained() if self._is_new(m)]
        starting = sum(member.phase == Phase.STARTING for member in new)
        capacity = min(self.rules.batch - starting, self.wanted - len(new))
        if any(member.phase == Phase.SERVING for member in new):
            # The new site works, so launch all missing instances at once.
            capacity = max(capacity, self.pool.missing(wanted, now_s))
        if self.pool.paused_until_s(now_s) > now_s:
            return 0
        return max(0, min(capacity, self.pool.rules.max_size - len(self.pool)))

    def needs(self, now_s: float) -> list[Need]:
        """Return the demand to declare to the master: the current servers, and at most one more."""
        if not self.to_start(now_s):
            active = [member for member in self.pool if member.phase <= Phase.SERVING]
            return held_needs("web servers", active, service=True)
        version = self.rollout.version
        used = {each.agent_id for each in self._instances.values() if each.version == version}
        # Ask for one server at a time. Each new server needs its own agent, but for a larger
        # request the master might free all the resources on one agent.
        avoid = self.pool.avoided(now_s) | used
        more = Need("next web server", self.rules.each, avoid=avoid, service=True)
        return [*held_needs("web servers", self.pool, service=True), more]

    def refusal_s(self, agent_id: str, now_s: float) -> float | None:
        """Return how long to decline an agent's offers, or None if it can be used.

        The result is infinite while the agent runs the current version, and finite after failures.
        """
        version = self.rollout.version
        if any(
            each.agent_id == agent_id and each.version == version
            for each in self._instances.values()
        ):
            return float("inf")
        if not self.pool.allows(agent_id, now_s):
            return self.rules.backoff_first_s
        return None

    def is_used(self, agent_id: str) -> bool:
        """Return whether an agent already runs an instance. Unused agents are preferred."""
        return any(each.agent_id == agent_id for each in self._instances.values())

    def pick_port(self, address: str, ports: Iterator[int] | Iterable[int]) -> int | None:
        """Pick a port that no instance or balancer slot uses, or return None."""
        used = self._taken | {each.at for each in self._instances.values()}
        free = [port for port in ports if f"{address}:{port}" not in used]
        return free[self._launch_count * _PORT_STRIDE % len(free)] if free else None

    def begin(self, instance: Instance, now_s: float) -> None:
        """Record the launch of an instance of the current site version."""
        self._launch_count += 1
        self._instances[instance.task_id] = instance
        self.pool.begin(
            instance.task_id, instance.agent_id, instance.hostname, self.rules.each, now_s
        )

    # --- Events ----------------------------------------------------------------------------------

    def running(self, task_id: str) -> bool:
        """Record that a task is running, and return whether that was previously unknown."""
        changed = task_id not in self._running
        self._running.add(task_id)
        return changed

    def record_health(self, task_id: str, now_s: float, *, healthy: bool, why: str = "") -> None:
        """Record the result of the agent's health check."""
        if healthy:
            self._unhealthy.pop(task_id, None)
        elif task_id in self._instances:
            self._unhealthy.setdefault(task_id, (now_s, why))

    def ended(
        self, task_id: str, now_s: float, *, fault: bool, why: str, site: bool = True
    ) -> Instance | None:
        """Remove a terminated instance and return it, or None if it is unknown.

        `fault` means that the instance failed by itself. `site` means that its site may be the
        cause, in which case an active deployment of that site fails.
        """
        member = self.pool.ended(task_id, now_s, fault=fault)
        instance = self._instances.pop(task_id, None)
        self._running.discard(task_id)
        self._killed.pop(task_id, None)
        self._evictions.pop(task_id, None)
        self._unhealthy.pop(task_id, None)
        unexpected = member is not None and member.phase < Phase.ENDING
        if instance is not None and unexpected and fault and site:
            served = member is not None and member.served_s is not None
            self._fail_rollout(instance, why, served=served)
        return instance

    def evict(self, task_ids: Iterable[str], now_s: float, within_s: float = 0.0) -> bool:
        """Mark instances for replacement, and return whether any was newly marked.

        A serving instance is drained once its replacement serves, or after `within_s`. The last
        serving instance stays until it is replaced or killed externally.
        """
        changed = False
        for task_id in task_ids:
            member = self.pool.get(task_id)
            if member is None or member.phase > Phase.SERVING:
                continue
            changed = changed or task_id not in self._evictions
            at_s = now_s + within_s
            self._evictions[task_id] = min(at_s, self._evictions.get(task_id, at_s))
        return changed

    def _evicted(self) -> list[Member]:
        """Return the evicted instances that are not yet draining, earliest deadline first."""
        evicted = [
            m for m in self.pool if m.phase <= Phase.SERVING and m.task_id in self._evictions
        ]
        return sorted(evicted, key=lambda member: self._evictions[member.task_id])

    def _retained(self) -> list[Member]:
        present = [m for m in self.pool if m.phase <= Phase.SERVING]
        return [member for member in present if member.task_id not in self._evictions]

    # --- Rounds ----------------------------------------------------------------------------------

    def round(self, now_s: float, reading: Reading) -> list[Action]:
        """Advance the state from a balancer snapshot and return the actions to run in order."""
        slots = {slot.at: slot for slot in reading.slots if slot.mode is not Mode.FREE}
        self._taken = set(slots)
        free = [slot for slot in reading.slots if slot.mode is Mode.FREE]
        ready = self._serve(now_s, slots)
        self._replace_unhealthy(now_s, slots)
        self._drain_evicted(now_s, slots)
        self._shrink(now_s, slots)
        actions = [
            *self._kill_overdue(now_s),
            *ready,
            *self._update_slots(slots, free),
            *self._kill_drained(now_s, slots),
            *self._free_orphaned_slots(reading),
        ]
        self._complete_rollout()
        return actions

    def _serve(self, now_s: float, slots: dict[str, Slot]) -> list[Action]:
        """Mark healthy instances as serving and open their slots."""
        actions = []
        for instance in self.instances:
            slot = slots.get(instance.at)
            if slot is None or not slot.well or self.phase(instance) > Phase.SERVING:
                continue
            # An open, healthy slot proves that the task runs even without a status update.
            if instance.task_id not in self._running and slot.mode is not Mode.OPEN:
                continue
            self.pool.set_busy(instance.task_id, slot.sessions > 0, now_s)
            if slot.mode is Mode.HELD:
                actions.append(Action("open", slot.name, instance))
            if self.pool.mark_serving(instance.task_id, now_s):
                # New instances work.  Give the unhealthy ones time to recover as well.
                self._replace_after_s = now_s + UNHEALTHY_S
        return actions

    def _replace_unhealthy(self, now_s: float, slots: dict[str, Slot]) -> None:
        """Replace unhealthy instances one at a time, because the cause may be outside them."""
        retry_s = now_s + self.rules.start_s + self.pool.rules.backoff_cap_s
        for task_id in self._unhealthy:
            slot = slots.get(self._instances[task_id].at)
            if slot is not None and slot.mode is Mode.OPEN:
                # An adopted instance with an open slot is not a failed start.
                self.pool.mark_serving(task_id, now_s)
        if self.pool.count(Phase.STARTING) and not self._serving(slots):
            self._replace_after_s = retry_s
        for task_id, (since_s, why) in self._unhealthy.items():
            instance = self._instances[task_id]
            if now_s < since_s + UNHEALTHY_S or self.phase(instance) > Phase.SERVING:
                continue
            self._fail_rollout(instance, why)
            if self.phase(instance) == Phase.SERVING:
                if now_s < self._replace_after_s:
                    continue
                self._replace_after_s = retry_s
            self.pool.give_up(task_id, now_s)

    def _update_slots(self, slots: dict[str, Slot], free: list[Slot]) -> Iterator[Action]:
        """Assign slots to running instances and hold the slots of draining ones."""
        for instance in self.instances:
            slot, phase = slots.get(instance.at), self.phase(instance)
            if slot is None and phase <= Phase.SERVING and free:
                if instance.task_id in self._running:
                    yield Action("put", free.pop(0).name, instance)
            elif slot is not None and slot.mode is Mode.OPEN and phase > Phase.SERVING:
                yield Action("hold", slot.name, instance)

    def _serving(self, slots: dict[str, Slot]) -> list[Member]:
        """Return the serving instances whose slots are open and healthy."""
        return [m for m in self.pool if m.phase == Phase.SERVING and self._is_healthy(m, slots)]

    def _drain_evicted(self, now_s: float, slots: dict[str, Slot]) -> None:
        """Drain evicted instances once enough others are serving."""
        left = len(self._serving(slots))
        for member in self._evicted():
            if member.phase == Phase.SERVING:
                healthy = self._is_healthy(member, slots)
                late = now_s >= self._evictions[member.task_id]
                others = left - healthy
                if others < (1 if late or not healthy else self.wanted):
                    continue
                left = others
            self._drain(member, now_s)

    def _shrink(self, now_s: float, slots: dict[str, Slot]) -> None:
        """Drain surplus instances or, during a deployment, old ones that have been replaced."""
        if not self.rollout.active:
            for member in self.pool.surplus(self.wanted + len(self._evicted())):
                self._drain(member, now_s)
            return
        serving = self._serving(slots)
        old = [member for member in serving if not self._is_new(member)]
        # Prefer old instances whose agent already runs a new one.
        agents = {member.agent_id for member in self.pool if self._is_new(member)}
        old.sort(key=lambda member: member.agent_id not in agents)
        for member in old[: max(0, len(serving) - self.wanted)]:
            self._drain(member, now_s)
        if not any(self._is_new(member) for member in serving):
            return
        # The new site works, so old instances that are starting or unhealthy can be removed.
        for member in self.pool:
            old_one = member.phase <= Phase.SERVING and not self._is_new(member)
            if old_one and not self._is_healthy(member, slots):
                self._drain(member, now_s)

    def _drain(self, member: Member, now_s: float) -> None:
        if not self.pool.drain(member.task_id, now_s):
            # The instance never served, so there is nothing to drain.
            self.pool.ending(member.task_id, now_s)

    def _kill_drained(self, now_s: float, slots: dict[str, Slot]) -> Iterator[Action]:
        """Free and kill draining instances that are idle or past the drain timeout."""
        for instance in self.instances:
            member = self.pool.get(instance.task_id)
            if member is None or member.phase < Phase.DRAINING:
                continue
            slot = slots.get(instance.at)
            # The session count is final only in a snapshot taken after the slot was held.
            idle = slot is None or (slot.mode is Mode.HELD and slot.sessions == 0)
            if member.phase == Phase.DRAINING:
                finished = now_s >= member.since_s + self.rules.drain_s
                if not (finished or idle):
                    continue
                self.pool.ending(instance.task_id, now_s)
            if slot is not None:
                yield Action("free", slot.name, instance)
            yield from self._kill(instance, now_s, idle)

    def _kill(self, instance: Instance, now_s: float, idle: bool) -> list[Action]:
        before_s, was_idle = self._killed.get(instance.task_id, (-_KILL_RETRY_S, idle))
        if now_s < before_s + _KILL_RETRY_S:
            return []
        # Keep the first value: without a slot, an instance looks idle even with open sessions.
        self._killed[instance.task_id] = now_s, was_idle
        return [Action("kill", instance=instance, idle=was_idle)]

    def _kill_overdue(self, now_s: float) -> Iterator[Action]:
        for member in self.pool.overdue(now_s):
            instance = self._instances[member.task_id]
            self.pool.give_up(member.task_id, now_s)
            self._fail_rollout(instance, f"it does not serve within {self.rules.start_s:g} s")
            yield from self._kill(instance, now_s, idle=True)

    def _free_orphaned_slots(self, reading: Reading) -> Iterator[Action]:
        """Free the slots that point to unknown servers or duplicate another slot."""
        known = {each.at for each in self._instances.values()}
        for slot in reading.slots:
            if slot.mode is Mode.FREE:
                continue
            if slot.at not in known:
                yield Action("free", slot.name)
            known.discard(slot.at)

    def _complete_rollout(self) -> None:
        """Complete the deployment once only new instances remain and at least one is serving."""
        finished = self.pool.count(Phase.SERVING) and all(self._is_new(each) for each in self.pool)
        if self.rollout.active and finished:
            self.rollout.done()

    def _fail_rollout(self, instance: Instance, why: str, *, served: bool = False) -> None:
        deploying = self.rollout.active and instance.version == self.rollout.version
        if deploying and (served or not self._blames_agent(instance)):
            self.rollout.failed(f"{instance.task_id} on {instance.hostname}: {why}")

    def _blames_agent(self, instance: Instance) -> bool:
        """Return whether a failed start may be due to the agent rather than the deployed site."""
        served = [member for member in self.pool if member.served_s is not None]
        if not served or any(member.agent_id == instance.agent_id for member in served):
            return False
        self._failed_starts = {
            task_id: version
            for task_id, version in self._failed_starts.items()
            if version == instance.version
        } | {instance.task_id: instance.version}
        proven = any(self._is_new(member) for member in served)
        return proven or len(self._failed_starts) < MAX_FAILED_STARTS

    def _is_new(self, member: Member) -> bool:
        return self._instances[member.task_id].version == self.rollout.version

    def _is_healthy(self, member: Member, slots: dict[str, Slot]) -> bool:
        slot = slots.get(self._instances[member.task_id].at)
        return slot is not None and slot.mode is Mode.OPEN and slot.well
