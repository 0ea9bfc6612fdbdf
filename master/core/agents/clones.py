"""Keep a copy of an agent's work directory from taking over that agent's ID.

An agent's *origin* identifies its work directory during one boot. The directory is locked, so a
registration from the same origin must be a restart. A different origin may mean a reboot, a move or
a clone. Such a registration waits until the previous holder of the ID is known to be gone.

An agent that finds itself on the same machine after a reboot leaves `Register.moved` unset.
"""

from __future__ import annotations

from typing import Final

from master.core.state import encoded_events
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.errors import AlreadyExists, Unavailable
from mesos_py.v1 import agent_pb2

MAX_RIVALS: Final = 100
# An agent counts as silent with two unanswered pings, because the first is then a whole ping
# interval old.
_SILENT_PINGS: Final = 2


def require_original(c: Cluster, call: agent_pb2.Call.Register) -> None:
    """Check that a registering agent is not a clone of a running agent with the same ID.

    Raises AlreadyExists for a proven clone, or Unavailable while the master cannot tell yet.
    """
    info, agent_id = call.agent_info, call.agent_info.id.value
    agent = c.agents.get(agent_id)
    known = agent or c.expected.get(agent_id)
    if known is None or not call.origin or agent_id in c.removals:
        return
    if agent is not None:
        if agent.origin == call.origin or agent.unreachable is not None:
            return
        # Treat a silent connection as dead. A host that reboots with a new IP address cannot send a
        # TCP reset for its old connection.
        is_stale = not call.moved and agent.pings_unanswered >= _SILENT_PINGS
        if agent.link is not None and not is_stale:
            raise _challenge(c, agent, agent.link, call.instance)
    # An unchanged IP address rules out a clone, because two running hosts cannot share an address.
    if call.moved and not (info.ip and info.ip == known.info.ip):
        raise Unavailable(
            f"agent {agent_id} may still be running on another host; its ID is free once it has "
            f"been away for {c.options.agent_timeout_s:g} s"
        )


def _challenge(c: Cluster, agent: Agent, link: int, rival: str) -> AlreadyExists | Unavailable:
    """Ping the connected agent, and return the error for the process `rival` that wants its ID.

    A reply to the ping proves that both processes are running, so `rival` is a clone.
    """
    where = agent.info.ip or agent.info.hostname
    if rival not in agent.rivals:
        if len(agent.rivals) >= MAX_RIVALS:
            del agent.rivals[next(iter(agent.rivals))]
        agent.rivals[rival] = agent.round_trips
        # If the host has rebooted after a power loss, this ping also makes it reset the stale TCP
        # connection.
        agent.ping_sequence += 1
        c.encoded.encoded_to_agent(link, encoded_events.ping(agent.ping_sequence))
    elif agent.round_trips > agent.rivals[rival]:
        c.counters["agent_clones_refused"] += 1
        return AlreadyExists(f"agent {agent.agent_id} is already running on {where}")
    return Unavailable(f"agent {agent.agent_id} is still connected from {where}")
