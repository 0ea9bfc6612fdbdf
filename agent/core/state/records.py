"""The core's in-memory records of frameworks, executors and tasks."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from agent.core.state.check_state import Check, fill
from agent.core.state.effects import ExecutorKey, TaskKey
from agent.core.state.fair_order import FairOrder
from agent.core.state.gpu_state import GpuUse
from agent.core.state.usage_series import UsageSeries
from mesos_py.base.clock import Now
from mesos_py.base.consumption import UNMEASURED, Consumption
from mesos_py.model.loans import Loans
from mesos_py.model.output_paths import Selection
from mesos_py.model.stopping import signal_name
from mesos_py.model.task_output import FOLLOWED_LABEL
from mesos_py.model.task_states import is_terminal
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.redaction import redact
from mesos_py.v1 import types_pb2 as pb

# Subdirectory of the default executor's sandbox that holds its tasks' sandboxes.
TASKS: Final = "tasks"
# Subdirectory of a sandbox that holds the sandboxes of nested containers.
CONTAINERS: Final = "containers"

type State = pb.TaskState.ValueType
type Reason = pb.TaskStatus.Reason.ValueType
type Source = pb.TaskStatus.Source.ValueType


class Progress(NamedTuple):
    """The progress of a task that has set-up steps or sidecars."""

    wait_reason: str = ""
    has_main_started: bool = False
    has_main_ended: bool = False
    sidecar_exits: str = ""
    running_sidecars: int = 0


def fill_usage(message: pb.TotalUsage, source: Executor | Exit) -> None:
    """Copy a container's usage to a message field, which stays unset if nothing was measured."""
    if source.used != UNMEASURED:
        message.peak_memory_bytes, message.user_seconds, message.system_seconds = source.used
    if source.gpu_use is not None:
        source.gpu_use.fill(message)


class Exit(NamedTuple):
    """The wait status of a container's main process, or the reason why it is unknown."""

    status: int | None
    unknown: str = ""
    # Why a task with set-up steps or sidecars ended without running its main command.
    failure: str = ""
    # Whether the main command succeeded before any stop request. A later stop affects only the
    # sidecars, and does not change the task's outcome.
    is_complete: bool = False
    used: Consumption = UNMEASURED
    gpu_use: GpuUse | None = None
    results: pb.TaskResults | None = None
    # Whether the command never started because of this agent; see `agent.containers.unfit`.
    is_unfit: bool = False

    @property
    def signal(self) -> int | None:
        """The signal that killed the process, or None."""
        if self.status is None:
            return None
        return self.status & 0x7F or None

    @property
    def code(self) -> int | None:
        """The exit code, or None if the process was killed or its status is unknown."""
        if self.status is None or self.status & 0x7F:
            return None
        return (self.status >> 8) & 0xFF

    def fill(self, status: pb.TaskStatus) -> None:
        """Set the usage and the exit status in `status`, if they are known."""
        fill_usage(status.total_usage, self)
        if self.results is not None:
            status.results.CopyFrom(self.results)
        if self.is_unfit:
            status.agent_unfit = True
        if self.status is None:
            return
        if self.signal is not None:
            status.exit_status.signal = self.signal
        else:
            status.exit_status.exit_code = self.status >> 8

    def text(self, subject: str) -> str:
        """Describe the exit in Mesos wording, such as "Command exited with status 3"."""
        if self.status is None:
            return f"{subject} ended, exit status unknown: {self.unknown}"
        if self.signal is not None:
            return f"{subject} terminated with signal {_signal_name(self.signal)}"
        return f"{subject} exited with status {self.code}"


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return str(number)  # a real-time signal


class Owner(NamedTuple):
    """The user and principal under which a framework's launches were authorized."""

    user: str
    principal: str


class Framework:
    """A framework that has tasks or unacknowledged updates on this agent.

    `owner` (the user and principal) never changes, because containers take their user from it. If
    the framework ID is reused with another owner, the agent creates a new `Framework`, and existing
    containers keep the old one.
    """

    __slots__ = ("framework_id", "info", "owner", "partition_aware", "reports_killing")

    def __init__(self, info: pb.FrameworkInfo, *, owner_known: bool = True) -> None:
        self.framework_id = info.id.value
        # None if the user and principal were lost because a checkpoint record was corrupt.
        self.owner: Final = Owner(info.user, info.principal) if owner_known else None
        self.update(info)

    def update(self, info: pb.FrameworkInfo) -> None:
        """Replace `info`, except for its user and principal."""
        self.info = info if self.owner is None else owned_by(info, self.owner)
        types = {capability.type for capability in info.capabilities}
        self.partition_aware = pb.FrameworkInfo.Capability.PARTITION_AWARE in types
        self.reports_killing = pb.FrameworkInfo.Capability.TASK_KILLING_STATE in types

    def lost_or(self, state: State) -> State:
        """Return `state` for a partition-aware framework, otherwise TASK_LOST."""
        return state if self.partition_aware else pb.TASK_LOST


def owned_by(info: pb.FrameworkInfo, owner: Owner) -> pb.FrameworkInfo:
    """Return `info`, or a copy of it, with the user and principal of `owner`."""
    if (info.user, info.principal) == owner:
        return info
    copy = pb.FrameworkInfo()
    copy.CopyFrom(info)
    copy.user, copy.principal = owner
    if not owner.principal:
        copy.ClearField("principal")
    return copy


class Cause(NamedTuple):
    """Why the agent is killing a container, as reported in its tasks' terminal updates."""

    state: State
    reason: Reason
    message: str
    source: Source = pb.TaskStatus.SOURCE_AGENT
    limitation: pb.TaskResourceLimitation | None = None


class KillCause(NamedTuple):
    """The master's reason for a kill that the framework did not request."""

    reason: Reason
    message: str

    def fill(self, status: pb.TaskStatus) -> None:
        """Set the reason on a status, keeping the executor's message in parentheses."""
        own = f" ({status.message})" if status.message else ""
        status.reason, status.message = self.reason, self.message + own


@dataclass(slots=True)
class Task:
    """The agent's record of one task."""

    key: TaskKey
    info: pb.TaskInfo
    executor: Executor
    # The launch time. Its wall-clock part comes from the master, and identifies this launch in the
    # master's history.
    launched: Now
    state: State = pb.TASK_STAGING
    # The task's role. It is recorded at launch, because the framework can change its roles later.
    role: str = ""
    status: pb.TaskStatus | None = None
    # Cached template for agent-generated statuses.
    status_template: pb.TaskStatus | None = None
    # Custom executors: whether the task was sent to the executor.
    delivered: bool = False
    # The policy of the last kill request, which is resent if the executor reconnects. For a task
    # without an executor, this is set only if the kill overrides the stop signal.
    kill: pb.KillPolicy | None = None
    # For tasks without an executor. `next_limit_s` is the next time limit, in seconds of run time.
    # `was_notified` is whether the task got the signal that warns of its time limit.
    next_limit_s: float = 0.0
    was_notified: bool = False
    # Custom executors: set if the agent itself is killing the task.
    cause: Cause | None = None
    # The master's reason for the first kill, reported in the terminal update.
    kill_cause: KillCause | None = None
    # Custom executors: the task's share of the container's resources.
    resources: Resources = EMPTY
    # Task group id, or "". A group is delivered to its executor in one event.
    group: str = ""
    # Whether the default executor is killing it because a group member failed or was killed.
    ends_with_group: bool = False
    # The checks run by the agent, the newest unreported result as (kind, text), and the failure
    # message if the task is being killed as unhealthy.
    checks: tuple[Check, ...] = ()
    unreported: tuple[str, str] | None = None
    unhealthy: str = ""
    # Status history for the operator API.
    statuses: list[pb.TaskStatus] = field(default_factory=list)
    # None until the task first lends its CPUs. Reports describe the loans as of `loans_as_of_s`.
    loans: Loans | None = None
    loans_as_of_s: float = 0.0
    # The time that is added to the limits of a task on borrowed CPUs.
    extra_s: float = 0.0
    # What the set-up step has installed. It is checkpointed as a part of `status`.
    venv_versions: pb.VenvVersions | None = None

    @property
    def user(self) -> str:
        """The user that the task runs as."""
        executor = self.executor
        if executor.custom and not executor.default:
            return executor.user
        return effective_user(self.info.command.user, executor.framework.info.user)

    @property
    def location(self) -> SandboxLocation:
        """The location of the task's sandbox."""
        executor, task_id = self.executor, self.key[1]
        inner = (TASKS, task_id) if executor.default else ()
        started, ended = executor.pid is not None, task_id not in executor.tasks
        return SandboxLocation(executor.sandbox, started, ended, inner, self.user)

    @property
    def is_setting_up(self) -> bool:
        """Whether the main command still waits for set-up steps or sidecars."""
        info = self.info
        has_step = info.venv and not info.container.HasField("tty_info")
        return self.state == pb.TASK_STARTING and bool(has_step or info.setup or info.sidecars)

    @property
    def awaits_venv_versions(self) -> bool:
        """Whether the task has yet to report what is installed in its environment."""
        info = self.info
        return info.venv and self.venv_versions is None and not info.HasField("venv_versions")

    @property
    def is_killed(self) -> bool:
        """Whether a kill has been requested."""
        return self.executor.killed or self.kill is not None

    @property
    def stop_signal(self) -> str | None:
        """The name of the signal that stops the task, from its kill policy's `stop` field.

        "" selects the default signal. None means that the policy has no `stop`, so the whole
        process group gets SIGTERM.
        """
        policy = self.info.kill_policy
        if self.kill is not None and self.kill.HasField("stop"):
            policy = self.kill
        if not policy.HasField("stop"):
            return None
        return signal_name("signal", policy.stop.signal) if policy.stop.signal else ""

    @property
    def is_lending(self) -> bool:
        return self.loans is not None and self.loans.is_active

    def fill(self, status: pb.TaskStatus) -> None:
        """Copy the results of agent-run checks into a status."""
        if not self.checks:
            return
        fill(status, self.checks)
        if self.unhealthy and is_terminal(status.state):
            status.healthy = False


@dataclass(slots=True)
class Executor:
    """A container that runs either one command task or an executor with any number of tasks."""

    key: ExecutorKey
    container_id: str
    framework: Framework
    sandbox: tuple[str, ...]
    # None for a command task.
    info: pb.ExecutorInfo | None
    tasks: dict[str, Task] = field(default_factory=dict)
    # Custom executors: the total for the executor and its tasks.
    resources: Resources = EMPTY
    pid: int | None = None
    # Process start time, used to detect pid reuse.
    start_ticks: int = 0
    # IP addresses, if the container has its own network.
    addresses: tuple[str, ...] = ()
    # The latest reason why the container's launch is waiting.
    wait_reason: str = ""
    # The outputs of an earlier task for lack of which the launch is about to fail.
    missing_outputs: pb.MissingOutputs | None = None
    # A description of the sidecars' latest exits.
    sidecar_exits: str = ""
    is_sidecar_down: bool = False
    # The registry's digest of the container's image, if known.
    image_digest: str = ""
    # Custom executors: whether it is connected now, and whether it has ever subscribed.
    connected: bool = False
    subscribed: bool = False
    # Whether it has subscribed to this run of the agent.
    subscribed_this_run: bool = False
    # During termination: the deadline, whether SIGKILL was sent, and the reason.
    deadline_s: float | None = None
    forced: bool = False
    # When the grace period began. It is not checkpointed.
    stopping_since_s: float | None = None
    # Which programs have got the stop signal.
    signalled: str = ""
    cause: Cause | None = None
    # Whether a command task was asked to die. It then ends as TASK_KILLED, however it exits.
    killed: bool = False
    # Whether its framework was removed, so that updates will not be acknowledged.
    abandoned: bool = False
    # Message of the last non-fatal limitation, such as an OOM kill of a child process.
    last_limitation: str = ""
    # Completed tasks, for the operator API.
    completed: list[Task] = field(default_factory=list)
    # The launch time and role of a custom executor's first task, if known.
    launched: Now | None = None
    role: str = ""
    # Whether the host has rebooted since the launch, which makes the end time an estimate.
    predates_boot: bool = False
    # Whether the container's run time can be measured with the monotonic clock. This is false if
    # the host rebooted without leaving a heartbeat, and the wall clock is then used instead.
    has_monotonic_end: bool = True
    # The container's CPU and memory samples, or None before the first sample. Not checkpointed.
    usage: UsageSeries | None = None
    # The highest usage in any sample, and the peak that last caused a checkpoint.
    used: Consumption = UNMEASURED
    saved_peak_bytes: int = 0
    gpu_use: GpuUse | None = None
    # The assigned device names by resource, and the environment variables for those devices.
    devices: dict[str, tuple[str, ...]] = field(default_factory=dict)
    device_env: dict[str, str] = field(default_factory=dict)
    # The GPUs of other members of its gang, which the container can open too, and whether a launch
    # has waited in vain for one of them.
    peer_gpus: tuple[str, ...] = ()
    has_blocked_launch: bool = False
    # The environment variables rendered from templates. The variables are saved alongside the
    # rendered files.
    rendered_env: dict[str, str] = field(default_factory=dict, repr=False)

    def fill(
        self, status: pb.ContainerStatus, task: pb.TaskInfo, agent_ip: str, *, networks: bool
    ) -> None:
        """Set the container id, pid, devices, image digest and IP addresses in a status.

        Containers on the host network report `agent_ip`. `networks` is whether the agent supports
        container networks.
        """
        status.container_id.value = self.container_id
        if self.pid is not None:
            status.executor_pid = self.pid
        status.ClearField("devices")
        # Report only devices that were assigned at launch, which also sets `device_env`. Any other
        # devices are a guess that was made during recovery.
        if self.device_env:
            status.devices.extend(name for names in self.devices.values() for name in names)
        if self.image_digest:
            status.image_digest = self.image_digest
        addresses = self.addresses
        if not addresses and agent_ip and not status.network_infos:
            holder = self.info if self.info is not None else task
            addresses = (agent_ip,) if _on_host_network(holder.container, networks) else ()
        if addresses:
            del status.network_infos[:]
            network = status.network_infos.add()
            for address in addresses:
                kind = pb.NetworkInfo.IPv6 if ":" in address else pb.NetworkInfo.IPv4
                network.ip_addresses.add(protocol=kind, ip_address=address)

    @property
    def custom(self) -> bool:
        """Whether there is an executor process (custom or default), unlike for a command task."""
        return self.info is not None

    @property
    def default(self) -> bool:
        """Whether this is the built-in default executor for task groups."""
        return self.info is not None and self.info.type == pb.ExecutorInfo.DEFAULT

    @property
    def has_venv(self) -> bool:
        """Whether the container's task has a virtual environment. Thread-safe."""
        return any(task.info.venv for task in list(self.tasks.values()))

    @property
    def output_followed(self) -> bool:
        """Whether a task asks that its output is kept until it has been delivered."""
        return any(
            label.key == FOLLOWED_LABEL
            for task in self.tasks.values()
            for label in task.info.labels.labels
        )

    def is_output(self, name: str) -> bool:
        """Return whether a task declares the file `name` of the sandbox as an output."""
        return any(Selection(each.info.outputs).below(name).matched for each in self.tasks.values())

    def log_directories(self) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield a name and path for each of the container's directories with stdout and stderr."""
        yield self.container_id, self.sandbox
        if self.default:
            for task_id in self.tasks:
                yield f"{self.container_id}/{task_id}", (*self.sandbox, TASKS, task_id)

    @property
    def user(self) -> str:
        """The user that owns the container and its sandbox."""
        if self.info is not None:
            own = "" if self.default else self.info.command.user
        else:
            tasks = (*self.tasks.values(), *self.completed)
            own = tasks[0].info.command.user if tasks else ""
        return effective_user(own, self.framework.info.user)

    @property
    def terminating(self) -> bool:
        return self.deadline_s is not None


def _on_host_network(container: pb.ContainerInfo, networks: bool) -> bool:
    docker = pb.ContainerInfo.DockerInfo
    if container.type == pb.ContainerInfo.DOCKER:
        return container.docker.network in (docker.UNSPECIFIED, docker.HOST)
    return not (container.network_infos and networks)


class SandboxLocation(NamedTuple):
    """The location of a task's sandbox, as path components under the work directory."""

    sandbox: tuple[str, ...]
    # Whether the container ever started. If not, the sandbox may not exist.
    started: bool
    ended: bool
    # The task's subdirectory, for members of a task group.
    inner: tuple[str, ...] = ()
    # The task's user, or "" if it is not known.
    user: str = ""


class History:
    """The sandbox locations of completed tasks.

    When the history is full, the user with the most entries loses the oldest entry.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._locations: dict[TaskKey, SandboxLocation] = {}
        self._order: FairOrder[TaskKey] = FairOrder()

    def __len__(self) -> int:
        return len(self._locations)

    def add(self, key: TaskKey, location: SandboxLocation) -> None:
        self._order.add(key, location.user)
        self._locations[key] = location
        if len(self._locations) > self._limit:
            del self._locations[self._order.pop()]

    def get(self, key: TaskKey) -> SandboxLocation | None:
        return self._locations.get(key)


def task_message(task: Task, agent_id: str, head: pb.TaskStatus | None) -> pb.Task:
    """Build the Task message that describes a task to the master on re-registration."""
    info = task.info
    message = pb.Task(
        name=info.name,
        task_id=info.task_id,
        framework_id=pb.FrameworkID(value=task.key[0]),
        agent_id=pb.AgentID(value=agent_id),
        state=task.state,
        resources=info.resources,
        launched_time=task.launched.wall_s,
        allocation_role=task.role or role_of(info, task.executor.framework),
        pause=task.loans.report(task.loans_as_of_s) if task.loans else None,
    )
    if task.executor.custom:
        message.executor_id.value = task.executor.key[1]
    if task.executor.default:
        message.default_executor = True
    for name in ("labels", "discovery", "container", "kill_policy", "health_check"):
        if info.HasField(name):
            getattr(message, name).CopyFrom(getattr(info, name))
    for name, limit in info.limits.items():
        message.limits[name].CopyFrom(limit)
    redact(message)
    # Include the user, because the master cannot look it up once the executor has exited.
    if user := info.command.user or info.executor.command.user:
        message.user = user
    if info.HasField("max_completion_time"):
        message.max_completion_time.CopyFrom(info.max_completion_time)
    if info.short:
        message.short = True
    if info.HasField("revocation_cost"):
        message.revocation_cost = info.revocation_cost
    if task.status is not None:
        # Drop the payload: the master does not store it, and it could push REGISTER over the
        # message size limit.
        message.statuses.append(task.status)
        message.statuses[-1].ClearField("data")
    if head is not None:
        message.status_update_state = head.state
        message.status_update_uuid = head.uuid
    return message


def role_of(info: pb.TaskInfo, framework: Framework) -> str:
    """Return the role that the task's resources are allocated to."""
    for resource in info.resources:
        if resource.allocation_info.role:
            return resource.allocation_info.role
    return framework.info.role or (framework.info.roles[0] if framework.info.roles else "*")
