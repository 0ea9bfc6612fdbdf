"""The label in which the master records a task's precedence.

Agents of every version report labels when they re-register, so it survives a master failover.
"""

from __future__ import annotations

from typing import Final

from mesos_py.v1.types_pb2 import Labels, TaskInfo

PRECEDENCE_LABEL: Final = "mesos_py.precedence"
MIN_PRECEDENCE: Final = -(2**31)
MAX_PRECEDENCE: Final = 2**31 - 1


def precedence_of(labels: Labels) -> int:
    """Return the precedence in a task's labels, or 0 if it is absent or invalid."""
    for label in labels.labels:
        if label.key == PRECEDENCE_LABEL:
            try:
                value = int(label.value)
            except ValueError:
                return 0
            return value if MIN_PRECEDENCE <= value <= MAX_PRECEDENCE else 0
    return 0


def set_precedence(task: TaskInfo, precedence: int) -> None:
    """Set the label, replacing any that the scheduler supplied to evade its limit."""
    if task.HasField("labels"):
        labels = task.labels.labels
        for position in reversed(range(len(labels))):
            if labels[position].key == PRECEDENCE_LABEL:
                del labels[position]
    if precedence:
        task.labels.labels.add(key=PRECEDENCE_LABEL, value=str(precedence))
