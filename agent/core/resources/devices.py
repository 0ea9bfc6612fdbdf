"""Assignment of devices to containers.

The master tracks only the number of devices, and considers them free as soon as a task ends.
However, the task's container keeps its devices until its last process has exited. Until then, the
agent delays launches that need those devices, or tells the master not to offer them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from agent.core.resources import device_choice, gpu_peers
from agent.core.resources.device_access import edits_for
from agent.core.state.agent_state import AgentState
from agent.core.state.device_pool import Device
from agent.core.state.effects import ContainerSpec, LaunchContainer
from agent.core.state.gpu_state import Condition
from agent.core.state.records import Executor, Exit
from agent.core.tasks import container_events, executors, launch_waits, returns
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidValue
from mesos_py.model.task_devices import describe_problem
from mesos_py.resources.gpus import is_gpu
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# How long a launch waits for exiting containers to free its devices.
WAIT_S: Final = 60.0
_MPS_PIPES: Final = "CUDA_MPS_PIPE_DIRECTORY"


def _count(resource: str, holders: Iterable[pb.TaskInfo | pb.ExecutorInfo]) -> float:
    values = (r.scalar.value for each in holders for r in each.resources if r.name == resource)
    return round(sum(values), 3)


def _charged(resource: str, executor: Executor) -> int:
    """Return the number of a container's devices that the master counts as allocated."""
    own = [executor.info] if executor.info is not None else []
    return int(_count(resource, [*own, *(task.info for task in executor.tasks.values())]))


def _surplus(resource: str, executor: Executor) -> int:
    return len(executor.devices.get(resource, ())) - _charged(resource, executor)


def are_requested(s: AgentState, tasks: Sequence[pb.TaskInfo]) -> bool:
    """Return whether a launch asks for any resource in `--devices`."""
    return any(_count(name, [each, each.executor]) for name in s.devices.kinds for each in tasks)


def require_valid(s: AgentState, tasks: Sequence[pb.TaskInfo], running: Executor | None) -> None:
    """Raise InvalidValue if tasks ask for a fraction of a device.

    Also raises if the tasks need more devices than their `running` executor has.
    """
    for resource in s.devices.kinds:
        holders: list[pb.TaskInfo | pb.ExecutorInfo] = [*tasks, tasks[0].executor]
        for holder in holders:
            if (count := _count(resource, [holder])) % 1:
                raise InvalidValue(f"resources.{resource}", count, "must be a whole number")
        count = _count(resource, tasks)
        if running is not None and count and count > _surplus(resource, running):
            reason = f"cannot be added to the running executor {running.key[1]!r}; use a new one"
            raise InvalidValue(f"resources.{resource}", int(count), reason)


def launch(s: AgentState, executor: Executor, spec: ContainerSpec) -> None:
    """Add a container and start it. If it must wait for devices or peers, it is started later."""
    s.add_container(executor)
    if not s.devices.counts:
        s.effects.append(LaunchContainer(spec))
    else:
        s.devices.waiting[executor.container_id] = spec
        _start(s, spec)


def _start(s: AgentState, spec: ContainerSpec) -> bool:
    """Start a waiting container together with its GPU peers, if all of them can get devices."""
    pool, group = s.devices, gpu_peers.group_of(s, spec)
    if not group or (chosen := _choose(s, group)) is None:
        return False
    gpus = [gpu for own in chosen for gpu in own.get("gpus", ())]
    for member, own in zip(group, chosen, strict=True):
        _assign(s, member, own, [each for each in gpus if each not in own.get("gpus", ())])
        del pool.waiting[member.container_id]
        s.timers.cancel(("devices", member.container_id))
        s.effects.append(LaunchContainer(member))
    return True


def _choose(s: AgentState, group: Sequence[ContainerSpec]) -> list[dict[str, list[Device]]] | None:
    """Return each container's devices by resource, or None if too few devices are free."""
    chosen: list[dict[str, list[Device]]] = [{} for _ in group]
    for resource in s.devices.counts:
        counts = [int(_count(resource, each.holders)) for each in group]
        if not (total := sum(counts)):
            continue
        # Peers require the same model and have no image, so any of them can choose for all.
        free = device_choice.choose(s, group[0], resource, total)
        if len(free) < total or device_choice.image_problem(group[0], free):
            return None
        for own, count in zip(chosen, counts, strict=True):
            if count:
                own[resource], free = free[:count], free[count:]
    return chosen


def _assign(
    s: AgentState, spec: ContainerSpec, own: dict[str, list[Device]], peers: Sequence[Device]
) -> None:
    pool, executor = s.devices, s.containers[spec.container_id]
    executor.peer_gpus = tuple(each.name for each in peers)
    for resource, some in own.items():
        _hold(s, executor, resource, [each.name for each in some])
    devices = [each for some in own.values() for each in some]
    spec.devices = tuple(each.name for each in devices if pool.kinds.get(each.resource))
    spec.device_edits = edits_for(pool, devices, spec.container or pb.ContainerInfo(), peers)
    executor.device_env = dict(spec.device_edits.env)
    if any(map(is_gpu, own)):
        # An MPS daemon in the default directory would capture the CUDA programs of all tasks.
        private = f"/tmp/nvidia-mps-{spec.container_id}"
        executor.device_env[_MPS_PIPES] = spec.command_environment.get(_MPS_PIPES, private)
    spec.command_environment |= executor.device_env


def _hold(s: AgentState, executor: Executor, resource: str, names: Sequence[str]) -> None:
    executor.devices[resource] = tuple(names)
    s.devices.holders[executor.container_id] = executor
    s.journal.container(executor)
    for task in executor.tasks.values():
        task.status_template = None


def adopt(s: AgentState) -> None:
    """Reserve devices for running containers that have no recorded device assignment.

    Such containers were started before `--devices` named their resource. The devices that they use
    are unknown, so the first free devices are taken as the best guess.
    """
    pool = s.devices
    for resource in pool.counts:
        for executor in s.containers.values():
            lacking = -_surplus(resource, executor)
            if lacking > 0 and executor.container_id not in pool.waiting:
                more = [each.name for each in pool.free(resource)[:lacking]]
                _hold(s, executor, resource, [*executor.devices.get(resource, ()), *more])


def settle(s: AgentState, now: Now) -> None:
    """Reclaim unused devices, retry launches that wait for devices, and update the master."""
    pool = s.devices
    for executor in pool.holders.values():
        for resource in executor.devices:
            is_idle = executor.custom and not executor.tasks
            if is_idle and resource in pool.kinds and _surplus(resource, executor) > 0:
                # Shut down the idle executor, because only its exit guarantees that it has closed
                # the devices.
                executors.shut_down(s, executor, now)
    for container_id, spec in list(pool.waiting.items()):
        if container_id in pool.waiting:  # It may have started with an earlier peer.
            _advance(s, s.containers[container_id], spec, now)
    if s.registered and ((current := report(s)) != pool.reported or pool.unreported):
        update = agent_pb2.Call.UpdateDevices(devices=current, outside=pool.unreported)
        pool.reported, pool.unreported = current, []
        s.send(agent_pb2.Call(type=agent_pb2.Call.UPDATE_DEVICES, update_devices=update))


def _advance(s: AgentState, executor: Executor, spec: ContainerSpec, now: Now) -> None:
    container_id = executor.container_id
    timer = ("devices", container_id)
    if executor.terminating:
        returns.return_unstarted(s, container_id, "stopped while waiting for devices", now)
    elif _start(s, spec):
        return
    elif why := _image_problem(s, spec):
        container_events.failed(s, container_id, why, now, Exit(None, why, why, is_unfit=True))
    elif why := _shortage(s, spec):
        returns.return_unstarted(s, container_id, why, now)
    elif s.timers.at_s(timer) is None:
        s.timers.set(timer, now.monotonic_s + WAIT_S)
        reason = "waiting for the previous holder of its devices to exit"
        if not gpu_peers.group_of(s, spec):
            reason = "waiting for the other members of its gang, or for their GPUs"
        launch_waits.set_reason(s, container_id, reason, now)


def _image_problem(s: AgentState, spec: ContainerSpec) -> str:
    wanted = (name for name in s.devices.kinds if _count(name, spec.holders))
    return device_choice.image_problem(spec, [d for name in wanted for d in s.devices.known(name)])


def _shortage(s: AgentState, spec: ContainerSpec) -> str:
    """Return an error message if a launch cannot get enough devices by waiting, or else "".

    The devices of containers that are being stopped count as available. So do the GPUs that only a
    gang's remaining members hold, because members usually exit within moments of each other.
    """
    holders = [each for peer in gpu_peers.group_of(s, spec) or [spec] for each in peer.holders]
    for resource in s.devices.kinds:
        slots = s.devices.slots(resource)
        soon = [
            each
            for each, holder in slots
            if holder is None or holder.terminating or gpu_peers.is_left_over(each, holder)
        ]
        soon = device_choice.suitable(s, spec, soon)
        problems = ((each.name, each.index, *s.devices.problem(each)) for each in soon)
        missing = [describe_problem(*each) for each in problems if each[-1]]
        if (usable := len(soon) - len(missing)) < (count := _count(resource, holders)):
            why = "; ".join(missing[:3]) or "running containers hold the others"
            return f"{count:g} {resource} requested, {usable} available: {why}"
    return ""


def on_timeout(s: AgentState, executor: Executor, now: Now) -> None:
    why = f"the previous holder of its devices did not exit within {WAIT_S:g} s"
    spec = s.devices.waiting.get(executor.container_id)
    if spec is not None and not gpu_peers.group_of(s, spec):
        why = f"the other members of its gang could not start within {WAIT_S:g} s"
    for device, holder in s.devices.slots("gpus") if "gpus" in s.devices.counts else ():
        if holder is not None and gpu_peers.is_left_over(device, holder):
            holder.has_blocked_launch = True
    returns.return_unstarted(s, executor.container_id, why, now)


def report(s: AgentState) -> list[pb.AgentDevice]:
    """Return the status of each device, for reporting to the master."""
    found = []
    for resource in s.devices.counts:
        kept = {
            container_id: _surplus(resource, each)
            for container_id, each in s.devices.holders.items()
            # An executor's unused devices are withheld from offers, except for an idle default
            # executor. It exits promptly, so a new launch can wait for its devices.
            if each.custom and (each.tasks or each.forced or not each.default)
        }
        for device, holder in s.devices.slots(resource):
            item = _describe(s, device, holder)
            if holder is None:
                item.withheld = bool(item.problem)
            elif gpu_peers.is_left_over(device, holder):
                # Withholding it at once would shrink the agent for a moment at the end of every
                # gang, and the master would drop the bookings of jobs that need the whole agent.
                item.withheld = holder.has_blocked_launch
            elif kept.get(holder.container_id, 0) > 0:
                kept[holder.container_id] -= 1
                item.withheld = True
            found.append(item)
    return found


def _describe(s: AgentState, device: Device, holder: Executor | None) -> pb.AgentDevice:
    (cause, problem), condition = s.devices.problem(device), s.devices.conditions[device.name]
    reading = condition.reading
    return pb.AgentDevice(
        resource=device.resource,
        name=device.name,
        problem=problem,
        assigned=holder is not None,
        cause=cause,
        index=reading.index or device.index,
        model=reading.model,
        memory_total_bytes=reading.memory_total,
        memory_used_bytes=reading.memory_used,
        utilization=reading.utilization,
        idle_seconds=int(holder.gpu_use.idle_s) if holder and holder.gpu_use else 0,
        outside_users=sorted({each.user for each in condition.outsiders}),
    )


def on_hold(s: AgentState, event: agent_pb2.Event) -> None:
    """Finish DEACTIVATE_DEVICE or REACTIVATE_DEVICE, once the inventory reflects the change."""
    pool, name = s.devices, event.device_hold.device
    if event.type == agent_pb2.Event.REACTIVATE_DEVICE:
        old = pool.conditions[name]
        pool.suspended.pop(name, None)
        # Keep what the driver still reports.
        current = Condition(old.reading, old.error, "", old.strangers, old.outsiders)
        pool.conditions[name] = current if pool.read_s is not None else Condition(old.reading)
    if pool.reported is not None:
        pool.reported = []  # The master waits for a report, even if nothing has changed.
