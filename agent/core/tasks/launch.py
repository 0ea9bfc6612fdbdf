"""Validation and launch of the tasks in a RUN_TASKS event."""

from __future__ import annotations

from collections.abc import Sequence

from agent.core.resources import devices, volumes
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import ContainerSpec, TaskKey
from agent.core.state.records import Executor, Exit, Framework, Reason, State, Task, role_of
from agent.core.state.volume_mounts import mounts_in
from agent.core.tasks import check_schedule, environment, executors
from agent.core.tasks.validation import unsupported_feature
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.model.executor_equality import same_executor
from mesos_py.model.images import has_image
from mesos_py.model.service_addresses import ADDRESSES
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

SHELL = "/bin/sh"


class _Refused(Exception):
    """A task launch was rejected. Without a `state`, it is reported as DROPPED or LOST."""

    def __init__(self, reason: Reason, message: str, state: State | None = None) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.state = state


class _Returned(_Refused):
    """A launch was rejected because the agent is unhealthy."""


def run_tasks(s: AgentState, event: agent_pb2.Event.RunTasks, now: Now) -> None:
    """Launch the tasks in order. An invalid task affects the others only if they form a group."""
    framework = s.framework(event.framework_info)
    keys = ((framework.framework_id, info.task_id.value) for info in event.tasks)
    new = [key for key in keys if key not in s.tasks]
    if event.group:
        _run_group(s, framework, event, now)
    for info in () if event.group else event.tasks:
        key = (framework.framework_id, info.task_id.value)
        # The event may be a duplicate, and a task must not run twice.
        if key in s.tasks or key in s.updates:
            s.drop("task is here already", framework=key[0], task=key[1])
            continue
        try:
            _run(s, framework, key, info, now)
        except _Refused as refused:
            _refuse(s, framework, [key], refused, now)
    for task in filter(None, map(s.tasks.get, new)):
        _set_launch_time(task, Now(now.monotonic_s, event.launched_time or now.wall_s))
    for executor_id in event.new_executors:
        executor_key = (framework.framework_id, executor_id.value)
        # The executor did not start if its id is unknown, or if a command task already uses the id.
        if executor_key not in s.executors or not s.executors[executor_key].custom:
            # Otherwise the master would never release the executor's resources.
            executors.exited(s, executor_key, Exit(None))


def _set_launch_time(task: Task, launched: Now) -> None:
    """Set a new task's launch time from the master's. Do the same for a new custom executor."""
    task.launched, executor = launched, task.executor
    if executor.custom and executor.launched is None and executor.pid is None:
        executor.launched, executor.role = launched, task.role


def _run(s: AgentState, framework: Framework, key: TaskKey, info: pb.TaskInfo, now: Now) -> None:
    _require_accepting(s)
    try:
        check_id("framework_id", key[0])
        check_id("task_id", key[1])
        if info.HasField("command") == info.HasField("executor"):
            raise InvalidValue("task", key[1], "must have either a command or an executor")
        if info.HasField("executor"):
            _run_in_executor(s, framework, key, info, now)
        else:
            _run_command(s, framework, key, info, now)
    except MesosPyError as error:
        raise _Refused(pb.TaskStatus.REASON_TASK_INVALID, error.message, pb.TASK_ERROR) from None


def _require_accepting(s: AgentState) -> None:
    if s.stop is not None:
        raise _Refused(pb.TaskStatus.REASON_AGENT_REMOVED, "the agent is shutting down")
    if s.drain is not None:
        raise _Refused(pb.TaskStatus.REASON_AGENT_DRAINING, "the agent is being drained")
    if s.unhealthy:
        text = f"the agent is unhealthy: {s.unhealthy}"
        raise _Returned(pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED, text)


def _require_volumes(s: AgentState, info: pb.TaskInfo) -> None:
    """Reject a task whose volumes are unavailable, as after an operation that failed here."""
    if not volumes.may_use_volumes(info):
        return
    unknown = volumes.unavailable_reason(s, [info, info.executor])
    if unknown is not None:
        raise _Refused(pb.TaskStatus.REASON_RESOURCES_UNKNOWN, unknown)
    volumes.require_attachable(info)


def _refuse_unsupported(s: AgentState, info: pb.TaskInfo) -> None:
    if info.limits:
        # Mesos uses the same reason in this case.
        raise _Refused(
            pb.TaskStatus.REASON_GC_ERROR, "resource limits need isolators that enforce them"
        )
    problem = unsupported_feature(info, s.settings.provided)
    if problem is not None:
        raise _Refused(pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED, problem, pb.TASK_FAILED)


# ---- Commands -----------------------------------------------------------------------


def _run_command(
    s: AgentState, framework: Framework, key: TaskKey, info: pb.TaskInfo, now: Now
) -> None:
    if key in s.executors:
        raise _Refused(
            pb.TaskStatus.REASON_TASK_INVALID, f"an executor with the id {key[1]!r} is running"
        )
    _require_volumes(s, info)
    _refuse_unsupported(s, info)
    variables = environment.command_variables(info.command)
    check_schedule.require_checks(info)
    devices.require_valid(s, [info], None)
    if info.HasField("templates"):
        info.templates.uses_addresses = f'"{ADDRESSES}"' in info.templates.endpoints
    executor = _executor(s, framework, key[1], None)
    spec = _spec(s, executor, info.command, [info])
    spec.volumes = mounts_in(info.resources)
    spec.environment = environment.for_command(s, executor, info)
    spec.command_environment = environment.with_venv(variables, spec.environment, info)
    spec.container = info.container if info.HasField("container") else None
    task = _task(s, key, info, executor, now)
    task.checks = check_schedule.create_checks(task)
    s.report(task, pb.TASK_STARTING, now)
    devices.launch(s, executor, spec)


# ---- Custom executors ---------------------------------------------------------------


def _run_in_executor(
    s: AgentState, framework: Framework, key: TaskKey, info: pb.TaskInfo, now: Now
) -> None:
    executor_id = check_id("executor.executor_id", info.executor.executor_id.value)
    _require_volumes(s, info)
    if not info.executor.HasField("framework_id"):
        # As in Mesos, executors can rely on this field.
        info.executor.framework_id.value = key[0]
    executor = _running(s, framework, info.executor)
    resources = Resources.from_proto("resources", info.resources)
    devices.require_valid(s, [info], executor)
    if executor is None:
        _refuse_unsupported(s, info)
        executor = _start_executor(s, framework, executor_id, [info])
    task = _task(s, key, info, executor, now)
    task.resources = resources
    executor.resources = executor.resources + resources
    if executor.connected:
        executors.deliver(s, executor, [task], now)


def _running(s: AgentState, framework: Framework, info: pb.ExecutorInfo) -> Executor | None:
    """Return the running executor that can take the tasks, or None if one must be started."""
    key = (framework.framework_id, info.executor_id.value)
    executor = s.executors.get(key)
    if executor is None:
        return None
    if executor.info is None:
        raise _Refused(
            pb.TaskStatus.REASON_TASK_INVALID,
            f"the executor id {key[1]!r} is used by a running command task",
        )
    if executor.terminating:
        raise _Refused(
            pb.TaskStatus.REASON_EXECUTOR_TERMINATED, f"executor {key[1]!r} is terminating"
        )
    if not same_executor(executor.info, info):
        raise InvalidValue("executor", key[1], "differs from the executor that runs under this id")
    # Reject the launch if the framework's user has changed. The master authorized the new user, but
    # the tasks would run as the executor's old user.
    if not info.command.user and executor.framework.info.user != framework.info.user:
        reason = f"was started for a user other than {framework.info.user!r}; use a new executor"
        raise InvalidValue("executor", key[1], reason)
    return executor


def _start_executor(
    s: AgentState, framework: Framework, executor_id: str, initial_tasks: Sequence[pb.TaskInfo]
) -> Executor:
    """Launch an executor in a container sized for it and its initial tasks, `initial_tasks`."""
    first = initial_tasks[0]
    info = pb.ExecutorInfo()
    info.CopyFrom(first.executor)
    info.framework_id.value = framework.framework_id
    executor = _executor(s, framework, executor_id, info)
    if not executor.default and not info.HasField("command"):
        raise InvalidValue("executor.command", executor_id, "is required")
    variables = environment.command_variables(info.command)
    executor.resources = Resources.from_proto("executor.resources", info.resources)
    holders: list[pb.TaskInfo | pb.ExecutorInfo] = [info, *initial_tasks]
    if executor.default:
        spec = _default_spec(s, executor, holders)
    else:
        spec = _spec(s, executor, info.command, holders)
    spec.volumes = mounts_in(info.resources)
    spec.environment |= environment.for_executor(s, executor, info, first)
    spec.command_environment = variables
    spec.container = info.container if info.HasField("container") else None
    devices.launch(s, executor, spec)
    return executor


# ---- Groups -------------------------------------------------------------------------


def _run_group(
    s: AgentState, framework: Framework, event: agent_pb2.Event.RunTasks, now: Now
) -> None:
    """Launch a task group atomically. If one task is rejected, all get the same update."""
    keys = [(framework.framework_id, info.task_id.value) for info in event.tasks]
    missing = [key for key in keys if key not in s.tasks and key not in s.updates]
    for key in keys:
        if key not in missing:
            s.drop("task is here already", framework=key[0], task=key[1])
    if not missing:
        return  # duplicate event
    try:
        if len(missing) < len(keys):
            text = "another task of its group is already on this agent"
            raise _Refused(pb.TaskStatus.REASON_TASK_INVALID, text)
        _start_group(s, framework, event, now)
    except MesosPyError as error:
        invalid = pb.TaskStatus.REASON_TASK_GROUP_INVALID
        _refuse(s, framework, missing, _Refused(invalid, error.message, pb.TASK_ERROR), now)
    except _Refused as refused:
        _refuse(s, framework, missing, refused, now)


def _refuse(
    s: AgentState, framework: Framework, keys: list[TaskKey], refused: _Refused, now: Now
) -> None:
    for key in keys:
        s.report_absent_task(
            key,
            framework.partition_aware,
            now,
            refused.reason,
            refused.message,
            state=refused.state,
            returned=isinstance(refused, _Returned),
        )


def _start_group(
    s: AgentState, framework: Framework, event: agent_pb2.Event.RunTasks, now: Now
) -> None:
    """Validate the whole group before changing any state, then launch it."""
    _require_accepting(s)
    check_id("framework_id", framework.framework_id)
    infos = list(event.tasks)
    executor_info = infos[0].executor
    executor_id = check_id("executor.executor_id", executor_info.executor_id.value)
    executor_info.framework_id.value = framework.framework_id
    found: list[Resources] = []
    for info in infos:
        check_id("task_id", info.task_id.value)
        info.executor.framework_id.value = framework.framework_id
        if info.executor != executor_info:
            raise InvalidValue("executor", info.task_id.value, "differs from that of its group")
        _require_volumes(s, info)
        _refuse_unsupported(s, info)
        if executor_info.type == pb.ExecutorInfo.DEFAULT:
            check_schedule.require_checks(info)
        found.append(Resources.from_proto("resources", info.resources))
    executor = _running(s, framework, executor_info)
    devices.require_valid(s, infos, executor)
    if executor is None:
        if executor_id not in {each.value for each in event.new_executors}:
            # The executor exited while the launch was in flight, and its resources were freed.
            text = f"executor {executor_id!r} has ended"
            raise _Refused(pb.TaskStatus.REASON_EXECUTOR_TERMINATED, text)
        executor = _start_executor(s, framework, executor_id, infos)
    group = s.ids.container_id()
    tasks: list[Task] = []
    for info, resources in zip(infos, found, strict=True):
        key = (framework.framework_id, info.task_id.value)
        task = _task(s, key, info, executor, now)
        task.resources, task.group = resources, group
        if executor.default:
            task.checks = check_schedule.create_checks(task)
        executor.resources = executor.resources + resources
        tasks.append(task)
    if executor.connected:
        executors.deliver(s, executor, tasks, now)


# --- Helpers -------------------------------------------------------------------------------------


def _executor(
    s: AgentState, framework: Framework, executor_id: str, info: pb.ExecutorInfo | None
) -> Executor:
    container_id = s.ids.container_id()
    sandbox = (
        *("agents", s.agent_id),
        *("frameworks", framework.framework_id),
        *("executors", executor_id),
        *("runs", container_id),
    )
    return Executor((framework.framework_id, executor_id), container_id, framework, sandbox, info)


def _task(s: AgentState, key: TaskKey, info: pb.TaskInfo, executor: Executor, now: Now) -> Task:
    task = Task(key, info, executor, now, role=role_of(info, executor.framework))
    executor.tasks[key[1]] = task
    s.tasks[key] = task
    s.journal.task(task)
    return task


def _spec(
    s: AgentState,
    executor: Executor,
    command: pb.CommandInfo,
    holders: list[pb.TaskInfo | pb.ExecutorInfo],
) -> ContainerSpec:
    # With an image, the command may be empty, because the image can supply an entry point.
    image = has_image(holders[0].container)
    executable, argv = argv_of(command, image=image)
    return _container_spec(s, executor, command, holders, executable, argv)


def _default_spec(
    s: AgentState, executor: Executor, holders: list[pb.TaskInfo | pb.ExecutorInfo]
) -> ContainerSpec:
    """Build the default executor's spec. It runs as the agent, to switch to each task's user."""
    argv = list(s.settings.default_executor)
    if not argv:
        raise InvalidValue("executor.type", "DEFAULT", "this agent has no default executor")
    spec = _container_spec(s, executor, pb.CommandInfo(), holders, argv[0], argv)
    spec.environment = {"PYTHONPATH": s.settings.python_path}
    spec.as_agent = True
    return spec


def _container_spec(
    s: AgentState,
    executor: Executor,
    command: pb.CommandInfo,
    holders: list[pb.TaskInfo | pb.ExecutorInfo],
    executable: str,
    argv: list[str],
) -> ContainerSpec:
    return ContainerSpec(
        container_id=executor.container_id,
        framework_id=executor.key[0],
        executor_id=executor.key[1],
        agent_id=s.agent_id,
        user=command.user or executor.framework.info.user,
        executable=executable,
        argv=argv,
        environment={},
        command_environment={},
        sandbox=executor.sandbox,
        command=command,
        holders=holders,
    )


def argv_of(command: pb.CommandInfo, *, image: bool = False) -> tuple[str, list[str]]:
    """Return the executable ("" for an image's default) and argv. Raises InvalidValue."""
    if command.shell or not command.HasField("shell"):
        if not command.HasField("value"):
            raise InvalidValue("command.value", "", "is required for a shell command")
        executable, argv = SHELL, ["sh", "-c", command.value]
    elif command.value or image:
        executable, argv = command.value, list(command.arguments) or [command.value]
    else:
        raise InvalidValue("command.value", "", "must name the executable")
    if any("\0" in text for text in (executable, *argv)):
        raise InvalidValue("command", command.value, "has a null character")
    return executable, argv
