"""The task label that asks the `cgroups` isolator for exclusive cores."""

from __future__ import annotations

from typing import Final

from mesos_py.v1.types_pb2 import Labels

WHOLE_CORES_LABEL: Final = "mesos_py.whole_cores"
YES: Final = frozenset({"true", "1", "yes"})


def has_whole_cores(labels: Labels) -> bool:
    """Return whether a task asks for exclusive cores, which cannot be lent."""
    return any(
        label.key == WHOLE_CORES_LABEL and label.value.strip().lower() in YES
        for label in labels.labels
    )
