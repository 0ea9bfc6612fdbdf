"""The default allocator: weighted dominant resource fairness."""

from __future__ import annotations

from master.allocator.engine import Engine
from master.allocator.sorter import DrfSorter, OnFailure, Sorter
from mesos_py.allocation import ClusterView


class DrfAllocator(Engine):
    """An allocator that applies weighted DRF across roles, then DRF within each role."""

    def make_ranking(self, view: ClusterView, grants_made: int, on_failure: OnFailure) -> Sorter:
        return DrfSorter(self.roster.root, view, self.shares_now(view), grants_made, on_failure)
