"""Apply the driver's readings to the agent's GPUs and to the containers that hold them."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from agent.core.resources import outside_use
from agent.core.state.agent_state import AgentState
from agent.core.state.device_pool import Device, is_uuid
from agent.core.state.gpu_state import Condition, GpuProcess, GpuUse, Reading
from agent.core.state.records import Executor
from mesos_py.base.clock import Now
from mesos_py.v1 import types_pb2 as pb

_NVIDIA_MAJOR: Final = 195
_CHECKPOINT_S: Final = 60.0


def match(devices: Sequence[Device], readings: Sequence[Reading]) -> dict[str, Reading]:
    """Return the reading of each device that has one, by device name."""
    found = {d.name: each for d in devices for each in readings if _is_of(each, d)}
    # If no device matches, the CDI files are not about this driver's GPUs.
    absent = Reading(error="the driver does not list it")
    return {each.name: absent for each in devices if found} | found


def _is_of(reading: Reading, device: Device) -> bool:
    # Use the index last, because indices shift when a GPU disappears.
    if reading.uuid and any(map(is_uuid, device.ids)):
        return reading.uuid in device.ids
    minors = [node.minor for node in device.own.nodes if node.major == _NVIDIA_MAJOR]
    if minors and reading.minor is not None and not device.is_slice:
        return reading.minor in minors
    return reading.index == device.index


def apply(s: AgentState, readings: Sequence[Reading], now: Now) -> None:
    """Record a reading of all GPUs. An empty reading makes their use unknown."""
    pool = s.devices
    slots = [slot for resource in pool.measured for slot in pool.slots(resource)]
    matched = match([device for device, _ in slots], readings)
    held: dict[str, list[Reading]] = {}
    for device, holder in slots:
        condition = pool.conditions[device.name]
        old, earlier = condition.reading, condition.strangers
        if (new := matched.get(device.name)) is None:
            new = Reading(
                old.index, model=old.model, memory_total=old.memory_total, unready=old.unready
            )
        else:
            # Several devices can be slots of one shared GPU.
            _check(s, condition, new, [h for d, h in slots if h and matched[d.name] is new])
        condition.reading = new
        if holder is not None:
            # A process that has just exited still shows in the GPU's figures.
            strangers = {each.pid for each in (*earlier, *condition.strangers)}
            held.setdefault(holder.container_id, []).append(_holders_part(old, new, strangers))
    for container_id, own in held.items():
        _account(s, pool.holders[container_id], own, now.monotonic_s)
    if matched:
        outside_use.count(s, now)
    pool.read_s = now.monotonic_s if matched else None


def _check(
    s: AgentState, condition: Condition, reading: Reading, holders: Sequence[Executor]
) -> None:
    error = reading.error or "it is divided into MIG slices" * reading.is_sliced
    # No event ends an Xid error, but a GPU that has become usable again must have been reset.
    has_recovered = condition.error and not error
    condition.xid = reading.xid or ("" if has_recovered else condition.xid)
    condition.error, known = error, {each.pid for each in condition.strangers}
    condition.strangers = tuple(p for p in reading.processes if not _belongs(p, holders, known))
    condition.outsiders = tuple(
        process
        for process in condition.strangers
        if process.user and not any(_is_in(process, each) for each in s.containers.values())
    )


def _belongs(process: GpuProcess, holders: Sequence[Executor], strangers: Collection[int]) -> bool:
    if not process.lineage:
        return bool(holders) and process.pid not in strangers
    # A holder without a PID is starting, so a new process may be its own.
    return any(each.pid is None or _is_in(process, each) for each in holders)


def _is_in(process: GpuProcess, container: Executor) -> bool:
    return container.pid in process.lineage or container.container_id in process.marks


def _holders_part(old: Reading, new: Reading, strangers: Collection[int]) -> Reading:
    """Return the reading `new` without the memory and the load of the processes in `strangers`."""
    before, memory = old.memory_used, new.memory_used
    utilization, was_busy = new.utilization, new.was_busy
    if strangers:
        before, memory = (_memory_without(each, strangers) for each in (old, new))
        if utilization or was_busy:
            utilization, was_busy = _utilization_without(new, strangers), False
    # A program that loads or frees data is at work, even if it computes nothing.
    was_busy |= memory != before
    return replace(new, memory_used=memory, utilization=utilization, was_busy=was_busy)


def _memory_without(reading: Reading, strangers: Collection[int]) -> int | None:
    sizes = [each.memory_bytes for each in reading.processes if each.pid not in strangers]
    return None if None in sizes else sum(filter(None, sizes))


def _utilization_without(reading: Reading, strangers: Collection[int]) -> int | None:
    if reading.loads:
        return min(100, sum(percent for pid, percent in reading.loads if pid not in strangers))
    # The driver does not say whose load it is. A guess of 0 could stop a task that works.
    return None if any(each.pid not in strangers for each in reading.processes) else 0


def _account(s: AgentState, executor: Executor, readings: Sequence[Reading], now_s: float) -> None:
    if not executor.device_env:
        return  # The container's GPUs are only a guess from recovery.
    use = executor.gpu_use = executor.gpu_use or GpuUse()
    tasks, read_s = executor.tasks.values(), s.devices.read_s
    launched_s = min((each.launched.monotonic_s for each in tasks), default=now_s)
    seconds = 0.0 if read_s is None else max(0.0, now_s - max(read_s, launched_s))
    percents = [each.utilization for each in readings if each.utilization is not None]
    sizes = [each.memory_used for each in readings if each.memory_used is not None]
    use.utilization = sum(percents) / len(percents) if percents else None
    use.memory_bytes = max(sizes, default=None)
    use.measured_s += seconds * len(percents)
    use.busy_s += seconds * sum(percents) / 100
    use.peak_bytes = max([use.peak_bytes, *sizes])
    is_idle = all(each.utilization == 0 and not each.was_busy for each in readings)
    # The time to pull an image or to run set-up steps does not count.
    is_running = all(each.state == pb.TASK_RUNNING for each in tasks)
    use.idle_s = use.idle_s + seconds if is_idle and is_running else 0.0
    if (percents or sizes) and now_s >= use.checkpoint_due_s:
        use.checkpoint_due_s = now_s + _CHECKPOINT_S
        s.journal.container(executor)
