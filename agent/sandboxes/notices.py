"""Tell the job scheduler which tasks have lost their results to a full disk.

The tasks may have ended weeks ago, so no status update can carry the news.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import grpc.aio

from mesos_py.election import Detector
from mesos_py.errors import MesosPyError, NotLeader, Unavailable
from mesos_py.model.job_requests import content_of, make_request
from mesos_py.model.results import MAX_REMOVED, REMOVED_PATH
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.transport import rpc

log = logs.get("agent.sandboxes")

RETRY_S: Final = 5.0
_TIMEOUT_S: Final = 60.0


async def to_leader(detector: Detector, identity: Identity, host: str, task_ids: list[str]) -> None:
    """Report removed results to the leading master. Raises MesosPyError."""
    from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub

    request = make_request("POST", REMOVED_PATH, body={"host": host, "tasks": task_ids})
    address = await detector.leader()
    async with rpc.open_channel(address, identity) as channel:
        try:
            response = await OperatorServiceStub(channel).CallJobs(
                request, metadata=identity.metadata(), timeout=_TIMEOUT_S
            )
        except grpc.aio.AioRpcError as error:
            raise rpc.from_rpc_error(error, address) from None
    content_of(response)


class Notices:
    """The queue of tasks to report. Use it from the event loop."""

    def __init__(self, send: Callable[[list[str]], Awaitable[None]]) -> None:
        self._send = send
        self._task_ids: list[str] = []
        self._added = asyncio.Event()

    def add(self, task_id: str) -> None:
        self._task_ids.append(task_id)
        self._added.set()

    async def run(self) -> None:
        """Send the reports until cancelled, and repeat them while no master answers."""
        while await self._added.wait():
            self._added.clear()
            while batch := self._task_ids[:MAX_REMOVED]:
                try:
                    await self._send(batch)
                except Unavailable, NotLeader:
                    await asyncio.sleep(RETRY_S)
                    continue
                except MesosPyError as error:
                    log.warning("failed to report removed results", tasks=len(batch), error=error)
                del self._task_ids[: len(batch)]
