"""The allocator's decisions about needs, which schedulers read without importing the allocator."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Outlook:
    """What the allocator has decided for a framework's unmet needs, by the name of the need.

    A need that is in neither collection can be placed wherever there is room.

    Attributes:
        ready: The units that are booked for a need and can start now, by agent ID.
        blocked: The needs whose other units must wait. Claims for those would be refused.
    """

    ready: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    blocked: frozenset[str] = frozenset()
