"""Say what a drain would wait for, move and stop, before the drain begins."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final

from master.core.agents import draining
from master.core.queue import servers
from master.core.queue.listing import Listing, title
from master.core.queue.work import Work
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from master.core.tasks.services import batch_tasks, service_instances
from mesos_py.base.clock import Now
from mesos_py.base.human_units import counted, span
from mesos_py.model.drains import DrainOptions
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import surplus_of
from mesos_py.resources.overlap import without

_MAX_NAMED: Final = 10


def preview(
    c: Cluster,
    listing: Listing,
    agent_id: str,
    options: DrainOptions,
    found: Iterable[Work],
    now: Now,
) -> list[str]:
    """Return one line for each effect of a drain. Raises NotFound or InvalidValue.

    `found` is the work of the queue, which supplies names and users. The check for room ignores
    placement rules and role limits.
    """
    current, agent = draining.require_record(c, agent_id).drain_info, c.agents.get(agent_id)
    within_s, _, mark_gone = options.over(current, now.wall_s)
    draining.check_deadline(within_s)
    lines: list[str] = []
    if agent is not None:
        is_killing = agent.draining and agent.connected and not agent.evacuating
        lines += _task_lines(c, listing, agent, 0.0 if is_killing else within_s, found, now)
    if not lines and not (agent and agent.connected):
        state = servers.state_of(agent) if agent else "not registered"
        lines.append(
            f"the agent is {state}, so the drain applies to the tasks that it returns with"
        )
    if options.within_s is None and 0 < within_s < math.inf:
        lines.append("the drain under way keeps its deadline; --no-deadline removes it")
    lines = lines or ["the drain stops nothing"]
    if mark_gone:
        lines.append("the drained agent is marked as gone, and can never register again")
    return lines


def _task_lines(
    c: Cluster, listing: Listing, agent: Agent, within_s: float, found: Iterable[Work], now: Now
) -> Iterable[str]:
    live = {*service_instances(c, agent), *batch_tasks(c, agent)}
    rooms = [_Room(c, a) for a in c.agents.values() if a is not agent and not a.why_inactive]
    groups: defaultdict[str, Counter[str]] = defaultdict(Counter)
    hidden = 0
    for work in found:
        if not (tasks := [each for each in work.tasks if each in live]):
            continue
        entry = listing.entry(replace(work, tasks=tasks))
        for task in tasks:
            if not within_s:
                outcome = "stops"
            elif task.unit.service:
                outcome = _service_outcome(task, rooms, within_s)
            else:
                outcome = _batch_outcome(task, within_s, now)
            live.discard(task)
            # An outcome tells more about a task than the public queue does.
            if entry is not None and entry.HasField("framework_id"):
                groups[outcome][title(entry)] += 1
            else:
                hidden += 1
    for outcome, counts in groups.items():
        yield f"the drain {outcome} {counted(counts.total())}: {_names(counts)}"
    if hidden:
        yield f"the drain affects {counted(hidden)} that you may not view"
    if live:
        yield f"the drain also affects {counted(len(live))} launched just now"


def _names(counts: Counter[str]) -> str:
    named = [f"{name} ({counted(count)})" for name, count in counts.most_common(_MAX_NAMED)]
    more = f" and {len(counts) - _MAX_NAMED} more" if len(counts) > _MAX_NAMED else ""
    return ", ".join(named) + more


def _batch_outcome(task: Task, within_s: float, now: Now) -> str:
    if within_s == math.inf:
        return "waits, without a deadline, for"
    if task.until_s <= now.monotonic_s + within_s:
        return "waits for the time limit of"
    return f"waits up to {span(within_s)} for, and then stops,"


def _service_outcome(task: Task, rooms: Sequence[_Room], within_s: float) -> str:
    stays = "waits for --deadline or --force to stop" if within_s == math.inf else ""
    if any(each.disk.HasField("persistence") for each in task.resources.to_proto()):
        return f"cannot move a volume, so it {stays or 'stops, until the agent returns,'}"
    if any(each.take(task, preempts=False) for each in rooms):
        # The task does not show whether its job has marked a named volume as a cache.
        volumes = task.extras.container.volumes if task.extras else ()
        if any(each.source.HasField("docker_volume") for each in volumes):
            return f"{stays or 'stops'}, or moves if its named volumes are caches,"
        return "moves"
    if any(each.take(task, preempts=True) for each in rooms):
        return "preempts preemptible work elsewhere to move"
    if stays:
        return f"finds no room elsewhere yet, so it {stays}"
    return f"finds no room elsewhere, so it stops within {span(within_s)}"


def _size(task: Task) -> Resources:
    return Resources(task.resources.plain.scalars)


class _Room:
    """What an agent has free, and what it would have free without its preemptible work.

    Both are computed on first use, because one of the first agents usually has room.
    """

    def __init__(self, c: Cluster, agent: Agent) -> None:
        self._c, self._agent = c, agent

    @cached_property
    def _total(self) -> Resources:
        return self._c.capacity(self._agent).plain

    @cached_property
    def _free(self) -> Resources:
        return self._c.ledger.unallocated(self._agent.agent_id).plain

    @cached_property
    def _obtainable(self) -> Resources:
        left = self._total
        for task in (*service_instances(self._c, self._agent), *batch_tasks(self._c, self._agent)):
            if task.revocation_cost != 0:
                left = without(left, _size(task))
        return left

    def take(self, task: Task, *, preempts: bool) -> bool:
        """Deduct a service instance if it fits, and return whether it does."""
        size, room = _size(task), self._obtainable if preempts else self._free
        if not (room if "gpus" in size.scalars else surplus_of(self._total, room)).contains(size):
            return False
        self._free = without(self._free, size)
        self._obtainable = without(self._obtainable, size)
        return True
