"""The agents that a retry should stay away from.

A broken agent fails its tasks quickly, so it is free while other agents are busy. A retry that took
the first free slot would keep landing on the broken agent until no attempts were left.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from mesos_py.resources.usable import for_role, usable
from mesos_py.scheduler.retry import backoff_s

if TYPE_CHECKING:
    from mesos_py.cell.view import CellView
    from mesos_py.resources import Resources

# How long a retry waits for an agent with fewer failures. The wait is limited because other work
# may occupy that agent forever. The limit doubles each time that it is reached.
FIRST_WAIT_S: Final = 300.0
MAX_WAIT_S: Final = 3600.0
# How long a retry waits if no alternative agent is known. The master would offer an idle agent
# within this time.
UNKNOWN_WAIT_S: Final = 3.0
# How often a scheduler should recompute which agents its waiting retries avoid.
REVIEW_S: Final = 1.0

NO_AGENTS: Final[frozenset[str]] = frozenset()
_MAX_LISTED: Final = 3


@dataclass(slots=True)
class _History:
    failures: Counter[str] = field(default_factory=Counter)
    since_s: float = 0.0
    # Whether the retry's current wait for another agent has timed out, and how many earlier waits
    # timed out.
    expired: bool = False
    doublings: int = 0


class Avoidance:
    """A record of the agents on which the tasks of one job have failed.

    A retry uses only the suitable agents with the fewest penalty points. An agent gets one point
    for each time that the task failed there, and one more point if the agent is in `suspects`.

    The `task` argument of each method is any key that all attempts of a task share.

    Attributes:
        suspects: The agents on which a task of the job has failed and none has succeeded since.
    """

    def __init__(self) -> None:
        self.suspects = NO_AGENTS
        self._tasks: dict[Hashable, _History] = {}

    def __contains__(self, task: Hashable) -> bool:
        """Return whether the task has failed and has not succeeded since."""
        return task in self._tasks

    def failed(self, task: Hashable, agent_id: str, ready_s: float) -> None:
        """Record a task's failure on an agent.

        The wait for another agent starts at `ready_s`, the earliest launch time of the retry.
        """
        history = self._tasks.setdefault(task, _History())
        history.failures[agent_id] += 1
        history.doublings += history.expired
        history.since_s, history.expired = ready_s, False
        if agent_id not in self.suspects:
            self.suspects |= {agent_id}

    def succeeded(self, task: Hashable, agent_id: str) -> None:
        """Forget a successful task's failures, and remove its agent from `suspects`."""
        self._tasks.pop(task, None)
        if agent_id in self.suspects:
            self.suspects -= {agent_id}

    def avoided(
        self,
        task: Hashable,
        now_s: float,
        suitable: Collection[str] | None,
        occupied: Iterable[str] = (),
    ) -> frozenset[str]:
        """Return the agents on which the task must not be launched now.

        Args:
            task: The waiting task.
            now_s: The time, on the same clock as in `failed`.
            suitable: The agents that would fit the task if they were idle, or None if unknown.
                At least one of them is never avoided.
            occupied: The agents that run other tasks of the job, which will end by themselves.
                While the waiting task may use one of these agents, its wait does not time out.
        """
        history = self._tasks.get(task)
        if history is None or (suitable is not None and not suitable):
            return NO_AGENTS
        own, suspects = history.failures, self.suspects
        # Reuse `suspects` if possible, so that thousands of retries share one set.
        worse = suspects if suspects.issuperset(own) else suspects.union(own)
        if suitable is not None and worse.issuperset(suitable):
            scores = {each: count + (each in suspects) for each, count in own.items()}
            tried = [score for each, score in scores.items() if each in suitable]
            best = min(tried) if len(tried) == len(suitable) else 1
            worse = frozenset(each for each, score in scores.items() if score > best)
        if any(each not in worse and (suitable is None or each in suitable) for each in occupied):
            history.since_s = max(history.since_s, now_s)
        waited_s = now_s - history.since_s
        if suitable is None:
            return worse if waited_s < UNKNOWN_WAIT_S else NO_AGENTS
        history.expired = waited_s >= backoff_s(history.doublings, FIRST_WAIT_S, MAX_WAIT_S)
        return NO_AGENTS if history.expired else worse


def agent_sizes(view: CellView) -> dict[str, Resources]:
    """Return the resources that a single-role framework could use on each agent if it were idle.

    Agents that are out of service are omitted.
    """
    sizes: dict[tuple[Resources, str], Resources] = {}
    found = {}
    for agent in view:
        if agent.roles and agent.in_service:
            if (key := (view.capacity(agent), agent.roles[0])) not in sizes:
                sizes[key] = usable(for_role(*key, refines=True))
            found[agent.id] = sizes[key]
    return found


def describe_avoided(hostnames: Iterable[str]) -> str:
    """Return a message that names the hosts that retries avoid."""
    names = sorted(set(hostnames))
    more = f" and {len(names) - _MAX_LISTED} more" if len(names) > _MAX_LISTED else ""
    return f"retries avoid {', '.join(names[:_MAX_LISTED])}{more}, where earlier attempts failed"


__all__ = ["Avoidance", "agent_sizes", "describe_avoided"]
