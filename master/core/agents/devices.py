"""Track the devices, such as GPUs, that agents report, and stop offering unavailable ones."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from master.core.agents.health import printable
from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Device
from master.core.tasks import gpu_intrusions, idle_gpus
from mesos_py.base.clock import Now
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.task_devices import MEASURED
from mesos_py.resources.gpus import MODEL_ATTRIBUTE, is_mixed
from mesos_py.resources.vector import MILLI
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Call, Event

MAX_DEVICES: Final = 4096
MAX_FINDINGS: Final = 5
MAX_OUTSIDE_USERS: Final = 8
MAX_REASON_CHARS: Final = 200


def record(c: Cluster, agent: Agent, reported: Sequence[pb.AgentDevice]) -> bool:
    """Store an agent's device report, and remove unavailable devices from its free resources.

    Returns whether the agent's capacity has changed.
    """
    if not (reported or agent.devices):
        return False
    agent.devices = tuple(
        _parse(d) for d in reported[:MAX_DEVICES] if d.resource in agent.total.plain.scalars
    )
    if (models := _gpu_models(agent)) != agent.gpu_models:
        agent.gpu_models = models
        c.ledger.touch(agent.agent_id)
    counts = Counter(each.resource for each in agent.devices if each.withheld)
    return c.ledger.withhold(agent.agent_id, {name: n * MILLI for name, n in counts.items()})


def _gpu_models(agent: Agent) -> pb.GpuModels | None:
    if not is_mixed(agent.host.value_of(MODEL_ATTRIBUTE) or ""):
        return None
    total: Counter[str] = Counter()
    free: Counter[str] = Counter()
    for gpu in (each for each in agent.devices if each.resource == "gpus"):
        total[gpu.gpu_model] += 1
        free[gpu.gpu_model] += not (gpu.assigned or gpu.problem)
    models = (pb.GpuModels.Model(name=n, total=count, free=free[n]) for n, count in total.items())
    return pb.GpuModels(models=models)


def _parse(device: pb.AgentDevice) -> Device:
    return Device(
        device.resource,
        printable(device.name),
        printable(device.problem),
        device.assigned,
        device.withheld,
        cause=printable(device.cause),
        position=printable(device.index),
        model=printable(device.model),
        idle_seconds=device.idle_seconds,
        outside_users=tuple(map(printable, device.outside_users[:MAX_OUTSIDE_USERS])),
        **{name: getattr(device, name) for name in MEASURED if device.HasField(name)},
    )


def on_update(c: Cluster, agent: Agent, update: Call.UpdateDevices, now: Now) -> None:
    """Handle UPDATE_DEVICES, rescinding offers that count on a device that is now unavailable."""
    agent_id = agent.agent_id
    models, changed = agent.gpu_models, record(c, agent, update.devices)
    for offer in [c.offers[each] for each in sorted(agent.offers)]:
        if c.ledger.owed(agent_id) & offer.resources.plain.scalars.keys():
            offer_lifecycle.rescind(c, offer, "a device of the agent is unavailable", now)
            changed |= c.ledger.withhold(agent_id)
    if changed:
        c.publish_agent(agent, now)
    if changed or agent.gpu_models != models:
        c.freed(agent_id, now)
    idle_gpus.review(c, agent, now)
    gpu_intrusions.review(c, agent, now)
    if c.archive is not None:
        for use in update.outside[:MAX_DEVICES]:
            c.archive.add_outside_use(use)


def send_hold(c: Cluster, hold: pb.DeviceHold, *, is_held: bool) -> Agent:
    """Ask an agent to withhold or return a device, and return the agent. Raises MesosPyError."""
    agent, _ = check_hold(c, hold)
    kind = Event.DEACTIVATE_DEVICE if is_held else Event.REACTIVATE_DEVICE
    c.to_agent(agent, Event(type=kind, device_hold=hold))
    return agent


def check_hold(c: Cluster, hold: pb.DeviceHold) -> tuple[Agent, Device]:
    """Validate a request about a device, and return what it names. Raises MesosPyError."""
    if (agent := c.agents.get(hold.agent_id.value)) is None:
        raise NotFound("agent", hold.agent_id.value)
    if len(hold.reason) > MAX_REASON_CHARS or not hold.reason.isprintable():
        rule = f"must be one line of at most {MAX_REASON_CHARS} characters"
        raise InvalidValue("reason", hold.reason, rule)
    if not agent.connected:
        raise Conflict(f"agent {agent.host.hostname} is not connected")
    for device in agent.devices:
        if device.name == hold.device:
            return agent, device
    raise NotFound("device", hold.device)


def findings(c: Cluster) -> list[str]:
    """Describe the devices that are missing or not offered."""
    found = [
        f"device {each.name} on {agent.host.hostname} is unavailable: "
        f"{each.problem or 'an executor or a gang still holds it after its task has ended'}"
        for agent in c.agents.values()
        for each in agent.devices
        if (each.withheld or each.problem) and agent.connected
    ]
    if len(found) > MAX_FINDINGS:
        found[MAX_FINDINGS:] = [f"{len(found) - MAX_FINDINGS} more devices are unavailable"]
    return found
