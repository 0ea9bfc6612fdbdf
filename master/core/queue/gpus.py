"""List every GPU with its state and its holder."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from master.core.queue.listing import Listing
from master.core.queue.work import Work
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Device, Task
from master.core.tasks.idle_gpus import holders
from mesos_py.model.task_devices import devices_of
from mesos_py.resources.gpus import MODEL_ATTRIBUTE, is_gpu
from mesos_py.v1.queue_pb2 import Gpu

MAX_GPUS: Final = 4096


class GpuListing:
    """A builder of `Queue.gpus`.

    Attributes:
        agents: The agents to list, in the order gpu1, gpu2, gpu10.
        unlisted: The number of GPUs on the other agents.
    """

    def __init__(self, c: Cluster, listing: Listing, running: Iterable[Work]) -> None:
        self._c, self._listing = c, listing
        self.agents: list[Agent] = []
        self.unlisted = total = 0
        with_devices = (each for each in c.agents.values() if each.devices)
        for agent in sorted(with_devices, key=lambda each: host_order(each.host.hostname)):
            total += (count := sum(is_gpu(each.resource) for each in agent.devices))
            if total > MAX_GPUS:
                self.unlisted += count
            else:
                self.agents.append(agent)
        self._work = {task: work for work in running if self.agents for task in work.tasks}

    def of(self, agent: Agent) -> list[Gpu]:
        """Describe the GPUs of one agent."""
        tasks = {name: task for task, names in holders(self._c, agent) for name in names}
        if any(each.assigned and each.name not in tasks for each in agent.devices):
            tasks = _left_to_gangs(self._c, tasks.values()) | tasks
        found = []
        for device in (each for each in agent.devices if is_gpu(each.resource)):
            gpu = Gpu(host=agent.host.hostname, agent_id=agent.agent_id, device=device.to_proto())
            if device.resource == "gpus" and not device.model and agent.gpu_models is None:
                gpu.device.model = agent.host.value_of(MODEL_ATTRIBUTE) or ""
            gpu.reason = device.problem or agent.why_inactive
            gpu.state = device_state(agent, device)
            task = tasks.get(device.name) if device.assigned else None
            if not agent.connected:
                gpu.device.ClearField("utilization")
                gpu.device.ClearField("memory_used_bytes")
            elif task is not None and task.idle is not None:
                gpu.state = "idle"
                gpu.idle.CopyFrom(task.idle.warning)
            if task is not None and (work := self._work.get(task)):
                gpu.MergeFrom(
                    Gpu(holder=self._listing.entry(replace(work, tasks=[task], waiting=0)))
                )
                if gpu.holder.framework_id:
                    gpu.task_id = task.task_id
            found.append(gpu)
        return found


def device_state(agent: Agent, device: Device) -> str:
    """Return "allocated", "withheld" or "free"."""
    # The master counts nothing as allocated on an unreachable agent.
    if device.assigned and agent.unreachable is None:
        return "allocated"
    return "withheld" if device.problem or agent.why_inactive else "free"


def _left_to_gangs(c: Cluster, live: Iterable[Task]) -> dict[str, Task]:
    """Map the GPUs of gang members that have exited to a remaining member, which holds them."""
    members = {(t.framework_id, t.agent_id, t.unit.gang): t for t in live if t.unit.gang}
    found: dict[str, Task] = {}
    for framework_id in {key[0] for key in members}:
        framework = c.frameworks[framework_id]
        for task in (*framework.completed_tasks, *framework.tasks.values()):
            if member := members.get((framework_id, task.agent_id, task.unit.gang)):
                found |= dict.fromkeys(devices_of(task.statuses), member)
    return found


def host_order(hostname: str) -> str:
    """Return a key that sorts host names as gpu1, gpu2, gpu10."""
    return re.sub(r"\d+", lambda number: number[0].zfill(8), hostname)
