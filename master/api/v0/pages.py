"""Render the v0 JSON pages in time slices, without blocking the event loop.

As in `master.api.operator.snapshots`, records are captured in one short step and converted later.
Agents removed in the meantime are omitted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from io import BytesIO
from typing import Any, Final, NamedTuple, TypeVar

from master.api.operator.convert import role_messages
from master.api.operator.visibility import EVERYTHING, Visibility
from master.api.v0 import json_models
from master.api.v0.json_models import TaskCounts
from master.api.v0.roles import RoleUsages
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, Task
from mesos_py.base.time_slicing import SLICE_S, Pace, sliced
from mesos_py.http.json_models import AsJson, Shape, attributes, http_port, pieces, text
from mesos_py.security.authorization.actions import Action

DEFAULT_LIMIT: Final = 100
# JSON fragments joined per write.
_FRAGMENTS_PER_WRITE: Final = 64

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class MasterSummary:
    """The master's own fields in /state. Timestamps are Unix seconds."""

    version: str
    id: str
    hostname: str
    ip: str
    port: int
    started_wall_s: float
    elected_wall_s: float
    capabilities: Sequence[str] = ()
    flags: dict[str, str] = field(default_factory=dict)

    @property
    def pid(self) -> str:
        """The master's address as a libprocess PID."""
        return f"master@{self.ip}:{self.port}"


class TaskQuery(NamedTuple):
    """The filter, order and pagination of a /tasks request. Empty IDs match everything."""

    limit: int = DEFAULT_LIMIT
    offset: int = 0
    newest: bool = True
    framework_id: str = ""
    task_id: str = ""


class Pages:
    """A renderer with one method for each v0 page."""

    def __init__(
        self,
        cluster: Callable[[], Cluster],
        about: Callable[[], MasterSummary],
        as_json: AsJson,
        slice_s: float = SLICE_S,
        view: Visibility = EVERYTHING,
    ) -> None:
        self._view = view
        self._cluster = cluster
        self._summary = about
        self._as_json = as_json
        self._slice_s = slice_s

    async def state(self) -> bytes:
        c, about, pace = self._cluster(), self._summary(), Pace(self._slice_s)
        present = _registered(c)
        snapshots = self._snapshots(c.frameworks.values())
        completed = self._snapshots(c.completed_frameworks.values())
        head = _master(c, about)
        if not self._view.caller.may(Action.VIEW_FLAGS):
            del head["flags"]
        expected = [_recovered(each) for each in c.expected.values()]
        agents = await self._render_each(self._present(c, json_models.agent), present, pace)
        lists: dict[str, Iterable[str | list[str]]] = {
            "slaves": agents,
            "recovered_slaves": [text(each) for each in expected],
            "frameworks": [await self._framework(c, snapshot, pace) for snapshot in snapshots],
            "completed_frameworks": [
                await self._framework(c, snapshot, pace) for snapshot in completed
            ],
            "orphan_tasks": [],
            "unregistered_frameworks": [],
        }
        return await _page(head, lists, pace)

    async def state_summary(self) -> bytes:
        c, about, pace = self._cluster(), self._summary(), Pace(self._slice_s)
        present, frameworks = _registered(c), self._view.frameworks(c.frameworks.values())
        snapshots = self._snapshots((*frameworks, *c.completed_frameworks.values()))
        counts = TaskCounts()
        for snapshot in snapshots:
            await sliced(counts.add, snapshot.all_tasks(), pace)
        agents = await self._render_each(
            self._present(
                c, lambda c, each: json_models.agent(c, each) | counts.of_agent(each.agent_id)
            ),
            present,
            pace,
        )
        summaries = await self._render_each(
            lambda each: (
                json_models.framework_summary(c, each) | counts.of_framework(each.framework_id)
            ),
            frameworks,
            pace,
        )
        lists = {"slaves": agents, "frameworks": summaries}
        return await _page({"hostname": about.hostname}, lists, pace)

    async def slaves(self, agent_id: str = "") -> bytes:
        """Render /slaves for all agents, or only for `agent_id`."""
        c, pace = self._cluster(), Pace(self._slice_s)
        present = [each for each in _registered(c) if agent_id in ("", each.agent_id)]
        absent = [each for each in c.expected.values() if agent_id in ("", each.agent_id)]
        agents = await self._render_each(
            self._present(c, lambda c, each: json_models.agent_in_full(c, each, self._as_json)),
            present,
            pace,
        )
        recovered = [text(_recovered(each)) for each in absent]
        return await _page({}, {"slaves": agents, "recovered_slaves": recovered}, pace)

    async def frameworks(self, framework_id: str = "") -> bytes:
        """Render /frameworks for all frameworks, or only for `framework_id`."""
        c, pace = self._cluster(), Pace(self._slice_s)

        def snapshots(among: Iterable[Framework]) -> list[_FrameworkSnapshot]:
            return self._snapshots(
                each for each in among if framework_id in ("", each.framework_id)
            )

        present, completed = (
            snapshots(c.frameworks.values()),
            snapshots(c.completed_frameworks.values()),
        )
        lists = {
            "frameworks": [await self._framework(c, snapshot, pace) for snapshot in present],
            "completed_frameworks": [
                await self._framework(c, snapshot, pace) for snapshot in completed
            ],
            "unregistered_frameworks": [],
        }
        return await _page({}, lists, pace)

    async def tasks(self, wanted: TaskQuery) -> bytes:
        """Render /tasks: active, unreachable and completed tasks, ordered by first status."""
        c, pace = self._cluster(), Pace(self._slice_s)
        found = [
            each
            for owner in (*c.frameworks.values(), *c.completed_frameworks.values())
            if wanted.framework_id in ("", owner.framework_id)
            for each in _FrameworkSnapshot(owner, self._view).all_tasks()
            if wanted.task_id in ("", each.task_id)
        ]
        timed = await sliced(lambda each: (_first_status_s(each), each), found, pace)
        timed.sort(key=lambda pair: pair[0], reverse=wanted.newest)
        chosen = timed[wanted.offset : wanted.offset + wanted.limit]
        tasks = await self._tasks([each for _, each in chosen], pace)
        return await _page({}, {"tasks": tasks}, pace)

    async def roles(self) -> bytes:
        c = self._cluster()
        usages = RoleUsages(c)
        result = [
            json_models.role(each, usages.of(each.name))
            for each in self._view.roles(c, role_messages(c, {}))
        ]
        roles = [text(each) for each in result]
        return await _page({}, {"roles": roles}, Pace(self._slice_s))

    # --- Parts -----------------------------------------------------------------------------------

    def _snapshots(self, frameworks: Iterable[Framework]) -> list[_FrameworkSnapshot]:
        return [_FrameworkSnapshot(each, self._view) for each in self._view.frameworks(frameworks)]

    def _present(
        self, c: Cluster, model: Callable[[Cluster, Agent], Shape]
    ) -> Callable[[Agent], Shape | None]:
        def describe(agent: Agent) -> Shape | None:
            if c.agents.get(agent.agent_id) is not agent:
                return None
            shape = model(c, agent)
            return shape if self._view.everything else _without_hidden_roles(shape, self._view)

        return describe

    async def _framework(self, c: Cluster, snapshot: _FrameworkSnapshot, pace: Pace) -> list[str]:
        """Render a framework as a list of JSON fragments."""
        record = snapshot.framework
        offers = [c.offers[each] for each in record.offers]
        head = json_models.framework(c, record, self._as_json)
        lists = {
            "offers": [text(json_models.offer(c, each)) for each in offers],
            "executors": await self._render_each(
                lambda each: json_models.executor(each, self._as_json), snapshot.executors, pace
            ),
            "tasks": await self._tasks(snapshot.tasks, pace),
            "unreachable_tasks": await self._tasks(snapshot.unreachable, pace),
            "completed_tasks": await self._tasks(snapshot.completed, pace),
        }
        await pace.step()
        return pieces(head, lists)

    async def _tasks(self, tasks: Iterable[Task], pace: Pace) -> list[str]:
        return await self._render_each(
            lambda each: json_models.task(each, self._as_json), tasks, pace
        )

    async def _render_each(
        self, model: Callable[[T], Shape | None], items: Iterable[T], pace: Pace
    ) -> list[str]:
        def one(item: T) -> str | None:
            result = model(item)
            return None if result is None else text(result)

        return await sliced(one, items, pace)


class _FrameworkSnapshot:
    """A shallow snapshot of one framework's tasks and executors."""

    def __init__(self, framework: Framework, view: Visibility) -> None:
        self.framework = framework
        self.tasks = view.tasks(framework, framework.tasks.values())
        self.unreachable = view.tasks(framework, framework.unreachable_tasks.values())
        self.completed = view.tasks(framework, framework.completed_tasks)
        self.executors = view.executors(framework)

    def all_tasks(self) -> list[Task]:
        return [*self.tasks, *self.unreachable, *self.completed]


def _registered(c: Cluster) -> list[Agent]:
    """Return the agents that Mesos would list, which excludes unreachable ones."""
    return [each for each in c.agents.values() if each.unreachable is None]


def _without_hidden_roles(agent: Shape, view: Visibility) -> Shape:
    for key in agent.keys() & {"reserved_resources", "reserved_resources_full"}:
        agent[key] = {role: each for role, each in agent[key].items() if view.role(role)}
    for key in agent.keys() & {"used_resources_full", "offered_resources_full"}:
        agent[key] = [
            each
            for each in agent[key]
            if all(view.role(layer["role"]) for layer in each.get("reservations", ()))
        ]
    return agent


def _recovered(record: Any) -> Shape:
    """Describe an agent from the registry that has not re-registered since the failover."""
    info = record.info
    return {
        "id": record.agent_id,
        "hostname": info.hostname,
        "port": http_port(info),
        "attributes": attributes(info.attributes),
    }


def _master(c: Cluster, about: MasterSummary) -> Shape:
    present = _registered(c)
    active = sum(each.connected for each in present)
    return {
        "version": about.version,
        "build_date": "",
        "build_time": 0.0,
        "build_user": "",
        "start_time": about.started_wall_s,
        "elected_time": about.elected_wall_s,
        "id": about.id,
        "pid": about.pid,
        "hostname": about.hostname,
        "capabilities": list(about.capabilities),
        "activated_slaves": float(active),
        "deactivated_slaves": float(len(present) - active),
        "unreachable_slaves": float(len(c.agents) - len(present)),
        "leader": about.pid,
        "leader_info": {
            "id": about.id,
            "pid": about.pid,
            "port": about.port,
            "hostname": about.hostname,
        },
        "flags": about.flags,
    }


def _first_status_s(task: Task) -> float:
    """Return the time of the task's first status, or its launch time if it has none."""
    if len(task.statuses):
        return task.statuses[0].timestamp
    return task.launched_wall_s or 0.0


async def _page(head: Shape, lists: Mapping[str, Iterable[str | list[str]]], pace: Pace) -> bytes:
    """Assemble a page in time slices; copying megabytes at once would stall the loop."""
    body = BytesIO()
    found = pieces(head, lists)
    for at in range(0, len(found), _FRAGMENTS_PER_WRITE):
        body.write("".join(found[at : at + _FRAGMENTS_PER_WRITE]).encode())
        await pace.step()
    return body.getvalue()
