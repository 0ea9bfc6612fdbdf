"""The tracker's view of agents and workers, built from offers and worker messages."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from mesos_py.base.local_hosts import agent_names
from mesos_py.resources import Resources

# An agent without offers for this long may be full or gone, and is not considered usable.
RECENT_S: Final = 60.0


@dataclass(slots=True)
class PendingPurge:
    """Retry state of a request for a worker to delete a job's files."""

    tries: int = 0
    next_s: float = 0.0


@dataclass(slots=True)
class Worker:
    """A MapReduce executor on one agent.

    `confirmed` means that it is known to be running or being launched. After a tracker restart or a
    failed launch it is false until the worker reports, and placement budgets for a new executor.
    """

    worker_id: str
    agent_id: str
    confirmed: bool = True
    running: set[str] = field(default_factory=set)
    idle_since_s: float = 0.0
    last_message_s: float = 0.0
    jobs: set[str] = field(default_factory=set)
    pending_purges: dict[str, PendingPurge] = field(default_factory=dict)

    def schedule_purge(self, job_id: str, at_s: float) -> None:
        self.pending_purges[job_id] = PendingPurge(next_s=at_s)


@dataclass(slots=True)
class Agent:
    """An agent, with the resources (`offered`) and time (`seen_s`) of its latest offer."""

    agent_id: str
    hostname: str
    rack: str = ""
    offered: Resources | None = None
    seen_s: float = 0.0
    worker: Worker | None = None

    @property
    def names(self) -> tuple[str, ...]:
        """The names by which input locations may refer to this agent."""
        return (*agent_names(self.hostname), self.agent_id)


class Cluster:
    def __init__(self) -> None:
        self.agents: dict[str, Agent] = {}
        self.hosts_of_rack: dict[str, set[str]] = {}
        self.rack_of_host: dict[str, str] = {}
        self._numbers = 0

    def seen(
        self, agent_id: str, hostname: str, rack: str, offered: Resources, at_s: float
    ) -> Agent:
        agent = self.agent(agent_id, hostname)
        agent.hostname, agent.offered, agent.seen_s = hostname, offered, at_s
        if rack and agent.rack != rack:
            agent.rack = rack
            for name in agent.names:
                self.hosts_of_rack.get(self.rack_of_host.get(name, ""), set()).discard(name)
                self.hosts_of_rack.setdefault(rack, set()).add(name)
                self.rack_of_host[name] = rack
        return agent

    def agent(self, agent_id: str, hostname: str) -> Agent:
        found = self.agents.get(agent_id)
        if found is None:
            found = self.agents[agent_id] = Agent(agent_id, hostname)
        return found

    def hostname(self, agent_id: str) -> str:
        found = self.agents.get(agent_id)
        return agent_id if found is None else found.hostname

    def workers(self) -> Iterator[Worker]:
        for agent in self.agents.values():
            if agent.worker is not None:
                yield agent.worker

    def worker_count(self) -> int:
        return sum(1 for _ in self.workers())

    def worker_of(self, agent_id: str) -> Worker | None:
        agent = self.agents.get(agent_id)
        return None if agent is None else agent.worker

    def next_worker_id(self, prefix: str) -> str:
        return f"{prefix}-{self._numbers + 1}"

    def register_worker(self, agent_id: str, hostname: str, worker_id: str, at_s: float) -> Worker:
        """Register a running or launching worker, replacing any with a different id."""
        agent = self.agent(agent_id, hostname)
        number = worker_id.rpartition("-")[2]
        if number.isdigit():
            self._numbers = max(self._numbers, int(number))
        if agent.worker is None or agent.worker.worker_id != worker_id:
            agent.worker = Worker(worker_id, agent_id, idle_since_s=at_s, last_message_s=at_s)
        return agent.worker

    def worker_gone(self, agent_id: str, worker_id: str) -> None:
        agent = self.agents.get(agent_id)
        if agent is not None and agent.worker is not None and agent.worker.worker_id == worker_id:
            agent.worker = None

    def drop(self, agent_id: str) -> None:
        agent = self.agents.pop(agent_id, None)
        if agent is not None:
            for name in agent.names:
                rack = self.rack_of_host.pop(name, "")
                self.hosts_of_rack.get(rack, set()).discard(name)

    def usable(self, now_s: float) -> list[str]:
        """Return the ids of agents that have a worker or made a recent offer."""
        return [
            agent.agent_id
            for agent in self.agents.values()
            if agent.worker is not None or now_s - agent.seen_s <= RECENT_S
        ]

    def offered(self, now_s: float) -> set[Resources]:
        """Return the resources of each agent's latest offer, if it is recent."""
        return {
            agent.offered
            for agent in self.agents.values()
            if agent.offered is not None and now_s - agent.seen_s <= RECENT_S
        }
