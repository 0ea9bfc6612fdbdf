"""Answer task history and usage queries from the history database and the running tasks."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from itertools import pairwise
from typing import Final, TypeVar

from master.core.state.records import Executor, Task
from master.history import queries, rows
from master.history.coverage import coverage
from master.history.recorder import Recorder
from mesos_py.base.history_file import Db
from mesos_py.base.time_slicing import SLICE_S, sliced
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.model.history_records import MAX_PAGE, MAX_PERIODS
from mesos_py.model.task_states import is_terminal
from mesos_py.security.caller import Caller
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

R = TypeVar("R", history_pb2.Tasks, history_pb2.Usage)
# What running tasks have used so far, by framework ID and task ID.
type Totals = Mapping[tuple[str, str], pb.TotalUsage]
type Measure = Callable[[], Awaitable[Totals]]

# How long a query waits for queued records to be written, and for agents' histories to be copied.
FLUSH_TIMEOUT_S: Final = 5.0
CATCH_UP_TIMEOUT_S: Final = 2.0
DISABLED: Final = "this master keeps no history: it needs --work-dir and --history-max-size above 0"


class HistoryReader:
    """The task history's query interface. Without a `Recorder`, the history is disabled."""

    def __init__(self, recorder: Recorder | None = None) -> None:
        self._recorder = recorder

    async def tasks(self, query: history_pb2.TaskQuery, caller: Caller) -> history_pb2.Tasks:
        """Return a page of ended tasks. An unusable history is reported as a gap."""
        _check_time("since", query.since)
        _check_time("launched_time", query.launched_time)
        if query.limit > MAX_PAGE:
            raise InvalidValue("limit", query.limit, f"must be at most {MAX_PAGE}")
        try:
            return await self._read(
                lambda db: queries.tasks(db, query, caller),
                query.since,
                scan=not (query.task_id or query.search),
            )
        except Conflict as error:
            return history_pb2.Tasks(coverage=history_pb2.Coverage(gaps=[error.message]))

    async def find(
        self, query: history_pb2.TaskQuery, caller: Caller
    ) -> tuple[pb.Task, str] | None:
        """Return the latest visible launch of a task, and the agent that has its sandbox.

        Returns None if there is no match or the history is unavailable. Raises Conflict if several
        frameworks have a task with this ID.
        """
        if (recorder := self._recorder) is None:
            return None

        def latest(db: Db) -> tuple[pb.Task, str] | None:
            found, _ = queries.find(db, query, caller)
            if len({each.profile.framework_id for each in found}) > 1:
                raise Conflict(f"task {query.task_id!r} exists in several frameworks; specify one")
            if not found:
                return None
            return rows.to_record(found[0]).task, found[0].profile.successor or found[0].agent_id

        await _settle(recorder)
        try:
            return await recorder.file.read(latest)
        except Unavailable:
            return None

    async def usage(
        self, given: history_pb2.UsageQuery, caller: Caller, measure: Measure | None = None
    ) -> history_pb2.Usage:
        """Sum the resource usage in a time range. Raises Conflict if the history is unusable.

        Without `measure`, the GPU time of running tasks counts as not measured.
        """
        query = history_pb2.UsageQuery(
            by=given.by or "role", since=given.since, period_starts=given.period_starts
        )
        if query.by not in queries.GROUPS:
            raise InvalidValue("by", query.by, "must be role or user")
        _check_time("since", given.since)
        _check_time("until", given.until)
        _check_periods(given)
        if (recorder := self._recorder) is None:
            raise Conflict(DISABLED)
        measured = await measure() if measure else {}
        now_s = recorder.clock.now().wall_s
        query.until = min(given.until, now_s) if given.HasField("until") else now_s
        if query.since >= query.until:
            raise InvalidValue("since", query.since, "must be in the past, and before until")
        absent = bool(recorder.cluster.expected)
        # Read the live tasks before the history is flushed, so that a task that ends in between is
        # not missed.
        live = await _live_rows(recorder, now_s, measured)
        report = await self._read(
            lambda db: queries.usage(db, query, live, caller), query.since, scan=True
        )
        if absent:
            report.coverage.gaps.append("some agents have not reported their running tasks yet")
        if not caller.may_all(*queries.VIEW):
            report.coverage.notes.append("only tasks and executors that you may view are counted")
        return report

    async def _read(self, query: Callable[[Db], R], since_s: float, *, scan: bool) -> R:
        if (recorder := self._recorder) is None:
            raise Conflict(DISABLED)
        problem = await _settle(recorder)
        catch_up = recorder.catch_up
        uncopied = [(catch_up.name_of(key), lost_s) for key, lost_s in catch_up.uncopied().items()]

        def read(db: Db) -> R:
            result = query(db)
            result.coverage.CopyFrom(coverage(db, since_s, uncopied))
            if problem:
                result.coverage.gaps.append(problem)
            return result

        try:
            return await recorder.file.read(read, scan=scan)
        except Unavailable as error:
            # Raise Conflict instead, because Unavailable would make clients look for another
            # leader.
            raise Conflict(problem or error.message) from error


async def _settle(recorder: Recorder) -> str:
    """Wait briefly for pending history writes. Return why recent tasks are missing, or ""."""
    try:
        async with asyncio.timeout(FLUSH_TIMEOUT_S):
            await recorder.flush()
    except TimeoutError:
        return "the most recent tasks have not been written yet"
    await recorder.catch_up.wait(CATCH_UP_TIMEOUT_S)
    return recorder.problem


async def _live_rows(recorder: Recorder, now_s: float, measured: Totals) -> list[rows.Row]:
    frameworks, encoder = dict(recorder.cluster.frameworks), rows.Encoder()
    monotonic_s = recorder.clock.now().monotonic_s
    holders: list[Task | Executor] = []
    for framework in frameworks.values():
        holders += framework.tasks.values()
        holders += (each for each in framework.executors.values() if each.resources)

    def row(holder: Task | Executor) -> rows.Row:
        if isinstance(holder, Task):
            made = encoder.task(frameworks[holder.framework_id], holder, now_s, monotonic_s)
            total = measured.get((holder.framework_id, holder.task_id))
            return made if total is None or is_terminal(holder.state) else rows.using(made, total)
        return rows.of_executor(frameworks[holder.framework_id], holder, now_s)

    return await sliced(row, holders, SLICE_S)


def _check_time(field: str, value: float) -> None:
    if not 0 <= value < math.inf:
        raise InvalidValue(field, value, "must be a Unix time")


def _check_periods(query: history_pb2.UsageQuery) -> None:
    if len(starts := query.period_starts) > MAX_PERIODS:
        raise InvalidValue("period_starts", len(starts), f"must be at most {MAX_PERIODS}")
    if starts and not (starts[0] == query.since and all(a < b for a, b in pairwise(starts))):
        raise InvalidValue("period_starts", list(starts), "must begin with since, and ascend")
