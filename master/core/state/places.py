"""The master's record of the first places in the queue. See `master.core.roles.places`."""

from __future__ import annotations

from collections.abc import Sequence

from mesos_py.allocation import Place


class Places:
    """The work that has booked a later start.

    Attributes:
        current: The places after the last allocation cycle.
        awaited: The places whose scheduler or agents are away, with the time to give up.
        stored: The places that were last written to the registry.
    """

    def __init__(self) -> None:
        self.current: Sequence[Place] = ()
        self.awaited: dict[Place, float] = {}
        self.stored: list[Place] = []

    def all(self) -> list[Place]:
        return [*self.awaited, *self.current]

    def why_closed(self, agent_id: str) -> str:
        """Return why nothing may start on an agent for the moment, or ""."""
        if any(agent_id in each.agent_ids for each in self.awaited):
            return (
                "the agent is kept for the first job in line, until its scheduler has reconnected"
            )
        return ""
