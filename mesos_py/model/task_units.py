"""Task labels for gang, service and priority, which the master uses to decide on preemption.

Agents store labels with the task, so a new leader knows them before the scheduler reconnects. A
task without these labels is an independent batch task of priority 0.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue
from mesos_py.model.task_states import is_preempted
from mesos_py.v1.types_pb2 import Labels, TaskInfo, TaskStatus

NEED_LABEL: Final = "mesos_py.need"
GANG_LABEL: Final = "mesos_py.gang"
SERVICE_LABEL: Final = "mesos_py.service"
MIN_READY_LABEL: Final = "mesos_py.min_ready"
PRIORITY_LABEL: Final = "mesos_py.priority"
PAUSABLE_LABEL: Final = "mesos_py.pausable"
# In the order of the fields of `UnitLabels`.
LABELS: Final = (
    NEED_LABEL,
    GANG_LABEL,
    SERVICE_LABEL,
    MIN_READY_LABEL,
    PRIORITY_LABEL,
    PAUSABLE_LABEL,
)
# The longest time limit of a short task, which may borrow the CPUs of other tasks. The value is ten
# minutes plus the default grace period, which `run` and jobs add to the time limit.
MAX_SHORT_LIMIT_S: Final = 610.0
# A task that declares a `revocation_cost` below this value is preemptible.
PREEMPTIBLE_BELOW: Final = 60.0
MAX_PRIORITY: Final = 1000
_MAX_READY: Final = 2**31 - 1


class UnitLabels(NamedTuple):
    """The scheduling labels of a task. Names only have to be unique within a framework.

    Attributes:
        need: The name of the declared `Need` that the task fulfills. In a transaction, the task
            cannot take resources that are set aside for another `Need` of the framework.
        gang: A name that is shared by tasks that all stop if one of them is killed.
        service: The name of the service that the task is an instance of.
        min_ready: The number of ready instances that the service keeps when batch work preempts it.
            At least one instance is always kept.
        priority: The rank among the user's own work, highest first.
        pausable: Whether the master may slow the task to lend its CPUs to short work. A gang lends
            only if all members allow it. Services and tasks with devices never lend.
    """

    need: str = ""
    gang: str = ""
    service: str = ""
    min_ready: int = 0
    priority: int = 0
    pausable: bool = False

    def add_to(self, task: TaskInfo) -> None:
        """Add the labels with non-default values to a task, which must not have them yet."""
        for key, value in zip(LABELS, self, strict=True):
            if value:
                task.labels.labels.add(key=key, value="true" if value is True else str(value))


def is_short(limit_s: float | None) -> bool:
    """Return whether a task's time limit is short enough to borrow the CPUs of other tasks."""
    return limit_s is not None and limit_s <= MAX_SHORT_LIMIT_S


def is_preemptible(revocation_cost: float | None) -> bool:
    return revocation_cost is not None and revocation_cost < PREEMPTIBLE_BELOW


def check_priority(field: str, value: object) -> int:
    """Return a valid priority, or raise InvalidValue."""
    if type(value) is not int or abs(value) > MAX_PRIORITY:
        reason = f"must be an integer from {-MAX_PRIORITY} to {MAX_PRIORITY}"
        raise InvalidValue(field, value, reason)
    return value


def unit_labels(labels: Labels) -> UnitLabels:
    """Read a task's labels. A number that is malformed or out of range counts as 0."""
    found = {label.key: label.value for label in labels.labels if label.key in LABELS}
    return UnitLabels(
        found.get(NEED_LABEL, ""),
        found.get(GANG_LABEL, ""),
        found.get(SERVICE_LABEL, ""),
        _integer(found.get(MIN_READY_LABEL), 0, _MAX_READY) or 0,
        _integer(found.get(PRIORITY_LABEL), -MAX_PRIORITY, MAX_PRIORITY) or 0,
        found.get(PAUSABLE_LABEL) == "true",
    )


def loses_work(status: TaskStatus, labels: Labels) -> bool:
    """Return whether a task lost work to a preemption. Instances of services lose no work."""
    return is_preempted(status) and not unit_labels(labels).service


def check_unit_labels(labels: Labels) -> None:
    """Raise InvalidValue for a value that `unit_labels` would not understand."""
    ranges = {MIN_READY_LABEL: (0, _MAX_READY), PRIORITY_LABEL: (-MAX_PRIORITY, MAX_PRIORITY)}
    for label in labels.labels:
        if label.key in ranges and _integer(label.value, *ranges[label.key]) is None:
            reason = "must be an integer from {} to {}".format(*ranges[label.key])
            raise InvalidValue(f"labels.{label.key}", label.value, reason)
        if label.key == PAUSABLE_LABEL and label.value not in ("true", "false"):
            raise InvalidValue(f"labels.{label.key}", label.value, "must be true or false")


def _integer(text: str | None, least: int, most: int) -> int | None:
    if text is None:
        return None
    try:
        value = int(text)
    except ValueError:
        return None
    return value if least <= value <= most else None
