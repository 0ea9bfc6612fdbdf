"""Effects: actions that the core requests and the shell runs in order."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from agent.core.state.device_edits import NO_EDITS, Edits
from agent.core.state.volume_mounts import VolumeMount, without_volumes
from mesos_py.model.check_specs import Probe
from mesos_py.model.image_lookups import Lookup
from mesos_py.model.successors import Prepare
from mesos_py.model.templates import Refresh
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb

type TaskKey = tuple[str, str]  # framework id, task id
type ExecutorKey = tuple[str, str]  # framework id, executor id


@dataclass(slots=True)
class InputPeriod:
    """The change times, from `start_ns` to before `end_ns`, of the files that a task was given."""

    start_ns: int = 0
    end_ns: int = 0
    # Stores the period. Thread-safe.
    on_change: Callable[[tuple[int, int]], None] = lambda _: None

    def __contains__(self, changed_ns: int) -> bool:
        return self.start_ns <= changed_ns < self.end_ns

    def set(self, start_ns: int, end_ns: int) -> None:
        self.start_ns, self.end_ns = start_ns, end_ns
        self.on_change((start_ns, end_ns))


@dataclass(slots=True)
class ContainerSpec:
    """Everything needed to start a container's main process."""

    container_id: str
    framework_id: str
    executor_id: str
    agent_id: str
    user: str
    # What to run: `executable` is looked up in the PATH of `environment` unless it
    # has a slash; `argv` is complete, argv[0] included.
    executable: str
    argv: list[str]
    # In increasing precedence: agent variables, isolator variables, command variables.
    environment: dict[str, str]
    command_environment: dict[str, str]
    # Path components under the work directory.
    sandbox: tuple[str, ...]
    command: pb.CommandInfo
    # The executor and initial tasks whose resources the container starts with.
    holders: list[pb.TaskInfo | pb.ExecutorInfo]
    container: pb.ContainerInfo | None = None
    # Whether to run as the agent's user, as the default executor does.
    as_agent: bool = False
    # Persistent volumes to attach at launch.
    volumes: Sequence[VolumeMount] = ()
    # The CDI names of the assigned devices, and the container changes (such as device nodes and
    # mounts) that make the devices usable.
    devices: tuple[str, ...] = ()
    device_edits: Edits = NO_EDITS
    # Returns the current IP addresses of the owner's services, by host name. Thread-safe.
    host_names: Callable[[], Mapping[str, str]] = dict
    inputs: InputPeriod = field(default_factory=InputPeriod)

    @property
    def task(self) -> pb.TaskInfo | None:
        """The task, if the container is that of a command task."""
        first = next(iter(self.holders), None)
        return first if isinstance(first, pb.TaskInfo) else None

    @property
    def needs_fetch(self) -> bool:
        """Whether files must be put in the sandbox before the start."""
        return bool(self.command.uris or (self.task and self.task.outputs_from))

    def has_label(self, key: str) -> bool:
        """Return whether the executor or an initial task has the label."""
        return any(label.key == key for each in self.holders for label in each.labels.labels)

    def resources(self) -> Resources:
        """Return the container's total resources, without reservations or persistent volumes."""
        return without_volumes(sum_of(self.holders))


def sum_of(holders: list[pb.TaskInfo | pb.ExecutorInfo]) -> Resources:
    messages = [each for holder in holders for each in holder.resources]
    return Resources.from_proto("resources", messages)


class Signal(enum.IntEnum):
    """The signals for graceful and forced termination of a container."""

    TERM = 15
    KILL = 9


@dataclass(slots=True)
class SendMaster:
    call: agent_pb2.Call


@dataclass(slots=True)
class SendExecutor:
    key: ExecutorKey
    event: executor_pb2.Event


@dataclass(slots=True)
class LinkVolumes:
    """Effect that links new tasks' volumes into an executor's sandbox, then sends `event`.

    If linking fails, the shell calls `on_volumes_not_linked` instead of sending the event.
    """

    key: ExecutorKey
    event: executor_pb2.Event
    tasks: tuple[TaskKey, ...]
    sandbox: tuple[str, ...]
    volumes: Sequence[VolumeMount]


@dataclass(slots=True)
class UnlinkVolumes:
    """Effect that removes a finished task's volume links from a sandbox."""

    sandbox: tuple[str, ...]
    volumes: Sequence[VolumeMount]


@dataclass(slots=True)
class CloseExecutor:
    """Effect that closes an executor's stream after its queued events have been sent."""

    key: ExecutorKey
    reason: str


@dataclass(slots=True)
class LaunchContainer:
    """Effect that starts a container. One `container_started` or `container_failed` follows."""

    spec: ContainerSpec


@dataclass(slots=True)
class KillContainer:
    """Effect that signals all processes of a container.

    After TERM, they may run until KILL is sent. Before the main process exists, either signal
    aborts the launch and results in `container_failed`.
    """

    container_id: str
    signal: Signal
    # If not None, the name of a signal to send instead of SIGTERM. The task's program gets it
    # before any child processes do. The empty string selects the image's STOPSIGNAL, or else
    # SIGTERM.
    stop_signal: str | None = None


@dataclass(slots=True)
class SignalContainer:
    """Effect that sends a signal, such as "SIGHUP", to the program of a running container."""

    container_id: str
    name: str
    # Whether to skip a program without a handler, which the signal would kill.
    is_notice: bool = False


@dataclass(slots=True)
class PrepareSuccessor:
    """Effect that prepares a running task's successor, and sends the result to its scheduler."""

    container_id: str
    request: Prepare


@dataclass(slots=True)
class LookUpImage:
    """Effect that asks a registry where a tag points, and sends the answer to the scheduler."""

    framework_id: str
    lookup: Lookup


@dataclass(slots=True)
class RefreshTemplates:
    """Effect that re-renders a running task's templates, and sends the result to its scheduler."""

    container_id: str
    refresh: Refresh


@dataclass(slots=True)
class ForgetContainer:
    """Effect that lets the containerizer discard an exit status that is now checkpointed."""

    container_id: str


@dataclass(slots=True)
class UpdateContainer:
    """Effect that resizes a container as tasks start or end. `resources` has no reservations."""

    container_id: str
    resources: Resources


@dataclass(slots=True)
class EraseVolumes:
    """Effect that deletes, in the background, the volume data destroyed in `generation`."""

    generation: int


@dataclass(slots=True)
class StartProbe:
    """Effect that runs one probe. `kind` is the check's unique name in its container.

    One `probe_ended` with the same `number` follows, unless the probe is stopped. The core enforces
    the timeout; `timeout_s` (0 for none) is only a backstop.
    """

    container_id: str
    kind: str
    number: int
    probe: Probe
    timeout_s: float


@dataclass(slots=True)
class StopProbe:
    """Effect that kills a probe and discards its result."""

    container_id: str
    kind: str


@dataclass(slots=True)
class TaskEnded:
    """Effect that tells log followers that a task's output is complete."""

    key: TaskKey


@dataclass(slots=True)
class Drop:
    """Effect that logs and counts an ignored input. `reason` is a constant metric label."""

    reason: str
    fields: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class MasterShutdown:
    """Effect that exits the agent after a shutdown ordered by the master has finished."""

    reason: str
    machine_down: bool = False


@dataclass(slots=True)
class Stop:
    """Effect that exits the agent after a shutdown or a fatal error."""

    reason: str
    # True for a requested shutdown, False for an error.
    requested: bool


type Effect = (
    SendMaster
    | SendExecutor
    | LinkVolumes
    | UnlinkVolumes
    | CloseExecutor
    | LaunchContainer
    | KillContainer
    | SignalContainer
    | PrepareSuccessor
    | LookUpImage
    | RefreshTemplates
    | ForgetContainer
    | UpdateContainer
    | EraseVolumes
    | StartProbe
    | StopProbe
    | TaskEnded
    | Drop
    | MasterShutdown
    | Stop
)
