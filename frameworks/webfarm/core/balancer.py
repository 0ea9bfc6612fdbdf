"""The load balancer interface: a fixed set of server slots and session counters.

Implement `Balancer` to use a load balancer other than HAProxy.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Protocol


class Mode(Enum):
    """The administrative state of a slot."""

    # No server is assigned.
    FREE = "free"
    # The server is health-checked but gets no new sessions.
    HELD = "held"
    # The server gets sessions while it is healthy.
    OPEN = "open"


@dataclass(frozen=True, slots=True)
class Slot:
    """The state of one server slot.

    Attributes:
        sessions: The number of open sessions.
        total: The number of sessions since the balancer started.
        well: Whether the last health check passed. False before the first check.
    """

    name: str
    mode: Mode
    address: str
    port: int
    sessions: int = 0
    total: int = 0
    well: bool = False

    @property
    def at(self) -> str:
        """The server's address as HOST:PORT."""
        return f"{self.address}:{self.port}"


@dataclass(frozen=True, slots=True)
class Reading:
    """A snapshot of the balancer's counters and slots.

    Attributes:
        epoch: Identifies the balancer process. Counters reset when it changes.
        sessions: The total number of sessions, including those that no server accepted.
        errors: The number of 5xx responses sent to clients.
        retries: The number of server requests that were retried transparently.
    """

    epoch: str
    sessions: int
    errors: int
    retries: int
    slots: tuple[Slot, ...]


class Balancer(Protocol):
    """A load balancer that the farm reconfigures at run time.

    All methods are idempotent. They raise Unavailable if the balancer does not respond, and
    InternalError for an unexpected response. The farm retries in its next round.
    """

    async def start(self) -> bool:
        """Start the balancer with its saved state. Return True if it was already running."""

    async def read(self) -> Reading: ...

    async def put(self, slot: str, address: str, port: int) -> None:
        """Assign a server to a free slot in HELD mode."""

    async def open(self, slot: str) -> None:
        """Start sending sessions to a slot."""

    async def hold(self, slot: str) -> None:
        """Stop sending new sessions to a slot, and let open ones finish."""

    async def free(self, slot: str) -> None:
        """Remove a slot's server without closing its open sessions."""

    async def close(self) -> None:
        """Stop accepting connections, give open sessions time to finish, and shut down."""

    async def died(self) -> None:
        """Wait until the balancer exits."""
