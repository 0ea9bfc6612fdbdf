"""Find the servers that are out of service, and say why and which actions apply to them."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final, NamedTuple

from master.core.agents import draining
from master.core.queue import absences
from master.core.state.cluster import Cluster
from master.core.state.machines import MODE
from master.core.state.records import Agent
from master.core.state.windows import maintenance_times
from master.core.tasks.services import batch_tasks, service_instances
from mesos_py.base.clock import Now
from mesos_py.base.human_units import counted, span
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import Conflict, NotFound
from mesos_py.model.drains import deadline_of
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import types_pb2 as pb

OUT_OF_CONTACT: Final = ("expected", "disconnected", "unreachable")
# The permissions that each action needs.
ACTIONS: Final = {
    "reactivate": (Action.REACTIVATE_AGENTS,),
    "deactivate": (Action.DEACTIVATE_AGENTS,),
    "drain": (Action.DRAIN_AGENTS, Action.DEACTIVATE_AGENTS),
    "gone": (Action.MARK_AGENTS_GONE,),
    "end-maintenance": (Action.STOP_MAINTENANCES,),
}


class Server(NamedTuple):
    """An agent that the master knows in any way, or a machine that is down.

    Attributes:
        agent_id: Empty for a machine that is down and had no agent.
        state: "active", or the `state` of an `Outage`.
        record: The agent if it is in `Cluster.agents`, and otherwise what the registry says of it.
        machine: Set if the state is "down".
    """

    agent_id: str
    hostname: str
    state: str
    record: Agent | pb.AgentInfo | None
    machine: pb.MachineInfo | None = None


def state_of(agent: Agent) -> str:
    """Return "active", or the gravest reason for which the agent is out of service."""
    if agent.unreachable is not None:
        return "unreachable"
    if not agent.connected or agent.leaving:
        return "disconnected"
    if agent.drain is not None:
        return "draining" if agent.draining else "drained"
    if agent.deactivated:
        return "deactivated"
    return "unhealthy" if agent.problems else "active"


def of_agent(agent: Agent) -> Server:
    return Server(agent.agent_id, agent.host.hostname, state_of(agent), agent)


def find(c: Cluster, agent_id: str, name: str = "") -> Server:
    """Return the server of an agent or, without an ID, of a machine's name. Raises NotFound."""
    if (agent := c.agents.get(agent_id)) is not None:
        return of_agent(agent)
    if (expected := c.expected.get(agent_id)) is not None:
        return Server(agent_id, expected.info.hostname, "expected", expected.info)
    for server in _down(c):
        if server.agent_id == agent_id and (agent_id or agent_name(server.hostname) == name):
            return server
    raise NotFound("agent", agent_id, "was marked as gone" if agent_id in c.gone else "unknown")


def out_of_service(c: Cluster) -> Iterator[Server]:
    """Yield every server that takes no new work."""
    yield from (of_agent(agent) for agent in c.agents.values() if agent.why_inactive)
    yield from (find(c, agent_id) for agent_id in c.expected if agent_id not in c.agents)
    yield from _down(c)


def _down(c: Cluster) -> Iterator[Server]:
    unnamed = {id(each): each for each in c.machines if each.mode == MODE.DOWN}
    for info in c.machines.record.down_agents:
        machine = c.machines.of(info)
        unnamed.pop(id(machine), None)
        yield Server(info.id.value, info.hostname, "down", info, machine)
    for machine in unnamed.values():
        yield Server("", machine.id.hostname or machine.id.ip, "down", None, machine)


def actions_of(c: Cluster, server: Server) -> list[str]:
    """Return the keys of ACTIONS that apply to a server, regardless of the caller."""
    if server.state == "down":
        return ["end-maintenance"]
    found = []
    try:
        draining.check_reactivation(c, server.agent_id)
        found.append("reactivate")
    except Conflict, NotFound:
        pass
    if isinstance(agent := server.record, Agent):
        if not agent.deactivated:
            found.append("deactivate")
        if agent.drain is None or agent.evacuating:
            found.append("drain")
    if server.state in OUT_OF_CONTACT:
        found.append("gone")
    return found


def reason_of(c: Cluster, server: Server, now: Now) -> str:
    """Say why a server is out of service, and what happens if nobody acts."""
    if server.machine is not None:
        return _maintenance(server.machine, now)
    if not isinstance(agent := server.record, Agent):
        note = absences.deadline_note(c, server.agent_id, now)
        return f"It has not registered since the master restarted{note}."
    parts = []
    if (since := agent.unreachable) is not None:
        parts.append(
            f"It has been unreachable for {_age(since, now)}, and may still run its tasks."
        )
    elif not agent.connected:
        note = absences.deadline_note(c, agent.agent_id, now)
        parts.append(f"It has no connection to the master{note}.")
    elif agent.leaving:
        parts.append("It is unresponsive or shutting down.")
    elif agent.problems:
        failing = "; ".join(f"{check}: {text}" for check, text in agent.problems.items())
        parts.append(f"It gets no work until its health checks pass ({failing}).")
    if agent.draining:
        parts.append(_drain(c, agent, now))
    elif agent.drain is not None:
        parts.append("An operator has drained it.")
    elif agent.deactivated:
        parts.append("An operator has deactivated it, so it gets no new work.")
    return " ".join(parts)


def _age(since: Now, now: Now) -> str:
    return span(now.wall_s - since.wall_s)


def _maintenance(machine: pb.MachineInfo, now: Now) -> str:
    left_s = maintenance_times(machine.unavailability)[1] - now.wall_s
    text = "It is down until an operator ends its maintenance."
    if left_s == math.inf:
        return text
    when = f"ends in {span(left_s)}" if left_s > 0 else f"ended {span(-left_s)} ago"
    return f"{text} The planned window {when}."


def _drain(c: Cluster, agent: Agent, now: Now) -> str:
    assert agent.drain is not None
    if not agent.connected:
        return "Its drain continues when it returns."
    batch, instances = len(batch_tasks(c, agent)), len(service_instances(c, agent))
    if not (batch or instances):
        return "Its drain waits for the last processes to exit and be acknowledged."
    if not agent.evacuating:
        return f"Its drain is stopping {counted(batch + instances)}."
    awaited = [f"{counted(batch, 'batch task')} to end"] * bool(batch)
    awaited += [f"{counted(instances, 'service instance')} to move"] * bool(instances)
    left_s = deadline_of(agent.drain) - now.wall_s
    ending = f"In {span(left_s)}, it stops what is left." if left_s < math.inf else ""
    return (
        f"Its drain waits for {' and '.join(awaited)}. "
        f"{ending or 'There is no deadline, so it stops nothing.'}"
    )
