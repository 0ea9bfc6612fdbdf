"""The ZooKeeper operations that the registry uses, as a protocol that tests can fake."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from mesos_py.election.zookeeper.steps import Step


class Tree(Protocol):
    """A tree of versioned nodes. One client's calls take effect in order.

    Any call may raise Refused (no permission) or Unavailable. After Unavailable, the request may
    have been applied or may still be. An immediate retry waits for a connection.
    """

    async def make(self, path: str) -> None:
        """Create an empty node and its parents, unless they exist."""
        ...

    async def read(self, path: str) -> tuple[bytes, int]:
        """Return a node's data and version. Raises NotFound."""
        ...

    async def children(self, path: str) -> list[str]:
        """Return the names of a node's children. Raises NotFound."""
        ...

    async def commit(self, steps: Sequence[Step]) -> None:
        """Apply the steps atomically. Raises Conflict if a precondition fails.

        Each Put increments the node's version.
        """
        ...

    async def catch_up(self) -> None:
        """Sync with the ensemble, so that later reads see all previously committed writes."""
        ...

    async def close(self) -> None:
        """Close the connection. Idempotent."""
        ...
