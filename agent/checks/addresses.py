"""Find the addresses, other than 127.0.0.1, on which a task's server may listen.

Only addresses of the task's own network qualify, so a probe never leaves the machine.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

import psutil

from agent.checks.dial import ProbeUnavailable, in_network

_LOOKUP_LIFETIME_S: Final = 60.0
_LOOKUP_WAIT_S: Final = 1.0
_MAX_ADDRESSES: Final = 8


class Addresses:
    """Finds the addresses to probe.

    Concurrent probes share one DNS lookup, so slow DNS blocks only one thread.
    """

    def __init__(self) -> None:
        self._lookup: asyncio.Future[None] | None = None
        self._expires_s = -math.inf
        self._of_host: list[str] = []

    async def find(self, host: str, namespaces: Sequence[str]) -> list[str]:
        """Return the local addresses that `host` resolves to, plus the task's private addresses."""
        try:
            own = await asyncio.to_thread(in_network, namespaces, _interface_addresses)
        except OSError as error:
            raise ProbeUnavailable(f"cannot list the task's addresses: {error}") from None
        await self._refresh(host)
        found = [each for each in self._of_host if each in own or ip_address(each).is_loopback]
        # If DNS gave no answer, try every interface, because the agent's name could refer to any of
        # them.
        found += [each for each in own if (namespaces or not self._of_host) and ":" not in each]
        return [each for each in dict.fromkeys(found) if each != "127.0.0.1"][:_MAX_ADDRESSES]

    async def _refresh(self, host: str) -> None:
        with contextlib.suppress(ValueError):
            self._of_host = [str(ip_address(host))]
            return
        loop = asyncio.get_running_loop()
        if self._lookup is None or (self._lookup.done() and loop.time() >= self._expires_s):
            self._expires_s = loop.time() + _LOOKUP_LIFETIME_S
            self._lookup = loop.run_in_executor(None, self._resolve, host)
        if not self._of_host:
            await asyncio.wait([self._lookup], timeout=_LOOKUP_WAIT_S)

    def _resolve(self, host: str) -> None:
        # Keep the previous addresses if the lookup fails, so that a DNS outage does not make tasks
        # unhealthy.
        with contextlib.suppress(OSError, UnicodeError):
            answers = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            self._of_host = [str(each[4][0]) for each in answers]


def _interface_addresses() -> list[str]:
    found = (each for group in psutil.net_if_addrs().values() for each in group)
    return [each.address for each in found if each.family in (socket.AF_INET, socket.AF_INET6)]
