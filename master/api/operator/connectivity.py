"""CHECK_CONNECTIVITY, which has the cluster's hosts connect to each other.

Every agent first listens on a port that its kernel picks, as gloo and NCCL do. The leader then
tells each agent where the others listen. The call takes no arguments, so its caller cannot choose
where an agent connects.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from typing import Final

import grpc.aio

from master.api.operator.agent_client import AgentChannels, address_of, metadata_for
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.address import is_loopback
from mesos_py.errors import Refused
from mesos_py.host import connections
from mesos_py.transport import rpc
from mesos_py.v1 import connectivity_pb2_grpc
from mesos_py.v1.connectivity_pb2 import Attempt, Attempts, Host, ListenRequest, Report
from mesos_py.v1.types_pb2 import AgentInfo

# The number of connections grows with the square of the number of agents.
MAX_AGENTS: Final = 100
_CALL_S: Final = 20.0


async def check(c: Cluster, channels: AgentChannels) -> Report:
    """Test the connections of all connected agents. Raises Refused if there are too many."""
    agents = [each for each in c.agents.values() if each.connected]
    if len(agents) > MAX_AGENTS:
        raise Refused(f"the check is limited to {MAX_AGENTS} agents")
    leader = Host(name=c.info.hostname, network_id=connections.network_id())
    # Try the gRPC ports first, because a call through a firewall would only time out.
    first = [_to_port(each.info, Attempt.AGENT_PORT, each.info.port) for each in agents]
    await connections.make(first)
    async with contextlib.AsyncExitStack() as stack:
        members = []
        for agent, attempt in zip(agents, first, strict=True):
            channel = await stack.enter_async_context(channels.open_temporary(agent))
            members.append(_Member(agent, channel, attempt))
        await asyncio.gather(*(each.listen() for each in members))
        targets = [(each.agent.info, each.host) for each in members]
        own = list(leader_attempts(leader, targets))
        _, *found = await asyncio.gather(
            connections.make(own),
            *(each.connect(list(agent_attempts(each.host, targets))) for each in members),
        )
        stopped = {each.host.agent_id for each in members if each.has_stopped_listening()}
    # Nothing stands between the leader and an agent on its own host.
    local = {each.host.agent_id for each in members if each.host.network_id == leader.network_id}
    own += (each for each in first if each.agent_id not in local)
    for each in own:
        each.source = leader.name
    attempts = (each for group in (own, *found) for each in group or ())
    return Report(
        hosts=[each.host for each in members],
        attempts=[each for each in attempts if each.agent_id not in stopped],
    )


def leader_attempts(leader: Host, targets: Sequence[tuple[AgentInfo, Host]]) -> Iterator[Attempt]:
    """Yield the connections that the relay needs."""
    for info, host in targets:
        if host.network_id != leader.network_id:
            if info.http_port:
                yield _to_port(info, Attempt.AGENT_PORT, info.http_port)
            if host.task_port:
                yield _to_port(info, Attempt.TASK_PORT, host.task_port)


def agent_attempts(source: Host, targets: Sequence[tuple[AgentInfo, Host]]) -> Iterator[Attempt]:
    """Yield the connections that an agent and its tasks need to the agents of other hosts."""
    for info, host in targets:
        if host.error or host.network_id == source.network_id:
            continue
        yield _to_port(info, Attempt.AGENT_PORT, info.port)
        # The members of a gang get each other's host names.
        wanted = [
            (Attempt.TASK_PORT, info.hostname, host.task_port),
            (Attempt.EPHEMERAL_PORT, info.hostname, host.ephemeral_port),
        ]
        if not is_loopback(host.gloo_address):
            wanted.append((Attempt.GLOO_ADDRESS, host.gloo_address, host.ephemeral_port))
        if source.nccl_address:
            wanted.append((Attempt.NCCL_ADDRESS, host.nccl_address, host.ephemeral_port))
        for purpose, address, port in wanted:
            if address and port:
                yield Attempt(purpose=purpose, agent_id=info.id.value, host=address, port=port)


def _to_port(info: AgentInfo, purpose: Attempt.Purpose.ValueType, port: int) -> Attempt:
    return Attempt(
        purpose=purpose, agent_id=info.id.value, host=info.ip or info.hostname, port=port
    )


class _Member:
    """One agent's part in a check. Failures are stored in `host.error`."""

    def __init__(self, agent: Agent, channel: grpc.aio.Channel, to_its_port: Attempt) -> None:
        self.agent = agent
        self.host = Host(agent_id=agent.agent_id, name=agent.info.hostname)
        if to_its_port.error:
            self.host.error = f"the leader cannot connect to its port {to_its_port.port}"
        self._stub: connectivity_pb2_grpc.AgentConnectivityAsyncStub = (
            connectivity_pb2_grpc.AgentConnectivityStub(channel)
        )
        # Closing the channel cancels this call, which closes the agent's port.
        self._listening: grpc.aio.UnaryStreamCall[ListenRequest, Host] | None = None

    async def listen(self) -> None:
        if self.host.error:
            return
        with self._recording_failure():
            call = self._stub.Listen(ListenRequest(), metadata=metadata_for(self.agent))
            async with asyncio.timeout(_CALL_S):
                reply = await call.read()
            if not isinstance(reply, Host):
                self.host.error = "it did not listen"
                return
            reply.agent_id, reply.name = self.host.agent_id, self.host.name
            self.host, self._listening = reply, call

    async def connect(self, attempts: Sequence[Attempt]) -> Sequence[Attempt]:
        reply = Attempts()
        if self.host.error:
            return reply.attempts
        with self._recording_failure():
            async with asyncio.timeout(_CALL_S):
                reply = await self._stub.TryConnections(
                    Attempts(attempts=attempts), metadata=metadata_for(self.agent)
                )
        for each in reply.attempts:
            each.source = self.host.name
        return reply.attempts

    def has_stopped_listening(self) -> bool:
        """Return whether the agent exited early, so that failures say nothing about a firewall."""
        if self._listening is None or not self._listening.done():
            return False
        self.host.error = "it stopped during the check"
        return True

    @contextlib.contextmanager
    def _recording_failure(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            self.host.error = f"it did not answer within {_CALL_S:g} s"
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                self.host.error = "its release does not have this check"
            else:
                self.host.error = rpc.from_rpc_error(error, address_of(self.agent)).message
