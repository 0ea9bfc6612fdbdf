"""Say what a drain would stop, before the drain begins."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from mesos_py.config.types import duration_text
from mesos_py.model.task_states import is_terminal
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources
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
) -> Iterator[str]:
    """Yield one line for each way in which the drain affects tasks.

    The check for room ignores placement rules and role limits.
    """
    agent_id = agent.agent_info.id.value
    here = [t for t in tasks if t.agent_id.value == agent_id and not is_terminal(t.state)]
    free = [_free(a) for a in agents if a.active and a.agent_info.id.value != agent_id]
    no_room = (
        f"finds no room elsewhere, so after {duration_text(within_s / 2)} it preempts the cheapest "
        "batch work of users above their share, or else of the owner, for"
    )
    groups: dict[str, Counter[str]] = {}
    for task in here:
        unit = unit_labels(task.labels)
        limit_s = task.max_completion_time.nanoseconds / 1e9
        if unit.service and within_s and free:
            outcome = "moves" if _take(free, task) else no_room
        elif limit_s and within_s and task.launched_time + limit_s <= wall_s + within_s:
            outcome = "waits for the time limit of"
        else:
            outcome = "stops"
        groups.setdefault(outcome, Counter())[unit.need or unit.service or task.name] += 1
    for outcome, counts in groups.items():
        names = [f"{name} ({count})" for name, count in counts.most_common(_MAX_NAMED)]
        more = f" and {len(counts) - _MAX_NAMED} more" if len(counts) > _MAX_NAMED else ""
        yield f"the drain {outcome} {_tasks(counts.total())}: {', '.join(names)}{more}"
    if (hidden := agent.running_tasks - len(here)) > 0:
        yield f"the drain affects {_tasks(hidden)} that you may not view"


def _tasks(count: int) -> str:
    return "1 task" if count == 1 else f"{count} tasks"


def _free(agent: Response.GetAgents.Agent) -> Resources:
    used = Resources.from_proto("used", [*agent.allocated_resources, *agent.allocated_to_others])
    return without(Resources.from_proto("total", agent.total_resources).plain, used.plain)


def _take(free: list[Resources], task: Task) -> bool:
    """Deduct a task from the first agent that has room. Return whether there is one."""
    size = Resources(Resources.from_proto("resources", task.resources).plain.scalars)
    for number, room in enumerate(free):
        if room.contains(size):
            free[number] = room - size
            return True
    return False
