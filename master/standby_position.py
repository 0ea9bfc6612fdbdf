"""Record the registry's progress in a standby master's local position file.

Once elected, the master compares the file with the registry to detect lost registry data.
"""

from __future__ import annotations

import asyncio
from typing import Final

from google.protobuf.message import DecodeError

from master.core.agents import identity
from master.core.state.registry import CLUSTER
from master.leadership import Leadership
from master.position_file import PositionFile
from master.registry.zookeeper import ZooKeeperStorage
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs
from mesos_py.v1.registry_pb2 import Cluster, Position

log = logs.get("master.identity")

_FIRST_POLL_S: Final = 1.0
# Polling backs off to this interval, because each poll searches the whole registry while the
# record is missing.
_MAX_POLL_S: Final = 30.0


def remember(file: PositionFile, record: Cluster) -> None:
    """Save the registry's cluster ID and progress in the position file.

    If the registry may have lost data, keep the old file, which is needed to detect the loss.
    """
    if record.suspicion or not record.terms:
        return
    if (seen := file.read()) is None or identity.continues(record, seen):
        file.save(Position(cluster_id=record.id, mark=record.terms[-1].last))
    else:
        log.warning(
            "the registry is older than cluster.json in the work directory, or another cluster's",
            remembered=seen.cluster_id,
            found=record.id,
        )


async def follow(storage: ZooKeeperStorage, file: PositionFile, leadership: Leadership) -> None:
    """Poll the registry while this master does not lead. Close `storage` when cancelled."""
    pause_s = _FIRST_POLL_S
    try:
        while True:
            await asyncio.sleep(pause_s)
            pause_s = next_delay_s(pause_s, _MAX_POLL_S)
            try:
                value = await storage.peek(CLUSTER) if leadership.term is None else None
                if value and leadership.term is None:
                    remember(file, Cluster.FromString(value))
                    await file.flush()
            except (MesosPyError, DecodeError) as error:
                log.warning("cannot read the cluster's identity", error=error)
    finally:
        await storage.close()
