"""OperatorService, which handles calls from operators and the CLI, and the table of calls."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

import grpc
import grpc.aio

from master.api.metrics.exporter import gauges
from master.api.operator import permissions
from master.api.operator.agent_client import UsageRelay
from master.api.operator.convert import task_message
from master.api.operator.durable_changes import DurableChanges
from master.api.operator.events import EventPublisher
from master.api.operator.explain import explain_framework, explain_role, hide_others
from master.api.operator.log_proxy import LogRelay, Sandbox, readable_users
from master.api.operator.maintenance import MaintenanceCalls
from master.api.operator.plans import PlanCalls
from master.api.operator.roles import RoleCalls
from master.api.operator.security_policy import SecurityPolicyCalls
from master.api.operator.snapshots import PendingResponse, Snapshots
from master.api.operator.visibility import Visibility, roles_of
from master.api.runtime.shell import Shell
from master.core import explain
from master.core.offers.operation_status import resources_of
from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Task
from master.history.reader import HistoryReader
from mesos_py.base.clock import Now
from mesos_py.base.time_slicing import SLICE_S, sliced
from mesos_py.errors import Conflict, Forbidden, InvalidValue, MesosPyError, NotFound, Unavailable
from mesos_py.model.operation_listing import with_statuses
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.security.caller import UNRESTRICTED, Caller, concealed
from mesos_py.telemetry import logs
from mesos_py.telemetry.log_level import Verbosity
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, history_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse
from mesos_py.version import VERSION

log = logs.get("master.operator")

Context: TypeAlias = grpc.aio.ServicerContext[Any, Any]

_ON_VOLUMES: Final = frozenset(
    {pb.Offer.Operation.DESTROY, pb.Offer.Operation.GROW_VOLUME, pb.Offer.Operation.SHRINK_VOLUME}
)


class TermInfo(NamedTuple):
    """The process start time, election time and epoch of the current leader term."""

    started_wall_s: float
    elected_wall_s: float
    epoch: int


class OperatorService:
    """The operator API of one leader term.

    Most calls read or update the core in a single step. Long lists are built in time slices (see
    `snapshots`), and usage and log requests are forwarded to agents.
    """

    def __init__(
        self,
        shell: Shell,
        relay: LogRelay,
        usage: UsageRelay,
        flags: Mapping[str, str],
        term_info: TermInfo,
        history: HistoryReader | None = None,
    ) -> None:
        self._shell = shell
        self._relay = relay
        self._usage = usage
        self.history = history or HistoryReader()
        self.flags = flags
        self.term_info = term_info
        self._changes = DurableChanges(shell)
        self.maintenance = MaintenanceCalls(shell, self._changes)
        self.roles = RoleCalls(shell, self._changes)
        self.plans = PlanCalls(shell, self._changes)
        self.security_policy = SecurityPolicyCalls(shell, self._changes)
        self.verbosity = Verbosity()
        self.events = EventPublisher(lambda: self.cluster)
        self.snapshots = Snapshots(lambda: self.cluster)

    @property
    def cluster(self) -> Cluster:
        """The cluster state of this term."""
        return self._shell.core.cluster

    def now(self) -> Now:
        """Return the time as the core sees it."""
        return self._shell.now()

    async def wait_for_lease(self) -> bool:
        """Wait until the leader lease is valid. Return False if leadership has ended."""
        return await self._shell.lease.wait()

    async def answer(
        self,
        call: op.Call,
        caller: Caller = UNRESTRICTED,
        precondition: Callable[[], None] | None = None,
    ) -> op.Response:
        """Execute a call from any transport and return its response.

        `precondition` can reject a change, and runs in the same step of the event loop.
        Raises MesosPyError, without changing state, if the call is rejected.
        """
        try:
            spec = spec_of(call)
            if spec.handler is None:
                raise _unsupported(call)
            spec.requires(caller, call)
            if spec.mutates:
                await self._changes.confirm_lease()
                if precondition is not None:
                    precondition()
            response = spec.handler(self, call, caller)
            if spec.mutates or spec.audited:
                return await _audited(response, call, caller)
            return response if isinstance(response, op.Response) else await response
        finally:
            self._shell.rearm()

    async def Execute(
        self, request: op.Call, context: Context, caller: Caller = UNRESTRICTED
    ) -> op.Response:
        try:
            return await self.answer(request, caller)
        except MesosPyError as error:
            await rpc.abort(context, error)
        except Exception as error:
            log.exception("operator call failed", call=request.type)
            await rpc.abort(context, error)

    async def ReadLog(
        self, request: agent_pb2.ReadLogRequest, context: Context, caller: Caller = UNRESTRICTED
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        try:
            async for chunk in self.read_log(request, caller):
                yield chunk
        except MesosPyError as error:
            await rpc.abort(context, error)

    async def ReadOutput(
        self, request: agent_pb2.OutputRequest, context: Context, caller: Caller = UNRESTRICTED
    ) -> agent_pb2.OutputResponse:
        try:
            task_ids = (cursor.task_id for cursor in request.cursors)
            request.only_users[:] = readable_users(
                self.cluster, caller, request.framework_id.value, task_ids
            )
            return await self._relay.read_output(self.cluster, request)
        except MesosPyError as error:
            await rpc.abort(context, error)

    async def write_input(self, request: InputRequest, caller: Caller) -> InputResponse:
        """Relay data to a task's stdin. Raises MesosPyError."""
        return await self._relay.write_input(self.cluster, request, caller)

    async def read_log(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        """Stream a file of a task's sandbox. Raises MesosPyError."""
        sandbox = await self._authorize_sandbox(request, caller)
        async for chunk in self._relay.read(self.cluster, sandbox, request):
            yield chunk

    async def list_files(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> agent_pb2.FileList:
        """List a directory of a task's sandbox. Raises MesosPyError."""
        sandbox = await self._authorize_sandbox(request, caller)
        return await self._relay.list_files(self.cluster, sandbox, request)

    async def task_details(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> tuple[pb.Task, history_pb2.TaskDetails]:
        """Return a task whose sandbox the caller may read, with its command and usage."""
        sandbox = await self._authorize_sandbox(request, caller)
        return sandbox.task, await self._relay.details(self.cluster, sandbox)

    async def _authorize_sandbox(
        self, request: agent_pb2.ReadLogRequest, caller: Caller
    ) -> Sandbox:
        """Find the request's task, and restrict the request to what the caller may read."""
        try:
            sandbox = self._recent_sandbox(request, caller)
        except NotFound:
            if (stored := await self._stored_sandbox(request, caller)) is None:
                raise
            if request.follow and not request.launched_time and self.cluster.expected:
                # The client may be following a later launch, on an agent that is not back yet.
                raise Unavailable(
                    "agents are still re-registering; retry, or do not follow"
                ) from None
            sandbox = stored
        else:
            agent = self.cluster.agents.get(sandbox.agent_id)
            if agent is None or agent.unreachable is not None:
                # Its work directory may have returned under a new agent ID.
                request.launched_time = sandbox.task.launched_time
                sandbox = await self._stored_sandbox(request, caller) or sandbox
        user, reads_all = sandbox.task.user, caller.may_all(Action.ACCESS_SANDBOXES)
        request.only_users[:] = [] if reads_all else [user]
        caller.hold(Action.ACCESS_SANDBOXES, ... if reads_all else user)
        return sandbox

    def _recent_sandbox(self, request: agent_pb2.ReadLogRequest, caller: Caller) -> Sandbox:
        with self._named_task(request.framework_id.value, request.task_id.value, caller) as task:
            if request.launched_time not in (0, task.launched_wall_s):
                raise NotFound("task", task.task_id)
            message = task_message(task)
            message.user = self._framework(task.framework_id).user_of(task)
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
        if (found := await self.history.find(query, caller)) is None:
            return None
        sandbox = Sandbox(*found)
        caller.require(Action.ACCESS_SANDBOXES, sandbox.task.user)
        return sandbox

    # --- Queries ---------------------------------------------------------------------------------

    def get_health(self, _: op.Call, caller: Caller) -> op.Response:
        return health_response()

    def get_flags(self, _: op.Call, caller: Caller) -> op.Response:
        return flags_response(self.flags)

    def get_version(self, _: op.Call, caller: Caller) -> op.Response:
        return version_response()

    def get_metrics(self, _: op.Call, caller: Caller) -> op.Response:
        stats = gauges(self.cluster, self._shell.failures)
        stats.update(self.cluster.counters)
        metrics = [pb.Metric(name=f"master/{n}", value=v) for n, v in sorted(stats.items())]
        return op.Response(
            type=op.Response.GET_METRICS, get_metrics=op.Response.GetMetrics(metrics=metrics)
        )

    def get_master(self, _: op.Call, caller: Caller) -> op.Response:
        response = op.Response.GetMaster(
            master_info=self.cluster.info,
            start_time=self.term_info.started_wall_s,
            elected_time=self.term_info.elected_wall_s,
            epoch=self.term_info.epoch,
            leading=True,
        )
        return op.Response(type=op.Response.GET_MASTER, get_master=response)

    def get_logging_level(self, _: op.Call, caller: Caller) -> op.Response:
        found = op.Response.GetLoggingLevel(level=self.verbosity.level)
        return op.Response(type=op.Response.GET_LOGGING_LEVEL, get_logging_level=found)

    def set_logging_level(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.set_logging_level
        self.verbosity.set(request.level, request.duration.nanoseconds / 1e9)
        return op.Response(type=op.Response.DONE)

    def get_tasks(self, call: op.Call, caller: Caller) -> PendingResponse:
        wanted = call.get_tasks
        return self.snapshots.tasks(
            wanted.framework_id.value, wanted.task_id.value, Visibility(caller)
        )

    async def get_task_history(self, call: op.Call, caller: Caller) -> op.Response:
        found = await self.history.tasks(call.get_task_history, caller)
        return op.Response(type=op.Response.GET_TASK_HISTORY, get_task_history=found)

    async def get_usage_report(self, call: op.Call, caller: Caller) -> op.Response:
        report = await self.history.usage(call.get_usage_report, caller)
        return op.Response(type=op.Response.GET_USAGE_REPORT, get_usage_report=report)

    def get_operations(self, _: op.Call, caller: Caller) -> op.Response:
        c, view = self.cluster, Visibility(caller)
        found = op.Response.GetOperations(
            operations=with_statuses(
                each.message
                for agent in c.agents.values()
                for each in agent.operations.values()
                if all(map(view.resource, resources_of(each.message.info)))
                and (not (owner := each.message.framework_id.value) or view.framework_id(c, owner))
            )
        )
        return op.Response(type=op.Response.GET_OPERATIONS, get_operations=found)

    def get_maintenance_schedule(self, call: op.Call, caller: Caller) -> op.Response:
        response = self.maintenance.get_schedule(call)
        if not caller.may(Action.GET_MAINTENANCE_SCHEDULES):
            response.get_maintenance_schedule.schedule.Clear()
        return response

    def get_maintenance_status(self, call: op.Call, caller: Caller) -> op.Response:
        response = self.maintenance.get_status(call)
        if not caller.may(Action.GET_MAINTENANCE_STATUSES):
            response.get_maintenance_status.status.Clear()
        view = Visibility(caller)
        for machine in response.get_maintenance_status.status.draining_machines:
            for index, status in reversed(list(enumerate(machine.statuses))):
                if not view.framework_id(self.cluster, status.framework_id.value):
                    del machine.statuses[index]
        return response

    async def get_usage(self, call: op.Call, caller: Caller) -> op.Response:
        response = await self._usage.usage(self.cluster, call.get_usage, caller)
        return op.Response(type=op.Response.GET_USAGE, get_usage=response)

    async def explain(self, call: op.Call, caller: Caller) -> op.Response:
        c, now, view = self.cluster, self._shell.now(), Visibility(caller)
        response = op.Response.Explain()
        framework_id, task_id = call.explain.framework_id.value, call.explain.task_id.value
        if framework_id and not view.framework_id(c, framework_id):
            raise NotFound("framework", framework_id)
        if task_id:
            framework, task = self._find_waiting(framework_id, task_id, caller)
            if not (view.framework(framework.info) if task is None else view.task(framework, task)):
                raise NotFound("task", task_id)
            entry = explain_framework(c, framework, now)
            if task is not None:
                entry.findings[:] = explain.task_findings(c, framework, task)
            response.frameworks.append(entry)
        elif call.explain.role:
            caller.require(Action.VIEW_ROLES, call.explain.role)
            response.roles.append(explain_role(c, call.explain.role, now, caller))
        elif framework_id:
            response.frameworks.append(explain_framework(c, self._framework(framework_id), now))
        else:
            # Each answer simulates an allocation cycle, so let other work run in between.
            one = partial(explain_framework, c, now=now)
            response.frameworks.extend(
                await sliced(one, view.frameworks(c.frameworks.values()), SLICE_S)
            )
        hide_others(response, c, view)
        log.debug("explained", frameworks=len(response.frameworks), at=now.wall_s)
        return op.Response(type=op.Response.EXPLAIN, explain=response)

    # --- Lookups ---------------------------------------------------------------------------------

    def _candidates(self, framework_id: str, caller: Caller) -> list[Framework]:
        """Return the named framework, or all that the caller may see."""
        if framework_id:
            return [self._framework(framework_id)]
        c = self.cluster
        return Visibility(caller).frameworks(
            [*c.frameworks.values(), *c.completed_frameworks.values()]
        )

    def _framework(self, framework_id: str) -> Framework:
        c = self.cluster
        framework = c.frameworks.get(framework_id) or c.completed_frameworks.get(framework_id)
        if framework is None:
            raise NotFound("framework", framework_id)
        return framework

    def find_task(self, framework_id: str, task_id: str, caller: Caller = UNRESTRICTED) -> Task:
        """Find a task by ID, preferring active tasks and then the most recent.

        Raises NotFound, or Conflict if the ID matches tasks of several frameworks.
        """
        if not task_id:
            raise InvalidValue("task_id", task_id, "must not be empty")
        owners = self._candidates(framework_id, caller)
        found: list[Task] = []
        for framework in owners:
            task = framework.find(task_id)
            ended = (t for t in reversed(framework.completed_tasks) if t.task_id == task_id)
            task = task or next(ended, None)
            if task is not None:
                found.append(task)
        if not found:
            raise NotFound("task", task_id)
        live = [task for task in found if not is_terminal(task.state)]
        chosen = live or found
        if len(chosen) > 1:
            names = ", ".join(sorted(task.framework_id for task in chosen))
            raise Conflict(
                f"task {task_id!r} exists in several frameworks; specify one of: {names}"
            )
        return chosen[0]

    @contextlib.contextmanager
    def _named_task(self, framework_id: str, task_id: str, caller: Caller) -> Iterator[Task]:
        """Find a task. If the caller may not view it, errors say that it does not exist."""
        if not task_id:
            raise InvalidValue("task_id", task_id, "must not be empty")
        view = Visibility(caller)
        is_visible = not framework_id or view.framework_id(self.cluster, framework_id)
        with concealed(is_visible, NotFound("framework", framework_id)):
            task = self.find_task(framework_id, task_id, caller)
            is_visible = view.task(self._framework(task.framework_id), task)
            with concealed(is_visible, NotFound("task", task_id)):
                yield task

    def _find_waiting(
        self, framework_id: str, task_id: str, caller: Caller
    ) -> tuple[Framework, Task | None]:
        """Find a launched task or, failing that, a framework with a need of that name."""
        try:
            task = self.find_task(framework_id, task_id, caller)
        except NotFound:
            owners = self._candidates(framework_id, caller)
            for framework in owners:
                if any(need.name == task_id for need in framework.requests):
                    return framework, None
            raise
        return self._framework(task.framework_id), task

    # --- Mutations -------------------------------------------------------------------------------

    def teardown(self, call: op.Call, caller: Caller) -> op.Response:
        framework_id = call.teardown.framework_id.value
        is_visible = Visibility(caller).framework_id(self.cluster, framework_id)
        with concealed(is_visible, NotFound("framework", framework_id)):
            self._shell.core.teardown(framework_id, self._shell.now(), caller)
        return op.Response(type=op.Response.DONE)

    def kill_task(self, call: op.Call, caller: Caller) -> op.Response:
        wanted = call.kill_task
        with self._named_task(wanted.framework_id.value, wanted.task_id.value, caller) as task:
            owner = self._framework(task.framework_id).info.principal
            caller.require(Action.TEARDOWN_FRAMEWORKS, owner)
        if is_terminal(task.state):
            state = short_name(task.state)
            raise Conflict(f"task {task.task_id!r} has already ended: {state}", state=state)
        policy = wanted.kill_policy if wanted.HasField("kill_policy") else None
        if policy is not None and policy.grace_period.nanoseconds < 0:
            given = policy.grace_period.nanoseconds
            raise InvalidValue("kill_policy.grace_period", given, "must not be negative")
        self._shell.core.kill_task(task, policy)
        return op.Response(type=op.Response.DONE)

    def reserve_resources(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.reserve_resources
        operation = pb.Offer.Operation(type=pb.Offer.Operation.RESERVE)
        operation.reserve.resources.extend(request.resources)
        operation.reserve.source.extend(request.source)
        return self._operate(request.agent_id.value, operation, caller)

    def unreserve_resources(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.unreserve_resources
        operation = pb.Offer.Operation(type=pb.Offer.Operation.UNRESERVE)
        operation.unreserve.resources.extend(request.resources)
        return self._operate(request.agent_id.value, operation, caller)

    def create_volumes(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.create_volumes
        operation = pb.Offer.Operation(type=pb.Offer.Operation.CREATE)
        operation.create.volumes.extend(request.volumes)
        return self._operate(request.agent_id.value, operation, caller)

    def destroy_volumes(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.destroy_volumes
        operation = pb.Offer.Operation(type=pb.Offer.Operation.DESTROY)
        operation.destroy.volumes.extend(request.volumes)
        return self._operate(request.agent_id.value, operation, caller)

    def grow_volume(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.grow_volume
        operation = pb.Offer.Operation(type=pb.Offer.Operation.GROW_VOLUME)
        operation.grow_volume.volume.CopyFrom(request.volume)
        operation.grow_volume.addition.CopyFrom(request.addition)
        return self._operate(request.agent_id.value, operation, caller)

    def shrink_volume(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.shrink_volume
        operation = pb.Offer.Operation(type=pb.Offer.Operation.SHRINK_VOLUME)
        operation.shrink_volume.volume.CopyFrom(request.volume)
        operation.shrink_volume.subtract.CopyFrom(request.subtract)
        return self._operate(request.agent_id.value, operation, caller)

    def _operate(self, agent_id: str, operation: pb.Offer.Operation, caller: Caller) -> op.Response:
        try:
            self._shell.core.operate(agent_id, operation, self._shell.now(), caller)
        except (InvalidValue, Forbidden, Conflict):
            # The error would tell whether a volume of a hidden role exists, and who created it.
            if operation.type in _ON_VOLUMES:
                for resource in resources_of(operation):
                    for role in roles_of(resource):
                        caller.require(Action.VIEW_ROLES, role)
            raise
        return op.Response(type=op.Response.DONE)

    def end(self) -> None:
        """Fail pending calls and close event streams at the end of the term. Idempotent."""
        self._changes.end()
        self.security_policy.end()
        self.verbosity.end()
        self.events.end()


async def _audited(
    response: op.Response | PendingResponse, call: op.Call, caller: Caller
) -> op.Response:
    """Wait for a change and record it."""
    try:
        result = response if isinstance(response, op.Response) else await response
    except asyncio.CancelledError:
        # The client has left, but the registry write goes on.
        _audit(caller, call)
        raise
    _audit(caller, call)
    return result


def health_response() -> op.Response:
    """Build the GET_HEALTH response."""
    health = op.Response.GetHealth(healthy=True)
    return op.Response(type=op.Response.GET_HEALTH, get_health=health)


def flags_response(flags: Mapping[str, str]) -> op.Response:
    """Build the GET_FLAGS response."""
    found = [pb.Flag(name=name, value=value) for name, value in flags.items()]
    return op.Response(type=op.Response.GET_FLAGS, get_flags=op.Response.GetFlags(flags=found))


def version_response() -> op.Response:
    """Build the GET_VERSION response."""
    info = pb.VersionInfo(
        version=VERSION,
        protocol_version=rpc.PROTOCOL_VERSION,
        oldest_protocol_version=rpc.OLDEST_PROTOCOL_VERSION,
    )
    return op.Response(
        type=op.Response.GET_VERSION, get_version=op.Response.GetVersion(version_info=info)
    )


Handler: TypeAlias = Callable[
    [OperatorService, op.Call, Caller], op.Response | Coroutine[Any, Any, op.Response]
]


@dataclass(frozen=True)
class CallSpec:
    """Everything that the master's transports need to know about one operator call.

    Attributes:
        handler: Executes the call. None if gRPC does not offer it.
        requires: The permission check, which runs before the handler.
        mutates: Whether it changes the cluster. Such a call needs the leader lease and is audited.
        audited: Whether to audit it although it does not change the cluster.
        audit_as: Describes the request in the audit record.
        payload_optional: Whether an HTTP request may omit the field that is named after the call.
        served_by_http: Whether the HTTP API answers it without `handler`.
        large: Whether HTTP clients that may see the same share one response.
        asynchronous: Whether agents apply it later, so that HTTP answers 202.
        errors_as_400: Whether HTTP reports NotFound and Conflict as 400, as Mesos does.
        in_console: Whether the web console may make it.
    """

    handler: Handler | None
    _: KW_ONLY
    requires: permissions.Rule
    mutates: bool
    audited: bool = False
    audit_as: Callable[[op.Call], object] = permissions.arguments
    payload_optional: bool = False
    served_by_http: bool = False
    large: bool = False
    asynchronous: bool = False
    errors_as_400: bool = False
    in_console: bool = False


CALLS: Final[Mapping[int, CallSpec]] = {
    op.Call.GET_HEALTH: CallSpec(
        OperatorService.get_health, requires=permissions.anyone, mutates=False
    ),
    op.Call.GET_FLAGS: CallSpec(
        OperatorService.get_flags, requires=permissions.always(Action.VIEW_FLAGS), mutates=False
    ),
    op.Call.GET_VERSION: CallSpec(
        OperatorService.get_version, requires=permissions.anyone, mutates=False
    ),
    op.Call.GET_METRICS: CallSpec(
        OperatorService.get_metrics,
        requires=permissions.always(Action.GET_ENDPOINTS, METRICS),
        mutates=False,
        served_by_http=True,
    ),
    op.Call.GET_LOGGING_LEVEL: CallSpec(
        OperatorService.get_logging_level, requires=permissions.anyone, mutates=False
    ),
    op.Call.SET_LOGGING_LEVEL: CallSpec(
        OperatorService.set_logging_level,
        requires=permissions.always(Action.SET_LOG_LEVEL),
        mutates=False,
        audited=True,
    ),
    op.Call.GET_STATE: CallSpec(
        lambda service, _, caller: service.snapshots.state(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_AGENTS: CallSpec(
        lambda service, _, caller: service.snapshots.agents(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_FRAMEWORKS: CallSpec(
        lambda service, _, caller: service.snapshots.frameworks(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_EXECUTORS: CallSpec(
        lambda service, _, caller: service.snapshots.executors(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_OPERATIONS: CallSpec(
        OperatorService.get_operations, requires=permissions.filtered, mutates=False
    ),
    op.Call.GET_TASKS: CallSpec(
        OperatorService.get_tasks,
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
        large=True,
    ),
    op.Call.GET_TASK_HISTORY: CallSpec(
        OperatorService.get_task_history,
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
    ),
    op.Call.GET_USAGE_REPORT: CallSpec(
        OperatorService.get_usage_report,
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
    ),
    op.Call.GET_ROLES: CallSpec(
        lambda service, _, caller: service.roles.get_roles(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.GET_WEIGHTS: CallSpec(
        lambda service, _, caller: service.roles.get_weights(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.UPDATE_WEIGHTS: CallSpec(
        lambda service, call, _: service.roles.update_weights(call),
        requires=permissions.per_role(
            Action.UPDATE_WEIGHTS,
            lambda call: [each.role for each in call.update_weights.weight_infos],
        ),
        mutates=True,
    ),
    op.Call.GET_QUOTA: CallSpec(
        lambda service, _, caller: service.roles.get_quota(caller),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.UPDATE_QUOTA: CallSpec(
        lambda service, call, _: service.roles.update_quota(call),
        requires=permissions.per_role(
            Action.UPDATE_QUOTAS,
            lambda call: [each.role for each in call.update_quota.quota_configs],
        ),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.SET_QUOTA: CallSpec(
        lambda service, call, _: service.roles.set_quota(call),
        requires=permissions.per_role(
            Action.UPDATE_QUOTAS, lambda call: [call.set_quota.quota_request.role]
        ),
        mutates=True,
    ),
    op.Call.REMOVE_QUOTA: CallSpec(
        lambda service, call, _: service.roles.remove_quota(call),
        requires=permissions.per_role(Action.UPDATE_QUOTAS, lambda call: [call.remove_quota.role]),
        mutates=True,
    ),
    op.Call.UPDATE_ROLES: CallSpec(
        lambda service, call, _: service.roles.update_roles(call),
        requires=permissions.role_changes,
        mutates=True,
        in_console=True,
    ),
    op.Call.GET_PLAN: CallSpec(
        lambda service, call, _: service.plans.get(call),
        requires=permissions.for_all_roles(Action.VIEW_ROLES, Action.GET_QUOTAS),
        mutates=False,
        payload_optional=True,
        in_console=True,
    ),
    op.Call.GET_PLAN_STATUS: CallSpec(
        lambda service, _, caller: service.plans.get_status(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.CHECK_PLAN: CallSpec(
        lambda service, call, caller: service.plans.check(call, Visibility(caller)),
        requires=permissions.for_all_roles(Action.VIEW_ROLES, Action.GET_QUOTAS),
        mutates=False,
        in_console=True,
    ),
    op.Call.APPLY_PLAN: CallSpec(
        lambda service, call, caller: service.plans.apply(call, caller),
        requires=permissions.for_all_roles(Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS),
        mutates=True,
        audit_as=permissions.plan_digest,
        in_console=True,
    ),
    op.Call.GET_SECURITY_POLICY: CallSpec(
        lambda service, _, caller: service.security_policy.get(caller),
        requires=permissions.checked_by_handler,
        mutates=False,
    ),
    op.Call.APPLY_SECURITY_POLICY: CallSpec(
        lambda service, call, caller: service.security_policy.apply(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        audit_as=permissions.policy_digest,
    ),
    op.Call.GET_MASTER: CallSpec(
        OperatorService.get_master, requires=permissions.anyone, mutates=False
    ),
    op.Call.TEARDOWN: CallSpec(
        OperatorService.teardown,
        requires=permissions.checked_by_handler,
        mutates=True,
        errors_as_400=True,
        in_console=True,
    ),
    op.Call.KILL_TASK: CallSpec(
        OperatorService.kill_task,
        requires=permissions.checked_by_handler,
        mutates=True,
        in_console=True,
    ),
    op.Call.RESERVE_RESOURCES: CallSpec(
        OperatorService.reserve_resources,
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.UNRESERVE_RESOURCES: CallSpec(
        OperatorService.unreserve_resources,
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.CREATE_VOLUMES: CallSpec(
        OperatorService.create_volumes,
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.DESTROY_VOLUMES: CallSpec(
        OperatorService.destroy_volumes,
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.GROW_VOLUME: CallSpec(
        OperatorService.grow_volume,
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.SHRINK_VOLUME: CallSpec(
        OperatorService.shrink_volume,
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.EXPLAIN: CallSpec(
        OperatorService.explain, requires=permissions.filtered, mutates=False, payload_optional=True
    ),
    op.Call.GET_USAGE: CallSpec(
        OperatorService.get_usage,
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
    ),
    op.Call.DRAIN_AGENT: CallSpec(
        lambda service, call, _: service.maintenance.drain(call),
        requires=permissions.draining,
        mutates=True,
        errors_as_400=True,
        in_console=True,
    ),
    op.Call.DEACTIVATE_AGENT: CallSpec(
        lambda service, call, _: service.maintenance.deactivate(call),
        requires=permissions.always(Action.DEACTIVATE_AGENTS),
        mutates=True,
        errors_as_400=True,
        in_console=True,
    ),
    op.Call.REACTIVATE_AGENT: CallSpec(
        lambda service, call, _: service.maintenance.reactivate(call),
        requires=permissions.always(Action.REACTIVATE_AGENTS),
        mutates=True,
        errors_as_400=True,
        in_console=True,
    ),
    op.Call.MARK_AGENT_GONE: CallSpec(
        lambda service, call, _: service.maintenance.mark_gone(call),
        requires=permissions.always(Action.MARK_AGENTS_GONE),
        mutates=True,
    ),
    op.Call.GET_MAINTENANCE_SCHEDULE: CallSpec(
        OperatorService.get_maintenance_schedule, requires=permissions.filtered, mutates=False
    ),
    op.Call.GET_MAINTENANCE_STATUS: CallSpec(
        OperatorService.get_maintenance_status, requires=permissions.filtered, mutates=False
    ),
    op.Call.UPDATE_MAINTENANCE_SCHEDULE: CallSpec(
        lambda service, call, _: service.maintenance.update_schedule(call),
        requires=permissions.always(Action.UPDATE_MAINTENANCE_SCHEDULES),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.START_MAINTENANCE: CallSpec(
        lambda service, call, _: service.maintenance.start(call),
        requires=permissions.always(Action.START_MAINTENANCES),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.STOP_MAINTENANCE: CallSpec(
        lambda service, call, _: service.maintenance.stop(call),
        requires=permissions.always(Action.STOP_MAINTENANCES),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.LIST_FILES: CallSpec(
        None,
        requires=permissions.always(Action.ACCESS_MESOS_LOGS),
        mutates=False,
        served_by_http=True,
    ),
    op.Call.READ_FILE: CallSpec(
        None,
        requires=permissions.always(Action.ACCESS_MESOS_LOGS),
        mutates=False,
        served_by_http=True,
    ),
    op.Call.SUBSCRIBE: CallSpec(
        None, requires=permissions.filtered, mutates=False, served_by_http=True
    ),
}


def spec_of(call: op.Call) -> CallSpec:
    """Return a call's entry in `CALLS`. Raises InvalidValue if it has none."""
    spec = CALLS.get(call.type)
    if spec is None:
        raise _unsupported(call)
    return spec


def authorize(caller: Caller, call: op.Call) -> None:
    """Raise Forbidden unless the caller may make the call."""
    spec_of(call).requires(caller, call)


def _unsupported(call: op.Call) -> InvalidValue:
    return InvalidValue("type", call.type, "is not supported by this master")


def _audit(caller: Caller, call: op.Call) -> None:
    if caller.policy.audit is not None:
        caller.record(op.Call.Type.Name(call.type).lower(), request=spec_of(call).audit_as(call))
