"""Back up and restore without a leader, directly in a work directory or in ZooKeeper."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from pathlib import Path
from typing import IO, NamedTuple

from master.backup import file
from master.core.state.registry import SECURITY_POLICY
from master.registry import location, restoring, sqlite
from master.registry.base import Claimed, Storage
from master.registry.snapshot import Snapshot, uploads_of
from master.registry.zookeeper import open_storage
from master.uploads import store
from master.uploads.flags import UploadFlags
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import Conflict, InvalidValue, NotFound, Superseded
from mesos_py.host.open_files import raise_open_file_limit


class Place(NamedTuple):
    """The location of a registry. If `zk` is set, `work_dir` holds only the uploaded files."""

    work_dir: Path | None
    zk: ZooKeeperUrl | None
    timeout_s: float


def read(place: Place) -> Snapshot:
    """Read the registry without changing it. Raises MesosPyError."""
    return asyncio.run(_read(place))


def backup(place: Place, path: Path) -> file.Backup:
    """Write a backup without changing the registry. Raises MesosPyError or OSError."""
    snapshot = read(place)
    if not snapshot.epoch:
        name = place.zk.servers + place.zk.path if place.zk else str(place.work_dir)
        raise NotFound("registry", name, "no master has stored one there")
    # The encoder keeps a file descriptor open for every upload.
    raise_open_file_limit()
    files: dict[tuple[str, str], IO[bytes]] = {}
    with contextlib.closing(file.Encoder(snapshot, files)) as encoder:
        if place.work_dir is not None:
            for each in uploads_of(snapshot.records):
                with contextlib.suppress(FileNotFoundError):
                    files[each] = store.path_of(place.work_dir, *each).open("rb")
        encoder.prepare()
        return file.write(path, encoder.chunks())


def restore(place: Place, source: file.Backup, snapshot: Snapshot, *, force: bool) -> bool:
    """Restore `snapshot` and the uploads of `source`.

    Returns whether the security policy differs from the backup's. Raises MesosPyError or OSError.
    """
    with contextlib.ExitStack() as stack:
        if place.work_dir is not None:
            stack.callback(_lock(place.work_dir).release)
        elif source.header.uploads:
            reason = "is required with --zk, because a master must hold the backup's uploads"
            raise InvalidValue("--work-dir", "", reason)
        if not force:
            restoring.require_replaceable(read(place), snapshot)
        # Apply no size limits: the master's flags are unknown here, and a master has accepted these
        # uploads before.
        uploads = store.UploadStore(place.work_dir, UploadFlags(*[sys.maxsize] * 3))
        stack.callback(uploads.close)
        source.send_uploads(lambda part: uploads.put(part, 0.0)[0])
        restored = asyncio.run(_write(place, snapshot, force))
        if place.zk is None and place.work_dir is not None:
            (place.work_dir / location.MARKER).unlink(missing_ok=True)
    return restored.records.get(SECURITY_POLICY) != snapshot.records.get(SECURITY_POLICY)


def _lock(work_dir: Path) -> DirectoryLock:
    if work_dir.exists() and (owner := work_dir.stat().st_uid) != os.geteuid():
        reason = f"belongs to user {owner}; run as that user, so that the master can read the files"
        raise InvalidValue("--work-dir", str(work_dir), reason)
    try:
        return DirectoryLock(work_dir)
    except Conflict as error:
        raise Conflict(f"{error.message}; stop that master, or restore with --master") from None


async def _read(place: Place) -> Snapshot:
    stored = Claimed(0, {})
    if place.zk is not None:
        storage = open_storage(place.zk, place.timeout_s)
        try:
            stored = await storage.peek_all()
        finally:
            await storage.close()
    elif place.work_dir is not None and (place.work_dir / sqlite.NAME).exists():
        stored = sqlite.peek_all(place.work_dir)
    return restoring.settled(Snapshot.of(stored))


async def _write(place: Place, snapshot: Snapshot, force: bool) -> Snapshot:
    storage: Storage
    if place.zk is not None:
        storage = open_storage(place.zk, place.timeout_s)
    else:
        assert place.work_dir is not None
        storage = sqlite.SqliteStorage(place.work_dir)
    try:
        return await restoring.restore(storage, snapshot, force=force)
    except Superseded:
        raise Conflict(
            "a running master took over the registry, and has either finished or discarded the "
            "restore; stop all masters, or restore with --master"
        ) from None
    finally:
        await storage.close()
