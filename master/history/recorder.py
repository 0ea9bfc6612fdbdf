"""Queue the tasks that end during a leader term, and write them in batches."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Executor, Framework, Task
from master.history import rows, store
from master.history.bulk_writer import Batch, BulkWriter
from master.history.catch_up import CatchUp, Fetch
from mesos_py.base.clock import Clock
from mesos_py.base.history_file import Db, HistoryFile, get_meta
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.telemetry import logs
from mesos_py.v1.history_pb2 import OutsideUse

log = logs.get("master.history")

FLUSH_S: Final = 4.0
MAX_PENDING: Final = 50_000


class Recorder:
    """The `Archive` that writes ended tasks to the history database during one leader term.

    Attributes:
        problem: Why the last write failed, or "".
    """

    def __init__(
        self, c: Cluster, file: HistoryFile, limits: store.Limits, fetch: Fetch, clock: Clock
    ) -> None:
        self.cluster, self.file, self.clock = c, file, clock
        self.catch_up = CatchUp(c, file, limits, fetch, clock)
        self.problem = ""
        self._limits = limits
        self._bulk_writer = BulkWriter()
        self._pruned_s = clock.now().monotonic_s
        self._encode = rows.Encoder().task
        self._pending: list[rows.Row] = []
        # The latest version of each unwritten record of outside use, by the columns of `store.KEY`.
        self._outside: dict[object, rows.Row] = {}
        # Whether records were dropped since the last write.
        self._dropped = False
        self._file_id = ""
        self._failures = file.failures
        self._stopping = False
        self._due = asyncio.Event()
        # Set when the next write attempt finishes, which wakes the callers of `flush`.
        self._written = asyncio.Event()
        c.archive = self
        c.counters.update(history_write_failures=0, history_records_dropped=0)

    def add_task(self, framework: Framework, task: Task, now_s: float) -> None:
        if len(self._pending) < MAX_PENDING:
            self._pending.append(self._encode(framework, task, now_s))
        else:
            self._drop(1)

    def add_executor(self, framework: Framework, executor: Executor, now_s: float) -> None:
        if len(self._pending) < MAX_PENDING:
            self._pending.append(rows.of_executor(framework, executor, now_s))
        else:
            self._drop(1)

    def add_outside_use(self, use: OutsideUse) -> None:
        try:
            row = rows.of_outside_use(use)
        except InvalidValue:
            self.cluster.counters["history_records_dropped"] += 1
            return
        if len(self._outside) < MAX_PENDING:
            self._outside[row[3:6]] = row
        else:
            self._drop(1)

    def agent_registered(self, agent: Agent) -> None:
        self.catch_up.request(agent)

    def _drop(self, count: int) -> None:
        self._dropped = True
        self.cluster.counters["history_records_dropped"] += count

    async def flush(self) -> None:
        """Wait for an attempt to write the queued records. A failure is reported in `problem`."""
        self._due.set()
        await self._written.wait()

    def stop(self) -> None:
        """Make `run` return after a last write."""
        self._stopping = True
        self._due.set()

    async def run(self) -> None:
        """Write the queued records periodically until `stop` is called."""
        while not self._stopping:
            await self._write()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FLUSH_S):
                    await self._due.wait()
        await self._write()
        await self.catch_up.close()
        await asyncio.to_thread(self._bulk_writer.close)
        self._written.set()

    async def _write(self) -> None:
        self._due.clear()
        written, self._written = self._written, asyncio.Event()
        batch, dropped, self._dropped = self._pending[:], self._dropped, False
        outside, self._outside = self._outside, {}
        try:
            file_id = await self.file.write(
                lambda db: self._save(db, batch, outside.values(), dropped)
            )
        except Unavailable as error:
            self._outside = outside | self._outside
            self.problem = error.message
            self._dropped |= dropped
        except Exception:
            # Drop the batch. Retrying a batch that can never be stored would block all later
            # batches.
            log.exception("writing the task history failed")
            self.problem = "the history cannot be written: internal error"
            self.cluster.counters["history_write_failures"] += 1
            self._drop(len(batch) + len(outside))
            del self._pending[: len(batch)]
        else:
            del self._pending[: len(batch)]
            if dropped or self._file_id not in ("", file_id):
                self.catch_up.request_all()
            self.problem, self._file_id = "", file_id
            self.catch_up.resume()
        counted, self._failures = self._failures, self.file.failures
        self.cluster.counters["history_write_failures"] += self._failures - counted
        written.set()

    def _save(
        self, db: Db, added: list[rows.Row], outside: Iterable[rows.Row], dropped: bool
    ) -> str:
        """Store a batch and return the file's ID. Runs in the writer thread."""
        file_id = str(get_meta(db, "file_id"))
        monotonic_s, now_s = self.clock.now()
        if file_id != self._file_id:
            store.begin_term(db, self.cluster.epoch, now_s, damaged=bool(self._file_id))
        if dropped:
            store.add_outage(db, now_s, active=True)
        store.add_outside_use(db, outside)
        batch = Batch(added, self._limits, now_s, monotonic_s - self._pruned_s)
        # If a gap was recorded above, write the rows in the same transaction. The bulk writer would
        # use a separate one.
        if file_id != self._file_id or dropped or self.file.is_remote:
            batch.save(db)
        else:
            self._bulk_writer.save(db, self.file.path, batch)
        self._pruned_s = monotonic_s
        return file_id
