"""Choose agents for instances greedily, and explain why an instance fits on no agent."""

from __future__ import annotations

import heapq
import math
import zlib
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from itertools import chain, islice
from typing import Final, NamedTuple

from frameworks.jobs.core.placement import gpu_models, provisioning, volumes
from frameworks.jobs.core.placement.homes import Homes
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Version, Want
from frameworks.jobs.core.state.room import Room, down_s
from frameworks.jobs.core.state.state import State
from mesos_py.base.local_hosts import agent_name
from mesos_py.builders.volumes import volume_at, volumes_in
from mesos_py.cell.view import CellAgent
from mesos_py.constraints import host_of
from mesos_py.model.packing import joins_long_tasks
from mesos_py.resources import Resources, dynamic_ports, ranges
from mesos_py.resources.usable import take_any, usable
from mesos_py.resources.vector import EMPTY
from mesos_py.resources.vector import total as sum_of
from mesos_py.resources.wording import in_words
from mesos_py.scheduler.maintenance import maintenance_of
from mesos_py.scheduler.placement import best_fit, gang_order
from mesos_py.v1.types_pb2 import Offer

# How long a service avoids an agent, if possible, after an instance failed on that agent before
# becoming stable.
SUSPECT_S: Final = 600.0
_MAX_REASONS: Final = 4


class Claim(NamedTuple):
    """The resources claimed for one instance.

    `taken` is deducted from the agent's free resources. `resources` goes into the TaskInfo, and has
    the volume with the task's mount path.
    """

    taken: Resources
    resources: Resources
    ports: list[int]
    # Only for the volumes that the job declares with a size.
    provisions: tuple[provisioning.Provision, ...] = ()

    @property
    def operations(self) -> tuple[Offer.Operation, ...]:
        """The operations that the master must apply before the launch."""
        return tuple(operation for each in self.provisions for operation in each.operations)


class Placer:
    """Greedy placement of one job version's instances on agents.

    The attempts in `ended` are treated as if they had already ended.
    """

    def __init__(
        self, s: State, job: Job, version: Version, room: Room, ended: Collection[Attempt] = ()
    ) -> None:
        self._s, self._job, self._room = s, job, room
        self._task, self._spread = version.spec.task, version.spec.spread
        self._version, self._ended = version, ended
        self._homes = Homes(s, version, room)
        self._limit_s = version.spec.hard_limit_s
        self._fixed = ranges.normalised((port, port) for port in self._task.fixed_ports)
        self._dynamic = sum(not port.host for port in self._task.ports)
        framework = s.framework_for(version)
        self._kept = framework.kept_agents(s.now_s) if job.type == BATCH else {}
        # Instance counts by (attribute, value). `_staying` omits instances that are being replaced.
        self._present: Counter[tuple[str, str | None]] = Counter()
        self._staying: Counter[tuple[str, str | None]] = Counter()
        self._placed: Counter[str] = Counter()
        # The number of instances that each agent may still take, or None for no such limit.
        self._allowed: Counter[str] | None = None
        self._heap: list[tuple[tuple[float, ...], str]] | None = None
        others = [each for each in job.attempts.values() if each not in ended]
        for each in others:
            if each.attributes and each.agent_id not in room.view.agents:
                self._present.update(each.attributes.items())
        kinds = Counter(
            (a.agent_id, a.revision == version.revision and not a.stopping) for a in others
        )
        for (agent_id, stays), count in kinds.items():
            if (agent := room.view.agents.get(agent_id)) is not None:
                self._count(agent, count, stays)

    def confine(self, counts: Mapping[str, int] | None) -> None:
        """Limit placement to the agents and instance counts in `counts`. None removes the limit."""
        self._allowed, self._heap = None if counts is None else Counter(counts), None

    def choose(self, slot: Slot) -> CellAgent | None:
        """Return the best agent that can take an instance now."""
        if slot.agent_id or self._site(slot) is not volumes.NEW:
            return next((a for a in self.agents_for(slot) if self.can_take(a, slot)), None)
        if self._heap is None:
            self._heap = [(self.rank(a), a.id) for a in self._candidates()]
            heapq.heapify(self._heap)
        heap, passed, found = self._heap, [], None
        while heap and found is None:
            rank, agent_id = heap[0]
            agent = self._room.view.agents[agent_id]
            if (current := self.rank(agent)) > rank:
                heapq.heapreplace(heap, (current, agent_id))
            elif not self.can_take(agent, Slot(slot.instance)):
                heapq.heappop(heap)
            elif _excluded(agent, slot):
                passed.append(heapq.heappop(heap))
            else:
                found = agent
        for each in passed:
            heapq.heappush(heap, each)
        return found

    def _site(self, slot: Slot) -> volumes.Site:
        """Return where an instance's data is, or NEW if the instance can run anywhere."""
        if not self._task.is_pinned or slot.agent_id:
            return volumes.NEW
        sites = [self._homes.find(slot.instance)] if self._task.named_volumes else []
        for each in self._task.volumes:
            volume_id = each.id_for(slot.instance)
            sites.append(
                volumes.find(self._s, self._version, self._room, volume_id, self._ended)
                if each.size_milli
                else volumes.find_existing(self._room, volume_id)
            )
        return volumes.common_site(sites)

    def size_of(self, slot: Slot) -> Resources:
        """Return an instance's resources, including the disk to create or grow its volumes."""
        if not (declared := self._task.volumes):
            return self._task.size
        total = EMPTY if (agent := self._site(slot).agent) is None else self._room.total(agent)
        missing = (provisioning.missing_disk(each, slot.instance, total) for each in declared)
        return self._task.size + sum_of(missing)

    def _candidates(self) -> list[CellAgent]:
        if self._allowed is None:
            return self._room.fitting(self._task.size)
        agents = self._room.view.agents
        return [agents[each] for each in self._allowed if each in agents]

    def can_take(self, agent: CellAgent, slot: Slot) -> bool:
        """Return whether an instance can start on an agent now."""
        is_allowed = self._allowed is None or self._allowed[agent.id] > 0
        return is_allowed and not self._obstacle(agent, slot)

    def slots(self, agent: CellAgent) -> int:
        """Return how many more instances fit on an agent, ignoring ports and placement rules."""
        slots = self._room.slots(agent, self._task.size)
        if (of_model := self._slots_of_model(agent)) is not None:
            slots = min(slots, of_model)
        if (gang := self._task.gang) and gang.per_agent:
            slots = min(slots, gang.per_agent - self._placed[agent.id])
        return slots if self._allowed is None else min(slots, self._allowed[agent.id])

    def _slots_of_model(self, agent: CellAgent) -> int | None:
        return gpu_models.slots(self._room, self._task, agent, self._placed[agent.id])

    def open_agents(self) -> list[CellAgent]:
        """Return the agents that can take a member of a gang, other than its leader."""
        return [agent for agent in self._candidates() if self.can_take(agent, Slot(1))]

    def gang_order(self) -> list[CellAgent]:
        """Return the agents in the order in which a gang without `spread` fills them."""
        return gang_order(
            sorted(self.open_agents(), key=lambda agent: agent.id),
            self._version.spec.instances,
            tier=lambda agent: (*self._last_resort(agent), not self._room.free(agent).has_reserved),
            slots=self.slots,
            fit=lambda agent: best_fit(self._room.free(agent)),
        )

    def has_spare_port(self, agent: CellAgent, members: int) -> bool:
        """Return whether a port is left once the agent has as many of `members` as fit there."""
        free = ranges.count(usable(self._room.free(agent)).ranges.get("ports", ()))
        each = len(self._task.ports)
        return free > each * min(members, self.slots(agent), free // max(1, each))

    def take(self, agent: CellAgent, slot: Slot, seed: str) -> Claim:
        """Deduct an instance's resources from an agent. `seed` randomizes the choice of ports."""
        task, free = self._task, self._room.free(agent)
        ports = self._pick_ports(free, seed, slot) if task.ports or self._leads(slot) else []
        if self._leads(slot):
            # The heap of candidate agents has dropped the agents without a free port for the gang's
            # leader. Rebuild the heap, because the other members do not need that port.
            self._heap = None
        wanted = (
            task.size + Resources.of(ports=[(p, p) for p in set(ports)]) if ports else task.size
        )
        provisions = provisioning.plan(self._version, slot.instance, free)
        assert provisions is not None
        taken = take_any(free - sum_of(p.taken for p in provisions) if provisions else free, wanted)
        assert taken is not None
        resources = taken
        for declared, used, volume, _ in provisions:
            taken += used
            resources += volume_at(volume, declared.path) if declared.path else volume
        self._room.take(agent, taken)
        self._count(agent, 1, True)
        self._placed[agent.id] += 1
        if self._allowed is not None:
            self._allowed[agent.id] -= 1
        return Claim(taken, resources, ports, tuple(p for p in provisions if p.declared.size_milli))

    def agents_for(self, slot: Slot) -> Iterable[CellAgent]:
        """Return an instance's candidate agents: the agent that it is pinned to, or all agents."""
        agents = self._room.view.agents
        if slot.agent_id:
            return [agents[slot.agent_id]] if slot.agent_id in agents else []
        if (site := self._site(slot)) is volumes.NEW:
            return agents.values()
        return [] if site.agent is None else [site.agent]

    def unsuitable(self, agent: CellAgent, slot: Slot) -> str:
        """Return why an agent is unusable regardless of its free CPUs and memory, or ""."""
        if agent.inactive:
            return agent.inactive
        if not agent.roles:
            return f"not available to role {self._room.role!r}"
        return self.mismatch(agent, slot)

    def mismatch(self, agent: CellAgent, slot: Slot) -> str:
        """Return which of the job's placement requirements an agent fails, or "".

        Unlike the other checks in `unsuitable`, these requirements are unknown to the master.
        """
        if reason := self._room.exclusion(self._task, agent):
            return reason
        if (unfit := self._job.unfit.get(agent.id)) and unfit.is_avoided:
            return unfit.cause
        if rules := self._task.rules:
            if reason := gpu_models.too_few(self._room, self._task, agent):
                return reason
            attributes = self._room.attributes(agent)
            for key, limit in rules.max_per.items():
                if self._present[key, attributes[key]] >= limit:
                    return f"max_per.{key} = {limit} is reached"
        if (gang := self._task.gang) and 0 < gang.per_agent <= self._placed[agent.id]:
            return f"gang.per_agent = {gang.per_agent} is reached"
        return _excluded(agent, slot) or self._lacks_port_or_volume(agent, slot)

    def explain(self, slot: Slot) -> str:
        """Return why an instance fits on no agent, or "" if some agent can take it."""
        if (site := self._site(slot)).problem:
            return site.problem
        hosts: dict[str, list[str]] = {}
        for agent in self.agents_for(slot):
            refusal = self._job.pace.refusal(agent, -math.inf)
            if not (reason := self._obstacle(agent, slot) or refusal):
                return ""
            hosts.setdefault(reason, []).append(agent_name(agent.hostname))
        common = sorted(hosts.items(), key=lambda pair: -len(pair[1]))[:_MAX_REASONS]
        parts = (f"{f'{len(on)} agents' if len(on) > 1 else on[0]}: {why}" for why, on in common)
        text = "; ".join(parts) or "the cluster has no agents"
        if site.agent is not None:
            return f"{text} (the instance's volume is on that agent)"
        return text

    def lacks_cpus(self, slot: Slot) -> bool:
        """Return whether an instance would fit on some agent if only other tasks freed CPUs."""
        size, room, now_s = self.size_of(slot), self._room, self._s.now.wall_s
        for agent in self.agents_for(slot):
            free = usable(room.free(agent))
            if (
                [name for name, _, _ in free.shortfalls(size)] == ["cpus"]
                and usable(room.total(agent)).contains(size)
                and not maintenance_of(agent.unavailability).excludes(now_s, self._limit_s)
                and not self.unsuitable(agent, slot)
            ):
                return True
        return False

    def _obstacle(self, agent: CellAgent, slot: Slot) -> str:
        if reason := self.unsuitable(agent, slot):
            return reason
        if maintenance_of(agent.unavailability).excludes(self._s.now.wall_s, self._limit_s):
            return "the job's timeout reaches into scheduled maintenance"
        size, free = self.size_of(slot), usable(self._room.free(agent))
        if not free.contains(size):
            too_small = usable(self._room.total(agent)).shortfalls(size)
            lacking = too_small or free.shortfalls(size)
            amount = in_words(size.select([name for name, _, _ in lacking]))
            if (
                self._room.view.is_surplus(agent)
                and (too_small or "gpus" in free.scalars)
                and any(name in ("cpus", "mem") for name, _, _ in lacking)
            ):
                kept = "what the free GPUs keep for tasks that ask for a GPU"
                return f"no room for {amount} beyond {kept}"
            return f"too small to ever fit {amount}" if too_small else f"no room for {amount}"
        if self._slots_of_model(agent) == 0:
            return f"too few of its {self._task.rules.gpu_model} GPUs are free"
        if (
            size != self._task.size
            and provisioning.plan(self._version, slot.instance, self._room.free(agent)) is None
        ):
            return "too little of the free disk has a reservation that suits the volume"
        if agent.id in self._kept:
            return f"kept for job {self._kept[agent.id].name!r}"
        return self._job.pace.refusal(agent, self._s.now_s, self._placed[agent.id])

    def _leads(self, slot: Slot) -> bool:
        return self._task.gang is not None and slot.instance == 0

    def _lacks_port_or_volume(self, agent: CellAgent, slot: Slot) -> str:
        task, room = self._task, self._room
        if self._leads(slot) and not usable(room.free(agent)).ranges.get("ports"):
            return "no free port for the gang's leader"
        if task.ports:
            free = usable(room.free(agent)).ranges.get("ports", ())
            if missing := ranges.difference(self._fixed, free):
                total = usable(room.total(agent)).ranges.get("ports", ())
                if foreign := ranges.difference(missing, total):
                    return f"port {foreign[0][0]} is not among the ports {ranges.text(total)}"
                return f"port {missing[0][0]} is in use"
            if ranges.count(free) < ranges.count(self._fixed) + self._dynamic + self._leads(slot):
                return "too few free ports"
        for volume in task.volumes:
            volume_id = volume.id_for(slot.instance)
            if volume_id not in volumes_in(room.free(agent)):
                exists = volume_id in volumes_in(room.total(agent))
                if exists or not volume.size_milli:
                    return f"volume {volume_id!r} {'is in use' if exists else 'does not exist'}"
        return ""

    def rank(self, agent: CellAgent) -> tuple[float, ...]:
        """Return a key that sorts the preferred agents first."""
        attributes, free = self._room.attributes(agent), self._room.free(agent)
        counts = [self._staying[key, attributes.get(key)] for key in self._spread]
        fit: tuple[float, ...] = best_fit(free)
        if joins_long_tasks(self._task.size, self._limit_s):
            fit = self._room.view.busy_since.get(agent.id, math.inf), *fit
        if counts and "gpus" not in self._task.size.scalars:
            fit = (-fit[-1],)
        return *self._last_resort(agent), *counts, not free.has_reserved, *fit

    def _last_resort(self, agent: CellAgent) -> tuple[float, ...]:
        return -down_s(agent), self._is_suspect(agent), self._room.view.is_surplus(agent)

    def is_safe(self, agent: CellAgent) -> bool:
        """Return whether an agent has no announced maintenance and no recent failure of the job."""
        return agent.unavailability is None and not self._is_suspect(agent)

    def _is_suspect(self, agent: CellAgent) -> bool:
        return self._s.now_s < self._job.suspects.get(agent.id, -math.inf) + SUSPECT_S

    def _count(self, agent: CellAgent, count: int, stays: bool) -> None:
        attributes = self._room.attributes(agent)
        for key in self._task.rules.max_per:
            self._present[key, attributes.get(key)] += count
        for key in self._spread if stays else ():
            self._staying[key, attributes.get(key)] += count

    def _pick_ports(self, free: Resources, seed: str, slot: Slot) -> list[int]:
        """Choose an instance's host ports. The leader of a gang gets one more, which comes last.

        Dynamic ports start at a pseudo-random number, so that a stale route rarely leads to another
        service.
        """
        count = max(1, self._dynamic + self._leads(slot))
        spans = ranges.difference(usable(free).ranges["ports"], self._fixed)
        spans = dynamic_ports.preferred(spans, count)
        # Avoid the fixed ports of all jobs, because such a job may be about to start or restart.
        unnamed = ranges.difference(spans, self._s.fixed_ports())
        if self._leads(slot):
            # A lost member of the gang's previous launch must not join the next one.
            used = [(run.leader_port, run.leader_port) for run in self._job.active_runs]
            unnamed = ranges.difference(unnamed, ranges.normalised(used))
        spans = unnamed if ranges.count(unnamed) >= count else spans
        skipped = zlib.crc32(seed.encode()) % max(1, ranges.count(spans))
        numbers = islice(chain(*(range(a, b + 1) for a, b in spans * 2)), skipped, None)
        ports = [port.host or next(numbers) for port in self._task.ports]
        return [*ports, next(numbers)] if self._leads(slot) else ports


def _excluded(agent: CellAgent, slot: Slot) -> str:
    if agent.id in slot.avoid:
        if slot.same and host_of(agent.info).value_of(slot.same[0]) != slot.same[1]:
            return f"the gang stays on {slot.same[0]} {slot.same[1]!r}"
        return "earlier attempts failed there"
    if agent.id == slot.leaves:
        return "the instance has to leave it"
    return "maintenance is scheduled" if down_s(agent) <= slot.up_until_s else ""


def has_room(s: State, job: Job, version: Version, slot: Slot, leaving: Attempt) -> bool:
    """Return whether an instance could move to another agent now."""
    room = s.watch(version, job, always=True)
    return room is not None and Placer(s, job, version, room, [leaving]).choose(slot) is not None


def find_blocker(s: State, job: Job, want: Want, candidates: list[Attempt]) -> Attempt | None:
    """Return which of `candidates` to stop first to free resources for a waiting instance.

    Return None if the instance would not fit even after all candidates have ended.
    """
    if (watched := s.watch(want.version, job, always=True)) is None:
        return None
    room = watched.copy()
    for each in candidates:
        release(room, job, each)
    if (agent := Placer(s, job, want.version, room, candidates).choose(want.slots[0])) is None:
        return None
    # Prefer a candidate on the chosen agent. Stopping a candidate elsewhere can still help, by
    # freeing quota or lowering a `max_per` count.
    return next((each for each in candidates if each.agent_id == agent.id), candidates[0])


def release(room: Room, job: Job, attempt: Attempt) -> None:
    """Count an attempt's resources as free in `room`, which must be a copy made for planning."""
    if (agent := room.view.agents.get(attempt.agent_id)) is None:
        return
    task = job.version_of(attempt).spec.task
    room.release(agent, task.size)
    if attempt.ports:
        room.release(agent, Resources.of(ports=[(port, port) for port in set(attempt.ports)]))
    for volume in task.volumes:
        volume_id = volume.id_for(attempt.index)
        if volume_id not in volumes_in(room.free(agent)):
            room.release(agent, volumes_in(room.total(agent)).get(volume_id, EMPTY))
