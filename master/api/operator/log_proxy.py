"""Proxy task logs and stdin, for clients that can reach only the master."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import NamedTuple

import grpc.aio

from master.api.operator.agent_client import AgentChannels, address_of, metadata_for
from master.api.operator.visibility import Visibility
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.ids import check_id
from mesos_py.errors import MesosPyError, NotFound, Refused, Unavailable, shown
from mesos_py.model.history_records import NAMES_SANDBOX
from mesos_py.model.task_output import reuse_response_buffers
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import Caller, concealed
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, agent_pb2_grpc, history_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse


class Sandbox(NamedTuple):
    """The location of a sandbox: one launch of a task, and the current ID of its agent."""

    task: pb.Task
    agent_id: str


class LogRelay:
    """A proxy for the agents' sandbox files and task details."""

    def __init__(self, channels: AgentChannels) -> None:
        self._channels = channels

    async def read(
        self, c: Cluster, sandbox: Sandbox, request: agent_pb2.ReadLogRequest
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        """Stream a file from the task's sandbox.

        Raises NotFound if the task never started, and Unavailable if its agent is disconnected.
        """
        agent = agent_of(c, sandbox)
        sent, stub = relayed(sandbox.task, request), self._stub(agent)
        with _agent_errors(agent):
            async for chunk in stub.ReadLog(sent, metadata=(*metadata_for(agent), NAMES_SANDBOX)):
                yield chunk

    async def list_files(
        self, c: Cluster, sandbox: Sandbox, request: agent_pb2.ReadLogRequest
    ) -> agent_pb2.FileList:
        """List a directory of the task's sandbox. Raises like `read`."""
        agent = agent_of(c, sandbox)
        sent, stub = relayed(sandbox.task, request), self._stub(agent)
        with _agent_errors(agent):
            return await stub.ListFiles(sent, metadata=(*metadata_for(agent), NAMES_SANDBOX))

    async def remove(
        self, c: Cluster, sandbox: Sandbox, request: agent_pb2.ReadLogRequest
    ) -> agent_pb2.Removed:
        """Delete the task's sandbox. Raises like `read`."""
        agent = agent_of(c, sandbox)
        sent, stub = relayed(sandbox.task, request), self._stub(agent)
        with _agent_errors(agent):
            return await stub.RemoveSandbox(sent, metadata=(*metadata_for(agent), NAMES_SANDBOX))

    async def details(self, c: Cluster, sandbox: Sandbox) -> history_pb2.TaskDetails:
        """Return the task's command and usage. Raises like `read`."""
        agent, task = agent_of(c, sandbox), sandbox.task
        launch = history_pb2.Launch(
            framework_id=task.framework_id.value,
            task_id=task.task_id.value,
            launched_time=task.launched_time,
        )
        query = history_pb2.AgentQuery(details_of=launch)
        channel = self._channels.channel_for(agent)
        stub: agent_pb2_grpc.AgentHistoryAsyncStub = agent_pb2_grpc.AgentHistoryStub(channel)
        with _agent_errors(agent):
            page = await stub.ReadHistory(query, metadata=metadata_for(agent))
        if not page.HasField("details"):
            raise NotFound("task", launch.task_id, "its agent has no record of it")
        return page.details

    def _stub(self, agent: Agent) -> agent_pb2_grpc.AgentFilesAsyncStub:
        return agent_pb2_grpc.AgentFilesStub(self._channels.channel_for(agent))

    async def read_output(
        self, c: Cluster, request: agent_pb2.OutputRequest
    ) -> agent_pb2.OutputResponse:
        """Relay ReadOutput.  It is routed by agent, because the task history is bounded.

        Raises Unavailable while the agent may reconnect, NotFound if it is lost, and Refused
        if it is connected but does not respond at its advertised address.
        """
        reuse_response_buffers()
        with _calling(c, request.agent_id.value) as agent:
            return await self._stub(agent).ReadOutput(request, metadata=metadata_for(agent))

    async def write_input(self, c: Cluster, request: InputRequest, caller: Caller) -> InputResponse:
        """Authorize and relay WriteInput. Raises like `read_output` and `readable_users`."""
        check_id("framework_id", request.framework_id)
        check_id("task_id", request.task_id)
        action = Action.ATTACH_CONTAINERS_INPUT
        users = readable_users(c, caller, request.framework_id, [request.task_id], action)
        request.only_users[:] = users
        framework = c.frameworks.get(request.framework_id)
        # Audit input only from other principals. The framework's own principal was already audited
        # when it launched the task.
        if framework is None or framework.info.principal != (caller.principal or ""):
            caller.record(action, framework=request.framework_id, task=request.task_id)
        with _calling(c, request.agent_id) as agent:
            stub = agent_pb2_grpc.AgentInputStub(self._channels.channel_for(agent))
            return await stub.WriteInput(request, metadata=metadata_for(agent))


@contextlib.contextmanager
def _calling(c: Cluster, agent_id: str) -> Iterator[Agent]:
    """Yield the agent to relay a call to. Raises Unavailable if the client should retry."""
    agent = c.agents.get(check_id("agent_id", agent_id))
    if agent is None:
        # Without a registry, a new master does not know which agents to expect.
        if agent_id in c.expected or agent_id in c.admissions or not c.options.durable:
            raise Unavailable(f"agent {agent_id} is not registered")
        raise NotFound("agent", agent_id, "has left the cluster")
    name = f"agent {agent.info.hostname} at {address_of(agent)}"
    if agent.unreachable is not None:
        raise NotFound("agent", agent_id, "is unreachable")
    if not agent.connected:
        raise Unavailable(f"{name} is not connected")
    try:
        with _unavailable_if_closed():
            yield agent
    except grpc.aio.AioRpcError as raw:
        error = rpc.from_rpc_error(raw, name)
        if isinstance(error, Unavailable) and agent.connected:
            raise Refused(error.message) from raw
        raise error from raw


def agent_of(c: Cluster, sandbox: Sandbox) -> Agent:
    """Return the connected agent that has a sandbox. Raises like `LogRelay.read`."""
    task, agent_id = sandbox
    agent = c.agents.get(agent_id)
    if agent is None:
        state = "has not re-registered yet" if agent_id in c.expected else "is gone"
        raise Unavailable(f"agent {agent_id} of task {task.task_id.value!r} {state}")
    if not task.HasField("launched_time"):
        why = task.statuses[-1].message if task.statuses else short_name(task.state)
        raise NotFound("log", task.task_id.value, f"the task never started: {why}")
    if not agent.connected:
        raise Unavailable(f"agent {agent.info.hostname} ({agent.agent_id}) is not connected")
    return agent


def relayed(task: pb.Task, request: agent_pb2.ReadLogRequest) -> agent_pb2.ReadLogRequest:
    """Return the request to make at a task's agent."""
    sent = agent_pb2.ReadLogRequest()
    sent.CopyFrom(request)
    sent.framework_id.CopyFrom(task.framework_id)
    # The agent trusts this field, so it must never come from the client.
    sent.ClearField("sandbox")
    containers = (each.container_status.container_id.value for each in task.statuses)
    if is_terminal(task.state) and (container_id := next(filter(None, containers), "")):
        sent.sandbox.CopyFrom(
            agent_pb2.EndedSandbox(
                agent_id=task.agent_id.value,
                executor_id=task.executor_id.value or task.task_id.value,
                container_id=container_id,
                default_executor=task.default_executor,
                user=task.user,
            )
        )
    return sent


@contextlib.contextmanager
def _agent_errors(agent: Agent) -> Iterator[None]:
    try:
        with _unavailable_if_closed():
            yield
    except grpc.aio.AioRpcError as error:
        name = f"agent {agent.info.hostname} at {address_of(agent)}"
        if error.code() is grpc.StatusCode.UNAUTHENTICATED:
            # The agent rejected the master's credentials, not the caller's. Report a retryable
            # error, because a certificate renewal may fix the problem.
            raise Unavailable(f"{name} rejected the master: {error.details()}") from error
        raise rpc.from_rpc_error(error, name) from error


def readable_users(
    c: Cluster,
    caller: Caller,
    framework_id: str,
    task_ids: Iterable[str],
    action: Action = Action.ACCESS_SANDBOXES,
) -> list[str]:
    """Return the users on whose tasks `caller` may perform `action`; empty means all.

    The agent makes the final check, because the task may have left the master's history. Raises
    Forbidden, or Unavailable if the framework has not subscribed to this leader yet.
    """
    if caller.may_all(action):
        caller.hold(action, ...)
        return []
    framework = c.frameworks.get(framework_id) or c.completed_frameworks.get(framework_id)
    unknown: MesosPyError = NotFound("framework", framework_id)
    owner = c.owners.get(framework_id) if framework is None else None
    may_return = owner is not None and not owner.HasField("ended")
    if not c.options.durable or (
        owner and may_return and caller.principal in (None, owner.principal)
    ):
        unknown = Unavailable(f"framework {shown(framework_id)} is not registered")
    if framework is None:
        raise unknown
    view = Visibility(caller)
    with concealed(view.framework(framework.info), unknown):
        running = set()
        for task in filter(None, map(framework.find, task_ids)):
            running.add(user := framework.user_of(task))
            caller.require(action, user, name_target=view.task(framework, task))
        own = effective_user(framework.info.user)
        candidates = sorted({own, *running, *framework.task_users})
        allowed = [user for user in candidates if caller.may(action, user)]
        if not allowed:
            caller.require(action, own)
    for user in allowed:
        caller.hold(action, user)
    return allowed


@contextlib.contextmanager
def _unavailable_if_closed() -> Iterator[None]:
    """Translate the CancelledError that gRPC raises when the call's channel is closed."""
    try:
        yield
    except asyncio.CancelledError:
        if (task := asyncio.current_task()) is not None and task.cancelling():
            raise
        raise Unavailable("the master closed its connection to the agent") from None
