"""Which of an agent's devices suit a container, and which of them it gets first."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from agent.core.state.agent_state import AgentState
from agent.core.state.device_pool import Device
from agent.core.state.effects import ContainerSpec
from mesos_py.model.gpu_models import MODEL_LABEL, SPARED_LABEL, label_of
from mesos_py.model.images import has_image
from mesos_py.resources.gpus import MODEL_ATTRIBUTE, device_model, has_model, is_mixed


def suitable(s: AgentState, spec: ContainerSpec, devices: Sequence[Device]) -> list[Device]:
    """Return the devices that have the GPU model that a container requires, if any."""
    wanted = label_of(spec.holders, MODEL_LABEL)
    if not (wanted and _has_choice(s, devices)):
        return list(devices)
    return [each for each in devices if has_model(_model_of(s, each), wanted)]


def choose(s: AgentState, spec: ContainerSpec, resource: str, count: int) -> list[Device]:
    """Return up to `count` free devices for a container."""
    free = suitable(s, spec, s.devices.free(resource))
    if not _has_choice(s, free):
        return free[:count]
    spared = list(filter(None, label_of(spec.holders, SPARED_LABEL).split(",")))
    models = {each.name: _model_of(s, each) for each in free}
    sizes = Counter(models.values())
    order = list(sizes)

    def rank(device: Device) -> tuple[int, bool, int]:
        model = models[device.name]
        waits = (len(spared) - n for n, each in enumerate(spared) if has_model(model, each))
        # Training runs at the pace of its slowest GPU, so prefer GPUs of one model.
        return next(waits, 0), sizes[model] < count, order.index(model) if count > 1 else 0

    return sorted(free, key=rank)[:count]


def image_problem(spec: ContainerSpec, devices: Sequence[Device]) -> str:
    """Say why a container with an image cannot use `devices`, or return ""."""
    lacking = (each for each in devices if each.image_problem)
    if spec.container is None or not has_image(spec.container) or not (d := next(lacking, None)):
        return ""
    return f"a task with an image cannot use {d.name}: {d.image_problem}"


def _has_choice(s: AgentState, devices: Sequence[Device]) -> bool:
    if not devices or devices[0].resource != "gpus":
        return False
    return any(
        each.name == MODEL_ATTRIBUTE and is_mixed(each.text.value) for each in s.info.attributes
    )


def _model_of(s: AgentState, device: Device) -> str:
    return device_model(s.devices.conditions[device.name].reading.model, is_slice=device.is_slice)
