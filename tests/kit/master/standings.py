"""An allocator that reports the standings that a test sets."""

from __future__ import annotations

from collections.abc import Sequence

from master.allocator.drf import DrfAllocator
from mesos_py.allocation import ClusterView, Standing


class FixedStandingsAllocator(DrfAllocator):
    """The default allocator with fixed standings."""

    fixed_standings: tuple[Standing, ...] = ()

    def standings(self, view: ClusterView) -> Sequence[Standing]:
        return self.fixed_standings
