"""The progress of resolving a submission's image tag. A restarted scheduler starts over."""

from __future__ import annotations

import math
from dataclasses import dataclass, field


@dataclass(slots=True)
class TagSearch:
    """The agents that have been asked where a tag points. Times are monotonic."""

    deadline_s: float
    # When to ask another agent.
    next_s: float = -math.inf
    # The name of each agent that was asked, by ID.
    asked: dict[str, str] = field(default_factory=dict)
    # Why an agent could not resolve the tag, by ID.
    problems: dict[str, str] = field(default_factory=dict)
