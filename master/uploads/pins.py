"""Keep the uploads that have a registry record `jobs/upload/SHA256/USER`."""

from __future__ import annotations

import asyncio
import time
from typing import Final

from master.leadership import Leadership
from master.uploads.service import UploadService
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs

log = logs.get("master.uploads")

PREFIX: Final = "jobs/upload/"
# New uploads start out pinned, so this only delays the reuse of space.
POLL_S: Final = 60.0


async def follow(
    uploads: UploadService, leadership: Leadership, zk: ZooKeeperUrl | None, timeout_s: float
) -> None:
    """Update the pins periodically. Runs until it is cancelled."""
    while True:
        await asyncio.sleep(POLL_S)
        if await uploads.is_empty():
            continue
        read_s, keys = time.monotonic(), None
        if (shell := leadership.shell) is not None:
            keys = list(shell.core.cluster.registry.keys(PREFIX))
        elif zk is not None:
            keys = await _standby_keys(zk, timeout_s)
        if keys is not None:
            parts = (key.removeprefix(PREFIX).partition("/") for key in keys)
            await uploads.pin([(user, digest) for digest, _, user in parts], read_s)


async def _standby_keys(zk: ZooKeeperUrl, timeout_s: float) -> list[str] | None:
    from master.registry.zookeeper import open_storage

    storage = open_storage(zk, timeout_s)
    try:
        return await storage.peek_keys(PREFIX)
    except MesosPyError as error:
        log.warning("cannot read which uploads jobs need; keeping them", error=error)
        return None
    finally:
        await storage.close()
