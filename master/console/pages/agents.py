"""The agent list, its heat map, and one agent."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from master.api.operator import convert
from master.console import revisions, wording
from master.console.cache import Pacer
from master.console.pages import outages
from master.console.pages.names import amounts
from master.console.paging import SMALL_LIST, Json, Listing, Query
from master.core.queue import servers
from master.core.queue.gpus import device_state
from master.core.queue.servers import state_of
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Device
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import NotFound
from mesos_py.model.drains import deadline_of
from mesos_py.model.task_devices import devices_of
from mesos_py.model.task_states import is_terminal
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.security.authorization.actions import Action

STATES: Final = (
    "active",
    "unhealthy",
    "deactivated",
    "draining",
    "drained",
    "disconnected",
    "unreachable",
)
METRICS: Final = ("cpus", "mem", "gpus", "cpus_used", "mem_used", "gpus_used")
# Larger clusters show several agents per cell.
MAX_CELLS: Final = 400
# A missing GPU, or one that a process outside the cluster uses, returns by itself.
_RETURNABLE: Final = ("operator", "hardware", "failures")


def problems_of(agent: Agent) -> dict[str, str]:
    """Return an agent's failing health checks, or none if a disconnect has made them stale."""
    return agent.problems if agent.connected else {}


def _allocated(c: Cluster, agent: Agent, name: str) -> int:
    if agent.unreachable is not None or not c.ledger.has(agent.agent_id):
        return 0
    unallocated = c.ledger.unallocated(agent.agent_id).plain.scalars.get(name, 0)
    return c.capacity(agent).plain.scalars.get(name, 0) - unallocated


def _gpu_use(agent: Agent) -> float | None:
    """Return the mean utilization of an agent's measured GPUs, from 0 to 1, or None."""
    known = [each.utilization for each in agent.devices if each.utilization is not None]
    return sum(known) / len(known) / 100 if known and agent.connected else None


def _load(c: Cluster, agent: Agent, metric: str) -> float | None:
    """Return the allocated or used part of one of an agent's resources, if known."""
    if metric == "gpus_used":
        return _gpu_use(agent)
    name, _, used = metric.partition("_")
    total = agent.total.plain.scalars.get(name, 0)
    if not total or (used and agent.usage is None):
        return None
    if used and agent.usage is not None:
        return agent.usage[name == "mem"] * MILLI / total
    return _allocated(c, agent, name) / total


def _filter(query: Query) -> Callable[[Sequence[Agent]], Sequence[Agent]]:
    search, state = query.search(), query.choice("state", (*STATES, "inactive"))

    def text(agent: Agent) -> str:
        host = agent.host
        attributes = " ".join(f"{name}:{value}" for name, value in host.texts.items())
        return f"{host.hostname} {agent_name(host.hostname)} {agent.agent_id} {attributes}".lower()

    def matching(some: Sequence[Agent]) -> Sequence[Agent]:
        if state == "inactive":
            some = [each for each in some if state_of(each) != "active"]
        elif state == "unhealthy":
            some = [each for each in some if each.problems or not each.connected]
        elif state:
            some = [each for each in some if state_of(each) == state]
        return [each for each in some if search in text(each)] if search else some

    return matching


def _cell_size(c: Cluster) -> int:
    return max(1, -(-len(c.agents) // MAX_CELLS))


def _task_count(c: Cluster, agent: Agent) -> int | None:
    """Return the number of an agent's tasks, or None if it has never reported to this master."""
    if agent.registered is None:
        return None
    return len(agent.tasks) + len(c.unreachable_on.get(agent.agent_id, ()))


def _row(query: Query, agent: Agent) -> Json:
    c, total = query.cluster, agent.total.plain.scalars
    gpus = [device_state(agent, each) for each in agent.devices if each.resource == "gpus"]
    return {
        "id": agent.agent_id,
        "name": agent_name(agent.host.hostname),
        "state": state_of(agent),
        "reason": servers.reason_of(c, servers.of_agent(agent), query.operator.now()),
        "problems": list(problems_of(agent).items()),
        "tasks": _task_count(c, agent),
        "total": amounts(total),
        "allocated": amounts({name: _allocated(c, agent, name) for name in total}),
        "used": dict(zip(("cpus", "mem"), agent.usage, strict=True)) if agent.usage else None,
        "gpu_use": _gpu_use(agent),
        "withheld_gpus": gpus.count("withheld"),
        "registered": agent.registered.wall_s if agent.registered is not None else None,
    }


async def agents(query: Query) -> Json:
    """List agents. `cell` restricts the list to one cell of the heat map."""
    c = query.cluster
    cell, size = query.integer("cell", -1, -1, MAX_CELLS), _cell_size(c)
    span = (0, None) if cell < 0 else (cell * size, (cell + 1) * size)
    orders: dict[str, Callable[[Agent], Any]] = {
        # Shorter names first, so that node2 comes before node10.
        "name": lambda agent: (len(agent.host.hostname), agent.host.hostname),
        "state": state_of,
        "tasks": lambda agent: _task_count(c, agent) or 0,
        "cpus": lambda agent: _load(c, agent, "cpus") or 0.0,
        "gpus": lambda agent: _load(c, agent, "gpus") or 0.0,
        "mem": lambda agent: _load(c, agent, "mem") or 0.0,
    }
    listing = Listing(
        len(c.agents),
        lambda: [list(itertools.islice(c.agents.values(), *span))],
        _filter(query),
        orders,
        "name",
    )
    return await listing.page(query, lambda agent: _row(query, agent)) | {
        "expected": len(c.expected)
    }


async def heat_map(query: Query) -> Json:
    """Return the mean load of each cell, as [number, agent ID, label, load, agents, inactive]."""
    c, matching, metric = query.cluster, _filter(query), query.choice("metric", METRICS, "cpus")

    async def compute(pacer: Pacer) -> Json:
        everyone, size, cells = list(c.agents.values()), _cell_size(c), []
        for number, start in enumerate(range(0, len(everyone), size)):
            if members := matching(everyone[start : start + size]):
                loads = [load for each in members if (load := _load(c, each, metric)) is not None]
                mean = round(sum(loads) / len(loads), 2) if loads else None
                inactive = sum(state_of(each) != "active" for each in members)
                first = members[0]
                agent_id = first.agent_id if len(members) == 1 else ""
                name = agent_name(first.host.hostname)
                cells.append([number, agent_id, name, mean, len(members), inactive])
            await pacer.step()
        return {"cells": cells, "size": size}

    if len(c.agents) <= SMALL_LIST // 4:
        return await compute(Pacer())
    return await query.cache.get(query.key(), compute)


async def agent(query: Query) -> Json:
    """Describe one agent. It has no `details` if the master knows it only from the registry."""
    server = servers.find(query.cluster, query.required("id"))
    page = outages.controls(query, server) | {
        "name": agent_name(server.hostname),
        "state": server.state,
        "details": _details(query, server.record) if isinstance(server.record, Agent) else None,
    }
    outage = await outages.of_server(query, server)
    if outage is None and server.machine is not None:
        raise NotFound("agent", server.agent_id, "unknown")  # The caller may not see maintenance.
    return page | {"outage": outage}


def _details(query: Query, found: Agent) -> Json:
    c, agent_id = query.cluster, found.agent_id
    message = convert.agent_message(c, found)
    query.view.filter_agent(message)
    state = c.plans.allocator.state if c.plans.allocator is not None else None
    book = state.book_of(agent_id) if state is not None else None
    host = found.host
    return _row(query, found) | {
        "address": f"{found.info.hostname}:{found.info.port}",
        "has_deadline": found.drain is not None and deadline_of(found.drain) < math.inf,
        "version": found.version,
        "attributes": {**host.texts, **{name: f"{v:g}" for name, v in host.numbers.items()}},
        "domain": "/".join(filter(None, (host.region, host.zone))),
        "resources": wording.resources_text(
            Resources.from_proto("resources", message.total_resources)
        ),
        "devices": _devices(query, found) if found.devices else [],
        "offered": amounts(c.ledger.offered(agent_id).plain.scalars),
        "group": book.group.name if book is not None else "",
    }


def _device_actions(query: Query, agent: Agent, device: Device) -> list[str]:
    may, found = query.view.caller.may, []
    if device.cause in _RETURNABLE and may(Action.REACTIVATE_AGENTS):
        found.append("return-device")
    if device.cause != "operator" and may(Action.DEACTIVATE_AGENTS):
        found.append("withhold-device")
    return found if agent.connected else []


def _devices(query: Query, agent: Agent) -> list[Json]:
    """Describe the agent's devices, each with the tasks using it that the caller may view."""
    users: dict[str, list[Json]] = {}
    for framework_id, task_id in sorted(agent.tasks):
        framework = query.cluster.frameworks[framework_id]
        task = framework.tasks[task_id]
        if query.view.task(framework, task) and not is_terminal(task.state):
            for name in devices_of(task.statuses):
                users.setdefault(name, []).append({"framework": framework_id, "id": task_id})
    return [
        {
            "name": each.name,
            "state": device_state(agent, each),
            "actions": _device_actions(query, agent, each),
            "index": each.position,
            "model": each.model,
            "utilization": each.utilization if agent.connected else None,
            "memory_used_bytes": each.memory_used_bytes if agent.connected else None,
            "memory_total_bytes": each.memory_total_bytes,
            "revision": revisions.of_device(each),
            "problem": each.problem,
            "tasks": users.get(each.name, []),
        }
        for each in agent.devices
    ]
