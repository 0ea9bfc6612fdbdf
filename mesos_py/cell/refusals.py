"""Steer retries around free resources that the master will not give to this framework.

The cell state shows resources that are booked for another framework, or set aside for a guarantee,
as free. The outlook says where a declared need can start. Without an outlook, only a rejected claim
reveals which resources are taken.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final, TypeVar

from mesos_py.cell.view import CellView
from mesos_py.resources import Resources
from mesos_py.resources.overlap import overlap
from mesos_py.resources.vector import EMPTY
from mesos_py.v1.cell_pb2 import Commit, CommitResult, Rejection

T = TypeVar("T")

# Rejections that depend on the agent, so that another agent may do.
REFUSALS: Final = frozenset({Rejection.GUARANTEE, Rejection.NOT_ALLOWED})
# The longest pause before other agents are tried.
ELSEWHERE_S: Final = 0.05
# The longest pause before refused agents are tried again, in case the master has booked them.
AGAIN_S: Final = 1.0


class Refusals:
    """The agents that have refused claims, and how much may still be claimed on each."""

    def __init__(self) -> None:
        self.allowed: dict[str, Resources] = {}
        self._max_pause_s: float | None = None

    def record(self, commit: Commit, result: CommitResult) -> None:
        """Record which agents refused claims in a commit's final result.

        On such an agent, a gang may still claim the resources of the members that preceded the
        refused member.
        """
        refused = {each.task_id for each in result.rejections if each.reason in REFUSALS}
        # Pause for AGAIN_S only at the first refusal of each pass over the agents.
        self._max_pause_s = None if not refused else ELSEWHERE_S if self.allowed else AGAIN_S
        agents = {each.agent_id for each in result.rejections if each.task_id in refused}
        self.allowed.update(dict.fromkeys(agents, EMPTY))
        for claim in commit.claims if commit.gang and refused else ():
            task, agent_id = claim.task, claim.task.agent_id.value
            if task.task_id.value in refused:
                agents.discard(agent_id)
            elif agent_id in agents:
                self.allowed[agent_id] += Resources.from_proto("resources", task.resources)

    def shorten(self, pause_s: float) -> float:
        """Return the pause to make after the latest result, given the usual backoff."""
        return pause_s if self._max_pause_s is None else min(pause_s, self._max_pause_s)

    def place_need(
        self,
        view: CellView,
        need: str,
        attempt: Callable[[CellView], T | None],
        member: Resources = EMPTY,
    ) -> T | None:
        """Try a placement on a need's booked agents, and then anywhere unless the need is blocked.

        `member` is the size of a gang's members. One claim beyond a booking would fail the gang.
        """
        booked, blocked = view.outlook.ready.get(need, {}), need in view.outlook.blocked
        if booked or blocked:
            found = attempt(_only_booked(view, booked, member))
            if found is not None or blocked:
                return found
        return self.place(view, attempt)

    def place(self, view: CellView, attempt: Callable[[CellView], T | None]) -> T | None:
        """Try a placement without the refused resources. If it fails, forget them and try again."""
        narrowed = {
            agent_id: agent._replace(free=overlap(agent.free, allowed), tasks=())
            for agent_id, allowed in self.allowed.items()
            if (agent := view.agents.get(agent_id)) is not None
        }
        if narrowed:
            found = attempt(replace(view, agents={**view.agents, **narrowed}))
            if found is not None:
                return found
        self.allowed.clear()
        return attempt(view)


def _only_booked(view: CellView, booked: Mapping[str, int], member: Resources) -> CellView:
    """Return the view without the free resources that lie outside a booking."""
    agents = {agent.id: agent._replace(free=EMPTY) for agent in view}
    for agent_id in booked.keys() & agents.keys():
        free = view.agents[agent_id].free
        scalars = dict(free.scalars)
        for name in scalars.keys() & member.scalars.keys():
            scalars[name] = min(scalars[name], booked[agent_id] * member.scalars[name])
        agents[agent_id] = agents[agent_id]._replace(
            free=Resources(scalars, free.ranges, free.sets)
        )
    return replace(view, agents=agents)
