"""Send a blocking call to the leading master, over any transport."""

from __future__ import annotations

import math
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final, TypeVar

from mesos_py.base.address import Address, parse_address
from mesos_py.base.backoff import next_delay_s
from mesos_py.election.parse import parse_where
from mesos_py.election.search import new_search
from mesos_py.errors import MasterTimedOut, MasterUnreachable, NotLeader
from mesos_py.security.defaults import default_master
from mesos_py.security.identity import Identity
from mesos_py.security.known_masters import KnownMasters
from mesos_py.transport.wire_errors import TLS_REJECTED

T = TypeVar("T")

# The maximum number of IDs in a filter, which keeps a request well below the message size limit.
MAX_FILTER_IDS: Final = 10_000
_FIRST_PAUSE_S: Final = 0.1
_MAX_PAUSE_S: Final = 2.0
# gRPC treats a deadline that overflows as expired.
_MAX_TIMEOUT_S: Final = 1e8


class LeaderClient(ABC):
    """The redirects, timeouts and waiting for elections that all blocking clients share.

    `OperatorClient` documents the arguments.
    """

    def __init__(
        self,
        master: str | None,
        timeout_s: float,
        election_timeout_s: float,
        identity: Identity | None,
    ) -> None:
        self.identity = identity or Identity.from_environment(master=master)
        if master is None:
            master = default_master(self.identity.defaults)
        self._masters = parse_where(master, identity=self.identity)
        self._known = KnownMasters.of(master)
        self.timeout_s = timeout_s
        self.election_timeout_s = election_timeout_s
        self.deadline = math.inf
        # Whether the last search found signs of an election.
        self._electing = False
        self._leader: Address | None = None
        self._location = master

    @abstractmethod
    def _probe(self, address: Address, timeout_s: float) -> None:
        """Make a read-only call that only the leader answers."""

    def _capped(self, timeout_s: float) -> float:
        return max(0.0, min(timeout_s, _MAX_TIMEOUT_S, self.deadline - time.monotonic()))

    def _ask_leader(self, send: Callable[[Address, float], T]) -> T:
        try:
            return self._search(send)
        except MasterUnreachable:
            if self._known is not None:
                # The master may have moved, which a caller that tries again then finds out.
                self._known.reload()
                self._masters = self._known.addresses()
            if not (self._electing and self._capped(self.election_timeout_s)):
                raise
        self._wait_for_election()
        return self._search(send)

    def _wait_for_election(self) -> None:
        """Poll with a read-only call, because the caller's may not be safe to repeat."""
        retry = Retry(self.election_timeout_s, self.deadline)
        while True:
            try:
                self._search(self._probe)
                return
            except MasterUnreachable:
                if not (self._electing and retry.pause()):
                    raise

    def _may_be_replaced(self, error: Exception) -> bool:
        """Return whether `error` may mean that the leader listed in ZooKeeper has died.

        A leader that rejects this client's TLS certificate is alive.
        """
        return not isinstance(self._masters, list) and TLS_REJECTED not in str(error)

    def _search(self, send: Callable[[Address, float], T]) -> T:
        self._electing = False
        deadline = time.monotonic() + self._capped(self.timeout_s)
        search = new_search(self._masters, self._leader, deadline)
        failures: list[str] = []
        timed_out = False
        while (address := search.next()) is not None:
            # An unresponsive address must leave time to try the others.
            share_s = max(deadline - time.monotonic(), 0.0) / (search.others + 1)
            try:
                response = send(address, share_s)
            except (MasterUnreachable, NotLeader) as error:
                failures.append(str(error))
                timed_out |= isinstance(error, MasterTimedOut)
                if isinstance(error, NotLeader) or self._may_be_replaced(error):
                    self._electing = True
                if isinstance(error, NotLeader) and error.leader:
                    search.redirected(parse_address(error.leader))
            else:
                self._leader = address
                return response
        self._leader = None
        kind = MasterTimedOut if timed_out else MasterUnreachable
        raise kind("; ".join(dict.fromkeys([*failures, *search.failures])))


class Retry:
    """Exponential backoff with a timeout that starts at the first failure after a reset."""

    def __init__(self, patience_s: float, deadline: float = math.inf) -> None:
        self._timeout_s, self._deadline = patience_s, deadline
        self.reset()

    def reset(self) -> None:
        self._until: float | None = None
        self._pause_s = _FIRST_PAUSE_S

    def pause(self) -> bool:
        """Sleep before the next attempt, or return False if that would exceed the timeout."""
        if self._until is None:
            self._until = min(time.monotonic() + self._timeout_s, self._deadline)
        if time.monotonic() + self._pause_s > self._until:
            return False
        time.sleep(self._pause_s)
        self._pause_s = next_delay_s(self._pause_s, _MAX_PAUSE_S)
        return True
