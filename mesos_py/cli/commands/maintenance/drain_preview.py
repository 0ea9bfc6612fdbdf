"""Say what a drain would stop, before the drain begins."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from mesos_py.cli import queue_text
from mesos_py.cli.output import Row
from mesos_py.config.types import duration_text
from mesos_py.model.streams import is_attachable
from mesos_py.model.task_states import is_terminal
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import surplus_of
from mesos_py.resources.overlap import without
from mesos_py.v1.operator_pb2 import Response
from mesos_py.v1.types_pb2 import Task

_MAX_NAMED: Final = 10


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
    for task in (t for t in live if t.agent_id.value in rooms and unit_labels(t.labels).service):
        room = rooms[task.agent_id.value]
        room.beside_services = without(room.beside_services, _size(task))
    no_room = (
        f"finds no room elsewhere, so after {duration_text(within_s / 2)} it preempts the cheapest "
        "batch work of users above their share, or else of the owner, for"
    )
    titles = {(each["framework_id"], each["job"]): queue_text.title(each) for each in entries}
    owners = {each["framework_id"]: f" of {each['user']}" for each in entries}
    groups: dict[str, Counter[str]] = {}
    for task in here:
        unit = unit_labels(task.labels)
        limit_s = task.max_completion_time.nanoseconds / 1e9
        if unit.service and any(each.disk.HasField("persistence") for each in task.resources):
            outcome = "cannot move a volume, so until the agent returns it stops"
        elif (
            unit.service and within_s and any(r.take(task, preempts=False) for r in rooms.values())
        ):
            # The task does not show whether its job has marked a named volume as a cache.
            is_named = any(e.source.HasField("docker_volume") for e in task.container.volumes)
            outcome = "stops, or moves if its named volumes are caches," if is_named else "moves"
        elif unit.service and within_s and any(r.take(task, preempts=True) for r in rooms.values()):
            outcome = no_room
        elif limit_s and within_s and task.launched_time + limit_s <= wall_s + within_s:
            outcome = "waits for the time limit of"
        elif within_s and is_attachable(task.labels):
            outcome = f"warns the users of shells, and waits up to {duration_text(within_s)} for"
        else:
            outcome = "stops"
        framework_id, name = task.framework_id.value, unit.need or unit.service or task.name
        title = titles.get((framework_id, name)) or name + owners.get(framework_id, "")
        groups.setdefault(outcome, Counter())[title] += 1
    for outcome, counts in groups.items():
        names = [f"{name} ({_tasks(count)})" for name, count in counts.most_common(_MAX_NAMED)]
        more = f" and {len(counts) - _MAX_NAMED} more" if len(counts) > _MAX_NAMED else ""
        yield f"the drain {outcome} {_tasks(counts.total())}: {', '.join(names)}{more}"
    if (hidden := agent.running_tasks - len(here)) > 0:
        yield f"the drain affects {_tasks(hidden)} that you may not view"


def _tasks(count: int) -> str:
    return "1 task" if count == 1 else f"{count} tasks"


def _size(task: Task) -> Resources:
    return Resources(Resources.from_proto("resources", task.resources).plain.scalars)


class _Room:
    """What an agent has free, and what it would have free without its batch work."""

    def __init__(self, agent: Response.GetAgents.Agent) -> None:
        used = [*agent.allocated_resources, *agent.allocated_to_others]
        self._total = Resources.from_proto("total", agent.total_resources).plain
        self._free = without(self._total, Resources.from_proto("used", used).plain)
        self.beside_services = self._total

    def take(self, task: Task, *, preempts: bool) -> bool:
        """Deduct a service instance if it fits, and return whether it does."""
        size, room = _size(task), self.beside_services if preempts else self._free
        if not (room if "gpus" in size.scalars else surplus_of(self._total, room)).contains(size):
            return False
        self._free = without(self._free, size)
        self.beside_services = without(self.beside_services, size)
        return True
