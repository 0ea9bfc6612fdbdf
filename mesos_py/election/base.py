"""Interfaces for leader detection and election.

A `Detector` finds the leading master for clients and agents. A `Contender` enters a master into the
election. Both have standalone and ZooKeeper implementations.
"""

from __future__ import annotations

import asyncio
import enum
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from typing import Final

from mesos_py.base.address import Address
from mesos_py.base.backoff import ELECTION_TIMEOUT_S as ELECTION_TIMEOUT_S  # noqa: PLC0414
from mesos_py.base.backoff import Backoff as Backoff  # noqa: PLC0414
from mesos_py.base.backoff import next_delay_s
from mesos_py.v1 import types_pb2

# All peers learn of a new leader at once, so reconnects are spread over this interval.
NEWS_SPREAD_S: Final = 0.25


class Detector(ABC):
    """Interface for finding the leading master. Use an instance from one event loop only."""

    @abstractmethod
    async def leader(self) -> Address:
        """Return the presumed leader's address, waiting until one is known.

        Call this before each connection attempt. The result can be stale; only the master itself
        can confirm that it leads.
        """

    @abstractmethod
    def watch(self) -> AsyncIterator[Address | None]:
        """Yield the current leader as soon as it is known, then every change, indefinitely.

        None means that the leader is unknown, which is not a reason to close a working connection.
        A slow consumer receives only the latest value.
        """

    async def news(self, left: Address) -> None:
        """Wait until a successor to `left`, the master last tried, is elected.

        If `left` is not the presumed leader, wait only until some leader is known. This cuts
        reconnect delays short. Detectors that do not observe elections never return.
        """
        await asyncio.get_running_loop().create_future()

    async def successors(self) -> list[Address]:
        """Return the masters that may lead next, if known. Raises Unavailable."""
        return []

    @property
    def problem(self) -> str | None:
        """Why the detector cannot look up the leader, if it knows of a reason."""
        return None

    # These methods are optional: a detector that observes elections does not need them.

    def accepted(self, leader: types_pb2.MasterInfo) -> None:
        """Record that `leader` accepted the caller's registration or subscription."""

    def hint(self, address: Address) -> None:
        """Record that a standby master redirected the caller to `address`."""

    def failed(self, address: Address) -> None:
        """Record a failed or lost connection. Accepts any address, any number of times."""

    async def close(self) -> None:
        """Release the detector's resources. Idempotent."""


class Standing(enum.Enum):
    """The leadership status of an elected contender."""

    LEADING = "leading"
    # Leadership is unconfirmed: pause offers and writes, but do not step down.
    DOUBTFUL = "doubtful"
    # Another master may be elected: step down immediately.
    LOST = "lost"


class Contender(ABC):
    """Interface for a master's participation in leader election.

    An instance serves one term on one event loop. After LOST, create a new one.
    """

    @abstractmethod
    async def elected(self, info: types_pb2.MasterInfo) -> None:
        """Enter the election and wait until this master wins. Call at most once.

        Raises Refused if access is denied.
        """

    @abstractmethod
    def watch(self) -> AsyncIterator[Standing]:
        """Yield the leadership status after the election, then every change until LOST."""

    @abstractmethod
    def certain_until_s(self) -> float:
        """Return the monotonic time at which the leader lease expires.

        No other master can be elected before then. The result is +inf for a standalone leader and
        -inf when not leading. Check writes against this rather than `watch`, whose notifications
        arrive late if the process was paused.
        """

    @abstractmethod
    async def resign(self) -> None:
        """Step down or withdraw from the election, which ends `watch`. Idempotent."""


class Patience:
    """A timeout for the first response on a connection that doubles each time it expires.

    A master with thousands of new connections responds late to all of them. With a fixed timeout,
    peers would keep reconnecting and the master would only ever serve abandoned connections.
    """

    def __init__(self, first_s: float, cap_s: float) -> None:
        self._first_s = first_s
        self._cap_s = max(first_s, cap_s)
        self.now_s = first_s

    def answered(self) -> None:
        self.now_s = self._first_s

    def exhausted(self) -> None:
        """Double the timeout, up to the cap, after a connected peer failed to respond in time."""
        self.now_s = next_delay_s(self.now_s, self._cap_s)


async def rest(detector: Detector, left: Address, pause_s: float, backoff: Backoff) -> None:
    """Sleep for `pause_s` before reconnecting, or until a successor to `left` is elected.

    A new leader also resets the backoff.
    """
    if not pause_s:
        return
    try:
        async with asyncio.timeout(pause_s):
            await detector.news(left)
    except TimeoutError:
        return
    backoff.reset()
    await asyncio.sleep(backoff.part_of(NEWS_SPREAD_S))
