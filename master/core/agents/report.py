"""The tasks, executors and frameworks that a registering agent reports."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, shortened
from mesos_py.model.task_states import REPORTED
from mesos_py.resources import Resources
from mesos_py.resources.conversions import with_volumes_as
from mesos_py.security.authorization.launches import effective_user
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# (framework_id, task_id) or (framework_id, executor_id)
type Key = tuple[str, str]


class Owner(NamedTuple):
    user: str
    principal: str


@dataclass(slots=True)
class Report:
    """The validated state reported by an agent, keyed by ID. For duplicates the first wins."""

    tasks: dict[Key, tuple[pb.Task, Resources]] = field(default_factory=dict)
    executors: dict[Key, tuple[pb.ExecutorInfo, Resources]] = field(default_factory=dict)
    frameworks: dict[str, pb.FrameworkInfo] = field(default_factory=dict)
    operations: list[pb.Operation] = field(default_factory=list)
    # Operation UUID -> reason that the agent did not apply it.
    not_done: dict[bytes, str] = field(default_factory=dict)
    # The user and principal that each executor was launched under. An executor is listed only if
    # they differ from its framework's entry in `frameworks`.
    owners: dict[Key, Owner] = field(default_factory=dict)
    # Each executor's launch time and role.
    launches: dict[Key, tuple[float, str]] = field(default_factory=dict)
    has_history: bool | None = None

    def owner_of(self, container: Key) -> Owner | None:
        """Return the framework's user and principal at the container's launch, if reported."""
        if container in self.owners:
            return self.owners[container]
        info = self.frameworks.get(container[0])
        return None if info is None else Owner(info.user, info.principal)

    def earlier_user(self, container: Key, present: str) -> str:
        """Return the framework's user when the container launched, or "" if equal to `present`."""
        owner = self.owner_of(container)
        return "" if owner is None or owner.user == present else effective_user(owner.user)


def container_of(task: pb.Task) -> Key:
    """Return the key of a task's executor. A command task is its own executor."""
    return task.framework_id.value, task.executor_id.value or task.task_id.value


def parse_report(call: agent_pb2.Call.Register, amount: Resources) -> Report:
    """Parse an agent's report, normalizing volumes to match its total resources `amount`.

    Raises InvalidValue for invalid IDs, states or resources.
    """
    # Slicing a repeated field is faster than iterating over it.
    report = Report()
    for info in call.frameworks[:]:
        framework_id = check_id("frameworks.id", info.id.value)
        report.frameworks.setdefault(framework_id, info)
    for item in call.tasks[:]:
        framework_id = check_id("tasks.framework_id", item.framework_id.value)
        task_id = check_id("tasks.task_id", item.task_id.value)
        if item.state not in REPORTED or item.status_update_state not in REPORTED:
            raise InvalidValue("tasks.state", item.state, "is not a state that an agent may report")
        resources = Resources.from_proto("tasks.resources", item.resources[:])
        resources = with_volumes_as(amount, resources)
        report.tasks.setdefault((framework_id, task_id), (item, resources))
    for executor in call.executors[:]:
        framework_id = check_id("executors.framework_id", executor.framework_id.value)
        executor_id = check_id("executors.executor_id", executor.executor_id.value)
        resources = Resources.from_proto("executors.resources", executor.resources)
        resources = with_volumes_as(amount, resources)
        report.executors.setdefault((framework_id, executor_id), (executor, resources))
    for owner in call.owners[:]:
        key = (owner.framework_id.value, owner.executor_id.value)
        report.owners[key] = Owner(owner.user, owner.principal)
    for launch in call.executor_launches[:]:
        key = (launch.framework_id.value, launch.executor_id.value)
        report.launches[key] = (launch.launched_time, launch.role)
    report.has_history = call.has_history if call.HasField("has_history") else None
    report.operations = call.operations[:]
    for operation in call.not_done[:]:
        report.not_done[operation.uuid.value] = shortened(operation.latest_status.message)
    return report
