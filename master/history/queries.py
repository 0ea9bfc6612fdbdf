"""Task lookups and usage sums in SQL, under a caller's ACLs. They run in reader threads."""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any, Final

from master.history.rows import (
    EXECUTOR,
    FROM_AGENT,
    MAX_TIME_S,
    OUTSIDE,
    REJECTED,
    TASK,
    Profile,
    Row,
    Stored,
    to_record,
)
from master.history.store import KEY, OWN_PERIOD, PERIOD, corrects, first_id
from mesos_py.base.history_file import Db, insert
from mesos_py.errors import InvalidValue
from mesos_py.model.history_records import MAX_PAGE
from mesos_py.model.task_states import TASK_KILLED
from mesos_py.model.task_units import loses_work
from mesos_py.resources.vector import MILLI
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

GROUPS: Final = ("role", "user")
VIEW: Final = (Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS, Action.VIEW_EXECUTORS)

# The format of a page token: the last row ID of the page, and a position in `_SEARCHES`.
_PAGE: Final = struct.Struct("!qB")
_FILTERS: Final = {
    "task_id": "task_id = :task_id",
    "framework_id": "framework_id = :framework_id",
    "framework": ":framework IN (framework_id, framework_name)",
    "agent_id": "agent_id = :agent_id",
    "role": "(role = :role OR substr(role, 1, length(:role) + 1) = :role || '/')",
    "launched_time": "launched = :launched_time",
}
_COLUMNS: Final = ", ".join([*Stored._fields[:-1], *Profile._fields])
_USAGE_FIELDS: Final = (
    *("tasks", "cpu_hours", "mem_gb_hours", "gpu_hours"),
    *("preempted_tasks", "lost_cpu_hours", "lost_mem_gb_hours", "lost_gpu_hours"),
    *("paused_hours", "paused_cpu_hours", "measured_gpu_hours", "busy_gpu_hours"),
    "outside_gpu_hours",
)
# The protobuf tag of `Task.pause`. If a row's `details` lacks these bytes, the task never lent
# its CPUs, so the row does not have to be parsed.
_PAUSE_TAG: Final = pb.Task(pause=pb.TaskPause()).SerializeToString()[:-1].hex()
# The fraction 1 in the result of `_gpu_use`.
_WHOLE: Final = 1_000_000_000
_JOIN: Final = "CROSS JOIN profiles USING (profile)"
_NEXT_PERIOD: Final = f"""SELECT {OWN_PERIOD} FROM launches INDEXED BY by_launch
    WHERE {OWN_PERIOD} > period ORDER BY {OWN_PERIOD} LIMIT 1"""
# The first column of each index is the launch time, in six-hour periods. This always-true condition
# lists all periods, so that SQLite can seek within each one instead of scanning the index.
_EACH_PERIOD: Final = f"""{OWN_PERIOD} IN (
    WITH RECURSIVE periods (period) AS (
        SELECT -1 UNION ALL SELECT ({_NEXT_PERIOD}) FROM periods WHERE period IS NOT NULL
    ) SELECT period FROM periods)"""
# The SQL index and condition for each kind of search. The index is named explicitly, because SQLite
# would otherwise choose a scan that avoids sorting.
_SEARCHES: Final = (
    ("by_launch", "task_id = :search"),
    ("by_name", "name = :search AND name != task_id"),
    ("by_launch", "task_id > :search AND task_id < :search || char(1114111)"),
)


def find(db: Db, query: history_pb2.TaskQuery, caller: Caller) -> tuple[list[Stored], str]:
    """Return one page of visible tasks, and the token of the next page if there is one."""
    limit = query.limit or MAX_PAGE
    values: dict[str, Any] = {name: getattr(query, name) for name in (*_FILTERS, "search", "since")}
    values["before"], first = _parse_page(query.page)
    where = [
        f"kind != {EXECUTOR} AND ended >= :since",
        f"id >= {first_id(query.since)} AND id < :before",
        *(condition for name, condition in _FILTERS.items() if values[name]),
        _visible(db, caller, "SELECT name FROM users"),
    ]
    if query.states:
        where.append(f"state IN ({','.join(map(str, set(query.states)))})")
    if query.search or query.task_id:
        where.append(_EACH_PERIOD)
    searches = _SEARCHES if query.search else [("by_launch" if query.task_id else "", "1")]
    for number, (index, condition) in list(enumerate(searches))[first:]:
        source = f"launches INDEXED BY {index}" if index else "launches"
        found = db.execute(
            f"""SELECT {_COLUMNS} FROM launches {_JOIN} WHERE id IN (
                SELECT id FROM {source} {_JOIN} WHERE {" AND ".join([condition, *where])}
                ORDER BY id DESC LIMIT {limit + 1}
            ) ORDER BY id DESC""",
            values,
        ).fetchall()
        own = len(Stored._fields) - 1
        rows = [Stored._make((*each[:own], Profile(*each[own:]))) for each in found[:limit]]
        if len(found) > limit:
            return rows, _PAGE.pack(rows[-1].id, number).hex()
        if rows or query.page:
            return rows, ""
    return [], ""


def tasks(db: Db, query: history_pb2.TaskQuery, caller: Caller) -> history_pb2.Tasks:
    rows, next_page = find(db, query, caller)
    return history_pb2.Tasks(records=map(to_record, rows), next_page=next_page)


def _parse_page(token: str) -> tuple[Any, ...]:
    try:
        return _PAGE.unpack(bytes.fromhex(token)) if token else (first_id(MAX_TIME_S), 0)
    except ValueError, struct.error:
        raise InvalidValue("page", token, "is not the next_page of a response") from None


def usage(
    db: Db, query: history_pb2.UsageQuery, live: Sequence[Row], caller: Caller
) -> history_pb2.Usage:
    """Sum the resource usage of stored and `live` tasks within a validated query's time range."""
    names = f"ended, {KEY}, details, {', '.join(Profile._fields)}"
    db.execute(f"CREATE TEMP TABLE live AS SELECT {names} FROM launches {_JOIN} LIMIT 0")
    insert(db, "INSERT INTO live VALUES {}", [(*row[2:6], row[-1], *row[0]) for row in live])
    # Avoid counting a task twice. It can be both stored and live, for example after its agent was
    # unreachable.
    same = [f"launches.{name} = live.{name}" for name in KEY.split(", ")]
    same.append(f"{PERIOD.format('launches.launched')} = {PERIOD.format('live.launched')}")
    both = f"FROM live CROSS JOIN launches ON {' AND '.join(same)}"
    exact = f"""SELECT live.rowid {both} {_JOIN} WHERE profiles.rank = {FROM_AGENT}
        OR {corrects("profiles", "live")} AND launches.ended < live.ended"""
    db.execute(f"DELETE FROM live WHERE rowid IN ({exact})")
    users = (
        "SELECT name FROM users UNION SELECT user FROM live UNION SELECT framework_user FROM live"
    )
    db.create_function("lost_work", 1, _lost_work, deterministic=True)
    db.create_function("paused_part", 2, _paused_part, deterministic=True)
    db.create_function("gpu_use", 2, _gpu_use, deterministic=True)
    db.create_function("outside_gpus", 1, _outside_gpus, deterministic=True)
    # Outside use has no role. The name of a role cannot contain a space.
    by_role = f"CASE WHEN {OUTSIDE} THEN user || ' (outside)' ELSE role END"
    # Parsing `details` is slow, so do it only for killed or lending tasks, and those with GPUs.
    columns = f"""{by_role if query.by == "role" else "user"} AS owner, kind, cpus, mem, gpus,
        CASE WHEN {OUTSIDE} THEN outside_gpus(details) END AS outside,
        CASE state WHEN {TASK_KILLED} THEN lost_work(details) ELSE 0 END AS lost,
        CASE WHEN instr(details, x'{_PAUSE_TAG}') THEN paused_part(details, ended - launched)
            ELSE 0 END AS paused,
        CASE WHEN gpus THEN gpu_use(details, (ended - launched) * gpus / {MILLI}) END AS used,
        max(launched, :since) AS began, ended"""
    where = f"""ended > :since AND launched <= :until AND kind != {REJECTED}
        AND {_visible(db, caller, users)}"""
    starts = [each for each in query.period_starts if each < query.until] or [query.since]
    periods = list(pairwise([*starts, query.until]))
    db.execute("CREATE TEMP TABLE periods (start REAL PRIMARY KEY, stop REAL) WITHOUT ROWID")
    insert(db, "INSERT INTO periods VALUES {}", periods)
    # Each task is parsed once, and then joined with the periods that it overlaps.
    first_start = "SELECT max(start) FROM periods WHERE start <= began"
    overlaps = f"start >= ({first_start}) AND start < ended" if len(periods) > 1 else "1"
    hours = f"(max(0, min(ended, stop) - max(began, start)) / {3600.0 * MILLI})"
    sums = db.execute(
        f"""SELECT start, sum(kind = {TASK} AND began >= start), sum(lost AND began >= start),
            owner, sum(kind = {TASK}), total((1 - paused) * cpus * {hours}),
            total(mem * {hours}) / 1024, total(gpus * {hours}),
            sum(lost), total(CASE WHEN lost THEN (1 - paused) * cpus * {hours} END),
            total(CASE WHEN lost THEN mem * {hours} END) / 1024,
            total(CASE WHEN lost THEN gpus * {hours} END),
            total(CASE WHEN paused THEN paused * {hours} END) * {MILLI},
            total(CASE WHEN paused THEN paused * cpus * {hours} END),
            sum(CASE WHEN used THEN {hours} * gpus * (used >> 32) END) / {_WHOLE},
            sum(CASE WHEN used THEN {hours} * gpus * (used & 0xFFFFFFFF) END) / {_WHOLE},
            total(CASE WHEN outside THEN outside * {hours} END)
        FROM (
            SELECT {columns} FROM launches {_JOIN}
            WHERE {where} AND id >= {first_id(query.since)} AND id NOT IN (SELECT id {both})
            UNION ALL SELECT {columns} FROM live WHERE {where}
        ) CROSS JOIN periods ON {overlaps} GROUP BY owner, start ORDER BY owner, start""",
        {"since": query.since, "until": query.until},
    )
    report = _report(periods, sums)
    if not query.period_starts:
        del report.periods[:]
    return report


def _report(periods: Sequence[tuple[float, float]], sums: Iterable[Any]) -> history_pb2.Usage:
    """Build a report from the sums for each owner and period, and add up each owner's total."""
    report = history_pb2.Usage(since=periods[0][0], until=periods[-1][1])
    by_start = {start: report.periods.add(since=start, until=stop) for start, stop in periods}
    totals: defaultdict[str, dict[str, Any]] = defaultdict(dict)
    for start, begun, begun_and_lost, owner, *values in sums:
        row = dict(zip(_USAGE_FIELDS, values, strict=True))
        by_start[start].rows.add(name=owner, **row)
        # The total counts a task only in the first of its periods.
        for name, value in (row | {"tasks": begun, "preempted_tasks": begun_and_lost}).items():
            if value is not None:
                totals[owner][name] = totals[owner].get(name, 0) + value
    for owner, total in totals.items():
        report.rows.add(name=owner, **total)
    return report


def _lost_work(details: bytes) -> bool:
    task = pb.Task.FromString(details)
    return bool(task.statuses) and loses_work(task.statuses[-1], task.labels)


def _paused_part(details: bytes, length_s: float) -> float:
    """Return the fraction of its lifetime, `length_s`, that a task spent lending its CPUs."""
    paused_s = pb.Task.FromString(details).pause.total_seconds
    return min(paused_s / length_s, 1.0) if paused_s > 0 and length_s > 0 else 0.0


def _gpu_use(details: bytes, allocated_s: float) -> int | None:
    """Return the measured and the busy fraction of a task's GPU seconds.

    Both are packed into one number, because parsing each task twice would double a report's time.
    """
    if not (statuses := pb.Task.FromString(details).statuses) or allocated_s <= 0:
        return None
    used = statuses[-1].total_usage
    measured, busy = used.gpu_measured_seconds / allocated_s, used.gpu_busy_seconds / allocated_s
    if not (measured > 0 and busy >= 0):
        return None
    return round(min(measured, 1.0) * _WHOLE) << 32 | round(min(busy, 1.0) * _WHOLE)


def _outside_gpus(details: bytes) -> float:
    """Return the mean number of GPUs in a record of outside use, in thousandths."""
    return MILLI * sum(each.scalar.value for each in pb.Task.FromString(details).resources)


def _visible(db: Db, caller: Caller, select_users: str) -> str:
    """Return an SQL condition for the rows that the caller may view, matching `Visibility`."""
    if caller.may_all(*VIEW):
        return "1"
    users = [name for (name,) in db.execute(select_users)]
    db.execute("CREATE TEMP TABLE rights (name TEXT, frameworks, tasks, executors)")
    rights = [(user, *(caller.may(action, user) for action in VIEW)) for user in users]
    insert(db, "INSERT INTO rights VALUES {}", rights)
    return f"""framework_user IN (SELECT name FROM rights WHERE frameworks) AND CASE kind
        WHEN {EXECUTOR} THEN user IN (SELECT name FROM rights WHERE executors)
        ELSE user IN (SELECT name FROM rights WHERE tasks) END"""
