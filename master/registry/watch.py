"""Notice changes to the registry in ZooKeeper that this master did not make."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from master.leadership import Leadership
from master.registry.zookeeper import ZooKeeperStorage
from mesos_py.errors import MesosPyError
from mesos_py.formats import UnsupportedFormat
from mesos_py.telemetry import logs

log = logs.get("master.registry")

POLL_S: Final = 2.0


async def watch(
    storage: ZooKeeperStorage, leadership: Leadership, own_claim: Callable[[], bytes]
) -> None:
    """End this master's leader term if the registry in ZooKeeper is replaced.

    An idle leader writes nothing, so it would not notice otherwise. Runs until cancelled. Raises
    UnsupportedFormat if the registry's format becomes too new for this master.
    """
    try:
        while True:
            term, claim = leadership.term, own_claim()
            try:
                if await storage.peek_claim() != claim and term is not None:
                    log.warning("the registry was removed or claimed by another process")
                    term.lease.end()
            except UnsupportedFormat:
                raise
            except MesosPyError as error:
                # Log only at debug level. The election already reports an unreachable ZooKeeper,
                # and `storage.claim` reports a damaged registry.
                log.debug("cannot read the registry's head", why=error.message)
            await asyncio.sleep(POLL_S)
    finally:
        await storage.close()
