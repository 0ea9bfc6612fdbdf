"""The invariants that must hold after any sequence of faults. This module does no I/O.

The checks compare the scheduler's ledger, the tasks' marks and the final state of the masters and
agents, and return a message for each violation.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from mesos_py.model.task_states import TERMINAL, short_name
from tests.kit.chaos.book import WorkloadState, works
from tests.kit.chaos.ledger import Entry
from tests.kit.chaos.marks import Run

_TERMINAL: Final = frozenset(short_name(state) for state in TERMINAL)
# These states mean that the task never ran.
NEVER_RAN: Final = frozenset({"DROPPED", "LOST", "GONE", "UNKNOWN"})


@dataclass(frozen=True)
class AgentView:
    """The master's view of an agent, and the containers that the agent itself reports."""

    name: str
    state: str
    total: str
    allocated: str
    offered: str
    running_tasks: int
    containers: tuple[str, ...] = ()


@dataclass(frozen=True)
class View:
    """The state that the leading master reports."""

    agents: tuple[AgentView, ...]
    tasks: tuple[str, ...]
    step_failures: float = 0
    # The last number that the writer stored; see `leaders.py`.
    stored: int | None = None


@dataclass
class TaskHistory:
    """The status updates that the framework received for one task."""

    task_id: str
    host: str = ""
    states: list[str] = field(default_factory=list)
    finals: list[str] = field(default_factory=list)
    went_back: list[str] = field(default_factory=list)
    # Whether it was revoked for another framework's share.
    preempted: bool = False


def findings(
    short: int,
    long: int,
    ledger: Sequence[Entry],
    runs: Sequence[Run],
    *,
    may_fail: Collection[str] = (),
) -> list[str]:
    """Return the violations for tasks. Faults may fail tasks on the hosts in `may_fail`."""
    history = _histories(ledger)
    by_task: dict[str, list[Run]] = defaultdict(list)
    for run in runs:
        by_task[run.task_id].append(run)
    found = [
        f"{task_id}: ran and was never launched" for task_id in by_task.keys() - history.keys()
    ]
    for each in history.values():
        found += _check_states(each)
        found += _check_runs(each, by_task.get(each.task_id, []), each.host in may_fail)
    found += _check_work(short, long, ledger)
    return found


def _histories(ledger: Iterable[Entry]) -> dict[str, TaskHistory]:
    history: dict[str, TaskHistory] = {}
    for entry in ledger:
        if entry["kind"] == "launch":
            history[entry["task"]] = TaskHistory(entry["task"], entry["host"])
        elif entry["kind"] == "update":
            each = history.setdefault(entry["task"], TaskHistory(entry["task"]))
            state = entry["state"]
            if each.finals and state not in _TERMINAL:
                each.went_back.append(state)
            each.states.append(state)
            each.preempted |= entry.get("reason") == "CONTAINER_PREEMPTED"
            # Delivery is at least once, so a terminal update may repeat.
            if state in _TERMINAL and state not in each.finals:
                each.finals.append(state)
    return history


def _check_states(history: TaskHistory) -> list[str]:
    states_text = " ".join(history.states) or "nothing"
    found = []
    unheard_of = history.states[-1:] == ["UNKNOWN"]
    if not history.finals and not unheard_of:
        found.append(f"{history.task_id}: has no final state, was told {states_text}")
    if len(history.finals) > 1:
        found.append(f"{history.task_id}: has several final states, was told {states_text}")
    if history.went_back:
        found.append(f"{history.task_id}: was told something else after its end: {states_text}")
    return found


def _check_runs(history: TaskHistory, runs: Sequence[Run], may_fail: bool) -> list[str]:
    states_text = " ".join(history.states) or "nothing"
    task_id = history.task_id
    final = history.finals[0] if history.finals else "UNKNOWN"
    if len(runs) > 1:
        how = "twice at once" if _overlap(runs) else "twice"
        return [f"{task_id}: ran {how}: {runs}; was told {states_text}"]
    if final in NEVER_RAN:
        return [
            f"{task_id}: ended as {final} and has run: {run}; was told {states_text}"
            for run in runs
        ]
    if final == "FINISHED":
        if not runs or runs[0].ended is None:
            return [
                f"{task_id}: FINISHED and has left no mark of it: {runs}; was told {states_text}"
            ]
        return []
    if (may_fail and final == "FAILED") or (history.preempted and final == "KILLED"):
        return []
    return [f"{task_id}: nobody ended it, and it ended as {final}: {runs}; was told {states_text}"]


def _overlap(runs: Sequence[Run]) -> bool:
    """Return whether a run started before another one is known to have ended."""
    ordered = sorted(runs, key=lambda run: run.begun)
    return any(
        earlier.ended is None or later.begun < earlier.ended
        for earlier, later in itertools.pairwise(ordered)
    )


def _check_work(short: int, long: int, ledger: Sequence[Entry]) -> list[str]:
    book = WorkloadState(works(short, long))
    book.enter(ledger)
    missing = [work for work in book.works if work not in book.done]
    return [f"work that was never done: {' '.join(missing)}"] if missing else []


def idle_findings(view: View, agents: int) -> list[str]:
    """Return the violations for a cluster that should be idle."""
    found = []
    if len(view.agents) != agents:
        names = " ".join(f"{each.name} ({each.state})" for each in view.agents)
        found.append(f"{agents} agents were started, the master knows {names}")
    if view.tasks:
        found.append(f"the master still has tasks: {' '.join(view.tasks)}")
    if view.step_failures:
        found.append(f"the master had {view.step_failures:g} internal errors")
    for agent in view.agents:
        if agent.state != "connected":
            found.append(f"{agent.name} is {agent.state}")
        if agent.allocated or agent.running_tasks:
            found.append(
                f"{agent.name}: nothing runs, and allocated are {agent.allocated!r} for "
                f"{agent.running_tasks} tasks"
            )
        if agent.containers:
            found.append(f"{agent.name} still has containers: {' '.join(agent.containers)}")
    return found
