"""Let an agent read the outputs of an earlier task, for a task that the agent is about to start."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator

from master.api.operator.agent_client import address_of
from master.api.operator.log_proxy import Sandbox, agent_of, relayed
from master.api.operator.sandboxes import SandboxCalls
from master.core.state.cluster import Cluster
from mesos_py.errors import Conflict, Forbidden, NotFound, Unavailable
from mesos_py.model import sandbox_archive
from mesos_py.security import read_tickets
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller, Login
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import OutputsReply, OutputsRequest, ReadLogRequest


async def serve(
    c: Cluster, sandboxes: SandboxCalls, request: OutputsRequest, caller: Caller
) -> AsyncIterator[OutputsReply]:
    """Yield the place of the outputs and a ticket, or with `request.relay`, the outputs.

    Raises NotFound or Forbidden if the outputs will never be available, Conflict if they may be
    available much later, and otherwise Unavailable.
    """
    caller.require(Action.REGISTER_AGENTS)
    caller.hold(Action.REGISTER_AGENTS)
    framework = c.frameworks.get(request.framework_id)
    if framework is None or (task := framework.tasks.get(request.task_id)) is None:
        raise Unavailable(f"task {request.task_id!r} is not registered")
    source = request.source
    path = sandbox_archive.CARRIED if source.is_own or source.is_leader else sandbox_archive.GIVEN
    read = ReadLogRequest(path=sandbox_archive.CHANGED if request.only_changed else path)
    read.framework_id.value, read.task_id.value = source.framework_id, source.task_id
    sandbox = await _find(c, sandboxes, read, source, framework.user_of(task))
    user = sandbox.task.user
    if (sandbox.task.framework_id.value, user) != (request.framework_id, framework.user_of(task)):
        owner = Caller(caller.policy, Login(framework.info.principal or None), caller.peer)
        if not owner.may(Action.ACCESS_SANDBOXES, user):
            raise Forbidden(f"the task's owner may not read the files of task {source.task_id!r}")
    read.only_users[:] = [user]
    if request.relay:
        async for chunk in sandboxes.relay.read(c, sandbox, read):
            yield OutputsReply(data=chunk.data)
        return
    agent, read = agent_of(c, sandbox), relayed(sandbox.task, read)
    ticket = agent.access_token and read_tickets.issue(agent.access_token, read, time.time())
    yield OutputsReply(address=str(address_of(agent)), read=read, ticket=ticket)


async def _find(
    c: Cluster, sandboxes: SandboxCalls, read: ReadLogRequest, source: pb.OutputSource, user: str
) -> Sandbox:
    try:
        sandbox = await sandboxes.authorize(read, UNRESTRICTED)
    except NotFound:
        if not (source.agent_id and source.framework_id):
            if c.expected:
                raise Unavailable("agents are still re-registering") from None
            raise
        # The history is bounded, and a new leader lacks that of the agents that are away.
        task = pb.Task(framework_id=read.framework_id, task_id=read.task_id, user=user)
        task.launched_time = 0
        sandbox = Sandbox(task, source.agent_id)
    agent_id = sandbox.agent_id
    if agent_id in c.gone:
        raise NotFound("agent", agent_id, "was marked gone")
    if not (agent_id in c.agents or agent_id in c.expected or agent_id in c.admissions):
        # A machine that is down for maintenance returns with its files.
        raise Conflict(f"agent {agent_id} has left the cluster, but may return")
    return sandbox
