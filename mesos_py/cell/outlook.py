"""The allocator's decisions about waiting tasks.

This module is separate so that schedulers do not have to import the allocator.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Outlook:
    """The allocator's decisions on which of a framework's waiting tasks can start.

    Tasks are identified by the name of their resource request (`Need`). If a name is in neither
    `ready` nor `blocked`, its tasks can be placed wherever they fit.

    Attributes:
        ready: Maps a name to the number of tasks that can start now on each agent, using resources
            that the master has set aside for them.
        blocked: The names for which the master would refuse any task beyond those in `ready`.
    """

    ready: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    blocked: frozenset[str] = frozenset()
