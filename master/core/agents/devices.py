"""Track the devices, such as GPUs, that agents report, and stop offering unavailable ones."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from master.core.agents.health import printable
from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Device
from mesos_py.base.clock import Now
from mesos_py.resources.vector import MILLI
from mesos_py.v1 import types_pb2 as pb

MAX_DEVICES: Final = 4096
MAX_FINDINGS: Final = 5


def record(c: Cluster, agent: Agent, reported: Sequence[pb.AgentDevice]) -> bool:
    """Store an agent's device report, and remove unavailable devices from its free resources.

    Returns whether the agent's capacity has changed.
    """
    if not (reported or agent.devices):
        return False
    agent.devices = tuple(
        Device(d.resource, printable(d.name), printable(d.problem), d.assigned, d.withheld)
        for d in reported[:MAX_DEVICES]
        if d.resource in agent.total.plain.scalars
    )
    counts = Counter(each.resource for each in agent.devices if each.withheld)
    return c.ledger.withhold(agent.agent_id, {name: n * MILLI for name, n in counts.items()})


def on_update(c: Cluster, agent: Agent, reported: Sequence[pb.AgentDevice], now: Now) -> None:
    """Handle UPDATE_DEVICES, rescinding offers that count on a device that is now unavailable."""
    agent_id = agent.agent_id
    changed = record(c, agent, reported)
    for offer in [c.offers[each] for each in sorted(agent.offers)]:
        if c.ledger.owed(agent_id) & offer.resources.plain.scalars.keys():
            offer_lifecycle.rescind(c, offer, "a device of the agent is unavailable", now)
            changed |= c.ledger.withhold(agent_id)
    if changed:
        c.publish_agent(agent, now)
        c.freed(agent_id, now)


def findings(c: Cluster) -> list[str]:
    """Describe the devices that are missing or not offered."""
    found = [
        f"device {each.name} on {agent.host.hostname} is unavailable: "
        f"{each.problem or 'an executor still holds it after its task has ended'}"
        for agent in c.agents.values()
        for each in agent.devices
        if (each.withheld or each.problem) and agent.connected
    ]
    if len(found) > MAX_FINDINGS:
        found[MAX_FINDINGS:] = [f"{len(found) - MAX_FINDINGS} more devices are unavailable"]
    return found
