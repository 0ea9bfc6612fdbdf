"""Manage a master process's task history database, which stays open across leader terms."""

from __future__ import annotations

import asyncio
from pathlib import Path

from master.core.state.cluster import Cluster
from master.history.catch_up import Fetch
from master.history.recorder import Recorder
from master.history.store import SCHEMA, Limits
from mesos_py.base.clock import Clock
from mesos_py.base.history_file import HistoryFile


class TaskHistory:
    """The task history database, and the `Recorder` that writes to it in each leader term."""

    def __init__(self, work_dir: Path, limits: Limits, fetch: Fetch) -> None:
        self._file = HistoryFile(work_dir, SCHEMA)
        self._limits, self._fetch = limits, fetch
        self._running: dict[asyncio.Task[None], Recorder] = {}

    def record(self, c: Cluster, clock: Clock) -> Recorder:
        """Start a `Recorder` for a leader term. The caller must stop it when the term ends."""
        recorder = Recorder(c, self._file, self._limits, self._fetch, clock)
        task = asyncio.create_task(recorder.run())
        self._running[task] = recorder
        task.add_done_callback(self._running.pop)
        return recorder

    async def close(self) -> None:
        """Write the queued records and close the file."""
        for recorder in self._running.values():
            recorder.stop()
        await asyncio.gather(*self._running)
        await self._file.close()
