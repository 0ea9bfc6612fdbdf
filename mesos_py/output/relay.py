"""The operator API calls that read task logs, write stdin and ask why tasks are waiting."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Final, TypeVar

import grpc.aio

from mesos_py.base.address import Address, parse_address
from mesos_py.base.backoff import next_delay_s
from mesos_py.election import parse_master
from mesos_py.errors import NotFound, NotLeader, Unauthenticated, Unavailable
from mesos_py.model.task_input import INPUT_WAIT_S
from mesos_py.model.task_output import describe_gap
from mesos_py.operator import advance
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse
from mesos_py.wait_reasons import awaits_agents, findings_of

if TYPE_CHECKING:
    from mesos_py.v1.operator_pb2_grpc import OperatorServiceAsyncStub

Q = TypeVar("Q")
R = TypeVar("R")

ANSWER_S: Final = 5.0
# How long to retry a log while its agent or the master is unavailable.
PATIENCE_S: Final = 30.0
FIRST_PAUSE_S: Final = 0.05
MAX_PAUSE_S: Final = 2.0


class Relay:
    """An async operator client that follows the leader. Use from one event loop, then `close`."""

    def __init__(self, master: str) -> None:
        self._identity = Identity.from_environment(master=master)
        self._metadata = self._identity.metadata()
        self._detector = parse_master(master, identity=self._identity)
        self._channels: dict[tuple[Address, object], grpc.aio.Channel] = {}

    async def close(self) -> None:
        channels, self._channels = self._channels, {}
        for channel in channels.values():
            await channel.close()
        await self._detector.close()

    async def explain(self, framework_id: str) -> list[str]:
        """Return the master's explain findings for a framework, most important first.

        The call is best effort and returns an empty list on failure.
        """
        call = pb.Call(type=pb.Call.EXPLAIN)
        call.explain.framework_id.value = framework_id
        address = await self._detector.leader()
        try:
            response = await self._stub(address).Execute(
                call, timeout=ANSWER_S, metadata=self._metadata
            )
        except grpc.aio.AioRpcError:
            return []
        return findings_of(response.explain.frameworks)

    async def awaits_agents(self) -> bool:
        """Return whether agents may have yet to re-register after a failover."""
        address = await self._detector.leader()
        try:
            response = await self._stub(address).Execute(
                pb.Call(type=pb.Call.GET_AGENTS), timeout=ANSWER_S, metadata=self._metadata
            )
        except grpc.aio.AioRpcError as raw:
            error = rpc.from_rpc_error(raw, address)
            if not isinstance(error, (Unavailable, NotLeader)):
                return False
            self._update_leader(address, error)
            return True
        return awaits_agents(response.get_agents.agents)

    async def read_output(self, request: agent_pb2.OutputRequest) -> agent_pb2.OutputResponse:
        """Make one ReadOutput call to the leader.  Raises MesosPyError."""
        return await self._call(lambda stub: stub.ReadOutput, request, request.wait_seconds)

    async def write_input(self, request: InputRequest) -> InputResponse:
        """Make one WriteInput call to the leader. Raises MesosPyError."""
        return await self._call(lambda stub: stub.WriteInput, request, INPUT_WAIT_S)

    async def _call(
        self,
        method: Callable[[OperatorServiceAsyncStub], grpc.aio.UnaryUnaryMultiCallable[Q, R]],
        request: Q,
        wait_s: float,
    ) -> R:
        try:
            async with asyncio.timeout(ANSWER_S):
                address = await self._detector.leader()
        except TimeoutError:
            raise NotLeader(None) from None
        timeout_s = wait_s + PATIENCE_S
        try:
            return await method(self._stub(address))(
                request, timeout=timeout_s, metadata=self._metadata
            )
        except grpc.aio.AioRpcError as raw:
            error = rpc.from_rpc_error(raw, address)
        if isinstance(error, (Unavailable, NotLeader)):
            self._update_leader(address, error)
        raise error

    async def read(
        self, framework_id: str, task_id: str, path: str, *, known: bool
    ) -> AsyncIterator[bytes]:
        """Yield a log file's content until the task exits, resuming after connection failures.

        `known` means that the file exists, so NotFound is retried: a restarted master cannot find
        it until the agent re-registers. Otherwise NotFound is raised immediately. Raises
        Unavailable or NotFound after PATIENCE_S without progress, and NotFound at the end if the
        log had a gap.
        """
        request = agent_pb2.ReadLogRequest(path=path, follow=True)
        request.framework_id.value = framework_id
        request.task_id.value = task_id
        loop = asyncio.get_running_loop()
        until, pause_s = loop.time() + PATIENCE_S, FIRST_PAUSE_S
        gap = ""
        while True:
            address = await self._detector.leader()
            tls = self._identity.tls()
            stream = self._stub(address).ReadLog(request, metadata=self._metadata)
            try:
                async for chunk in stream:
                    known = True
                    if chunk.offset != request.offset:
                        gap = gap or describe_gap(request.offset, chunk.offset)
                    advance(request, chunk)
                    until, pause_s = loop.time() + PATIENCE_S, FIRST_PAUSE_S
                    yield chunk.data
                if gap:
                    raise NotFound("log", path, gap)
                return
            except grpc.aio.AioRpcError as raw:
                error = rpc.from_rpc_error(raw, address)
            finally:
                stream.cancel()
            if isinstance(error, (Unavailable, NotLeader)):
                self._update_leader(address, error)
                known = True
            elif isinstance(error, Unauthenticated) and tls is not self._identity.tls():
                # Resume with the renewed certificate.
                until = loop.time() + PATIENCE_S
            elif not (known and isinstance(error, NotFound)):
                raise error
            if loop.time() + pause_s > until:
                raise error
            await asyncio.sleep(pause_s)
            pause_s = next_delay_s(pause_s, MAX_PAUSE_S)

    def _update_leader(self, address: Address, error: Unavailable | NotLeader) -> None:
        if isinstance(error, NotLeader) and error.leader:
            self._detector.hint(parse_address(error.leader))
        elif not isinstance(error, Unavailable) or error.fields.get("address"):
            # An unavailable agent does not count as a failure of the master.
            self._detector.failed(address)

    def _stub(self, address: Address) -> OperatorServiceAsyncStub:
        # Include the TLS settings in the cache key. An open channel keeps using its old
        # certificate, which may have been revoked.
        key = (address, self._identity.tls())
        if key not in self._channels:
            self._channels[key] = rpc.open_channel(address, self._identity)
        return OperatorServiceStub(self._channels[key])
