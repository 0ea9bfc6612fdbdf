"""Resolve the host names of instances once, so that no connection waits for a name server."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Address
from typing import Final

from mesos_py.telemetry import logs

log = logs.get("agent.services")

_REFRESH_S: Final = 60.0
_RETRY_S: Final = 5.0
# How long a new name may delay the changes of other services.
_PATIENCE_S: Final = 1.0


class Lookups:
    """A cache of host addresses, which keeps the last answer while the name server fails."""

    def __init__(self) -> None:
        self._known: dict[str, IPv4Address] = {}
        self._latest: dict[str, asyncio.Task[None]] = {}
        self._due_s: dict[str, float] = {}
        # Slow lookups must not occupy the threads that launch tasks.
        self._threads = ThreadPoolExecutor(8, "service-lookups")

    async def resolve(self, hosts: Mapping[str, str]) -> dict[str, IPv4Address]:
        """Return the known addresses of `hosts`, and refresh old answers in the background.

        `hosts` has each agent's own IP address. The name takes precedence, because a task that
        binds to `$HOST` may not listen on that address.
        """
        now_s, new = asyncio.get_running_loop().time(), hosts.keys() - self._latest.keys()
        for host in hosts:
            if host in new or (self._latest[host].done() and self._due_s[host] <= now_s):
                self._latest[host] = asyncio.create_task(self._look_up(host, now_s))
        if new:
            await asyncio.wait([self._latest[host] for host in new], timeout=_PATIENCE_S)
        found = {}
        for host, agent_ip in hosts.items():
            with contextlib.suppress(ValueError):
                found[host] = self._known.get(host) or IPv4Address(agent_ip)
        return found

    def close(self) -> None:
        for each in self._latest.values():
            each.cancel()
        self._threads.shutdown(wait=False)

    async def _look_up(self, host: str, now_s: float) -> None:
        loop = asyncio.get_running_loop()
        try:
            found = await loop.run_in_executor(self._threads, socket.gethostbyname, host)
        except (OSError, ValueError) as error:
            if host not in self._due_s:
                log.warning("cannot resolve the host of an instance", host=host, error=error)
            self._due_s[host] = now_s + _RETRY_S
        else:
            self._known[host], self._due_s[host] = IPv4Address(found), now_s + _REFRESH_S
