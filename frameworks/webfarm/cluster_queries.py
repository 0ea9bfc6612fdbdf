"""Queries for agent addresses and for the reasons why offers are missing."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from functools import partial
from typing import Final

from mesos_py import AgentInfo
from mesos_py.base.local_hosts import is_local_agent
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.operator import OperatorClient
from mesos_py.wait_reasons import fetch_findings

REQUEST_TIMEOUT_S: Final = 5.0


class ClusterQueries:
    """Operator API and DNS lookups for the wrapper."""

    # How long to decline the offers of an agent whose host name does not resolve.
    retry_s: Final = 60.0

    def __init__(self, master: str) -> None:
        self._master = master
        # Cached addresses by agent id.
        self._known: dict[str, str] = {}

    async def address(self, agent_id: str, hostname: str) -> str:
        """Return an agent's registered IP address, or resolve its host name. Raises Unavailable."""
        if agent_id not in self._known:
            self._known |= await asyncio.to_thread(self._registered)
        if agent_id not in self._known:
            self._known[agent_id] = await self._resolved(hostname)
        return self._known[agent_id]

    async def is_local_cluster(self) -> bool:
        """Return whether `mesos-py local` started the cluster, or False if the query fails."""
        return any(is_local_agent(info.hostname) for info in await asyncio.to_thread(self._agents))

    def _registered(self) -> dict[str, str]:
        return {info.id.value: info.ip for info in self._agents() if _is_address(info.ip)}

    def _agents(self) -> list[AgentInfo]:
        try:
            with OperatorClient(self._master, timeout_s=REQUEST_TIMEOUT_S) as client:
                return [each.agent_info for each in client.agents()]
        except MesosPyError:
            return []

    async def _resolved(self, hostname: str) -> str:
        loop = asyncio.get_running_loop()
        try:
            found = await loop.getaddrinfo(hostname, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            raise Unavailable(f"cannot resolve {hostname!r}: {error}") from error
        best = min(found, key=lambda each: each[0] != socket.AF_INET)
        return str(best[4][0])

    async def reasons(self, framework_id: str) -> list[str]:
        """Return the master's explain findings for a framework, or [] on failure."""
        fetch = partial(fetch_findings, self._master, framework_id, timeout_s=REQUEST_TIMEOUT_S)
        return await asyncio.to_thread(fetch) or []


def _is_address(text: str) -> bool:
    """Return whether `text` is an IP address other than a wildcard such as 0.0.0.0."""
    try:
        return not ipaddress.ip_address(text).is_unspecified
    except ValueError:
        return False
