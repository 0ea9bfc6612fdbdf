"""The common interface of the cgroup, Docker and signal freezers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

# Freezing needs a timeout, because a process in uninterruptible sleep, such as on a hung NFS mount,
# cannot be frozen.
FREEZE_TIMEOUT_S: Final = 10.0


class Freezer(Protocol):
    """Freezes and thaws one container. Both operations are idempotent, and calls never overlap."""

    async def lease(self) -> list[Any]:
        """Return the instructions with which the warden can thaw the container.

        See `warden.leases` for their format. Raises MesosPyError.
        """
        ...

    async def freeze(self, is_wanted: Callable[[], bool]) -> None:
        """Stop all processes, but return early once `is_wanted` returns False.

        Raises MesosPyError or OSError. Some processes may then be frozen, so `thaw` must follow.
        """
        ...

    async def thaw(self) -> None:
        """Resume all processes. Raises MesosPyError or OSError, after which the caller retries."""
        ...
