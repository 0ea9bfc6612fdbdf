"""Decide where a relayed connection leads. A client names a task or an agent, never an address."""

from __future__ import annotations

from typing import Final

from master.api.operator import lookups
from master.core.state.cluster import Cluster
from mesos_py.base.address import Address
from mesos_py.errors import Conflict, InvalidValue, Unavailable, shown
from mesos_py.model.task_states import is_terminal
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.security.caller import Caller
from mesos_py.v1.transfer_pb2 import RelayRequest

# A caller who may run commands in a task could open the same connections from there.
_ACTION: Final = Action.LAUNCH_NESTED_CONTAINER_SESSIONS_UNDER_PARENT_WITH_USER


def authorize(c: Cluster, request: RelayRequest, caller: Caller) -> list[Address]:
    """Return the addresses to try, or none for this master's HTTP server. Raises MesosPyError."""
    if not (request.framework_id or request.task_id or request.port):
        return _of_agent(c, request.agent_id, caller) if request.agent_id else []
    if request.agent_id:
        raise InvalidValue("agent_id", request.agent_id, "cannot be combined with a task or port")
    with lookups.named_task(c, request.framework_id, request.task_id, caller) as task:
        user = lookups.find_framework(c, task.framework_id).user_of(task)
        caller.require(_ACTION, user)
    caller.hold(_ACTION, user)
    if is_terminal(task.state):
        raise Conflict(f"task {shown(task.task_id)} has already terminated")
    ports = task.resources.plain.ranges.get("ports", ())
    if request.port and not any(low <= request.port <= high for low, high in ports):
        raise InvalidValue("port", request.port, f"is not allocated to task {shown(task.task_id)}")
    agent = c.agents.get(task.agent_id)
    if agent is None or not agent.connected:
        raise Unavailable(f"the agent of task {shown(task.task_id)} is not connected")
    info = agent.info
    if not request.port:
        return [Address(info.ip or info.hostname, info.http_port)]
    # A task may listen on either of its agent's addresses.
    return [Address(each, request.port) for each in dict.fromkeys((info.ip, info.hostname)) if each]


def _of_agent(c: Cluster, agent_id: str, caller: Caller) -> list[Address]:
    caller.require(Action.GET_ENDPOINTS, METRICS)
    caller.hold(Action.GET_ENDPOINTS, METRICS)
    agent = c.agents.get(agent_id)
    if agent is None or not agent.connected:
        raise Unavailable(f"agent {shown(agent_id)} is not connected")
    return [Address(agent.info.ip or agent.info.hostname, agent.info.http_port)]
