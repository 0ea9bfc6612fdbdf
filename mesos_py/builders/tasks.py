"""Builders for tasks, executors, health checks and status updates.

Each returns a protobuf message. Set fields that a builder does not cover on the result.
"""

from __future__ import annotations

import string
from collections.abc import Iterable, Mapping, Sequence

from mesos_py.base.ids import check_id
from mesos_py.builders.containers import fit
from mesos_py.builders.secrets import add_secret_files, secret_variable
from mesos_py.errors import InvalidValue
from mesos_py.model.task_states import TaskState
from mesos_py.model.task_units import LABELS, UnitLabels, check_priority, check_unit_labels
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1.types_pb2 import (
    AgentID,
    CheckInfo,
    CommandInfo,
    ContainerInfo,
    Environment,
    ExecutorID,
    ExecutorInfo,
    HealthCheck,
    KillPolicy,
    Label,
    NetworkInfo,
    Offer,
    TaskID,
    TaskInfo,
    TaskStatus,
)

# The offer or agent on which a task runs.
type Place = Offer | AgentID | str
# A shell command for `sh -c`, or a complete argv.
type Command = str | Sequence[str]
# A file to fetch into the sandbox; see `uri`.
type Uri = CommandInfo.URI | str


def command_task(
    name: str,
    task_id: str,
    offer: Place | None,
    command: Command,
    *,
    cpus: float | None = None,
    mem: float | None = None,
    resources: Resources | None = None,
    env: Mapping[str, str] | None = None,
    user: str | None = None,
    kill_grace_s: float | None = None,
    labels: Mapping[str, str] | None = None,
    uris: Iterable[Uri] = (),
    container: ContainerInfo | None = None,
    health: HealthCheck | None = None,
    check: CheckInfo | None = None,
    secret_env: Mapping[str, str] | None = None,
    secret_files: Mapping[str, bytes | str] | None = None,
    max_completion_s: float | None = None,
    revocation_cost: float | None = None,
    unit: UnitLabels | None = None,
    stop: KillPolicy.Stop | None = None,
) -> TaskInfo:
    """Build a task that runs a command.

    Args:
        name: Display name.
        task_id: Id that is unique within the framework.
        offer: Offer to launch on, or the id of its agent. None leaves it to a `Transaction`.
        command: Shell command, or an argv list to execute without a shell.
        cpus: Number of CPUs.
        mem: Memory in MB.
        resources: Further resources, such as ports or disk, added to `cpus` and `mem`.
        env: Environment variables to add to those that the agent sets.
        user: Unix user to run as. Defaults to the framework's user.
        kill_grace_s: Seconds between SIGTERM and SIGKILL. Defaults to the agent's setting.
        labels: Key-value labels for the task.
        uris: Files to fetch into the sandbox first. Strings are passed to `uri`.
        container: Container from `docker_container`, `image_container` or `plain_container`.
        health: Health check from `health_command`, `health_http` or `health_tcp`.
        check: General check whose results the agent reports.
        secret_env: Like `env`, but the values are left out of listings and logs.
        secret_files: File contents by path in the sandbox, readable only by the task's user.
        max_completion_s: Time limit (`max_completion_time`), after which the task is killed and
            ends as TASK_FAILED; see `is_overdue`.
        revocation_cost: Seconds of work that a kill would lose. Defaults to the run time. Pass 0
            for a preemptible task, which may be stopped for a fair share.
        unit: The task's priority, gang, service, and the name of the `Need` that it fulfills.
        stop: The result of `ordered_stop`. Without it, the task's whole process group gets SIGTERM.

    Raises:
        InvalidValue: An id or quantity is invalid, or the command or resources are empty.
    """
    task = _task(name, task_id, offer, cpus, mem, resources)
    task.command.CopyFrom(
        command_info(command, env=env, user=user, uris=uris, secret_env=secret_env)
    )
    if container is not None:
        task.container.CopyFrom(container)
        fit(task.command, container)
    add_secret_files(task, secret_files or {})
    if kill_grace_s is not None:
        task.kill_policy.grace_period.nanoseconds = _nanoseconds("kill_grace_s", kill_grace_s)
    if stop is not None:
        task.kill_policy.stop.CopyFrom(stop)
    task.labels.labels.extend(_labels(labels))
    if health is not None:
        task.health_check.CopyFrom(health)
    if check is not None:
        task.check.CopyFrom(check)
    if max_completion_s is not None:
        task.max_completion_time.nanoseconds = _nanoseconds("max_completion_s", max_completion_s)
    _add_scheduling_facts(task, revocation_cost, unit)
    return task


def executor_task(
    name: str,
    task_id: str,
    offer: Place,
    executor: ExecutorInfo,
    *,
    data: bytes = b"",
    cpus: float | None = None,
    mem: float | None = None,
    resources: Resources | None = None,
    labels: Mapping[str, str] | None = None,
    revocation_cost: float | None = None,
    unit: UnitLabels | None = None,
) -> TaskInfo:
    """Build a task that runs in a custom executor.

    Tasks with an equal `executor` on the same agent share one executor process, which receives
    `data` as `TaskInfo.data`. The other arguments are as for `command_task`.
    """
    task = _task(name, task_id, offer, cpus, mem, resources)
    task.executor.CopyFrom(executor)
    if data:
        task.data = data
    task.labels.labels.extend(_labels(labels))
    _add_scheduling_facts(task, revocation_cost, unit)
    return task


def custom_executor(
    executor_id: str,
    command: Command,
    *,
    name: str = "",
    cpus: float | None = 0.1,
    mem: float | None = 32,
    resources: Resources | None = None,
    env: Mapping[str, str] | None = None,
    user: str | None = None,
    data: bytes = b"",
    shutdown_grace_s: float | None = None,
    uris: Iterable[Uri] = (),
    container: ContainerInfo | None = None,
    secret_env: Mapping[str, str] | None = None,
    secret_files: Mapping[str, bytes | str] | None = None,
) -> ExecutorInfo:
    """Build the description of a custom executor for `executor_task`.

    Args:
        executor_id: Id of the executor within the framework.
        command: Shell command or argv list that starts the executor.
        name: Display name. Defaults to `executor_id`.
        cpus: CPUs for the executor itself, in addition to those of its tasks.
        mem: Memory in MB for the executor itself.
        resources: Further resources, added to `cpus` and `mem`.
        env: Environment variables to add to those that the agent sets.
        user: Unix user to run as. Defaults to the framework's user.
        data: Payload that the executor receives as `ExecutorInfo.data`.
        shutdown_grace_s: Seconds that the executor may take to shut down before it is killed.
        uris: Files to fetch into the sandbox first.
        container: Container from `docker_container`, `image_container` or `plain_container`.
        secret_env: Like `env`, but the values are left out of listings and logs.
        secret_files: File contents by path in the sandbox, readable only by the executor's user.

    Raises:
        InvalidValue: The id or a quantity is invalid, or the command or resources are empty.
    """
    executor = ExecutorInfo(
        executor_id=ExecutorID(value=check_id("executor_id", executor_id)),
        type=ExecutorInfo.CUSTOM,
        name=name or executor_id,
        command=command_info(command, env=env, user=user, uris=uris, secret_env=secret_env),
        resources=_total_resources(cpus, mem, resources).to_proto(),
    )
    if container is not None:
        executor.container.CopyFrom(container)
        fit(executor.command, container)
    add_secret_files(executor, secret_files or {})
    if data:
        executor.data = data
    if shutdown_grace_s is not None:
        grace = _nanoseconds("shutdown_grace_s", shutdown_grace_s)
        executor.shutdown_grace_period.nanoseconds = grace
    return executor


def default_executor(
    executor_id: str,
    *,
    cpus: float | None = 0.1,
    mem: float | None = 64,
    disk: float | None = 32,
    shutdown_grace_s: float | None = None,
) -> ExecutorInfo:
    """Build the description of the agent's built-in executor for `launch_group`.

    Each task runs its command in `tasks/ID` under a shared sandbox. The tasks also share cgroups
    and the network.

    Args:
        executor_id: Id of the executor within the framework.
        cpus: CPUs for the executor itself, in addition to those of its tasks. Must be positive.
        mem: Memory in MB for the executor itself. Must be positive.
        disk: Disk in MB for the executor itself. Must be positive.
        shutdown_grace_s: Seconds that the executor may take to shut down before it is killed.
    """
    disk_resources = None if disk is None else Resources.of(disk=disk)
    executor = ExecutorInfo(
        executor_id=ExecutorID(value=check_id("executor_id", executor_id)),
        type=ExecutorInfo.DEFAULT,
        resources=_total_resources(cpus, mem, disk_resources).to_proto(),
    )
    if shutdown_grace_s is not None:
        grace = _nanoseconds("shutdown_grace_s", shutdown_grace_s)
        executor.shutdown_grace_period.nanoseconds = grace
    return executor


def command_info(
    command: Command,
    *,
    env: Mapping[str, str] | None = None,
    user: str | None = None,
    uris: Iterable[Uri] = (),
    secret_env: Mapping[str, str] | None = None,
) -> CommandInfo:
    """Build a `CommandInfo` from a shell command or an argv list.

    The arguments are as for `command_task`. Raises InvalidValue if the command is empty, an
    environment value is not a string, or `uris` is a single string.
    """
    if isinstance(command, str):
        info = CommandInfo(value=command, shell=True)
    else:
        argv = list(command)
        info = CommandInfo(value=argv[0] if argv else "", shell=False, arguments=argv)
    if not info.value:
        raise InvalidValue("command", command, "must not be empty")
    for variable, value in (env or {}).items():
        if not isinstance(value, str):
            raise InvalidValue(f"env.{variable}", value, "must be a string")
        info.environment.variables.append(Environment.Variable(name=variable, value=value))
    for variable, value in (secret_env or {}).items():
        if variable in (env or {}):
            raise InvalidValue("secret_env", variable, "is also in env")
        info.environment.variables.append(secret_variable(variable, value))
    if user is not None:
        info.user = user
    if isinstance(uris, str):
        raise InvalidValue("uris", uris, "must be a list of URIs, not a string")
    info.uris.extend(uri(each) if isinstance(each, str) else each for each in uris)
    return info


def uri(
    value: str,
    *,
    executable: bool = False,
    extract: bool = True,
    cache: bool = False,
    output_file: str | None = None,
    sha256: str | None = None,
) -> CommandInfo.URI:
    """Describe a file for the agent to fetch into the sandbox before the command starts.

    Args:
        value: An http, https, ftp or file URL, or a path on the agent. Optional packages on the
            agent add schemes such as s3 and hdfs.
        executable: Make the file executable. Executable files are not extracted.
        extract: Extract the file if it has an archive suffix, such as .tar.gz, .zip or .gz.
        cache: Reuse the download for other tasks of the same user, without revalidation.
        output_file: File name in the sandbox. Defaults to the last path component.
        sha256: Expected hex digest. The task fails if the content does not match.

    Raises:
        InvalidValue: `value` is empty or `sha256` is malformed.
    """
    if not value:
        raise InvalidValue("uri", value, "must not be empty")
    if sha256 is not None:
        if len(sha256) != 64 or set(sha256) - set(string.hexdigits):
            raise InvalidValue("sha256", sha256, "must be 64 hexadecimal digits")
        value = f"{value}#sha256={sha256.lower()}"
    return CommandInfo.URI(
        value=value, executable=executable, extract=extract, cache=cache, output_file=output_file
    )


def health_command(
    command: Command,
    *,
    env: Mapping[str, str] | None = None,
    delay_s: float | None = None,
    interval_s: float | None = None,
    timeout_s: float | None = None,
    grace_s: float | None = None,
    failures: int | None = None,
    secret_env: Mapping[str, str] | None = None,
) -> HealthCheck:
    """Build a health check that passes when `command` exits with status 0.

    Every failure, the first success and each recovery is reported as a TASK_RUNNING update with the
    `healthy` field set.

    Args:
        command: Shell command or argv list to run in the task's container.
        env: Additional environment variables.
        delay_s: Seconds before the first check (default 15).
        interval_s: Seconds between checks (default 10).
        timeout_s: Seconds after which a check fails (default 20; 0 for no timeout).
        grace_s: Seconds during which failures before the first success are ignored (default 10).
        failures: Number of consecutive failures after which the task is killed (default 3). It ends
            as TASK_KILLED with `healthy=False`.
        secret_env: Like `env`, but the values are left out of listings and logs.

    Raises:
        InvalidValue: The command is empty or a number is out of range.
    """
    info = command_info(command, env=env, secret_env=secret_env)
    health = HealthCheck(type=HealthCheck.COMMAND, command=info)
    return _with_schedule(health, delay_s, interval_s, timeout_s, grace_s, failures)


def health_http(
    port: int,
    path: str = "/",
    *,
    scheme: str = "http",
    ipv6: bool = False,
    delay_s: float | None = None,
    interval_s: float | None = None,
    timeout_s: float | None = None,
    grace_s: float | None = None,
    failures: int | None = None,
) -> HealthCheck:
    """Build a health check that passes when an HTTP GET returns a status from 200 to 399.

    The request goes to `port` and `path` on the task's loopback address (`::1` with `ipv6`) and
    follows redirects. `scheme` is "http" or "https"; certificates are not verified. The other
    arguments are as for `health_command`.
    """
    http = HealthCheck.HTTPCheckInfo(port=_port(port), path=path, scheme=scheme)
    if ipv6:
        http.protocol = NetworkInfo.IPv6
    health = HealthCheck(type=HealthCheck.HTTP, http=http)
    return _with_schedule(health, delay_s, interval_s, timeout_s, grace_s, failures)


def health_tcp(
    port: int,
    *,
    ipv6: bool = False,
    delay_s: float | None = None,
    interval_s: float | None = None,
    timeout_s: float | None = None,
    grace_s: float | None = None,
    failures: int | None = None,
) -> HealthCheck:
    """Build a health check that passes when a TCP connection to `port` succeeds.

    The check connects to the task's loopback address (`::1` with `ipv6`). The other arguments are
    as for `health_command`.
    """
    tcp = HealthCheck.TCPCheckInfo(port=_port(port))
    if ipv6:
        tcp.protocol = NetworkInfo.IPv6
    health = HealthCheck(type=HealthCheck.TCP, tcp=tcp)
    return _with_schedule(health, delay_s, interval_s, timeout_s, grace_s, failures)


def launch(tasks: TaskInfo | Iterable[TaskInfo]) -> Offer.Operation:
    """Build a LAUNCH operation for `accept_offers` from one or more tasks."""
    task_list = [tasks] if isinstance(tasks, TaskInfo) else list(tasks)
    return Offer.Operation(
        type=Offer.Operation.LAUNCH, launch=Offer.Operation.Launch(task_infos=task_list)
    )


def task_status(
    task: TaskInfo | TaskID | str,
    state: TaskState.ValueType,
    *,
    message: str = "",
    data: bytes = b"",
    reason: TaskStatus.Reason.ValueType | None = None,
    healthy: bool | None = None,
) -> TaskStatus:
    """Build a status update for `ExecutorDriver.send_status`.

    The driver fills in the UUID, timestamp, source and remaining ids.

    Args:
        task: The task or its id.
        state: New state, such as TASK_RUNNING.
        message: Human-readable detail.
        data: Payload for the scheduler.
        reason: Machine-readable cause of the update.
        healthy: Result of the executor's own health check, if any.
    """
    if isinstance(task, TaskInfo):
        task_id = task.task_id.value
    else:
        task_id = task if isinstance(task, str) else task.value
    return TaskStatus(
        task_id=TaskID(value=check_id("task_id", task_id)),
        state=state,
        message=message or None,
        data=data or None,
        reason=reason,
        healthy=healthy,
    )


def _task(
    name: str,
    task_id: str,
    target: Place | None,
    cpus: float | None,
    mem: float | None,
    resources: Resources | None,
) -> TaskInfo:
    task = TaskInfo(name=name, task_id=TaskID(value=check_id("task_id", task_id)))
    if target is not None:
        agent = target.agent_id if isinstance(target, Offer) else target
        task.agent_id.value = check_id("agent_id", agent if isinstance(agent, str) else agent.value)
    task.resources.extend(_total_resources(cpus, mem, resources).to_proto())
    return task


def _total_resources(
    cpus: float | None, mem: float | None, resources: Resources | None
) -> Resources:
    given = {"cpus": cpus, "mem": mem}
    amounts = {name: amount for name, amount in given.items() if amount is not None}
    total = Resources.of(None, **amounts) + (resources or EMPTY)
    if not total:
        raise InvalidValue("resources", "", "must not be empty; set cpus or mem, for example")
    return total


def _with_schedule(
    health: HealthCheck,
    delay_s: float | None,
    interval_s: float | None,
    timeout_s: float | None,
    grace_s: float | None,
    failures: int | None,
) -> HealthCheck:
    from mesos_py.model.check_specs import health_plan

    for field, seconds in (
        ("delay", delay_s),
        ("interval", interval_s),
        ("timeout", timeout_s),
        ("grace_period", grace_s),
    ):
        if seconds is not None:
            setattr(health, f"{field}_seconds", seconds)
    if failures is not None:
        if type(failures) is not int or not 0 < failures < 2**32:
            raise InvalidValue("failures", failures, "must be a positive integer")
        health.consecutive_failures = failures
    health_plan("health", health)
    return health


def _port(port: int) -> int:
    if type(port) is not int or not 0 < port < 2**16:
        raise InvalidValue("port", port, "must be a port from 1 to 65535")
    return port


def _nanoseconds(field: str, seconds: float) -> int:
    if not 0 <= seconds < 2**33:
        raise InvalidValue(field, seconds, "must be zero or more seconds")
    return int(seconds * 1e9)


def _add_scheduling_facts(task: TaskInfo, cost: float | None, unit: UnitLabels | None) -> None:
    if cost is not None:
        if not cost >= 0:  # or NaN
            raise InvalidValue("revocation_cost", cost, "must be 0 or more")
        task.revocation_cost = cost
    if unit is None:
        return
    for label in task.labels.labels:
        if label.key in LABELS:
            raise InvalidValue("labels", label.key, "must be set through unit if that is given")
    check_priority("unit.priority", unit.priority)
    if unit.min_ready and not unit.service:
        raise InvalidValue("unit.min_ready", unit.min_ready, "applies only to a service")
    unit.add_to(task)
    check_unit_labels(task.labels)


def _labels(labels: Mapping[str, str] | None) -> list[Label]:
    return [Label(key=key, value=value) for key, value in (labels or {}).items()]


__all__ = [
    "command_info",
    "command_task",
    "custom_executor",
    "executor_task",
    "health_command",
    "health_http",
    "health_tcp",
    "launch",
    "task_status",
    "uri",
]
