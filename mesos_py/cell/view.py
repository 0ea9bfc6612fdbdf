"""A scheduler's copy of the cell state, and the replica from which copies are taken."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from mesos_py.cell.outlook import Outlook
from mesos_py.cell.tables import read_table
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import surplus_of
from mesos_py.v1 import cell_pb2 as cell
from mesos_py.v1.types_pb2 import AgentInfo, GpuModels, Unavailability

# Prefixes of the `inactive` reasons from which an agent can recover by itself.
_TEMPORARY = ("the agent is unhealthy", "the agent is disconnected", "the agent is unresponsive")


class CellTask(NamedTuple):
    """A task of any framework that is not being killed. `resources` excludes reserved ones."""

    framework_id: str
    task_id: str
    role: str
    precedence: int
    resources: Resources


class NetworkUsage(NamedTuple):
    """The measured throughput of an agent's host, including traffic that no task causes.

    Attributes:
        received_mbps: Incoming traffic in Mbit/s.
        sent_mbps: Outgoing traffic in Mbit/s.
        speed_mbps: The link speed per direction in Mbit/s; 0 if unknown.
    """

    received_mbps: float
    sent_mbps: float
    speed_mbps: float


class CellAgent(NamedTuple):
    """The state of one agent.

    Attributes:
        id: The agent ID.
        info: Host name, attributes and fault domain. Do not modify it.
        total: All resources of the agent.
        roles: The roles of this framework that may use the agent. Dedicated agents, GPUs and the
            framework's filters can exclude a role.
        inactive: Why the agent accepts no tasks; empty if it does.
        unavailability: The agent's maintenance window, if any.
        free: Resources that no task holds, including those on offer to other frameworks. See
            also `CellView.gpu_surplus_only`.
        version: Increases with every launch on the agent, but not when resources are released.
        tasks: The tasks on the agent, if requested with `watch_cell(tasks=True)`.
        network: The latest network usage that the agent reported, or None if it reports none.
        drain_deadline_s: The Unix time at which a drain kills the agent's tasks, or None unless
            the agent is in a drain that waits for tasks. A drain without a deadline has a time in
            the year 2262.
    """

    id: str
    info: AgentInfo
    total: Resources
    roles: tuple[str, ...]
    inactive: str
    unavailability: Unavailability | None
    free: Resources
    version: int
    tasks: tuple[CellTask, ...] = ()
    network: NetworkUsage | None = None
    drain_deadline_s: float | None = None

    @property
    def hostname(self) -> str:
        """The agent's host name."""
        return self.info.hostname

    @property
    def in_service(self) -> bool:
        """Whether the agent accepts tasks, or will do so again without an operator's action."""
        return not self.inactive or self.inactive.startswith(_TEMPORARY)


@dataclass(frozen=True, slots=True)
class CellView:
    """An immutable copy of the state of all agents. Iterating over it yields the agents.

    Attributes:
        agents: The agents by ID.
        epoch: Identifies the master's leader term. Commits based on an older term are rejected.
        revision: Increases with every change that this scheduler receives.
        max_claims: The maximum number of tasks in one transaction.
        max_precedence: The highest precedence allowed in each of the framework's roles.
        has_tasks: Whether `CellAgent.tasks` is filled in.
        outlook: The master's decision on which of this framework's waiting tasks can start, and
            where. Empty if the master does not set resources aside for waiting tasks.
        gpu_surplus_only: Whether the framework may use only the spare CPUs and memory of GPU
            agents. `CellAgent.free` then excludes the CPUs and memory that are set aside for free
            GPUs, except on the agents in `outlook.ready`. See `uses_gpu_surplus`.
        busy_since: For GPU-capable frameworks, the Unix time at which each agent's oldest GPU task
            without a time limit started. Agents without such a task are omitted.
        gpu_models: For GPU-capable frameworks, the GPUs of each agent that has several models.
    """

    agents: Mapping[str, CellAgent]
    epoch: str = ""
    revision: int = 0
    max_claims: int = 10_000
    max_precedence: Mapping[str, int] = field(default_factory=lambda: {"*": 0})
    has_tasks: bool = False
    outlook: Outlook = field(default_factory=Outlook)
    gpu_surplus_only: bool = False
    busy_since: Mapping[str, float] = field(default_factory=dict)
    gpu_models: Mapping[str, GpuModels] = field(default_factory=dict)

    def __iter__(self) -> Iterator[CellAgent]:
        return iter(self.agents.values())

    def is_surplus(self, agent: CellAgent) -> bool:
        """Return whether the framework may use only the spare CPUs and memory of a GPU agent.

        Prefer other agents, so that the GPUs keep as many CPUs as possible.
        """
        return self.gpu_surplus_only and "gpus" in agent.total.plain.scalars

    def capacity(self, agent: CellAgent) -> Resources:
        """Return the resources that would be free for the framework if the agent ran no tasks."""
        return surplus_of(agent.total, agent.total) if self.gpu_surplus_only else agent.total

    def utilization(self) -> float:
        """Return the allocated fraction of active agents' CPUs or memory, whichever is higher."""
        total: Counter[str] = Counter()
        free: Counter[str] = Counter()
        for agent in self:
            if not agent.inactive:
                for name in ("cpus", "mem"):
                    total[name] += agent.total.plain.scalars.get(name, 0)
                    free[name] += agent.free.plain.scalars.get(name, 0)
        return max((1 - free[name] / milli for name, milli in total.items() if milli), default=0.0)


def _read_outlook(message: cell.Outlook) -> Outlook:
    ready: dict[str, dict[str, int]] = {}
    for each in message.ready:
        ready.setdefault(each.need, {})[each.agent_id] = each.count
    return Outlook(ready, frozenset(message.blocked))


class Replica:
    """The cell state as assembled from the master's updates."""

    def __init__(self) -> None:
        self._agents: dict[str, CellAgent] = {}
        self._busy_since: dict[str, float] = {}
        self._gpu_models: dict[str, GpuModels] = {}
        # All free resources of the agents whose `CellAgent.free` has only the GPU surplus.
        self._all_free: dict[str, Resources] = {}
        self._snapshot = cell.Snapshot()
        self._outlook = Outlook()
        self._view: CellView | None = None
        self._revision = 0
        # Whether a complete snapshot has arrived on the current stream.
        self.ready = False

    def apply(self, update: cell.Update) -> None:
        """Apply an update from a CELL event."""
        if update.HasField("snapshot"):
            self._agents, self._busy_since, self._outlook = {}, {}, Outlook()
            self._all_free, self._gpu_models = {}, {}
            self._snapshot.CopyFrom(update.snapshot)
        for agent_id in update.removed:
            self._agents.pop(agent_id, None)
        # A submessage keeps its whole update in memory. That is wasteful if most of it is rows, and
        # after the snapshot, every agent could keep a different update alive.
        sparse = len(update.agents) < len(update.agent_ids) or len(update.tasks) > 0
        copy = sparse or (self.ready and not update.HasField("snapshot"))
        for message, total in zip(update.agents, read_table(update.totals), strict=True):
            own = message
            if copy:
                own = cell.Update.Agent()
                own.CopyFrom(message)
            window = own.unavailability if own.HasField("unavailability") else None
            info, roles = own.info, tuple(own.roles)
            network = None
            if own.HasField("network"):
                usage = own.network
                network = NetworkUsage(usage.received_mbps, usage.sent_mbps, usage.speed_mbps)
            agent = CellAgent(
                info.id.value, info, total, roles, own.inactive, window, total, 0, (), network
            )
            if own.HasField("drain_deadline"):
                agent = agent._replace(drain_deadline_s=own.drain_deadline.nanoseconds / 1e9)
            self._agents[agent.id] = agent
        self.apply_rows(update)
        self.ready = not update.incomplete

    def apply_rows(self, update: cell.Update) -> None:
        """Update the `Outlook`, and the free resources, versions and tasks of known agents."""
        if update.HasField("outlook"):
            self._outlook = _read_outlook(update.outlook)
        tasks: dict[int, list[CellTask]] = {}
        for task, resources in zip(update.tasks, read_table(update.task_resources), strict=True):
            found = CellTask(task.framework_id, task.task_id, task.role, task.precedence, resources)
            tasks.setdefault(task.row, []).append(found)
        for agent_id in (*update.agent_ids, *update.removed) if self._all_free else ():
            self._all_free.pop(agent_id, None)
        agents = self._agents
        rows = zip(update.agent_ids, read_table(update.free), update.versions, strict=True)
        for row, (agent_id, free, version) in enumerate(rows):
            old = agents[agent_id]
            claimable = surplus_of(old.total, free) if self._snapshot.gpu_surplus_only else free
            if claimable is not free:
                self._all_free[agent_id] = free
            held = tuple(tasks.get(row, ()))
            agents[agent_id] = CellAgent._make(
                (*old[:-5], claimable, version, held, old.network, old.drain_deadline_s)
            )
        for agent_id in (*update.agent_ids, *update.removed) if self._busy_since else ():
            self._busy_since.pop(agent_id, None)
        self._busy_since.update(update.busy_since)
        for agent_id in (*update.agent_ids, *update.removed) if self._gpu_models else ():
            self._gpu_models.pop(agent_id, None)
        for agent_id, each in update.gpu_models.items():
            self._gpu_models[agent_id] = GpuModels(models=each.models)
        self._revision += 1
        self._view = None

    def view(self) -> CellView | None:
        """Return a copy of the current state, or None until a snapshot is complete."""
        if not self.ready:
            return None
        if self._view is None:
            snapshot, agents = self._snapshot, self._agents.copy()
            # After preempting GPU tasks, the master may set aside more than the surplus.
            for counts in self._outlook.ready.values():
                for agent_id in counts.keys() & self._all_free.keys():
                    agents[agent_id] = agents[agent_id]._replace(free=self._all_free[agent_id])
            self._view = CellView(
                agents,
                snapshot.epoch,
                self._revision,
                snapshot.max_claims,
                dict(snapshot.max_precedence),
                snapshot.tasks,
                self._outlook,
                snapshot.gpu_surplus_only,
                self._busy_since.copy(),
                self._gpu_models.copy(),
            )
        return self._view
