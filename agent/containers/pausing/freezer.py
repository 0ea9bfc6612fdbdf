"""The interface that the ways of freezing a container share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

# A process in an uninterruptible sleep, as on a hung NFS mount, cannot be frozen.
FREEZE_TIMEOUT_S: Final = 10.0


class Freezer(Protocol):
    """Freezes and thaws one container. Both are idempotent, and calls never overlap."""

    async def lease(self) -> list[Any]:
        """Return how the warden thaws the container (see warden.leases). Raises MesosPyError."""
        ...

    async def freeze(self, is_wanted: Callable[[], bool]) -> None:
        """Stop all processes, but return early once `is_wanted` returns False.

        Raises MesosPyError or OSError. Some processes may then be frozen, so `thaw` must follow.
        """
        ...

    async def thaw(self) -> None:
        """Let all processes run. Raises MesosPyError or OSError, and is then called again."""
        ...
