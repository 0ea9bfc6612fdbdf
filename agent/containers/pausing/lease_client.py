"""The agent's client for pause leases, which tell the warden when to thaw a container.

See `warden.leases` for the other side.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from typing import Any

from agent.containers.pausing.freezer import FREEZE_TIMEOUT_S
from mesos_py.errors import Unavailable


class LeaseClient:
    """Registers pause leases with the warden, and resends them if the warden is replaced."""

    def __init__(self, send: Callable[[list[Any]], None], flush: Callable[[], None]) -> None:
        self._send = send
        self._flush = flush
        self._numbers = itertools.count(1)
        # The latest "lease" message of each container.
        self._held: dict[str, list[Any]] = {}
        self._unconfirmed: dict[int, asyncio.Event] = {}

    async def hold(self, container_id: str, until_s: float, how: list[Any]) -> None:
        """Ask the warden to thaw a container at `until_s`, and wait for its confirmation.

        This replaces the container's previous lease. Raises Unavailable.
        """
        number = next(self._numbers)
        message = self._held[container_id] = ["lease", container_id, [number, until_s, how]]
        confirmed = self._unconfirmed[number] = asyncio.Event()
        self._send(message)
        self._flush()
        try:
            async with asyncio.timeout(FREEZE_TIMEOUT_S):
                await confirmed.wait()
        except TimeoutError:
            raise Unavailable("the warden did not confirm the lease") from None
        finally:
            del self._unconfirmed[number]

    def release(self, container_id: str) -> None:
        """Cancel the warden's scheduled thaw, even if a previous agent process requested it."""
        self._held.pop(container_id, None)
        self._send(["release", container_id])
        self._flush()

    def on_confirmed(self, number: int) -> None:
        if number in self._unconfirmed:
            self._unconfirmed[number].set()

    def on_warden_lost(self) -> None:
        for message in self._held.values():
            self._send(message)
