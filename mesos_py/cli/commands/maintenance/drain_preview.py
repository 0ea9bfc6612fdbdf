"""Say what a drain would wait for, move and stop, before the drain begins."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence

from mesos_py.cli.drain_text import counted, names
from mesos_py.cli.output import Row
from mesos_py.cli.queue_text import span
from mesos_py.model.task_states import is_terminal
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import surplus_of
from mesos_py.resources.overlap import without
from mesos_py.v1.operator_pb2 import Response
from mesos_py.v1.types_pb2 import Task


def preview(
    agent: Response.GetAgents.Agent,
    agents: Sequence[Response.GetAgents.Agent],
    tasks: Iterable[Task],
    within_s: float,
    wall_s: float,
    entries: Sequence[Row] = (),
) -> Iterator[str]:
    """Yield one line for each way in which the drain affects tasks.

    `entries` are the rows of the queue, which supply numbers and users. The check for room ignores
    placement rules and role limits.
    """
    agent_id = agent.agent_info.id.value
    live = [task for task in tasks if not is_terminal(task.state)]
    here = [task for task in live if task.agent_id.value == agent_id]
    others = [a for a in agents if a.active and a.agent_info.id.value != agent_id]
    rooms = {each.agent_info.id.value: _Room(each) for each in others}
    for task in (t for t in live if t.agent_id.value in rooms and not _is_preemptible(t)):
        room = rooms[task.agent_id.value]
        room.obtainable = without(room.obtainable, _size(task))
    groups: dict[str, list[Task]] = {}
    for task in here:
        if not within_s:
            outcome = "stops"
        elif unit_labels(task.labels).service:
            outcome = _service_outcome(task, list(rooms.values()), within_s)
        else:
            outcome = _batch_outcome(task, within_s, wall_s)
        groups.setdefault(outcome, []).append(task)
    for outcome, group in groups.items():
        yield f"the drain {outcome} {counted(len(group))}: {names(group, entries)}"
    if (hidden := agent.running_tasks - len(here)) > 0:
        yield f"the drain affects {counted(hidden)} that you may not view"


def _batch_outcome(task: Task, within_s: float, wall_s: float) -> str:
    limit_s = task.max_completion_time.nanoseconds / 1e9
    if within_s == math.inf:
        return "waits, without a deadline, for"
    if limit_s and task.launched_time + limit_s <= wall_s + within_s:
        return "waits for the time limit of"
    return f"waits up to {span(within_s)} for, and then stops,"


def _service_outcome(task: Task, rooms: Sequence[_Room], within_s: float) -> str:
    stays = "waits for --deadline or --force to stop" if within_s == math.inf else ""
    if any(each.disk.HasField("persistence") for each in task.resources):
        return f"cannot move a volume, so it {stays or 'stops, until the agent returns,'}"
    if any(each.take(task, preempts=False) for each in rooms):
        # The task does not show whether its job has marked a named volume as a cache.
        if any(each.source.HasField("docker_volume") for each in task.container.volumes):
            return f"{stays or 'stops'}, or moves if its named volumes are caches,"
        return "moves"
    if any(each.take(task, preempts=True) for each in rooms):
        return "preempts preemptible work elsewhere to move"
    if stays:
        return f"finds no room elsewhere yet, so it {stays}"
    return f"finds no room elsewhere, so it stops within {span(within_s)}"


def _is_preemptible(task: Task) -> bool:
    return task.HasField("revocation_cost") and not task.revocation_cost


def _size(task: Task) -> Resources:
    return Resources(Resources.from_proto("resources", task.resources).plain.scalars)


class _Room:
    """What an agent has free, and what it would have free without its preemptible work."""

    def __init__(self, agent: Response.GetAgents.Agent) -> None:
        used = [*agent.allocated_resources, *agent.allocated_to_others]
        self._total = Resources.from_proto("total", agent.total_resources).plain
        self._free = without(self._total, Resources.from_proto("used", used).plain)
        self.obtainable = self._total

    def take(self, task: Task, *, preempts: bool) -> bool:
        """Deduct a service instance if it fits, and return whether it does."""
        size, room = _size(task), self.obtainable if preempts else self._free
        if not (room if "gpus" in size.scalars else surplus_of(self._total, room)).contains(size):
            return False
        self._free = without(self._free, size)
        self.obtainable = without(self.obtainable, size)
        return True
