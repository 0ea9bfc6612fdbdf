"""The agents whose connection has changed, for the job scheduler's states of runs."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(slots=True)
class ContactChanges:
    """The agents that have connected, disconnected or left since the job scheduler was last told.

    Attributes:
        on_change: Called after each change. It must not change the cluster. While it is None,
            nothing is recorded, because nothing would clear `agent_ids`.
    """

    agent_ids: set[str] = field(default_factory=set)
    on_change: Callable[[], None] | None = None

    def note(self, agent_id: str) -> None:
        if self.on_change is not None:
            self.agent_ids.add(agent_id)
            self.on_change()
