"""Resolve the host names of instances, because the kernel needs IP addresses."""

from __future__ import annotations

import asyncio
import socket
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

    async def resolve(self, hosts: set[str]) -> dict[str, IPv4Address]:
        """Return the known addresses of `hosts`, and refresh old answers in the background."""
        now_s, new = asyncio.get_running_loop().time(), hosts - self._latest.keys()
        for host in hosts:
            if host in new or (self._latest[host].done() and self._due_s[host] <= now_s):
                self._latest[host] = asyncio.create_task(self._look_up(host, now_s))
        if new:
            await asyncio.wait([self._latest[host] for host in new], timeout=_PATIENCE_S)
        return {host: self._known[host] for host in hosts if host in self._known}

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
                log.error("no IPv4 address for the host of an instance", host=host, error=error)
            self._due_s[host] = now_s + _RETRY_S
        else:
            self._known[host], self._due_s[host] = IPv4Address(found), now_s + _REFRESH_S
