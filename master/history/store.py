"""The history's schema and the statements that change it. They run in the writer thread."""

from __future__ import annotations

import contextlib
import itertools
import sqlite3
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Final, NamedTuple

from master.history.rows import ESTIMATED, EXECUTOR, FROM_MASTER, MAX_TIME_S, Row
from mesos_py.base.history_file import (
    Db,
    Schema,
    get_meta,
    insert,
    insert_flat,
    scalar,
    set_meta,
    used_bytes,
)
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

FORMAT: Final = 1
MIN_BYTES: Final = 1 << 20
# The columns that identify a launch.
KEY: Final = "task_id, launched, origin"
# Both indexes start with the six-hour period of the launch. Inserting and pruning then change a few
# neighbouring pages instead of one page per task, and a lookup takes one seek per period.
PERIOD: Final = "CAST({} / 21600 AS INT)"
OWN_PERIOD: Final = PERIOD.format("launched")
SCHEMA: Final = Schema(
    0x6D70686D,  # "mphm"
    FORMAT,
    f"""
    CREATE TABLE launches (
        -- The end time in milliseconds followed by a counter, which saves an index.
        id INTEGER PRIMARY KEY,
        profile INT, ended REAL, task_id TEXT, launched REAL,
        -- A checksum of the kind, framework ID and agent ID.
        origin INT,
        agent_id TEXT, name TEXT,
        -- A serialized Task with the other fields.
        details BLOB
    );
    CREATE UNIQUE INDEX by_launch ON launches ({OWN_PERIOD}, {KEY});
    CREATE INDEX by_name ON launches ({OWN_PERIOD}, name) WHERE name != task_id;
    -- No launch of a profile or user ended more than a few seconds after its `last`.
    CREATE TABLE profiles (
        profile INTEGER PRIMARY KEY, last REAL, kind INT, rank INT, state INT,
        framework_id TEXT, framework_name TEXT, framework_user TEXT, user TEXT, role TEXT,
        cpus INT, mem INT, gpus INT, successor TEXT
    );
    CREATE INDEX by_last ON profiles (last);
    -- The users in `profiles`, so that a query evaluates the ACLs once for each.
    CREATE TABLE users (name TEXT PRIMARY KEY, last REAL) WITHOUT ROWID;
    -- How far each agent's history has been copied, and when its end was last reached.
    CREATE TABLE agents (id TEXT PRIMARY KEY, file_id TEXT, sequence INT, copied REAL);
    -- The periods that this file did not record. See Outage.
    CREATE TABLE outages (began REAL, ended REAL, active INT)
    """,
    "PRAGMA page_size = 16384; PRAGMA cache_size = -16384; PRAGMA wal_autocheckpoint = 256",
)
# An agent's end time differs slightly from the master's because of message delays. If the two are
# this close, the master's time is kept, so that copying a launch does not change reports.
_CLOSE_S: Final = 5
_CLOSE: Final = f"abs(ended - excluded.ended) < {_CLOSE_S}"
_PRESUMED_STATES: Final = (
    pb.TASK_LOST,
    pb.TASK_GONE,
    pb.TASK_UNREACHABLE,
    pb.TASK_GONE_BY_OPERATOR,
)


def corrects(estimate: str, recorded: str) -> str:
    """Return the SQL condition under which an agent's estimate overrides the recorded end time.

    If a reboot kills a task, the master notices only later, so the end time that it records
    includes the downtime. The agent's estimate may shorten such a record, but never replaces a task
    result that the master received.
    """
    return f"""{estimate}.rank = {ESTIMATED} AND {recorded}.rank = {FROM_MASTER}
        AND ({recorded}.kind = {EXECUTOR} OR {recorded}.state IN {_PRESUMED_STATES})"""


# OR FAIL is faster than the default, because SQLite then needs no statement journal for rollback.
_UPSERT: Final = f"""
    INSERT OR FAIL INTO launches VALUES {{}} ON CONFLICT ({OWN_PERIOD}, {KEY}) DO UPDATE
    SET profile = excluded.profile, details = excluded.details,
        id = CASE WHEN {_CLOSE} THEN id ELSE excluded.id END,
        ended = CASE WHEN {_CLOSE} THEN ended ELSE excluded.ended END
    WHERE (
        SELECT CASE
            WHEN {corrects("added", "kept")} THEN excluded.ended < launches.ended
            WHEN {corrects("kept", "added")} THEN excluded.ended <= launches.ended
            ELSE added.rank >= kept.rank END
        FROM profiles AS added, profiles AS kept
        WHERE added.profile = excluded.profile AND kept.profile = launches.profile
    )"""
_KEEP: Final = "DO UPDATE SET last = max(last, excluded.last)"
_COUNTER_BITS: Final = 20
_PRUNE_ROWS: Final = 500
# Limits how much one transaction deletes, for example after the history's size limit was lowered.
_MAX_PRUNE_STEPS: Final = 100
# Records expire by a stored clock (see `_retention_time`). After the wall clock jumps ahead, the
# stored clock catches up at this multiple of real time.
_CATCH_UP_RATE: Final = 10


class Limits(NamedTuple):
    max_bytes: int
    max_age_s: float


class Outage(NamedTuple):
    """A gap in this master's task history. `active` means that some master led during the gap."""

    began_s: float
    ended_s: float
    active: bool


def first_id(ended_s: float) -> int:
    """Return the lowest row ID that a launch with this end time can have."""
    return int(min(ended_s, MAX_TIME_S) * 1000) << _COUNTER_BITS


def add(db: Db, rows: Sequence[Row]) -> None:
    """Insert or update history rows, keeping one row for each task launch."""
    if not rows:
        return
    profiles, last_s = {row[1]: row[0] for row in rows}, max(map(itemgetter(2), rows))
    shared = [(key, last_s, *each) for key, each in profiles.items()]
    insert(db, f"INSERT INTO profiles VALUES {{}} ON CONFLICT (profile) {_KEEP}", shared)
    users = {
        (name, last_s) for each in profiles.values() for name in (each.user, each.framework_user)
    }
    insert(db, f"INSERT INTO users VALUES {{}} ON CONFLICT (name) {_KEEP}", list(users))
    values: list[object] = list(itertools.chain.from_iterable(rows))
    width, mask = len(rows[0]), (1 << _COUNTER_BITS) - 1
    while True:
        first = get_meta(db, "counter")
        set_meta(db, "counter", first + len(rows))
        values[::width] = [
            int(row[2] * 1000) << _COUNTER_BITS | n & mask for n, row in enumerate(rows, first)
        ]
        # A row ID can collide after the counter has wrapped. Retrying with new IDs is harmless.
        with contextlib.suppress(sqlite3.IntegrityError):
            insert_flat(db, _UPSERT, values, width)
            return


def add_outside_use(db: Db, rows: Iterable[Row]) -> None:
    """Store records of outside use. Of two versions of a record, the longer one stays."""
    same = f"{OWN_PERIOD} = {PERIOD.format('?2')} AND ({KEY}) = (?1, ?2, ?3)"
    for row in rows:
        ended_s, key = row[2], row[3:6]
        db.execute(f"DELETE FROM launches WHERE {same} AND ended < ?4", (*key, ended_s))
        if scalar(db, f"SELECT id FROM launches WHERE {same}", *key) is None:
            add(db, [row])


def _retention_time(db: Db, wall_s: float, elapsed_s: float) -> float:
    """Advance and return the stored time against which the age of records is measured.

    This time follows the wall clock at a limited rate. A system date that is wrongly set far ahead
    therefore cannot expire the whole history.
    """
    ends = "SELECT ended FROM launches ORDER BY id {} LIMIT 1"
    if (oldest_s := scalar(db, ends.format("ASC"))) is None:
        return 0.0
    stored_s = get_meta(db, "retention_time") or min(wall_s, scalar(db, ends.format("DESC")))
    # Skipping ahead to the oldest record's end time is safe, because no record expires as a result.
    time_s: float = min(wall_s, max(oldest_s, stored_s + elapsed_s * _CATCH_UP_RATE))
    set_meta(db, "retention_time", max(stored_s, time_s))
    return time_s


def prune(db: Db, limits: Limits, wall_s: float, elapsed_s: float = 0.0) -> None:
    """Delete the oldest launches that exceed the limits, and record the cutoff time.

    `elapsed_s` is the monotonic time that has passed since `_retention_time` was last advanced.
    """
    now_s = _retention_time(db, wall_s, elapsed_s)
    until_s = 0.0
    for _ in range(_MAX_PRUNE_STEPS):
        is_full = used_bytes(db) > limits.max_bytes
        before = first_id(MAX_TIME_S if is_full else max(0.0, now_s - limits.max_age_s))
        oldest = "SELECT id FROM launches WHERE id < ? ORDER BY id LIMIT ?"
        if (last := scalar(db, f"SELECT max(id) FROM ({oldest})", before, _PRUNE_ROWS)) is None:
            break
        until_s = ((last >> _COUNTER_BITS) + 1) / 1000
        db.execute("DELETE FROM launches WHERE id <= ?", (last,))
        db.execute("DELETE FROM profiles WHERE last < ?", (until_s - _CLOSE_S - 1,))
    if until_s:
        db.execute("DELETE FROM users WHERE last < ?", (until_s - _CLOSE_S - 1,))
        db.execute("DELETE FROM outages WHERE ended < ?", (until_s,))
        set_meta(db, "pruned_until", max(until_s, get_meta(db, "pruned_until")))


def begin_term(db: Db, epoch: int, now_s: float, *, damaged: bool) -> None:
    """Record that this master may have missed tasks before it became the leader.

    Pass `damaged` if the gap is instead due to a damaged history file that was just replaced.
    """
    previous = get_meta(db, "epoch")
    # A cluster's first leader term has no gap before it.
    if previous or epoch > 1 or damaged:
        add_outage(db, now_s, active=damaged or epoch != previous + 1)
    set_meta(db, "epoch", epoch)
    db.execute("DELETE FROM agents WHERE copied < ?", (get_meta(db, "pruned_until"),))


def add_outage(db: Db, now_s: float, *, active: bool) -> None:
    """Record that tasks may have been missed since the newest record."""
    began_s = scalar(db, "SELECT ended FROM launches ORDER BY id DESC LIMIT 1") or 0.0
    db.execute("INSERT INTO outages VALUES (?, ?, ?)", (began_s, now_s, active))


def next_query(db: Db, agent_id: str) -> history_pb2.AgentQuery:
    """Build the query for the records in an agent's history that have not been copied yet."""
    query = history_pb2.AgentQuery(since=get_meta(db, "pruned_until"))
    for cursor in db.execute("SELECT file_id, sequence FROM agents WHERE id = ?", (agent_id,)):
        query.after.file_id, query.after.sequence = cursor
    return query


def advance(db: Db, agent_id: str, page: history_pb2.AgentPage, now_s: float) -> None:
    """Record that a page of an agent's history is copied, so the next query starts after it."""
    copied_s = scalar(db, "SELECT copied FROM agents WHERE id = ?", agent_id) or 0.0
    mark_lost(db, copied_s, page.lost_until)
    values = (agent_id, page.next.file_id, page.next.sequence, copied_s if page.more else now_s)
    db.execute("REPLACE INTO agents VALUES (?, ?, ?, ?)", values)


def mark_lost(db: Db, began_s: float, ended_s: float) -> None:
    """Record lost history where a gap in an agent's records overlaps a gap in the master's."""
    overlap = "SELECT max(ended) FROM outages WHERE ended > ? AND began < ?"
    if (until_s := scalar(db, overlap, began_s, ended_s)) is not None:
        set_meta(db, "lost_until", max(min(until_s, ended_s), get_meta(db, "lost_until")))
