"""Queries for agent capacity, agent reachability, role limits and wait reasons."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from frameworks.common.gang import GangRequest, exceeds_limit, never_fits
from frameworks.runtime.addresses import address_of
from mesos_py import Resources
from mesos_py.constraints import Host, host_of
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.model.image_runtimes import Runtime, lacks_runtime
from mesos_py.operator import OperatorClient
from mesos_py.resources.usable import for_role
from mesos_py.resources.wording import in_words
from mesos_py.scheduler.placement import most_in_one_group
from mesos_py.v1.types_pb2 import Value
from mesos_py.wait_reasons import awaits_agents, fetch_findings

REQUEST_TIMEOUT_S: Final = 10.0


@dataclass(frozen=True)
class Agent:
    """The address, total resources and attributes of a registered agent."""

    agent_id: str
    hostname: str
    address: str
    port: int
    size: Resources
    host: Host = field(default_factory=lambda: Host("", {}), compare=False)

    def size_for(self, role: str) -> Resources:
        """Return the agent's resources, excluding reservations for other roles."""
        return for_role(self.size, role, refines=True)


@dataclass(frozen=True)
class RoleLimits:
    """The maximum resources that one role may hold."""

    role: str
    limit: Resources


class MasterClient:
    """An async wrapper that runs blocking operator API calls on background threads."""

    def __init__(self, address: str, runtime: Runtime | None = None) -> None:
        self._address = address
        self._runtime = runtime

    async def agents(self) -> dict[str, Agent]:
        """Return the active agents that can run the job's image, by id.

        Raises MasterUnreachable.
        """
        return await _in_background(self._agents)

    async def awaits_agents(self) -> bool:
        """Return whether agents have yet to re-register after a failover."""
        return await _in_background(self._awaits_agents)

    async def limits(self, role: str) -> list[RoleLimits]:
        """Return the limits of a role and its ancestors."""
        return await _in_background(lambda: self._limits(role))

    async def reasons(self, framework_id: str) -> list[str]:
        """Return the master's explain findings, most important first, or [] on failure."""
        fetch = partial(fetch_findings, self._address, framework_id, timeout_s=REQUEST_TIMEOUT_S)
        return await _in_background(fetch) or []

    def _connect(self) -> OperatorClient:
        return OperatorClient(
            self._address, timeout_s=REQUEST_TIMEOUT_S, election_timeout_s=ELECTION_TIMEOUT_S
        )

    def _awaits_agents(self) -> bool:
        with self._connect() as client:
            return awaits_agents(client.agents())

    def _agents(self) -> dict[str, Agent]:
        with self._connect() as client:
            rows = [row for row in client.agents() if row.active and not row.deactivated]
        found = {}
        for row in rows:
            info = row.agent_info
            if lacks_runtime(info, self._runtime):
                continue
            size = Resources.from_proto("total", row.total_resources)
            address = info.ip or address_of(info.hostname)
            found[info.id.value] = Agent(
                info.id.value, info.hostname, address, info.port, size, host_of(info)
            )
        return found

    def _limits(self, role: str) -> list[RoleLimits]:
        parts = role.split("/")
        names = {"/".join(parts[:count]) for count in range(1, len(parts) + 1)}
        with self._connect() as client:
            return [
                RoleLimits(row.name, _to_resources(row.policy.limits))
                for row in client.roles()
                if row.name in names
            ]


async def _in_background[T](call: Callable[[], T]) -> T:
    """Run a call on a daemon thread, so that Ctrl-C does not wait for an election."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, name="mpi operator call", daemon=True).start()
    return await asyncio.wrap_future(future)


def rejection_reason(
    request: GangRequest,
    agents: Mapping[str, Agent],
    limits: Sequence[RoleLimits],
    *,
    role: str = "*",
) -> str:
    """Explain why the job cannot fit the cluster or its role, or return "" if it can."""
    found = never_fits(request, [agent.size_for(role) for agent in agents.values()])
    if not found and request.same and not request.same_is_preferred:
        found = missing_attribute(request, agents) or _exceeds_groups(request, agents, role)
    for each in limits:
        found = found or exceeds_limit(request, each.limit, f"role {each.role!r} is limited to")
    return found


def missing_attribute(request: GangRequest, agents: Mapping[str, Agent]) -> str:
    """Return a message if the request names an attribute that no agent has, or else ""."""
    values = (agent.host.value_of(request.same) for agent in agents.values())
    if not request.same or any(each is not None for each in values):
        return ""
    return f"no agent has the attribute {request.same!r}"


def _exceeds_groups(request: GangRequest, agents: Mapping[str, Agent], role: str) -> str:
    room = most_in_one_group(
        (agent, agent.host.value_of(request.same), request.slots_in(agent.size_for(role)))
        for agent in agents.values()
    )
    if room >= request.slots:
        return ""
    supply = f"agents with one {request.same!r} have room for {room} when empty"
    return f"needs {request.slots} x ({in_words(request.each)}); {supply}"


def _to_resources(found: Mapping[str, Value.Scalar]) -> Resources:
    return Resources.of(None, **{name: amount.value for name, amount in found.items()})


async def is_reachable(agent: Agent, within_s: float) -> bool:
    """Return whether the agent accepts a TCP connection in time."""
    try:
        async with asyncio.timeout(within_s):
            _, writer = await asyncio.open_connection(agent.address, agent.port)
    except OSError, TimeoutError:
        return False
    writer.close()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
    return True
