"""Pass the job scheduler's service addresses on to the agents.

An agent gets the complete table when it registers, and then the changes. Its stream delivers in
order or breaks, so no acknowledgement is needed.
"""

from __future__ import annotations

from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.clock import Now
from mesos_py.v1 import agent_pb2
from mesos_py.v1.services_pb2 import Service, Update

# Broadcasts are rate-limited, so that a crashing service cannot occupy the master of a large
# cluster. A small cluster stays within the burst, and gets each change at once.
_AGENTS_PER_S: Final = 10_000
_BYTES_PER_S: Final = 40 * 1024 * 1024
_BURST_S: Final = 1.0


def publish(c: Cluster, update: Update, now: Now) -> None:
    """Record the job scheduler's changes, and send them as soon as the rate limit allows."""
    table = c.service_table
    if update.complete:
        table.services.clear()
        table.is_known = table.resends_all = True
    for each in update.services:
        # Copy the entry, because a submessage keeps the scheduler's whole output in memory.
        service = table.unsent[each.ip] = Service.FromString(each.SerializeToString())
        for port in service.ports:
            for instance in port.instances:
                agent = c.agents.get(instance.agent_id) or c.expected.get(instance.agent_id)
                instance.agent_id, instance.agent_ip = "", agent.info.ip if agent else ""
        if service.name:
            table.services[service.ip] = service
        else:
            table.services.pop(service.ip, None)
    if now.monotonic_s < table.not_before_s:
        c.timers.set(("services", ""), table.not_before_s)
    else:
        broadcast(c, "", now)


def broadcast(c: Cluster, _: str, now: Now) -> None:
    """Send the unsent changes to all connected agents."""
    table = c.service_table
    c.timers.cancel(("services", ""))
    event = _event(c, complete=table.resends_all)
    table.unsent, table.resends_all = {}, False
    count = sum(c.to_agent(each, event) for each in c.agents.values() if each.forwards_services)
    pause_s = count * (1 / _AGENTS_PER_S + event.ByteSize() / _BYTES_PER_S)
    table.not_before_s = max(table.not_before_s, now.monotonic_s - _BURST_S) + pause_s


def on_registered(c: Cluster, agent: Agent, call: agent_pb2.Call.Register) -> None:
    """Send the complete table to an agent that has just registered."""
    agent.forwards_services = bool(call.service_forwarding)
    if agent.forwards_services:
        c.service_table.modes.add(call.service_forwarding)
        if c.service_table.is_known:
            c.to_agent(agent, _event(c, complete=True))


def _event(c: Cluster, *, complete: bool) -> agent_pb2.Event:
    listed = c.service_table.services if complete else c.service_table.unsent
    update = Update(services=listed.values(), complete=complete, cluster_id=c.identity.record.id)
    return agent_pb2.Event(type=agent_pb2.Event.SERVICES, services=update)
