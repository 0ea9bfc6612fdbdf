"""Permanently remove agents at an operator's request."""

from __future__ import annotations

from collections.abc import Callable

from master.core.agents import liveness, recovery
from master.core.agents.draining import is_empty, review_evacuation
from master.core.agents.registry_record import change, is_gone, record_of, remember_gone
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.clock import Now
from mesos_py.errors import NotFound
from mesos_py.model.task_states import TASK_GONE_BY_OPERATOR
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb


def mark_gone(c: Cluster, agent_id: str, on_durable: Callable[[Now], None], now: Now) -> None:
    """Mark an agent as gone and report its tasks as terminal; call `on_durable` once durable.

    Idempotent. Raises NotFound for an unknown agent.
    """
    if record_of(c, agent_id) is None:
        raise NotFound("agent", agent_id)

    def mutate(record: reg.Agent) -> None:
        if not is_gone(record):
            _set_gone_time(record, now)

    def stored(now: Now) -> None:
        _apply_gone(c, agent_id, now)
        on_durable(now)

    change(c, agent_id, mutate, stored, now)


def _set_gone_time(record: reg.Agent, now: Now) -> None:
    record.gone_time.nanoseconds = int(now.wall_s * 1e9)


def _apply_gone(c: Cluster, agent_id: str, now: Now) -> None:
    if agent_id in c.gone:
        return
    c.counters["agents_marked_gone"] += 1
    remember_gone(c, agent_id, now.wall_s, now)
    agent = c.agents.get(agent_id)
    if agent is not None:
        why = "marked as gone by an operator"
        send_shutdown(c, agent, why)
        reason = pb.TaskStatus.REASON_AGENT_REMOVED_BY_OPERATOR
        liveness.remove(c, agent, why, now, TASK_GONE_BY_OPERATOR, reason)
    elif agent_id in c.expected:
        recovery.stop_expecting(c, agent_id)


def send_shutdown(c: Cluster, agent: Agent, why: str, *, machine_down: bool = False) -> None:
    """Tell the agent, if it is connected, to kill its tasks and shut down."""
    message = f"agent {agent.agent_id} was {why}"
    command = agent_pb2.Event.Shutdown(message=message, machine_down=machine_down)
    c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.SHUTDOWN, shutdown=command))


def check_drained(c: Cluster, agent_id: str, now: Now) -> None:
    """Advance a drain, and complete it if nothing is left on the agent."""
    agent, record = c.agents.get(agent_id), record_of(c, agent_id)
    if agent is not None:
        review_evacuation(c, agent, now)
    if agent is None or record is None or not is_empty(c, agent):
        return
    if record.drain_info.state != pb.DRAINING or is_gone(record):
        return
    leaves = record.drain_info.config.mark_gone

    def mutate(record: reg.Agent) -> None:
        record.drain_info.state = pb.DRAINED
        if leaves:
            _set_gone_time(record, now)

    def stored(now: Now) -> None:
        c.counters["agents_drained"] += 1
        if leaves:
            _apply_gone(c, agent_id, now)
            return
        agent = c.agents.get(agent_id)
        if agent is not None and agent.drain is not None:
            agent.drain.state = pb.DRAINED
            c.publish_agent(agent, now)  # Refresh the reason shown by explain.

    change(c, agent_id, mutate, stored, now)
