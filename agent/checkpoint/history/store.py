"""The agent's durable task history: a bounded log that masters read from a cursor."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Final

from agent.checkpoint.history.migrate import migrate
from mesos_py.base.history_file import (
    Db,
    HistoryFile,
    Schema,
    get_meta,
    insert,
    scalar,
    set_meta,
    used_bytes,
)
from mesos_py.errors import Unavailable
from mesos_py.telemetry import logs
from mesos_py.v1 import history_pb2

log = logs.get("history")

FORMAT: Final = 2
SCHEMA: Final = Schema(
    0x6D706861,  # "mpha"
    FORMAT,
    """CREATE TABLE records (
        sequence INTEGER PRIMARY KEY AUTOINCREMENT, ended REAL, record BLOB, launched REAL
    );
    CREATE INDEX by_launch ON records (launched) WHERE launched IS NOT NULL""",
)
FLUSH_S: Final = 0.5
MAX_PENDING: Final = 10_000
PAGE_RECORDS: Final = 256
_PRUNE_RECORDS: Final = 100
# Outside use that goes on is rewritten at every reading, so it is among this many last records.
_RECENT_RECORDS: Final = 1000

# The columns `launched`, `ended` and `record`.
type _Row = tuple[float, float, bytes]


class AgentHistory:
    """The records of ended tasks and executors, and of outside use. Create it on the event loop."""

    def __init__(self, work_dir: Path, max_bytes: int) -> None:
        self._file = HistoryFile(work_dir, SCHEMA)
        self.existed = self._file.path.exists()
        self._work_dir = work_dir
        self._is_migrated = self._has_warned = False
        self._max_bytes = max_bytes
        self._pending: list[_Row] = []
        # The latest version of each unwritten record of outside use, by its beginning and its user.
        self._outside: dict[tuple[float, str], _Row] = {}
        # The end time of the last task whose record was dropped because `_pending` was full.
        self._dropped_s = 0.0
        # Whether any task may have ended before now. If the history file must then be created, it
        # records that earlier entries are missing.
        self._has_past = self.existed
        self._flushing = asyncio.Lock()
        self._due = asyncio.Event()
        self._writer: asyncio.Task[None] | None = None

    def start(self, *, recovered: bool) -> None:
        """Start the background writer. Set `recovered` if the agent has run before."""
        self._has_past |= recovered
        self._due.set()
        self._writer = asyncio.create_task(self._run())

    async def close(self) -> None:
        if self._writer is not None:
            self._writer.cancel()
            await asyncio.wait([self._writer])
            await self._flush()
        await self._file.close()

    def add(self, record: history_pb2.Record) -> None:
        if record.HasField("outside"):
            use = record.outside
            row = use.began_time, use.ended_time, record.SerializeToString()
            self._outside[use.began_time, use.user] = row
        elif len(self._pending) < MAX_PENDING:
            task = record.task
            self._pending.append((task.launched_time, task.ended_time, record.SerializeToString()))
        else:
            self._dropped_s = record.task.ended_time
        self._due.set()

    async def read(self, query: history_pb2.AgentQuery) -> history_pb2.AgentPage:
        """Return the records after a cursor. Raises Unavailable."""
        is_written = await asyncio.shield(self._flush())
        page = await self._file.read(partial(_page, query))
        if not is_written and (self._pending or self._outside):
            # Some records are still only in memory, so the master must not conclude that it has
            # read the whole history.
            if not page.records:
                raise Unavailable("the agent's history cannot be written")
            page.more = True
        return page

    async def details(self, launch: history_pb2.Launch) -> history_pb2.TaskDetails | None:
        """Return the details of an ended task, if it has a record. Raises Unavailable."""
        queued = (data for at_s, _, data in self._pending if at_s == launch.launched_time)

        def stored(db: Db) -> history_pb2.TaskDetails | None:
            sql = "SELECT record FROM records WHERE launched = ?"
            return _details(launch, (row[0] for row in db.execute(sql, (launch.launched_time,))))

        return _details(launch, queued) or await self._file.read(stored)

    async def latest_outside_use(self) -> dict[str, history_pb2.OutsideUse]:
        """Return the last stored record of each account that has used GPUs outside recently."""

        def stored(db: Db) -> dict[str, history_pb2.OutsideUse]:
            sql = "SELECT record FROM records WHERE sequence > ? ORDER BY sequence"
            rows = db.execute(sql, (_last_sequence(db) - _RECENT_RECORDS,))
            records = (history_pb2.Record.FromString(data) for (data,) in rows)
            return {each.outside.user: each.outside for each in records if each.HasField("outside")}

        try:
            return await self._file.read(stored)
        except Unavailable:
            return {}

    async def _run(self) -> None:
        while await self._due.wait():
            self._due.clear()
            if not await asyncio.shield(self._flush()):
                self._due.set()
            await asyncio.sleep(FLUSH_S)

    async def _flush(self) -> bool:
        async with self._flushing:
            rows, outside, dropped_s = self._pending[:], dict(self._outside), self._dropped_s
            with contextlib.suppress(Unavailable):
                await self._migrate()
                await self._file.write(partial(self._append, rows, outside, dropped_s))
                del self._pending[: len(rows)]
                self._outside = {k: v for k, v in self._outside.items() if v != outside.get(k)}
                self._has_past = True
                if self._dropped_s == dropped_s:
                    self._dropped_s = 0.0
                return True
        return False

    async def _migrate(self) -> None:
        """Migrate the file before the first write. Raises Unavailable.

        The agent can work without its history, so a failure is retried like that of a write.
        """
        if self._is_migrated:
            return
        try:
            await asyncio.to_thread(migrate, self._work_dir, SCHEMA.application_id)
        except Unavailable as error:
            if not self._has_warned:
                log.warning("task history cannot be written", path=self._file.path, error=error)
            self._has_warned = True
            raise
        self._is_migrated = True

    def _append(
        self, rows: list[_Row], outside: dict[tuple[float, str], _Row], dropped_s: float, db: Db
    ) -> None:
        if not get_meta(db, "created"):
            set_meta(db, "created", time.time())
            if self._has_past:
                _mark_lost(db, 0, time.time())
        # The new version gets a new sequence number, so that masters copy it again.
        for began_s, user in outside:
            _delete_outside_use(db, began_s, user)
        added = [*rows, *outside.values()]
        insert(db, "INSERT INTO records (launched, ended, record) VALUES {}", added)
        if dropped_s:
            _mark_lost(db, _last_sequence(db) + 1, dropped_s)
        while used_bytes(db) > self._max_bytes:
            last, ended_s = db.execute(
                "SELECT max(sequence), max(ended) FROM (SELECT * FROM records ORDER BY 1 LIMIT ?)",
                (_PRUNE_RECORDS,),
            ).fetchone()
            if last is None:
                break
            db.execute("DELETE FROM records WHERE sequence <= ?", (last,))
            _mark_lost(db, last, ended_s)


def _delete_outside_use(db: Db, began_s: float, user: str) -> None:
    found = db.execute("SELECT sequence, record FROM records WHERE launched = ?", (began_s,))
    for sequence, data in found.fetchall():
        if history_pb2.Record.FromString(data).outside.user == user:
            db.execute("DELETE FROM records WHERE sequence = ?", (sequence,))


def _details(launch: history_pb2.Launch, rows: Iterable[bytes]) -> history_pb2.TaskDetails | None:
    for record in map(history_pb2.Record.FromString, rows):
        key = record.task.framework_id.value, record.task.task_id.value
        if key == (launch.framework_id, launch.task_id) and record.HasField("details"):
            return record.details
    return None


def _last_sequence(db: Db) -> int:
    return scalar(db, "SELECT seq FROM sqlite_sequence") or 0


def _mark_lost(db: Db, sequence: int, until_s: float) -> None:
    for key, value in (("lost_sequence", sequence), ("lost_until", until_s)):
        set_meta(db, key, max(value, get_meta(db, key)))


def _page(query: history_pb2.AgentQuery, db: Db) -> history_pb2.AgentPage:
    file_id, last, after = get_meta(db, "file_id"), _last_sequence(db), query.after.sequence
    if query.after.file_id != file_id or after > last:
        after = -1
    rows = db.execute(
        "SELECT sequence, record FROM records WHERE sequence > ? AND ended >= ? ORDER BY 1 LIMIT ?",
        (after, query.since, PAGE_RECORDS),
    ).fetchall()
    records = [history_pb2.Record.FromString(data) for _, data in rows]
    for each in records:
        each.ClearField("details")
    more = len(rows) == PAGE_RECORDS
    return history_pb2.AgentPage(
        records=records,
        next=history_pb2.Cursor(file_id=file_id, sequence=rows[-1][0] if more else last),
        more=more,
        lost_until=get_meta(db, "lost_until") if after < get_meta(db, "lost_sequence") else 0,
    )
