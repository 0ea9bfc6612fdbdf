"""What the client of an attached run knows about its tasks. This module does no I/O.

`Tracker.apply` takes each reply of GET /submissions/tasks, and returns what the client must do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from frameworks.jobs.protocol import Json
from mesos_py.base.human_units import format_duration
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.run_states import RunState
from mesos_py.wait_reasons import WaitingLine


@dataclass(slots=True)
class Task:
    """A task of the run. `is_live` stays true for a lost task that may yet return."""

    task_id: str
    index: int
    agent_id: str
    host: str
    title: str
    ran: bool = False
    is_live: bool = True
    is_lending: bool = False
    # The total of the loans whose end has been reported.
    lent_s: float = 0.0
    state: str = RunState.STARTING
    outage: str = ""


class Follow(NamedTuple):
    """Copy a task's output, and send it the input. Unless `has_output`, it may have no logs."""

    task: Task
    has_output: bool
    # Whether the task's output may be missing without making the run's output incomplete.
    is_excused: bool = False


class GiveUp(NamedTuple):
    """Stop waiting for the output of a task whose agent is lost."""

    task: Task


class Say(NamedTuple):
    """Print a message. Only an `important` one is printed with --quiet."""

    text: str
    important: bool = False


type Action = Follow | GiveUp | Say


class Tracker:
    """The tasks of one run.

    Attributes:
        position: The number of ended tasks that have been applied.
        queued_state: The state of the indices that have no task.
        last: The latest task that ran, by index.
        result: The run's `exit_code`, `state` and `message`, once it has ended.
        has_gaps: Whether the master has forgotten tasks before the client learned of them.
    """

    def __init__(self, name: str, instances: int, *, is_together: bool) -> None:
        self.instances, self._name, self._is_together = instances, name, is_together
        self.position, self.framework_id = 0, ""
        self.queued_state: str = RunState.WAITING
        self.last: dict[int, Task] = {}
        self.result: Json | None = None
        self._warning = ""
        self.has_gaps = self.has_success = False
        # The time before which waiting needs no explanation.
        self.busy_until_s = 0.0
        self._tasks: dict[str, Task] = {}
        self._live: dict[str, Task] = {}
        self._producing = 0
        # The lost task of each index that will run again. The task may return until it is replaced.
        self._lost: dict[int, Task] = {}
        self._done: set[int] = set()
        self._warnings: dict[tuple[str, str], WaitingLine] = {}
        self._reported_launch = -1
        self._has_failure = False

    def agent_of(self, task_id: str) -> str:
        return self._tasks[task_id].agent_id

    def is_live(self, task_id: str) -> bool:
        return self._tasks[task_id].is_live

    @property
    def live(self) -> list[Task]:
        """The tasks that have been launched and have not ended."""
        return list(self._live.values())

    @property
    def unfinished(self) -> int:
        """The number of indices that have yet to end."""
        return self.instances - len(self._done)

    @property
    def has_waiting(self) -> bool:
        """Whether an unfinished index has no task that writes output."""
        return self._producing < self.unfinished

    def counts(self) -> Counter[str]:
        """Return the number of unfinished indices in each state."""
        counts = Counter(task.state for task in self._live.values())
        counts[self.queued_state] = max(0, self.unfinished - len(self._live))
        return counts

    def apply(self, reply: Json, now_s: float) -> list[Action]:
        """Apply a reply, and return the actions in the order in which to take them."""
        self.position, self.framework_id = reply["next"], reply["framework_id"]
        self.queued_state = reply.get("queued_state", self.queued_state)
        actions: list[Action] = []
        if count := reply["forgotten"]:
            self.has_gaps = True
            text = f"the output of {count} earlier tasks is missing; see `mesos-py logs --all`"
            actions.append(Say(text, important=True))
        for row in reply["ended"]:
            actions += self._on_ended(reply["task_prefix"], row, now_s)
        if "live" in reply:
            before, self._live = self._live, {}
            for row in reply["live"]:
                actions += self._on_live(reply["task_prefix"], row, now_s)
            self._producing = sum(row["ran"] or "in_setup" in row for row in reply["live"])
            # A launch that the master rejected disappears without an ending.
            for task_id in before.keys() - self._live.keys():
                before[task_id].is_live = False
        if (warning := reply.get("warning", "")) != self._warning:
            self._warning = warning
            actions.append(Say(f"warning: {warning}", important=True))
        if "result" in reply:
            actions += self._on_result(reply["result"])
        return actions

    def _find(self, prefix: str, row: Json, now_s: float) -> tuple[Task, list[Action]]:
        task_id, index = prefix + row["task"], row["index"]
        if (task := self._tasks.get(task_id)) is None:
            title = self._name if self.instances == 1 else f"{self._name}.{index}"
            task = self._tasks[task_id] = Task(task_id, index, row["agent_id"], row["host"], title)
        if row["ran"] and not task.ran:
            task.ran, self.last[index] = True, task
            self.busy_until_s = max(self.busy_until_s, now_s)
        lost = self._lost.pop(index, task)
        return task, [] if lost is task else [_give_up(lost)]

    def _on_live(self, prefix: str, row: Json, now_s: float) -> Iterator[Action]:
        task, replaced = self._find(prefix, row, now_s)
        yield from replaced
        task.is_live, self._live[task.task_id] = True, task
        self._done.discard(task.index)
        if task.ran or "in_setup" in row:
            yield Follow(task, has_output=True)
        yield from self._warn(task, row, now_s)

        task.state = row["run_state"]
        if (outage := row.get("outage", "")) != task.outage:
            task.outage = outage
            text = f"{task.state}: {outage}" if outage else "continues, as its agent has returned"
            yield Say(f"{task.title}: {text}", important="is_unreachable" in row)
        yield from _report_loans(task, row)

    def _warn(self, task: Task, row: Json, now_s: float) -> Iterator[Say]:
        """Yield a task's new warnings. Tasks on one host often have the same warning."""
        for key in ("warning", "notice"):
            if text := row.get(key):
                line = self._warnings.setdefault((task.task_id, key), WaitingLine())
                shared = self._warnings.setdefault((task.host, key), WaitingLine())
                if line.update(text, now_s) and shared.update(text, now_s):
                    yield Say(f"warning: {_on_host(task, text)}")

    def _on_ended(self, prefix: str, row: Json, now_s: float) -> Iterator[Action]:
        task, replaced = self._find(prefix, row, now_s)
        yield from replaced
        self._live.pop(task.task_id, None)
        is_repeated, is_lost = row["delay_s"] is not None, row["kind"] == "lost"
        task.is_live = is_lost and is_repeated
        if is_repeated:
            self.busy_until_s = max(self.busy_until_s, now_s + row["delay_s"])
        else:
            self._done.add(task.index)
        if task.ran or not is_lost:
            is_interrupted = row["kind"] in ("lost", "maintenance") or not task.ran
            yield Follow(task, task.ran, is_excused=is_repeated and is_interrupted)
        if task.is_live:
            self._lost[task.index] = task
        elif is_lost:
            yield GiveUp(task)

        yield from self._warn(task, row, now_s)
        if row["state"] == "FINISHED":
            # A lost task can return and succeed after its replacement has started.
            self.has_success, self.last[task.index] = True, task
        else:
            yield from self._explain_ending(task, row)

    def _explain_ending(self, task: Task, row: Json) -> Iterator[Say]:
        kind, delay_s = row["kind"], row["delay_s"]
        if kind == "stopped" and delay_s is None:
            return  # The run's result says why.
        self._has_failure |= delay_s is None
        state = "" if kind in ("timeout", "stopped") else f"{row['state']}: "
        text = f"{task.title}: {state}{row['message']}"
        when = f" in {delay_s:g} s" if delay_s else ""
        # A task that never ran or was lost prints no error itself.
        important = delay_s is None and (kind == "lost" or not task.ran)
        if self._is_together and self.instances > 1:
            # The first member to end says why the whole launch of the gang has ended.
            if row["launch"] != self._reported_launch:
                self._reported_launch = row["launch"]
                then = "" if delay_s is None else f", and restarting it{when}"
                yield Say(f"{text}; stopping the rest of the gang{then}", important)
        elif delay_s is not None:
            yield Say(f"{text}; trying again{when}")
        elif self.instances > 1 or kind != "exit":
            yield Say(text, important)

    def _on_result(self, result: Json) -> Iterator[Action]:
        self.result = result
        yield from map(_give_up, self._lost.values())
        self._lost.clear()

    @property
    def unexplained_end(self) -> str:
        """Why the run has not succeeded, unless the endings of its tasks have already said so."""
        if self.result is None or self.result["state"] == "succeeded":
            return ""
        is_explained = self._has_failure and (self._is_together or not self.unfinished)
        if self.result["state"] == "failed" and is_explained:
            return ""
        return f"{self._name}: {self.result['message'] or self.result['state']}"


def _report_loans(task: Task, row: Json) -> Iterator[Say]:
    """Yield the start and the end of a loan of CPUs.

    A short loan can begin and end between two replies, and then only raises the task's total.
    """
    lent_s = row.get("lent_s", 0.0)
    if not task.is_lending and ("loan" in row or lent_s > task.lent_s):
        task.is_lending = True
        yield Say(_on_host(task, row.get("loan", "lends its CPUs for short work")))
    if task.is_lending and "loan" not in row:
        task.is_lending, task.lent_s = False, max(task.lent_s, lent_s)
        total = format_duration(task.lent_s)
        yield Say(_on_host(task, f"has its CPUs back; lent them for {total} in total"))


def _give_up(task: Task) -> GiveUp:
    task.is_live = False
    return GiveUp(task)


def _on_host(task: Task, text: str) -> str:
    return f"{task.title}: {text} (on {agent_name(task.host)})"
