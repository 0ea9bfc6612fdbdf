"""Keep a standby master's security policy up to date from the registry in ZooKeeper."""

from __future__ import annotations

import asyncio
from typing import Final

from google.protobuf.message import DecodeError

from master.core.state.registry import SECURITY_POLICY
from master.leadership import Leadership
from master.registry.zookeeper import open_storage
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import MesosPyError
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.telemetry import logs
from mesos_py.v1.security_pb2 import Revision

log = logs.get("master.security")

POLL_S: Final = 1.0
_RETRY_S: Final = 5.0


def is_rolled_back(stored: Revision, cached: Revision) -> bool:
    """Return whether ZooKeeper was restored to a policy older than `cached`.

    If so, the certificate revocations in `cached` must be kept. A lower version alone does not
    prove a rollback, because versions start again in a rebuilt cluster.
    """
    is_earlier = stored.applied.nanoseconds <= cached.applied.nanoseconds
    return stored.version < cached.version and is_earlier


async def follow(
    zk: ZooKeeperUrl, timeout_s: float, keeper: PolicyKeeper, leadership: Leadership
) -> None:
    """Install each new security policy while this master is a standby. Runs until cancelled."""
    storage = open_storage(zk, timeout_s)
    try:
        while True:
            await asyncio.sleep(POLL_S)
            if leadership.term is not None:
                continue
            try:
                revision = Revision.FromString(await storage.peek(SECURITY_POLICY) or b"")
            except (MesosPyError, DecodeError) as error:
                log.warning("cannot read the security policy", error=error)
                await asyncio.sleep(_RETRY_S)
                continue
            is_current = revision.version and not is_rolled_back(revision, keeper.revision)
            if is_current and leadership.term is None:
                keeper.install(revision)
    finally:
        await storage.close()
