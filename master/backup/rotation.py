"""Write a backup at each --backup-interval while this master leads."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
import time
from pathlib import Path
from typing import Final

from master.backup import directory
from master.backup.flags import BackupFlags
from master.backup.leader import LeaderBackups
from master.term import Term
from mesos_py.errors import MesosPyError, Refused
from mesos_py.telemetry import logs

log = logs.get("master.backup")

# A new leader delays its first backup by this long. Re-registering agents may reveal that the
# registry is empty or outdated, and such a registry must not be backed up.
SETTLE_S: Final = 60.0
RETRY_S: Final = 60.0
_TICK_S: Final = 1.0


class Rotation:
    """The schedule and status of a master's periodic backups.

    Attributes:
        last_success_s: The Unix time of the newest backup in the directory, or 0.
        failing: Whether the last attempt of the current term failed or lacks an upload.
    """

    def __init__(self, path: Path, flags: BackupFlags, backups: LeaderBackups) -> None:
        self._path = path
        self._interval_s = flags.backup_interval_s
        self._keep = flags.backup_keep
        self._backups = backups
        self._term: Term | None = None
        self._due_s = 0.0
        self._stopped = threading.Event()
        self.last_success_s = 0.0
        self.failing = False

    async def run(self) -> None:
        """Write backups until the task is cancelled."""
        with contextlib.suppress(OSError):  # The first attempt reports an unusable directory.
            if found := await asyncio.to_thread(directory.headers, self._path):
                self.last_success_s = found.popitem()[1].time.nanoseconds / 1e9
        try:
            while True:
                await self.tick(time.monotonic(), time.time())
                await asyncio.sleep(_TICK_S)
        finally:
            self._stopped.set()

    async def tick(self, now_s: float, wall_s: float) -> None:
        """Write a backup if one is due at the monotonic time `now_s`."""
        if (term := self._backups.term) is not self._term:
            # Schedule from the time of the last backup. With frequent restarts, a fresh interval
            # would never elapse, and a backup at every start would rotate out the older backups.
            age_s = wall_s - self.last_success_s
            remaining_s = self._interval_s - age_s if age_s >= 0 else 0.0
            self._due_s = now_s + max(remaining_s, min(SETTLE_S, self._interval_s))
            self._term, self.failing = term, False
        if term is None or now_s < self._due_s:
            return
        self._due_s = now_s + min(RETRY_S, self._interval_s)
        try:
            await self._write(term, now_s)
        except (MesosPyError, OSError) as error:
            log.error("backup failed", directory=str(self._path), error=error)
            self.failing = True
        except Exception:
            log.exception("backup failed", directory=str(self._path))
            self.failing = True
        else:
            self.failing = False

    async def _write(self, term: Term, now_s: float) -> None:
        async with self._backups.encoder(term, force=False) as encoder:
            header = encoder.header
            # Stop writing at shutdown. The truncated file then fails verification and is deleted.
            chunks = itertools.takewhile(lambda _: not self._stopped.is_set(), encoder.chunks())
            path = await asyncio.to_thread(
                directory.add, self._path, header, encoder.size, chunks, self._keep
            )
        self._due_s = now_s + self._interval_s
        self.last_success_s = header.time.nanoseconds / 1e9
        if header.missing_uploads:
            raise Refused(f"{path} lacks {len(header.missing_uploads)} of the jobs' uploads")
        log.info("backup written", path=str(path), bytes=encoder.size, jobs=header.jobs)
