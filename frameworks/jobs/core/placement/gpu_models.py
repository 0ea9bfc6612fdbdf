"""Place tasks that name a GPU model on agents that have several models."""

from __future__ import annotations

from operator import attrgetter

from frameworks.jobs.core.spec.task import TaskSpec
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.cell.view import CellAgent
from mesos_py.model.gpu_models import MODEL_LABEL, SPARED_LABEL, Supply, supply_of
from mesos_py.resources.gpus import MODEL_ATTRIBUTE, has_model, is_mixed
from mesos_py.v1.types_pb2 import GpuModels, TaskInfo


def _supply(room: Room, task: TaskSpec, agent: CellAgent) -> Supply | None:
    """Return the agent's GPUs, or None if the task accepts all of them."""
    model = task.rules.gpu_model
    if not model or has_model(room.attributes(agent).get(MODEL_ATTRIBUTE, ""), model):
        return None
    return supply_of(room.view.gpu_models.get(agent.id, GpuModels()), model)


def too_few(room: Room, task: TaskSpec, agent: CellAgent) -> str:
    """Say why an agent never has enough GPUs of the task's model, or return ""."""
    supply = _supply(room, task, agent)
    if supply is None or supply.total >= task.size.scalar("gpus"):
        return ""
    return f"only {supply.total} of its GPUs are known to be {task.rules.gpu_model}"


def slots(room: Room, task: TaskSpec, agent: CellAgent, placed: int) -> int | None:
    """Return how many more tasks the free GPUs of their model take, or None for no such limit.

    `placed` is the number of such tasks that the caller has already taken from `room`.
    """
    if (supply := _supply(room, task, agent)) is None:
        return None
    each = task.size.scalar("gpus")
    if room.is_idle:
        return int(supply.total // each) - placed
    # What other jobs have taken, or what a trial placement has released.
    change = room.change(agent, "gpus") + placed * each
    if agent.free.plain.scalar("gpus") + change < supply.free + supply.others_free:
        return 0  # The agent has yet to report which GPUs a launch got.
    return int(min(supply.free + max(0, change), supply.total) // each) - placed


def model_at(room: Room, task: TaskSpec, agent: CellAgent) -> str:
    """Return the models of the GPUs that a task can get on an agent, for its record."""
    own = room.attributes(agent).get(MODEL_ATTRIBUTE, "")
    if not is_mixed(own):
        return own
    return "+".join(each for each in own.split("+") if has_model(each, task.rules.gpu_model))


def add_labels(s: State, room: Room, task: TaskSpec, info: TaskInfo) -> None:
    """Tell the agent which model a task requires, or which ones it should leave to other work."""
    if task.rules.gpu_model:
        info.labels.labels.add(key=MODEL_LABEL, value=task.rules.gpu_model)
    elif room.view.gpu_models and "gpus" in task.size.scalars:
        jobs = (job for each in s.frameworks.values() for job in each.watchers)
        wants = (want for job in sorted(jobs, key=attrgetter("starved_s")) for want in job.wants)
        named = dict.fromkeys(want.version.spec.task.rules.gpu_model for want in wants)
        if spared := list(filter(None, named)):
            info.labels.labels.add(key=SPARED_LABEL, value=",".join(spared[:16]))
