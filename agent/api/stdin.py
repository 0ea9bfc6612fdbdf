"""The gRPC service through which the master relays a client's input to a task."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Final

from agent.api.access.logins import Context, ExecutorCaller, Logins
from agent.containers.stdin import StdinWriter
from agent.core.state.effects import TaskKey
from agent.core.state.records import SandboxLocation
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import Forbidden, InvalidValue, MesosPyError, Unavailable, shown
from mesos_py.model.task_input import INPUT_WAIT_S, MAX_CHUNK_BYTES, STDIN_LABEL, with_data
from mesos_py.security.authorization.actions import Action
from mesos_py.transport import rpc
from mesos_py.v1.agent_pb2_grpc import AgentInputServicer
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse

_ACTION: Final = Action.ATTACH_CONTAINERS_INPUT
_FIRST_POLL_S: Final = 0.001
_MAX_POLL_S: Final = 0.2


class InputService(AgentInputServicer):
    """Serves the WriteInput RPC, and calls `typed` whenever the input comes from a terminal."""

    def __init__(
        self,
        find: Callable[[TaskKey], SandboxLocation | None],
        writers: Sequence[StdinWriter],
        typed: Callable[[TaskKey], None],
        logins: Logins,
    ) -> None:
        self._find = find
        self._writers = writers
        self._typed = typed
        self._logins = logins

    async def WriteInput(self, request: InputRequest, context: Context) -> InputResponse:
        try:
            with self._logins.grpc(context) as caller:
                if isinstance(caller, ExecutorCaller) or not caller.may_all(_ACTION):
                    raise caller.denied(_ACTION, None, "send input through the master")
                return await self.write(request)
        except MesosPyError as error:
            await rpc.abort(context, error)

    async def write(self, request: InputRequest) -> InputResponse:
        """Write the request's data to the task's stdin, trying for up to INPUT_WAIT_S.

        Raises InvalidValue, Forbidden or Unavailable.
        """
        _validate(request)
        response, pause_s, problem = None, _FIRST_POLL_S, "no reply"
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(INPUT_WAIT_S):
                while True:
                    try:
                        response = await self._write_once(request)
                    except OSError as error:
                        problem = str(error)
                    else:
                        if (taken := response.received - request.offset) > 0:
                            request = with_data(request, request.data[taken:])
                            request.offset = response.received
                            pause_s = _FIRST_POLL_S
                        if response.closed or not (request.data or request.end):
                            break
                        if taken < 0:
                            reason = f"is beyond the {response.received} bytes received"
                            raise InvalidValue("offset", request.offset, reason)
                    await asyncio.sleep(pause_s)
                    pause_s = next_delay_s(pause_s, _MAX_POLL_S)
        if response is None:
            raise Unavailable(f"cannot write to task {shown(request.task_id)}: {problem}")
        return response

    async def _write_once(self, request: InputRequest) -> InputResponse:
        key = request.framework_id, request.task_id
        location = self._find(key)
        if location is None or location.ended:
            return InputResponse(closed=True)
        if request.only_users and location.user not in request.only_users:
            raise Forbidden(f"not authorized for {_ACTION} on task {shown(request.task_id)}")
        # A sandbox is named after its container.
        container_id = location.sandbox[-1]
        for writer in self._writers:
            if container_id in writer and not location.inner:
                if request.rows:
                    self._typed(key)
                return await writer.write(container_id, request)
        raise ConnectionError(f"it is not running, or lacks the label {STDIN_LABEL}")


def _validate(request: InputRequest) -> None:
    limits = {
        "data": (len(request.data), MAX_CHUNK_BYTES),
        "offset": (request.offset, 2**62),
        "rows": (request.rows, 2**16 - 1),
        "columns": (request.columns, 2**16 - 1),
    }
    for field, (value, limit) in limits.items():
        if value > limit:
            raise InvalidValue(field, value, f"must be at most {limit}")
