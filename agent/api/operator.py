"""The agent's operator service, used by operators and by the master on their behalf.

This module serves gRPC. `agent.api.http.operator` exposes the same calls over HTTP.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import grpc.aio

from agent.api.access.calls import authorize
from agent.api.access.logins import Logins
from agent.api.access.visibility import Visibility
from agent.api.virtual_files import VirtualFiles
from agent.containers.images.store.manager import ImageStore
from agent.containers.nested.manager import NestedContainers
from agent.core import operator_views
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import Signal
from agent.core.tasks.nested import NestedSpec, parse_spec
from agent.usage.collector import UsageCollector
from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.model.operation_listing import with_statuses
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.telemetry import logs
from mesos_py.telemetry.log_level import Verbosity
from mesos_py.transport import rpc
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Call, Response
from mesos_py.v1.agent_operator_pb2_grpc import AgentOperatorServiceServicer
from mesos_py.version import VERSION

log = logs.get("agent.operator")

type Context = grpc.aio.ServicerContext[Any, Any]
_NS: Final = 10**9


class AgentOperator(AgentOperatorServiceServicer):
    """Handlers for unary operator calls.

    All are read-only except SET_LOGGING_LEVEL, PRUNE_IMAGES and the calls that manage containers.
    """

    def __init__(
        self,
        state: AgentState,
        usage: UsageCollector,
        metric_values: Callable[[], Mapping[str, float]],
        flags: Mapping[str, str],
        files: VirtualFiles,
        nested: NestedContainers,
        logins: Logins | None = None,
        *,
        images: ImageStore | None = None,
    ) -> None:
        """Create the service. `metric_values` feeds GET_METRICS and `flags` feeds GET_FLAGS."""
        self._s = state
        self._usage = usage
        self._read_metrics = metric_values
        self._flags = flags
        self._files = files
        self.nested = nested
        self._logins = logins or Logins()
        self._images = images
        self._verbosity = Verbosity()

    async def Execute(self, request: Call, context: Context) -> Response:
        try:
            with self._logins.grpc(context) as caller:
                return await self.answer(request, caller)
        except MesosPyError as error:
            await rpc.abort(context, error)
        except Exception as error:
            log.exception("operator call failed", call=request.type)
            await rpc.abort(context, error)

    async def answer(self, call: Call, caller: Caller = UNRESTRICTED) -> Response:
        """Authorize a call and dispatch it to its handler. Raises MesosPyError."""
        handler = _HANDLERS.get(call.type)
        if handler is None:
            name = name_of(Call.Type, call.type)
            raise InvalidValue("type", name, "is not supported by this agent")
        authorize(caller, call, self.nested)
        made = handler(self, call, caller)
        return made if isinstance(made, Response) else await made

    def close(self) -> None:
        """Revert any temporary change of the log level."""
        self._verbosity.end()

    # --- Agent information -----------------------------------------------------------------------

    def get_health(self, _: Call, caller: Caller) -> Response:
        return Response(type=Response.GET_HEALTH, get_health=Response.GetHealth(healthy=True))

    def get_flags(self, _: Call, caller: Caller) -> Response:
        entries = [pb.Flag(name=name, value=self._flags[name]) for name in sorted(self._flags)]
        return Response(type=Response.GET_FLAGS, get_flags=Response.GetFlags(flags=entries))

    def get_version(self, _: Call, caller: Caller) -> Response:
        version = pb.VersionInfo(
            version=VERSION,
            protocol_version=rpc.PROTOCOL_VERSION,
            oldest_protocol_version=rpc.OLDEST_PROTOCOL_VERSION,
        )
        found = Response.GetVersion(version_info=version)
        return Response(type=Response.GET_VERSION, get_version=found)

    def get_metrics(self, _: Call, caller: Caller) -> Response:
        metric_values = self._read_metrics()
        metrics = [
            pb.Metric(name=name, value=metric_values[name]) for name in sorted(metric_values)
        ]
        found = Response.GetMetrics(metrics=metrics)
        return Response(type=Response.GET_METRICS, get_metrics=found)

    def get_logging_level(self, _: Call, caller: Caller) -> Response:
        found = Response.GetLoggingLevel(level=self._verbosity.level)
        return Response(type=Response.GET_LOGGING_LEVEL, get_logging_level=found)

    def set_logging_level(self, call: Call, caller: Caller) -> Response:
        payload = call.set_logging_level
        self._verbosity.set(payload.level, payload.duration.nanoseconds / _NS)
        return Response(type=Response.DONE)

    def get_agent(self, _: Call, caller: Caller) -> Response:
        return Response(
            type=Response.GET_AGENT, get_agent=operator_views.agent(self._s, Visibility(caller))
        )

    # --- State -----------------------------------------------------------------------------------

    def get_state(self, _: Call, caller: Caller) -> Response:
        found = Response.GetState(
            get_tasks=operator_views.tasks(self._s, Visibility(caller)),
            get_executors=operator_views.executors(self._s, Visibility(caller)),
            get_frameworks=operator_views.frameworks(self._s, Visibility(caller)),
        )
        return Response(type=Response.GET_STATE, get_state=found)

    def get_frameworks(self, _: Call, caller: Caller) -> Response:
        found = operator_views.frameworks(self._s, Visibility(caller))
        return Response(type=Response.GET_FRAMEWORKS, get_frameworks=found)

    def get_executors(self, _: Call, caller: Caller) -> Response:
        found = operator_views.executors(self._s, Visibility(caller))
        return Response(type=Response.GET_EXECUTORS, get_executors=found)

    def get_tasks(self, _: Call, caller: Caller) -> Response:
        return Response(
            type=Response.GET_TASKS, get_tasks=operator_views.tasks(self._s, Visibility(caller))
        )

    async def get_containers(self, call: Call, caller: Caller) -> Response:
        view = Visibility(caller)
        visible = view.containers(self._s, await self._usage.collect())
        found = Response.GetContainers(containers=visible)
        if call.get_containers.show_nested:
            found.containers.extend(self.nested.list_running(view.container))
        return Response(type=Response.GET_CONTAINERS, get_containers=found)

    def get_operations(self, _: Call, caller: Caller) -> Response:
        view = Visibility(caller)
        visible = (each for each in self._s.operations if view.operation(self._s, each))
        found = Response.GetOperations(operations=with_statuses(visible))
        return Response(type=Response.GET_OPERATIONS, get_operations=found)

    def get_resource_providers(self, _: Call, caller: Caller) -> Response:
        none = Response.GetResourceProviders()
        return Response(type=Response.GET_RESOURCE_PROVIDERS, get_resource_providers=none)

    async def prune_images(self, call: Call, caller: Caller) -> Response:
        """Remove unused images from the agent's image store. dockerd's images are not affected."""
        if self._images is not None:
            # Check the permission only if the agent has an image store. Without a store the call
            # does nothing, and existing clients that lack the permission must keep working.
            caller.require(Action.PRUNE_IMAGES, None)
            caller.record("prune_images")
            excluded = call.prune_images.excluded_images
            for index, image in enumerate(excluded):
                if not image.docker.name:
                    field = f"prune_images.excluded_images[{index}].docker.name"
                    raise InvalidValue(field, "", "is required")
            await self._images.prune(image.docker.name for image in excluded)
        return Response(type=Response.DONE)

    # --- Nested containers -----------------------------------------------------------------------

    async def launch_nested_container(self, call: Call, caller: Caller) -> Response:
        payload = call.launch_nested_container
        command = payload.command if payload.HasField("command") else None
        return await self._launch(payload.container_id, parse_spec(command, payload.container))

    async def launch_container(self, call: Call, caller: Caller) -> Response:
        payload = call.launch_container
        command = payload.command if payload.HasField("command") else None
        spec = parse_spec(command, payload.container, payload.resources, payload.limits)
        return await self._launch(payload.container_id, spec)

    async def _launch(self, container_id: pb.ContainerID, spec: NestedSpec) -> Response:
        launched = await self.nested.launch(container_id, spec)
        return Response(type=Response.DONE if launched else Response.DONE_BEFORE)

    async def wait_nested_container(self, call: Call, caller: Caller) -> Response:
        exit = await self.nested.wait(call.wait_nested_container.container_id)
        found = Response.WaitNestedContainer(exit_status=exit.status, message=exit.unknown or None)
        return Response(type=Response.WAIT_NESTED_CONTAINER, wait_nested_container=found)

    async def wait_container(self, call: Call, caller: Caller) -> Response:
        exit = await self.nested.wait(call.wait_container.container_id)
        found = Response.WaitContainer(exit_status=exit.status, message=exit.unknown or None)
        return Response(type=Response.WAIT_CONTAINER, wait_container=found)

    def kill_nested_container(self, call: Call, caller: Caller) -> Response:
        return self._kill(call.kill_nested_container)

    def kill_container(self, call: Call, caller: Caller) -> Response:
        return self._kill(call.kill_container)

    def _kill(self, payload: Call.KillNestedContainer | Call.KillContainer) -> Response:
        number = payload.signal if payload.HasField("signal") else int(Signal.KILL)
        self.nested.kill(payload.container_id, number)
        return Response(type=Response.DONE)

    async def remove_nested_container(self, call: Call, caller: Caller) -> Response:
        await self.nested.remove(call.remove_nested_container.container_id)
        return Response(type=Response.DONE)

    async def remove_container(self, call: Call, caller: Caller) -> Response:
        await self.nested.remove(call.remove_container.container_id)
        return Response(type=Response.DONE)

    # ---- Files ---------------------------------------------------------------------

    async def list_files(self, call: Call, caller: Caller) -> Response:
        infos = await self._files.entries(call.list_files.path, caller)
        found = Response.ListFiles(file_infos=infos)
        return Response(type=Response.LIST_FILES, list_files=found)

    async def read_file(self, call: Call, caller: Caller) -> Response:
        payload = call.read_file
        length = payload.length if payload.HasField("length") else None
        size, data = await self._files.read(payload.path, payload.offset, length, caller)
        found = Response.ReadFile(size=size, data=data)
        return Response(type=Response.READ_FILE, read_file=found)


type _Handler = Callable[[AgentOperator, Call, Caller], Response | Awaitable[Response]]
_HANDLERS: Final[dict[int, _Handler]] = {
    Call.GET_HEALTH: AgentOperator.get_health,
    Call.GET_FLAGS: AgentOperator.get_flags,
    Call.GET_VERSION: AgentOperator.get_version,
    Call.GET_METRICS: AgentOperator.get_metrics,
    Call.GET_LOGGING_LEVEL: AgentOperator.get_logging_level,
    Call.SET_LOGGING_LEVEL: AgentOperator.set_logging_level,
    Call.LIST_FILES: AgentOperator.list_files,
    Call.READ_FILE: AgentOperator.read_file,
    Call.GET_STATE: AgentOperator.get_state,
    Call.GET_CONTAINERS: AgentOperator.get_containers,
    Call.LAUNCH_NESTED_CONTAINER: AgentOperator.launch_nested_container,
    Call.LAUNCH_CONTAINER: AgentOperator.launch_container,
    Call.WAIT_NESTED_CONTAINER: AgentOperator.wait_nested_container,
    Call.WAIT_CONTAINER: AgentOperator.wait_container,
    Call.KILL_NESTED_CONTAINER: AgentOperator.kill_nested_container,
    Call.KILL_CONTAINER: AgentOperator.kill_container,
    Call.REMOVE_NESTED_CONTAINER: AgentOperator.remove_nested_container,
    Call.REMOVE_CONTAINER: AgentOperator.remove_container,
    Call.GET_FRAMEWORKS: AgentOperator.get_frameworks,
    Call.GET_EXECUTORS: AgentOperator.get_executors,
    Call.GET_OPERATIONS: AgentOperator.get_operations,
    Call.GET_TASKS: AgentOperator.get_tasks,
    Call.GET_AGENT: AgentOperator.get_agent,
    Call.GET_RESOURCE_PROVIDERS: AgentOperator.get_resource_providers,
    Call.PRUNE_IMAGES: AgentOperator.prune_images,
}
