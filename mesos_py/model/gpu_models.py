"""Requests for one GPU model on an agent that has several, such as "a100+t4".

The ledger counts only `gpus`. For such an agent, the master also tells schedulers how many GPUs of
each model are free, and a task names its model in a label. The agent assigns GPUs of that model, or
hands the task back if another launch has just taken them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from mesos_py.resources.gpus import has_model
from mesos_py.v1 import types_pb2 as pb

# The model that a task requires, as in its request.
MODEL_LABEL: Final = "mesos_py.gpu_model"
# For a task that accepts any model: the comma-separated models that waiting work requires, with
# the longest wait first.
SPARED_LABEL: Final = "mesos_py.gpu_models_spared"


class Supply(NamedTuple):
    """An agent's GPUs as seen by a request for one model."""

    total: int = 0
    free: int = 0
    others_free: int = 0


def supply_of(models: pb.GpuModels, model: str) -> Supply:
    """Count the GPUs that a request for `model` accepts, and the free ones that it rejects."""
    own = [each for each in models.models if has_model(each.name, model)]
    free = sum(each.free for each in own)
    others_free = sum(each.free for each in models.models) - free
    return Supply(sum(each.total for each in own), free, others_free)


def model_labels(model: str) -> dict[str, str]:
    """Return the labels of a task that requires `model`, which is empty to accept any."""
    return {MODEL_LABEL: model} if model else {}


def label_of(holders: Iterable[pb.TaskInfo | pb.ExecutorInfo], key: str) -> str:
    """Return the first value of a label among a container's executor and tasks, or ""."""
    labels = (label for each in holders for label in each.labels.labels)
    return next((label.value for label in labels if label.key == key), "")
