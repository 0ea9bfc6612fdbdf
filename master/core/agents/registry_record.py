"""Read and update agent records in the registry.

Registration, liveness and draining share one record, so each changes only its own fields. Reads
reflect writes that are not durable yet.
"""

from __future__ import annotations

from collections.abc import Callable

from master.core.state.cluster import Cluster
from master.core.state.registry import AGENT
from mesos_py.base.clock import Now
from mesos_py.errors import Refused
from mesos_py.v1 import registry_pb2 as reg


def key_of(agent_id: str) -> str:
    return AGENT + agent_id


def record_of(c: Cluster, agent_id: str) -> reg.Agent | None:
    """Return a copy of the agent's latest record, or None if it is not admitted."""
    return c.registry.read(key_of(agent_id), reg.Agent())


def owns_agent(c: Cluster, principal: str) -> bool:
    """Return whether a principal owns the ID of an agent that is not marked as gone."""
    name = principal.encode()
    # Searching the bytes first avoids parsing every record of a large cluster.
    candidates = (each for each in c.registry.encoded(AGENT).values() if name in each)
    records = map(reg.Agent.FromString, candidates)
    return any(each.owner == principal and not is_gone(each) for each in records)


def change(
    c: Cluster,
    agent_id: str,
    mutate: Callable[[reg.Agent], None],
    on_durable: Callable[[Now], None],
    now: Now,
) -> None:
    """Apply `mutate` to the agent's record, creating it if needed; call `on_durable` once durable.

    `on_durable` must recheck state, because the agent may have changed or been removed.
    """
    record = record_of(c, agent_id) or reg.Agent()
    mutate(record)
    c.registry.write({key_of(agent_id): record}, on_durable, now)


def remove(c: Cluster, agent_id: str, on_durable: Callable[[Now], None], now: Now) -> None:
    """Delete the agent's record and call `on_durable` once that is durable.

    The record of a gone agent is kept, because it prevents re-registration.
    """
    changes = {} if is_gone(record_of(c, agent_id)) else {key_of(agent_id): None}
    c.registry.write(changes, on_durable, now)


def mark_reachable(record: reg.Agent) -> None:
    """Clear the record's unreachable mark."""
    record.ClearField("unreachable_time")


def remember_gone(c: Cluster, agent_id: str, since_wall_s: float, now: Now) -> None:
    """Add an agent to the gone list, evicting the oldest beyond `max_remembered_agents`."""
    c.gone[agent_id] = since_wall_s
    while len(c.gone) > c.options.max_remembered_agents:
        oldest = next(iter(c.gone))
        c.drop("gone-agent-forgotten", agent=oldest)
        del c.gone[oldest]
        c.registry.write({key_of(oldest): None}, noop, now)


def noop(now: Now) -> None:
    """Do nothing; the callback for writes that need no follow-up."""


class AgentGone(Refused):
    """The agent was marked as gone; it must kill its tasks and cannot re-register."""

    code = "agent-gone"


def is_gone(record: reg.Agent | None) -> bool:
    """Return whether the record is marked gone. Unlike `Cluster.gone`, it may not be durable."""
    return record is not None and record.HasField("gone_time")
