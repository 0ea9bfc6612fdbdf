"""Migrate a SQLite registry to ZooKeeper when --zk is set, and warn about an unused registry."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from master.core.state.registry import AGENT
from master.registry import restoring, sqlite, wal
from master.registry.snapshot import JOB, Snapshot
from mesos_py.base.atomic_files import write_durably
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import Conflict, InvalidValue, NotFound, Superseded, Unavailable
from mesos_py.telemetry import logs

if TYPE_CHECKING:
    from master.registry.zookeeper import ZooKeeperStorage

log = logs.get("master.registry")

# A file that exists once the master has run with --zk. Only operators read its content.
MARKER: Final = "registry-in-zookeeper"
MOVED: Final = f"{sqlite.NAME}.moved"
# A SQLite registry this old is not migrated if ZooKeeper already has agents. The master may have
# switched to ZooKeeper long ago, and the MARKER file may be missing.
ABANDONED_S: Final = 7 * 86400.0
RETRY_S: Final = 1.0


class Location:
    """The SQLite and ZooKeeper registries that a master's work directory has used.

    The caller must hold the lock on the directory.
    """

    def __init__(self, work_dir: Path) -> None:
        self._work_dir = work_dir
        self._file = work_dir / sqlite.NAME
        self._marker = work_dir / MARKER
        self._claimed = False
        self._notice: tuple[Path, str] | None = None

    def unused(self) -> str:
        """Return the warning about an unused registry, or "" if there is no such registry."""
        return self._notice[1] if self._notice and os.path.lexists(self._notice[0]) else ""

    def use_sqlite(self) -> None:
        """Warn that the ZooKeeper registry is now unused, if this master has run with --zk."""
        if self._marker.exists():
            self._report(
                self._marker,
                "this master ran with --zk before, and does not use the registry in ZooKeeper now; "
                f"set --zk again, or restore a backup of that registry and delete {self._marker}",
            )

    async def use_zookeeper(
        self, zk: ZooKeeperUrl, open_storage: Callable[[], ZooKeeperStorage]
    ) -> None:
        """Migrate any SQLite registry to ZooKeeper, or warn that the file is left unused.

        The migration waits until ZooKeeper is reachable.
        """
        if self._file.exists() and (reason := await self._carry_over(open_storage)):
            self._report(
                self._file,
                f"{self._file} is not used with --zk, and was not carried over because {reason}; "
                f"save it with `mesos-py registry backup --work-dir {self._work_dir} FILE`, "
                "and then delete it",
            )
        try:
            await asyncio.to_thread(
                write_durably, self._marker, f"{zk.servers}{zk.path}\n".encode()
            )
        except OSError as error:
            log.warning("cannot record that the registry is in zookeeper", error=error)

    async def _carry_over(self, open_storage: Callable[[], ZooKeeperStorage]) -> str:
        """Move the SQLite records to ZooKeeper. Return the reason if any are left behind."""
        try:
            wal.set_aside_if_foreign(self._file)
            stored = await asyncio.to_thread(sqlite.peek_all, self._work_dir)
            local = restoring.settled(Snapshot.of(stored))
        except (InvalidValue, OSError) as error:
            return f"it cannot be read ({error})"
        reason = await self._move(local, open_storage) if local.records else ""
        # A file that is left behind is worth reporting only if it has user data or agents.
        return reason if local.user_data() or local.names(AGENT) else ""

    async def _move(self, local: Snapshot, open_storage: Callable[[], ZooKeeperStorage]) -> str:
        if self._marker.exists():
            return "this master has used ZooKeeper before"
        if local.is_suspect:
            return "it is suspect, and carrying it over would accept it"
        # Unlike a backup, the SQLite file has the cluster's latest state. Resuming the job runs
        # that it records cannot repeat any work.
        local = restoring.with_restoration(local, time.time_ns(), resume_runs=True)
        while True:
            try:
                if reason := await self._copy(local, open_storage()):
                    return reason
                break
            except (Unavailable, Superseded, Conflict) as error:
                log.warning("cannot carry the registry over to zookeeper yet", why=error.message)
                await asyncio.sleep(RETRY_S)
        moved = self._retire_file()
        log.warning("carried the registry over to zookeeper", jobs=local.jobs, old_file=str(moved))
        return ""

    async def _copy(self, local: Snapshot, storage: ZooKeeperStorage) -> str:
        try:
            # Inspect the registry read-only first, because claiming it deposes the current leader.
            with contextlib.suppress(NotFound):
                # Unlike `peek_all`, `peek_keys` does not fail if a leader keeps writing.
                if not self._claimed and await storage.peek_keys(JOB):
                    return "the registry in ZooKeeper holds jobs"
            stored = await storage.peek_all()
            remote = restoring.settled(Snapshot.of(stored))
            if remote.restoration_id == local.restoration_id:
                return ""
            if data := remote.user_data():
                return f"the registry in ZooKeeper holds {data}"
            if remote.restoration_id or restoring.is_newer(remote, local):
                return "the registry in ZooKeeper is newer"
            if remote.names(AGENT) and not (local.user_data() or local.names(AGENT)):
                return "only the registry in ZooKeeper has agents"
            if remote.names(AGENT) and time.time() - self._file.stat().st_mtime > ABANDONED_S:
                return "it is over a week old and the registry in ZooKeeper has agents"
            self._claimed = True
            await restoring.restore(storage, local, force=False)
            return ""
        finally:
            await storage.close()

    def _retire_file(self) -> Path:
        """Rename the SQLite file, so that removing --zk cannot bring back outdated jobs."""
        moved = self._file.replace(self._work_dir / MOVED)
        for suffix in ("-wal", "-shm"):
            with contextlib.suppress(FileNotFoundError):
                Path(f"{self._file}{suffix}").replace(f"{moved}{suffix}")
        return moved

    def _report(self, cause: Path, text: str) -> None:
        self._notice = cause, text
        log.error("unused registry", why=text)
