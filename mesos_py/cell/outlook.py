"""The allocator's decisions about waiting tasks, for schedulers to read without importing it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Outlook:
    """The allocator's decisions about a framework's waiting tasks, by the name of their `Need`.

    Tasks whose `Need` is in neither collection can be placed wherever they fit.

    Attributes:
        ready: For each `Need`, the number of tasks that can start now on resources that are set
            aside for them, by agent ID.
        blocked: Each `Need` whose tasks must wait, apart from the tasks in `ready`. The master
            would refuse to launch the waiting tasks.
    """

    ready: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    blocked: frozenset[str] = frozenset()
