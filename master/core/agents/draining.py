"""Deactivate, drain and reactivate agents.

A request takes effect once it is durable. Offers are then rescinded, and a draining agent is
notified immediately and after each registration. A drain normally waits for tasks to end or move
first; see `evacuation`. Requests are validated against the latest registry state, including pending
writes.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from master.core.agents import evacuation
from master.core.agents.registry_record import change, is_gone, record_of
from master.core.offers import inverse_offers, offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.clock import Now
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.drains import NO_DEADLINE_NS
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb

MAX_DEADLINE_S: Final = 365 * 86400.0


# --- Operator requests ---------------------------------------------------------------------------


def deactivate(c: Cluster, agent_id: str, on_durable: Callable[[Now], None], now: Now) -> None:
    """Stop offering an agent's resources, leaving its tasks running. Raises NotFound."""
    require_record(c, agent_id)

    def mutate(record: reg.Agent) -> None:
        record.deactivated = True

    c.counters["agents_deactivated"] += 1
    _persist_and_apply(
        c, agent_id, mutate, "the agent was deactivated by an operator", on_durable, now
    )


def drain(
    c: Cluster,
    agent_id: str,
    config: pb.DrainConfig,
    on_durable: Callable[[Now], None],
    now: Now,
    *,
    deadline_s: float | None = None,
) -> None:
    """Stop offering an agent's resources and kill its tasks.

    With `deadline_s`, which may be infinite, tasks first get that many seconds to end or move.
    Without it they are killed at once, as in Mesos. A repeated request replaces the configuration
    and the deadline. A disconnected agent is notified when it re-registers. Raises NotFound,
    InvalidValue, or Conflict if `deadline_s` is None and the agent's machine is in the maintenance
    schedule.
    """
    grace_ns = config.max_grace_period.nanoseconds
    if grace_ns < 0:
        raise InvalidValue("max_grace_period", grace_ns, "must not be negative")
    if deadline_s is not None:
        check_deadline(deadline_s)
    info = require_record(c, agent_id).info
    if deadline_s is None and c.latest_machines.of(info) is not None:
        raise Conflict(f"agent {agent_id}: its machine is in the maintenance schedule")

    def mutate(record: reg.Agent) -> None:
        record.deactivated = True
        record.drain_info.CopyFrom(pb.DrainInfo(state=pb.DRAINING, config=config))
        if deadline_s == math.inf:
            record.drain_info.deadline.nanoseconds = NO_DEADLINE_NS
        elif deadline_s is not None:
            record.drain_info.deadline.nanoseconds = int((now.wall_s + deadline_s) * 1e9)

    c.counters["agents_drain_ordered"] += 1
    _persist_and_apply(
        c, agent_id, mutate, "the agent is being drained by an operator", on_durable, now
    )


def check_deadline(deadline_s: float) -> None:
    """Raise InvalidValue unless a drain may wait for this long."""
    if not (0 <= deadline_s <= MAX_DEADLINE_S or deadline_s == math.inf):
        raise InvalidValue("deadline", f"{deadline_s:.12g} s", "must be between 0 and 365 days")


def reactivate(c: Cluster, agent_id: str, on_durable: Callable[[Now], None], now: Now) -> None:
    """Resume offers for a deactivated or drained agent, or cancel a drain that is still waiting.

    Raises NotFound, or Conflict if the agent is active, is killing its tasks or is not registered.
    """
    check_reactivation(c, agent_id)

    def mutate(record: reg.Agent) -> None:
        record.deactivated = False
        record.ClearField("drain_info")

    c.counters["agents_reactivated"] += 1
    _persist_and_apply(c, agent_id, mutate, "", on_durable, now)


def check_reactivation(c: Cluster, agent_id: str) -> None:
    """Raise the error with which `reactivate` would refuse, if there is one."""
    record = require_record(c, agent_id)
    if not record.deactivated:
        raise Conflict(f"agent {agent_id}: is not deactivated")
    agent = c.agents.get(agent_id)
    is_waiting = agent is not None and agent.evacuating and agent.drain == record.drain_info
    if record.drain_info.state == pb.DRAINING and not is_waiting:
        raise Conflict(f"agent {agent_id}: is being drained, which cannot be undone")
    if agent is None or agent.unreachable is not None:
        raise Conflict(f"agent {agent_id}: is not registered now", registered=False)


def require_record(c: Cluster, agent_id: str) -> reg.Agent:
    """Return an admitted agent's record. Raises NotFound if it is unknown or gone."""
    record = record_of(c, agent_id)
    if record is None:
        raise NotFound("agent", agent_id)
    if is_gone(record):
        raise NotFound("agent", agent_id, "has been marked as gone")
    return record


def _persist_and_apply(
    c: Cluster,
    agent_id: str,
    mutate: Callable[[reg.Agent], None],
    why: str,
    on_durable: Callable[[Now], None],
    now: Now,
) -> None:
    def keep(record: reg.Agent) -> None:
        mutate(record)
        decided.CopyFrom(record)

    def stored(now: Now) -> None:
        c.pending_agent_changes[agent_id] -= 1
        if not c.pending_agent_changes[agent_id]:
            del c.pending_agent_changes[agent_id]
        agent = c.agents.get(agent_id)
        if agent is not None:
            _apply(c, agent, decided, why, now)
        on_durable(now)

    decided = reg.Agent()
    c.pending_agent_changes[agent_id] += 1
    change(c, agent_id, keep, stored, now)


# --- Effects -------------------------------------------------------------------------------------


def _apply(c: Cluster, agent: Agent, record: reg.Agent, why: str, now: Now) -> None:
    was_evacuating = agent.evacuating
    _copy_drain_state(agent, record)
    if was_evacuating or agent.evacuating:
        # Discard earlier inverse offers and responses, which refer to the previous deadline.
        inverse_offers.forget_agent(c, agent.agent_id)
        agent.drain_warned = frozenset()
    if agent.deactivated:
        offer_lifecycle.drop_all(c, agent.offers, why, now, notify=True)
    c.publish_agent(agent, now)
    _sync_drain_state(c, agent)
    c.schedule_drain_check(agent.agent_id, now)


def _copy_drain_state(agent: Agent, record: reg.Agent) -> None:
    agent.deactivated = record.deactivated
    agent.drain = record.drain_info if record.HasField("drain_info") else None


def _sync_drain_state(c: Cluster, agent: Agent) -> None:
    if not agent.evacuating and (agent.drain is not None or agent.drain_sent):
        _send_drain_state(c, agent)


def review_evacuation(c: Cluster, agent: Agent, now: Now) -> None:
    """Tell a draining agent to kill what is left once the wait is over or the deadline passes."""
    # Wait for any pending registry write, which may cancel the drain. This check runs again once
    # the write is durable.
    if not agent.evacuating or agent.agent_id in c.pending_agent_changes:
        return
    if left_s := evacuation.remaining_s(c, agent, now):
        if agent.unreachable is not None:
            return  # The check runs again when the agent registers.
        evacuation.warn_owners(c, agent, now)
        evacuation.cap_grace_periods(c, agent)
        # Send inverse offers to any frameworks that have subscribed since the last check.
        c.inverse.agents.add(agent.agent_id)
        c.request_allocation(now)
        # Wait at least 1 ms, so that a rounding error in `left_s` cannot cause a busy loop.
        pause_s = max(0.001, min(left_s, evacuation.REVIEW_S))
        c.timers.set(("drained", agent.agent_id), now.monotonic_s + pause_s)
    else:
        inverse_offers.forget_agent(c, agent.agent_id)
        _send_drain_state(c, agent)
        c.publish_agent(agent, now)


def _send_drain_state(c: Cluster, agent: Agent) -> None:
    command = agent_pb2.Event.Drain()
    if agent.drain is not None:
        command.config.CopyFrom(agent.drain.config)
    agent.drain_sent = agent.drain is not None
    c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.DRAIN, drain=command))


def restore(c: Cluster, agent: Agent) -> None:
    """Restore an agent's drain and maintenance state from the registry."""
    agent.unavailability = c.machines.unavailability_of(agent.info)
    record = record_of(c, agent.agent_id)
    if record is None:
        return
    if agent.agent_id in c.pending_agent_changes:
        agent.deactivated = True  # Until the pending change is durable.
    else:
        _copy_drain_state(agent, record)


def on_registered(c: Cluster, agent: Agent, drains: bool, now: Now) -> None:
    """Synchronize drain state after registration; `drains` is the state the agent reported."""
    agent.drain_sent = drains
    if agent.agent_id not in c.pending_agent_changes:
        _sync_drain_state(c, agent)
        c.schedule_drain_check(agent.agent_id, now)


def is_empty(c: Cluster, agent: Agent) -> bool:
    """Return whether the agent is connected and fully drained.

    Unacknowledged terminal updates, operations and terminating processes all count as work.
    """
    if agent.tasks or agent.executors or agent.operations:
        return False
    return agent.connected and not any(key[0] == agent.agent_id for key in c.lingering)
