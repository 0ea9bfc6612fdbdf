"""Keep the uploads that stored jobs use, and copy missing uploads from other masters.

Each such upload has the registry record `jobs/upload/SHA256/USER`.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import Final

from master.leadership import Leadership
from master.registry.snapshot import UPLOAD, uploads_of
from master.uploads.copying import Copier
from master.uploads.service import UploadService
from mesos_py.base.backoff import next_delay_s
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import MesosPyError, NotFound
from mesos_py.telemetry import logs

log = logs.get("master.uploads")

PREFIX: Final = UPLOAD
# Polling can be infrequent. Clients send each new upload to every running master, and a new upload
# starts out pinned (protected from deletion).
POLL_S: Final = 60.0
RETRY_S: Final = 5.0


async def follow(
    uploads: UploadService,
    leadership: Leadership,
    zk: ZooKeeperUrl | None,
    timeout_s: float,
    *,
    copier: Copier,
    leader_changed: asyncio.Event,
) -> None:
    """Periodically pin the uploads that jobs use, and copy missing ones. Runs until cancelled."""

    def copy_if_stored(user: str, digest: str) -> None:
        shell = leadership.shell
        if shell is not None and f"{PREFIX}{digest}/{user}" in shell.core.cluster.registry:
            copier.start(user, digest)

    uploads.on_missing = copy_if_stored
    pause_s = POLL_S
    while True:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(pause_s):
                await leader_changed.wait()
        # A new leader may still be finishing a restore, so look again soon after an election.
        pause_s = next_delay_s(0 if leader_changed.is_set() else pause_s, POLL_S, first_s=RETRY_S)
        leader_changed.clear()
        read_s, keys = time.monotonic(), None
        if (term := leadership.term) is not None:
            # Unpin nothing if the registry may have lost data. An operator may still restore the
            # missing jobs, which would need their uploads.
            if not term.registry_suspect:
                keys = list(term.shell.core.cluster.registry.keys(PREFIX))
        elif zk is not None:
            keys = await _standby_keys(zk, timeout_s)
        if keys is not None:
            needed = uploads_of(keys)
            await uploads.pin(needed, read_s)
            await copier.copy_missing(needed)


async def _standby_keys(zk: ZooKeeperUrl, timeout_s: float) -> list[str] | None:
    from master.registry.zookeeper import open_storage

    storage = open_storage(zk, timeout_s)
    try:
        return await storage.peek_keys(PREFIX)
    except NotFound:
        return None  # No master has led yet.
    except MesosPyError as error:
        log.warning("cannot read which uploads jobs need; keeping them", error=error)
        return None
    finally:
        await storage.close()
