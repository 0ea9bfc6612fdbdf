"""Keep retries away from resources that look free, but that the master will refuse.

The cell state shows resources as free even if they are set aside for another framework or for a
guarantee. If the framework has reported its waiting tasks, the master's `Outlook` says where they
can start. Otherwise only a rejected launch reveals which resources are unavailable.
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

# Rejection reasons that are specific to an agent, so a retry on another agent may succeed.
REFUSALS: Final = frozenset({Rejection.GUARANTEE, Rejection.NOT_ALLOWED})
# The maximum backoff before a refused task is tried on other agents.
ELSEWHERE_S: Final = 0.05
# The maximum backoff before the same agents are tried again. By then, the master may have set their
# resources aside for this job.
AGAIN_S: Final = 1.0


class Refusals:
    """The agents on which the master refused tasks, with the resources that are still usable."""

    def __init__(self) -> None:
        self.allowed: dict[str, Resources] = {}
        self._max_pause_s: float | None = None

    def record(self, commit: Commit, result: CommitResult) -> None:
        """Record the agents on which the master refused tasks of a transaction.

        Retries avoid these agents. A gang may still use a part of such an agent: if the third
        member there was refused, the resources of the first two members stay allowed.
        """
        refused = {each.task_id for each in result.rejections if each.reason in REFUSALS}
        # Cap the backoff at AGAIN_S after the first refusal. After further refusals, use the
        # shorter ELSEWHERE_S to try the remaining agents quickly.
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
        """Return the backoff `pause_s`, capped if the last transaction had tasks refused."""
        return pause_s if self._max_pause_s is None else min(pause_s, self._max_pause_s)

    def place_need(
        self,
        view: CellView,
        need: str,
        attempt: Callable[[CellView], T | None],
        member: Resources = EMPTY,
    ) -> T | None:
        """Try to place tasks on the resources that the master has set aside for `need`.

        If that fails, try all agents, unless the master has said that the tasks must wait.

        For a gang, pass the size of one member as `member`. No agent then gets more members than
        the master has allowed there, which would get the whole gang rejected.
        """
        booked, blocked = view.outlook.ready.get(need, {}), need in view.outlook.blocked
        if booked or blocked:
            found = attempt(_only_booked(view, booked, member))
            if found is not None or blocked:
                return found
        return self.place(view, attempt)

    def place(self, view: CellView, attempt: Callable[[CellView], T | None]) -> T | None:
        """Try to place tasks while avoiding the resources that the master has refused.

        If that fails, forget the refusals and try all resources.
        """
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
    """Return a view in which only the agents in `booked` have free resources.

    `booked` maps each agent ID to a number of tasks. Unless `member` is empty, the agent's free
    resources are capped at that many tasks of the size `member`.
    """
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
