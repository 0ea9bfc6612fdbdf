"""gRPC calls from the master to agents, over one channel per agent."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable
from typing import Final

import grpc.aio

from master.api.operator.visibility import Visibility
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.address import Address
from mesos_py.errors import InvalidValue, MesosPyError, NotFound, Unavailable
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import agent_operator_pb2, agent_operator_pb2_grpc, agent_pb2_grpc, history_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

HISTORY_TIMEOUT_S: Final = 10.0
USAGE_TIMEOUT_S: Final = 2.0
MAX_USAGE_TIMEOUT_S: Final = 30.0
# Maximum concurrent agent requests, and maximum containers per response.
MAX_PARALLEL: Final = 100
MAX_CONTAINERS: Final = 20_000

Containers = agent_operator_pb2.Response.GetContainers
Usage = op.Response.GetUsage


class AgentChannels:
    """A shared cache of gRPC channels, keyed by agent address."""

    def __init__(self, identity: Identity | None = None) -> None:
        self._identity = identity or Identity()
        self._tls = self._identity.tls()
        self._channels: dict[Address, grpc.aio.Channel] = {}
        # Channels with a replaced certificate, which may still carry calls.
        self._retired: list[grpc.aio.Channel] = []

    def channel_for(self, agent: Agent) -> grpc.aio.Channel:
        if (tls := self._identity.tls()) is not self._tls:
            self._retired.extend(self._channels.values())
            self._tls, self._channels = tls, {}
        address = address_of(agent)
        channel = self._channels.get(address)
        if channel is None:
            channel = self._channels[address] = rpc.open_channel(address, self._identity)
        return channel

    def open_temporary(self, agent: Agent) -> grpc.aio.Channel:
        """Open a channel that is not cached, and that the caller must close."""
        return rpc.open_channel(address_of(agent), self._identity)

    async def read_history(
        self, agent: Agent, query: history_pb2.AgentQuery
    ) -> history_pb2.AgentPage:
        """Read a page of an agent's task history. Raises MesosPyError."""
        address = address_of(agent)
        # Use a temporary channel. A new leader reads every agent's history, so cached channels
        # would leave a connection open to every agent.
        async with self.open_temporary(agent) as channel:
            stub: agent_pb2_grpc.AgentHistoryAsyncStub = agent_pb2_grpc.AgentHistoryStub(channel)
            try:
                return await stub.ReadHistory(
                    query, metadata=metadata_for(agent), timeout=HISTORY_TIMEOUT_S
                )
            except grpc.aio.AioRpcError as error:
                raise rpc.from_rpc_error(error, f"agent at {address}") from error

    async def prune(self, agents: Iterable[Agent]) -> None:
        """Close the channels that do not belong to any of `agents`."""
        known = {address_of(agent) for agent in agents}
        for address in [each for each in self._channels if each not in known]:
            self._retired.append(self._channels.pop(address))
        while self._retired:
            await self._retired.pop().close()

    async def close(self) -> None:
        await self.prune(())


def address_of(agent: Agent) -> Address:
    return Address(agent.info.ip or agent.info.hostname, agent.info.port)


def metadata_for(agent: Agent) -> tuple[tuple[str, str], ...]:
    """Return the call metadata that identifies the master to an agent."""
    return (("authorization", f"Bearer {agent.access_token}"),) if agent.access_token else ()


class UsageRelay:
    """A client that gathers container resource usage from agents."""

    def __init__(self, channels: AgentChannels) -> None:
        self.channels = channels

    async def usage(
        self, c: Cluster, call: op.Call.GetUsage, caller: Caller = UNRESTRICTED
    ) -> Usage:
        """Query the selected agents for usage, listing any that fail under `missing`.

        Raises NotFound for an unknown agent or framework.
        """
        timeout_s = _timeout_s(call)
        framework_id = call.framework_id.value
        sees_all, view = caller.may_all(Action.VIEW_CONTAINERS), Visibility(caller)
        if framework_id and not (
            framework_id in c.frameworks and (sees_all or view.framework_id(c, framework_id))
        ):
            raise NotFound("framework", framework_id)
        agents = _select_agents(c, call.agent_id.value, framework_id)
        await self.channels.prune(c.agents.values())
        semaphore = asyncio.Semaphore(MAX_PARALLEL)
        response = Usage()
        capacity = MAX_CONTAINERS

        async def ask(agent: Agent) -> Containers | MesosPyError:
            async with semaphore:
                return await self._query(agent, timeout_s)

        for agent, found in zip(agents, await asyncio.gather(*map(ask, agents)), strict=True):
            agent_id, hostname = agent.info.id, agent.info.hostname
            if isinstance(found, MesosPyError):
                response.missing.add(agent_id=agent_id, hostname=hostname, reason=found.message)
                continue
            entry = response.agents.add(agent_id=agent_id, hostname=hostname)
            entry.total_resources.extend(filter(view.resource, agent.total.to_proto()))
            for each in found.containers:
                if framework_id and each.framework_id.value != framework_id:
                    continue
                if not (sees_all or _is_visible(c, caller, agent, each)):
                    continue
                if capacity:
                    capacity -= 1
                    entry.containers.append(each)
                else:
                    response.left_out += 1
        return response

    async def task_totals(self, agents: Iterable[Agent]) -> dict[tuple[str, str], pb.TotalUsage]:
        """Return what the agents' command tasks have used so far, by framework ID and task ID.

        The tasks of an agent that does not answer are left out.
        """
        semaphore, totals = asyncio.Semaphore(MAX_PARALLEL), {}

        async def ask(agent: Agent) -> None:
            async with semaphore:
                found = await self._query(agent, USAGE_TIMEOUT_S)
            for each in () if isinstance(found, MesosPyError) else found.containers:
                # The executor ID of a command task is its task ID.
                key = each.framework_id.value, each.executor_id.value
                if key in agent.tasks and not each.custom_executor:
                    totals[key] = each.total_usage

        await asyncio.gather(*map(ask, agents))
        return totals

    async def _query(self, agent: Agent, timeout_s: float) -> Containers | MesosPyError:
        name = f"agent {agent.info.hostname} ({agent.agent_id})"
        if not agent.connected:
            return Unavailable(f"{name} is not connected")
        stub: agent_operator_pb2_grpc.AgentOperatorServiceAsyncStub = (
            agent_operator_pb2_grpc.AgentOperatorServiceStub(self.channels.channel_for(agent))
        )
        call = agent_operator_pb2.Call(type=agent_operator_pb2.Call.GET_CONTAINERS)
        try:
            async with asyncio.timeout(timeout_s):
                return (await stub.Execute(call, metadata=metadata_for(agent))).get_containers
        except TimeoutError:
            return Unavailable(f"{name} did not answer within {timeout_s:g} s")
        except grpc.aio.AioRpcError as error:
            return rpc.from_rpc_error(error, f"{name} at {address_of(agent)}")


def _is_visible(c: Cluster, caller: Caller, agent: Agent, container: Containers.Container) -> bool:
    framework = c.frameworks.get(container.framework_id.value)
    if framework is None:
        return False
    # The executor ID of a command task is its task ID.
    name = container.executor_id.value
    record = framework.executors.get((agent.agent_id, name)) or framework.find(name)
    return record is not None and caller.may(Action.VIEW_CONTAINERS, framework.user_of(record))


def _timeout_s(call: op.Call.GetUsage) -> float:
    if not call.HasField("timeout_seconds"):
        return USAGE_TIMEOUT_S
    given = call.timeout_seconds
    if math.isnan(given) or not 0 < given <= MAX_USAGE_TIMEOUT_S:
        why = f"must be more than 0 and at most {MAX_USAGE_TIMEOUT_S:g} seconds"
        raise InvalidValue("get_usage.timeout_seconds", given, why)
    return given


def _select_agents(c: Cluster, agent_id: str, framework_id: str) -> list[Agent]:
    if agent_id:
        agent = c.agents.get(agent_id)
        if agent is None:
            raise NotFound("agent", agent_id)
        return [agent]
    if framework_id:
        framework = c.frameworks[framework_id]
        present = {task.agent_id for task in framework.tasks.values()}
        present.update(executor.agent_id for executor in framework.executors.values())
        return [c.agents[each] for each in sorted(present) if each in c.agents]
    return list(c.agents.values())
