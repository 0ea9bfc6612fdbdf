"""Operator calls for the files, output and stdin of tasks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable

from master.api.operator import lookups
from master.api.operator.convert import task_message
from master.api.operator.log_proxy import LogRelay, Sandbox, readable_users
from master.api.runtime.shell import Shell
from master.core.state.cluster import Cluster
from master.history.reader import HistoryReader
from mesos_py.errors import NotFound, Unavailable
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import agent_pb2, history_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse


class SandboxCalls:
    """The calls that find a task, check the caller's access and relay to the task's agent."""

    def __init__(self, shell: Shell, relay: LogRelay, history: HistoryReader) -> None:
        self._shell = shell
        self.relay = relay
        self._history = history
        self.on_removed: Callable[[pb.Task], Awaitable[None]] | None = None

    @property
    def _cluster(self) -> Cluster:
        return self._shell.core.cluster

    async def read_output(
        self, request: agent_pb2.OutputRequest, caller: Caller
    ) -> agent_pb2.OutputResponse:
        """Long-poll the output of several tasks. Raises MesosPyError."""
        task_ids = (cursor.task_id for cursor in request.cursors)
        request.only_users[:] = readable_users(
            self._cluster, caller, request.framework_id.value, task_ids
        )
        return await self.relay.read_output(self._cluster, request)

    async def write_input(self, request: InputRequest, caller: Caller) -> InputResponse:
        """Relay data to a task's stdin. Raises MesosPyError."""
        return await self.relay.write_input(self._cluster, request, caller)

    async def read_log(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        """Stream a file of a task's sandbox. Raises MesosPyError."""
        sandbox = await self.authorize(request, caller)
        async for chunk in self.relay.read(self._cluster, sandbox, request):
            yield chunk

    async def list_files(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> agent_pb2.FileList:
        """List a directory of a task's sandbox. Raises MesosPyError."""
        sandbox = await self.authorize(request, caller)
        return await self.relay.list_files(self._cluster, sandbox, request)

    async def remove(self, request: agent_pb2.ReadLogRequest, caller: Caller) -> agent_pb2.Removed:
        """Delete the sandbox of an ended task. Raises MesosPyError."""
        sandbox = await self.authorize(request, caller)
        # Whoever may run a task as the sandbox's user could also delete its files with that task.
        caller.require(Action.RUN_TASKS, sandbox.task.user)
        caller.record("remove_sandbox", task=sandbox.task.task_id.value, user=sandbox.task.user)
        removed = await self.relay.remove(self._cluster, sandbox, request)
        if self.on_removed is not None:
            await self.on_removed(sandbox.task)
        return removed

    async def task_details(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> tuple[pb.Task, history_pb2.TaskDetails]:
        """Return a task whose sandbox the caller may read, with its command and usage."""
        sandbox = await self.authorize(request, caller)
        return sandbox.task, await self.relay.details(self._cluster, sandbox)

    async def authorize(self, request: agent_pb2.ReadLogRequest, caller: Caller) -> Sandbox:
        """Find the request's task, and restrict the request to what the caller may read."""
        try:
            sandbox = self._recent_sandbox(request, caller)
        except NotFound:
            if (stored := await self._stored_sandbox(request, caller)) is None:
                raise
            if request.follow and not request.launched_time and self._cluster.expected:
                # The task was found only in the history. A newer launch with the same ID may be
                # running on an agent that has not re-registered yet.
                raise Unavailable(
                    "agents are still re-registering; retry, or do not follow"
                ) from None
            sandbox = stored
        else:
            agent = self._cluster.agents.get(sandbox.agent_id)
            if agent is None or agent.unreachable is not None:
                # The agent may have re-registered under a new ID with the same work directory. The
                # task history has that new ID.
                request.launched_time = sandbox.task.launched_time
                sandbox = await self._stored_sandbox(request, caller) or sandbox
        user, reads_all = sandbox.task.user, caller.may_all(Action.ACCESS_SANDBOXES)
        request.only_users[:] = [] if reads_all else [user]
        caller.hold(Action.ACCESS_SANDBOXES, ... if reads_all else user)
        return sandbox

    def _recent_sandbox(self, request: agent_pb2.ReadLogRequest, caller: Caller) -> Sandbox:
        framework_id, task_id = request.framework_id.value, request.task_id.value
        with lookups.named_task(self._cluster, framework_id, task_id, caller) as task:
            if request.launched_time not in (0, task.launched_wall_s):
                raise NotFound("task", task.task_id)
            message = task_message(task)
            message.user = lookups.find_framework(self._cluster, task.framework_id).user_of(task)
            caller.require(Action.ACCESS_SANDBOXES, message.user)
        return Sandbox(message, task.agent_id)

    async def _stored_sandbox(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> Sandbox | None:
        query = history_pb2.TaskQuery(
            task_id=request.task_id.value,
            framework_id=request.framework_id.value,
            launched_time=request.launched_time,
        )
        if (found := await self._history.find(query, caller)) is None:
            return None
        sandbox = Sandbox(*found)
        caller.require(Action.ACCESS_SANDBOXES, sandbox.task.user)
        return sandbox
