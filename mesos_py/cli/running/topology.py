"""Place the gang of `mesos-py run --same` on agents that share an attribute value. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from mesos_py.cell.view import CellAgent
from mesos_py.constraints import host_of
from mesos_py.scheduler.placement import most_in_one_group, tightest_groups


class Topology(NamedTuple):
    """An attribute whose value a gang's agents must share, or should share if `is_preferred`."""

    attribute: str
    is_preferred: bool = False

    def value_of(self, agent: CellAgent) -> str | None:
        """Return an agent's value of the attribute, or None if it has none."""
        return host_of(agent.info).value_of(self.attribute)

    def groups(
        self, agents: Iterable[CellAgent], slots: Callable[[CellAgent], int], members: int
    ) -> list[list[CellAgent]]:
        """Group agents by attribute value, and return the groups that can hold the gang.

        The group with the least spare room comes first.
        """
        rows = ((agent, self.value_of(agent), n) for agent in agents if (n := slots(agent)))
        return tightest_groups(rows, members)

    def room(self, agents: Iterable[CellAgent], slots: Callable[[CellAgent], int]) -> int:
        """Return the size of the largest gang that fits on agents with the same attribute value."""
        return most_in_one_group((agent, self.value_of(agent), slots(agent)) for agent in agents)

    def missing_from(self, agents: list[CellAgent]) -> str:
        """Return a message if there are agents and none has the attribute, or else ""."""
        if not agents or any(self.value_of(each) is not None for each in agents):
            return ""
        option = "--prefer-same" if self.is_preferred else "--same"
        return f"{option}: no agent that the gang may use has the attribute {self.attribute!r}"
