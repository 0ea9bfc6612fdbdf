"""Place tasks that name a GPU model on agents that have several models.

The master books `gpus` without regard to the model. Suppose that Ann waits for the A100 of an agent
that also has a T4, while Ben's sweep takes any GPU. Her job stays in line for the agent, so that
she gets the A100 when it is her turn. If the T4 becomes free first, the master books it for her.
Her job then leaves the line until the T4 is taken, which keeps the T4 from idling.
"""

from __future__ import annotations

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


def slots(room: Room, task: TaskSpec, agent: CellAgent) -> int | None:
    """Return how many tasks the free GPUs of their model take, or None if that sets no limit."""
    if (supply := _supply(room, task, agent)) is None:
        return None
    # A launch that the agent has not reported yet may take GPUs of this model, so count it here.
    reported = min(supply.free, agent.free.plain.scalar("gpus") - supply.others_free)
    free = (supply.total if room.is_idle else reported) + room.change(agent, "gpus")
    return int(max(0, min(free, supply.total)) // task.size.scalar("gpus"))


def would_idle(room: Room, task: TaskSpec, agent: CellAgent) -> bool:
    """Return whether a booking on an agent would hold only GPUs that the task rejects."""
    supply = _supply(room, task, agent)
    return supply is not None and supply.others_free > 0 and not supply.free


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
        named = {want.version.spec.task.rules.gpu_model for job in jobs for want in job.wants}
        if spared := sorted(named - {""}):
            info.labels.labels.add(key=SPARED_LABEL, value=",".join(spared[:16]))
