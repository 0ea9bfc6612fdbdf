"""List the servers that are out of service, each with the work that is on it or waits for it."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from master.core.queue import servers
from master.core.queue.gpus import host_order
from master.core.queue.listing import Listing, amounts_of
from master.core.queue.servers import Server
from master.core.queue.work import Work
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from mesos_py.base.clock import Now
from mesos_py.base.local_hosts import agent_name, agent_names
from mesos_py.constraints import ANYWHERE, Host, Where, compile_pattern, host_of
from mesos_py.model.run_states import RunState
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.v1.queue_pb2 import Outage, Remedy

MAX_OUTAGES: Final = 50
MAX_ENTRIES: Final = 20
# The actions that end an outage, each with its description and its command.
_REMEDIES: Final = {
    "reactivate": ("return it to service", "reactivate"),
    "gone": ("give up its tasks, if it will not return", "gone"),
    "end-maintenance": ("end the maintenance", "maintenance stop"),
}


def is_visible(listing: Listing, server: Server) -> bool:
    """Return whether the caller may see an outage. Everyone may list agents, but not machines."""
    return server.machine is None or listing.shows(Action.GET_MAINTENANCE_STATUSES)


class _Demand(NamedTuple):
    """What one waiting task requires of a server. `hosts` is a pattern, or empty."""

    size: tuple[tuple[str, int], ...]
    agent_id: str
    where: Where
    hosts: str
    gpu_model: str

    @classmethod
    def of(cls, work: Work) -> _Demand:
        size = tuple(work.size.items())
        if (job := work.job) is not None and (job.hosts or job.gpu_model or not work.queued):
            return cls(size, "", ANYWHERE, job.hosts, job.gpu_model)
        if work.queued is None:
            return cls(size, "", ANYWHERE, "", "")
        need = work.queued.need
        return cls(size, need.agent_id, need.where, "", need.gpu_model)

    def suits(self, agent_id: str, host: Host, total: Resources) -> bool:
        """Return whether the task could run on an agent that is empty."""
        has, names = total.plain.scalars, agent_names(host.hostname)
        return (
            self.agent_id in ("", agent_id)
            and all(milli <= has.get(name, 0) for name, milli in self.size)
            and self.where.allows(agent_id, host)
            and (not self.hosts or any(map(compile_pattern("hosts", self.hosts).fullmatch, names)))
            and (not self.gpu_model or host.has_gpu_model(self.gpu_model))
        )


class Outages:
    """A builder of `Queue.outages`. Call `add` for all work, and then `describe` for `listed`."""

    def __init__(self, c: Cluster, listing: Listing, absent: Iterable[Server], now: Now) -> None:
        self._c, self._listing, self._now = c, listing, now
        self._servers = [each for each in absent if is_visible(listing, each)]
        # The work that names a server, by agent ID or host name.
        self._tied: defaultdict[str, list[Work]] = defaultdict(list)
        self._ids = {each.agent_id for each in self._servers}
        # The other waiting work that no server in service could run, even if it were empty.
        self._stranded: list[tuple[Work, _Demand]] = []
        self._is_served: dict[_Demand, bool] = {}

    def add(self, work: Work) -> None:
        """Note the servers that some work is on or waits for."""
        tasks: defaultdict[str, list[Task]] = defaultdict(list)
        for task in work.tasks:
            if task.agent_id in self._ids:
                tasks[task.agent_id].append(task)
        # Only the job scheduler knows the tasks on an agent that has not reported to this master.
        counts = (work.job and work.job.servers) or {}
        for key in tasks.keys() | counts.keys():
            others = max(0, counts.get(key, 0) - len(tasks[key]))
            part = replace(work, tasks=tasks[key], waiting=others)
            if work.job is not None and work.job.absent_agent not in ("", key):
                part.detail = ""  # It names another server.
            self._tied[key].append(part)
        competes = work.run_state is RunState.WAITING and work.state == "waiting"
        if competes and work.waiting and not counts:
            demand = _Demand.of(work)
            if demand not in self._is_served:
                active = (each for each in self._c.agents.values() if not each.why_inactive)
                self._is_served[demand] = any(
                    demand.suits(each.agent_id, each.host, each.total) for each in active
                )
            if not self._is_served[demand]:
                self._stranded.append((work, demand))

    def listed(self) -> list[Server]:
        """Return the servers to describe, starting with those that have work."""
        return sorted(
            self._servers,
            key=lambda each: (each.agent_id not in self._tied, host_order(each.hostname)),
        )[:MAX_OUTAGES]

    def describe(self, server: Server) -> Outage:
        keys = server.agent_id, *agent_names(server.hostname)
        found = [work for key in keys for work in self._tied.get(key, ())]
        scalars: Mapping[str, int] = {}
        if (record := server.record) is not None:
            if isinstance(record, Agent):
                host, total = record.host, record.total
            else:
                host, total = host_of(record), Resources.from_proto("resources", record.resources)
            found += (w for w, each in self._stranded if each.suits(server.agent_id, host, total))
            # Reservations would disclose the roles that they are for.
            scalars = total.unreserved.scalars
        entries = list(filter(None, map(self._listing.entry, found)))
        return Outage(
            host=agent_name(server.hostname),
            agent_id=server.agent_id or None,
            state=server.state,
            reason=servers.reason_of(self._c, server, self._now),
            resources=amounts_of(scalars),
            entries=entries[:MAX_ENTRIES],
            unlisted_entries=max(0, len(entries) - MAX_ENTRIES),
            remedies=self._remedies(server),
        )

    def _remedies(self, server: Server) -> Iterable[Remedy]:
        name = agent_name(server.hostname)
        if server.machine is not None:
            name = ",".join(filter(None, (server.machine.id.hostname, server.machine.id.ip)))
        for action in servers.actions_of(self._c, server):
            if action in _REMEDIES:
                description, command = _REMEDIES[action]
                yield Remedy(
                    action=action,
                    description=description,
                    command=f"mesos-py {command} {shlex.quote(name)}",
                    allowed=all(map(self._listing.may, servers.ACTIONS[action])),
                )
