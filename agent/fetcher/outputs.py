"""Download the outputs of an earlier task from the agent that has them.

The master only says where the outputs are, and gives a ticket with which to read them there. If
this agent cannot reach the other one, the master relays the data.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, Callable
from typing import Final

import grpc.aio

from agent.core.state.effects import ContainerSpec
from agent.fetcher.job import Item
from agent.fetcher.uploads import RETRY_S
from mesos_py.base.address import parse_address
from mesos_py.election import Detector
from mesos_py.errors import Conflict, Forbidden, InvalidValue, MesosPyError, NotFound
from mesos_py.model.history_records import NAMES_SANDBOX
from mesos_py.model.task_output import reuse_response_buffers
from mesos_py.security import read_tickets
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.v1.agent_pb2 import OutputsReply, OutputsRequest
from mesos_py.v1.agent_pb2_grpc import AgentFilesStub
from mesos_py.v1.types_pb2 import MissingOutputs, OutputSource

log = logs.get("agent.fetcher")

# How long to wait for the other agent's first answer, which a firewall may hold back forever.
_FIRST_CHUNK_S: Final = 10.0
# Room for several chunks, so that the agent and the subprocess seldom wait for each other.
_BUFFER_BYTES: Final = 2 << 20
# The errors after which asking again is pointless.
_LOST: Final = (NotFound, Forbidden, InvalidValue)

# Streams the archive of the requested outputs. Raises MesosPyError.
type OutputsSource = Callable[[OutputsRequest], AsyncGenerator[bytes]]


async def from_cluster(
    detector: Detector, identity: Identity, request: OutputsRequest
) -> AsyncGenerator[bytes]:
    """Stream outputs directly from their agent, or else through the leading master."""
    reuse_response_buffers()
    (place,) = [each async for each in _ask_leader(detector, identity, request)]
    async with contextlib.aclosing(_read_from_agent(place, identity)) as chunks:
        try:
            first = await asyncio.wait_for(anext(chunks), _FIRST_CHUNK_S)
        except (MesosPyError, TimeoutError) as error:
            # Even "not found" proves nothing, because a loopback address may lead to this agent.
            log.info("reading outputs through the master", agent=place.address, error=error)
        else:
            yield first
            async for data in chunks:
                yield data
            return
    relayed = OutputsRequest(relay=True)
    relayed.MergeFrom(request)
    async with contextlib.aclosing(_ask_leader(detector, identity, relayed)) as replies:
        async for reply in replies:
            yield reply.data


async def _ask_leader(
    detector: Detector, identity: Identity, request: OutputsRequest
) -> AsyncGenerator[OutputsReply]:
    from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub

    address = await detector.leader()
    async with rpc.open_channel(address, identity) as channel:
        call = OperatorServiceStub(channel).GetOutputs(request, metadata=identity.metadata())
        try:
            async for reply in call:
                yield reply
        except grpc.aio.AioRpcError as error:
            raise rpc.from_rpc_error(error, address) from None


async def _read_from_agent(place: OutputsReply, identity: Identity) -> AsyncGenerator[bytes]:
    address = parse_address(place.address)
    metadata = *identity.metadata(), NAMES_SANDBOX, (read_tickets.KEY, place.ticket)
    async with rpc.open_channel(address, identity) as channel:
        call = AgentFilesStub(channel).ReadLog(place.read, metadata=metadata)
        try:
            async for chunk in call:
                yield chunk.data
        except grpc.aio.AioRpcError as error:
            raise rpc.from_rpc_error(error, f"agent at {address}") from None


def request_for(spec: ContainerSpec, source: OutputSource) -> OutputsRequest:
    """Return the request for one of a task's sources."""
    assert spec.task is not None
    # A member's copies of its leader's older files must not replace the leader's new ones.
    only_changed = source.is_own and any(each.is_leader for each in spec.task.outputs_from)
    return OutputsRequest(
        framework_id=spec.framework_id,
        task_id=spec.executor_id,
        source=source,
        only_changed=only_changed,
    )


def item_for(spec: ContainerSpec, source: OutputSource, fd: int) -> Item:
    """Return the item with which the fetcher subprocess reads outputs from a socket."""
    assert spec.task is not None
    earlier = [each for each in spec.task.outputs_from if each.is_own or each.is_leader]
    return Item(
        uri="",
        shown=f"the outputs of task {source.task_id}",
        target=[],
        executable=False,
        extract=False,
        checksum=None,
        source=fd,
        outputs=True,
        # Another run's checkpoints must not return after an earlier attempt has deleted them.
        exclude=list(spec.task.outputs) if earlier and source not in earlier else [],
    )


def missing(source: OutputSource, sending: asyncio.Task[None], symptom: str) -> MissingOutputs:
    """Describe why the subprocess got incomplete outputs from the task that ran `send`."""
    error = sending.exception() if sending.done() else None
    reason = error.message if isinstance(error, MesosPyError) else symptom
    return MissingOutputs(task_id=source.task_id, reason=reason, is_lost=isinstance(error, _LOST))


async def send(
    source: OutputsSource, request: OutputsRequest, to: socket.socket, patience_s: float
) -> None:
    """Copy the archive of the outputs to a socket, and close it. Raises MesosPyError or OSError.

    Until the first bytes arrive, a failure is retried for `patience_s`, to outlast a failover or an
    agent's restart.
    """
    loop = asyncio.get_running_loop()
    until_s = loop.time() + patience_s
    with to:
        to.setblocking(False)
        to.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        while True:
            try:
                async with contextlib.aclosing(source(request)) as chunks:
                    async for data in chunks:
                        until_s = 0.0
                        await loop.sock_sendall(to, data)
            except MesosPyError as error:
                if isinstance(error, (*_LOST, Conflict)) or loop.time() >= until_s:
                    raise
                await asyncio.sleep(RETRY_S)
            else:
                return
