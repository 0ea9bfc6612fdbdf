"""Blocking leader search, for clients without an event loop."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections import deque
from typing import TYPE_CHECKING, Final

from mesos_py.base.address import Address
from mesos_py.base.backoff import next_delay_s
from mesos_py.election.parse import SESSION_TIMEOUT_S
from mesos_py.errors import MasterUnreachable

if TYPE_CHECKING:
    from mesos_py.election.zookeeper.url import ZooKeeperUrl

MAX_REDIRECTS: Final = 5
_FIRST_PAUSE_S: Final = 0.1
_MAX_PAUSE_S: Final = 1.0


class Search(ABC):
    """The sequence of master addresses to try for one request."""

    def __init__(self) -> None:
        # Errors from looking up addresses.
        self.failures: list[str] = []

    @abstractmethod
    def next(self) -> Address | None:
        """Return the next address to try, or None if there are no more."""

    @property
    @abstractmethod
    def others(self) -> int:
        """The number of later attempts to reserve time for."""

    @abstractmethod
    def redirected(self, leader: Address) -> None:
        """Record a redirect to `leader` from the address just tried."""


class ListSearch(Search):
    """A search that tries each configured address once and follows redirects."""

    def __init__(self, addresses: list[Address], last: Address | None) -> None:
        super().__init__()
        known = [last] if last is not None else []
        self._untried = deque(dict.fromkeys([*known, *addresses]))
        self._redirects = 0

    def next(self) -> Address | None:
        return self._untried.popleft() if self._untried else None

    @property
    def others(self) -> int:
        return len(self._untried)

    def redirected(self, leader: Address) -> None:
        if self._redirects < MAX_REDIRECTS:
            self._redirects += 1
            self._untried.appendleft(leader)


class ZooKeeperSearch(Search):
    """A search that tries the last known leader, then polls ZooKeeper until the deadline."""

    def __init__(self, url: ZooKeeperUrl, last: Address | None, deadline_s: float) -> None:
        super().__init__()
        self._url = url
        self._last = last
        self._deadline_s = deadline_s
        self._pause_s = 0.0

    def next(self) -> Address | None:
        # Import kazoo only when it is needed.
        from mesos_py.election.zookeeper.detector import find_leader

        last, self._last = self._last, None
        if last is not None:
            return last
        if time.monotonic() + self._pause_s >= self._deadline_s:
            return None
        # ZooKeeper lists a dead master until its session expires.
        time.sleep(self._pause_s)
        self._pause_s = next_delay_s(self._pause_s, _MAX_PAUSE_S, first_s=_FIRST_PAUSE_S)
        try:
            return find_leader(self._url, SESSION_TIMEOUT_S, self._deadline_s - time.monotonic())
        except MasterUnreachable as error:
            self.failures.append(error.message)
            return None

    @property
    def others(self) -> int:
        return 1

    def redirected(self, leader: Address) -> None:
        """Ignore the redirect, because ZooKeeper is authoritative."""


def new_search(
    where: ZooKeeperUrl | list[Address], last: Address | None, deadline_s: float
) -> Search:
    """Create a search that starts with `last`, the leader found by the previous request."""
    if isinstance(where, list):
        return ListSearch(where, last)
    return ZooKeeperSearch(where, last, deadline_s)
