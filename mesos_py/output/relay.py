"""The operator API calls that read task logs, write stdin and ask why tasks are waiting."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeVar

import grpc.aio

from mesos_py.base.address import Address, parse_address
from mesos_py.election import parse_master
from mesos_py.errors import NotLeader, Unavailable
from mesos_py.model.task_input import INPUT_WAIT_S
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
# How long a call may take beyond the time that it asks the agent to wait.
PATIENCE_S: Final = 30.0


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
