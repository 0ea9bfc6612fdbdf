"""Free-space thresholds."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

# The space and inodes that image pulls must leave free for running tasks and the checkpoint. On a
# small disk, both are capped at _RESERVED_FRACTION of the capacity.
_RESERVED_BYTES: Final = 2**30
_RESERVED_INODES: Final = 50_000
_RESERVED_FRACTION: Final = 0.05


@dataclass(frozen=True)
class Space:
    """A file system's total and free space. Both inode counts are 0 if inodes are unlimited."""

    total_bytes: int
    free_bytes: int
    total_inodes: int
    free_inodes: int

    def lacks_headroom(self, headroom: float, incoming_bytes: int = 0) -> bool:
        """Return whether free space or inodes are low enough that an image should be evicted."""
        return headroom > 0 and (
            self.is_full()
            or self.free_bytes - incoming_bytes < headroom * self.total_bytes
            or self.free_inodes < headroom * self.total_inodes
        )

    def is_full(self) -> bool:
        """Return whether free space or inodes are below the reserve that image pulls must leave."""
        min_inodes = min(_RESERVED_INODES, _RESERVED_FRACTION * self.total_inodes)
        return self.lacking_bytes(0) > 0 or self.free_inodes < min_inodes

    def lacking_bytes(self, incoming_bytes: int) -> int:
        """Return the bytes to free so that a pull can write `incoming_bytes`."""
        min_bytes = min(_RESERVED_BYTES, _RESERVED_FRACTION * self.total_bytes)
        return max(0, math.ceil(min_bytes + incoming_bytes - self.free_bytes))


def greediest(pulls: Sequence[tuple[str, int]]) -> int:
    """Return the index of the image pull to abort when the disk is full.

    `pulls` holds (tenant, bytes) pairs. The function finds the tenant with the most bytes in total,
    and chooses that tenant's largest pull.
    """
    totals: Counter[str] = Counter()
    for tenant, size in pulls:
        totals[tenant] += size
    return pulls.index(max(pulls, key=lambda pull: (totals[pull[0]], pull[1])))
