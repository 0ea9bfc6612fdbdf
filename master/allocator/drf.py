"""The default allocator: weighted dominant resource fairness."""

from __future__ import annotations

from master.allocator.engine import Engine


class DrfAllocator(Engine):
    """An allocator that applies weighted DRF across roles, then DRF within each role."""
