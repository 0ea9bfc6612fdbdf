"""Find the waiting tasks that fit on the hosts of their own consumer.

Such a task can always be placed on those hosts. The task therefore does not count as demand
anywhere else, and no task on another host is preempted for it.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence

from master.allocator.plan.book import Book
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities, add, times_in
from master.allocator.scheduler import windows
from master.allocator.scheduler.policy import Policy
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import AgentRow
from mesos_py.victims import OFF


class OwnHosts:
    """The free or reclaimable capacity on the hosts that one leaf consumer owns.

    The estimate is conservative. A task that is not certain to fit competes for the other agents as
    well.
    """

    def __init__(
        self, policy: Policy, books: Sequence[tuple[Book, Mask]], leaf: Node, now_s: float
    ) -> None:
        self._policy = policy
        self._books = books
        self._leaf = leaf
        self._now_s = now_s
        self._rooms: dict[str, dict[str, int]] = {}
        self._unused: set[str] = set()

    def fit(self, waits: Sequence[Wait]) -> dict[Wait, int]:
        """Return how many tasks of each `Wait` fit on the owned hosts, omitting zero counts."""
        found: dict[Wait, int] = {}
        exhausted: set[Hashable] = set()
        too_large: list[Wait] = []
        # Place the most constrained tasks first: those with the fewest eligible agents.
        for wait in sorted(waits, key=lambda each: self._policy.agents_for(each).bit_count()):
            need = wait.need
            key = self._policy.agents_for(wait), need.resources, need.per_agent, wait.together
            if key in exhausted or (need.same and not need.same_is_preferred):
                continue
            if count := self._take(wait, at_least=wait.together):
                found[wait] = count
            elif wait.need.gang:
                too_large.append(wait)
            if count < wait.count:
                exhausted.add(key)
        # Place gangs that do not fit entirely on the owned hosts last. Such a gang may wait a long
        # time for other agents, so it gets only the leftover capacity.
        for wait in too_large:
            if count := self._take(wait, at_least=1):
                found[wait] = count
        return found

    def _take(self, wait: Wait, *, at_least: int) -> int:
        """Set aside capacity for as many tasks of `wait` as fit, and return their number.

        If fewer than `at_least` tasks fit, nothing is set aside and the result is 0.
        """
        counts, left = dict[str, int](), wait.count
        for book, agents in self._books:
            for agent in self._policy.reach.agents(agents & self._policy.agents_for(wait)):
                if not left:
                    break
                counts[agent.agent_id] = count = min(left, self._fitting(book, agent, wait))
                left -= count
        if wait.count - left < at_least:
            return 0
        for agent_id, count in counts.items():
            if count:
                add(self._rooms[agent_id], wait.size, -count)
                self._unused.discard(agent_id)
        return wait.count - left

    def _fitting(self, book: Book, agent: AgentRow, wait: Wait) -> int:
        if agent.agent_id not in book.sizes or self._is_booked(agent, wait):
            return 0
        need, count = wait.need, times_in(self._room(book, agent), wait.size)
        if need.resources.ranges or need.resources.sets:
            # The task requests specific ports or devices, which the consumer's other tasks may
            # hold. It is certain to fit only on an agent that the consumer does not use yet.
            return min(count, agent.agent_id in self._unused)
        if need.per_agent:
            held = book.holdings.get(agent.agent_id, {}).get(wait.contender.pair, {})
            running = min(wait.covered, times_in(held, wait.size))
            return max(0, min(count, need.per_agent - running))
        return count

    def _is_booked(self, agent: AgentRow, wait: Wait) -> bool:
        """Return whether maintenance or another role's reservation may block a task on an agent."""
        ends_s = self._now_s + (wait.need.max_task_s or math.inf)
        return bool(windows.in_the_way(agent, wait.contender.role, ends_s, self._now_s))

    def _room(self, book: Book, agent: AgentRow) -> Quantities:
        """Return the resources of an agent that are free or that the consumer could reclaim."""
        agent_id = agent.agent_id
        if agent_id in self._rooms:
            return self._rooms[agent_id]
        counted, total = book.sizes[agent_id].scalars, agent.total.unreserved.scalars
        room = {name: min(milli, counted.get(name, milli)) for name, milli in total.items()}
        empty, may_reclaim = dict(room), self._policy.options.victims != OFF
        for (_, role), held in book.holdings.get(agent_id, {}).items():
            if not may_reclaim or book.leaf(role).index == self._leaf.index:
                add(room, held, -1)
        for offer in self._policy.view.on_offer(agent_id):
            if not may_reclaim or book.leaf(offer.role).index == self._leaf.index:
                add(room, offer.resources.unreserved.scalars)
        if room == empty:
            self._unused.add(agent_id)
        self._rooms[agent_id] = room
        return room
