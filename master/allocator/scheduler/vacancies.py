"""Find candidate agents for a scheduling pass, without scanning all agents of a large cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import chain, islice
from typing import Final

from master.allocator.quantities import Quantities, add, covers
from master.allocator.scheduler.reach import Mask, Reach
from mesos_py.allocation import AgentRow, ClusterView
from mesos_py.resources import Resources

# The maximum number of indexes. There is one for each combination of task size and agent set.
_MAX_KINDS: Final = 256


class Vacancies:
    """Indexes of the agents that may fit a task, one per task size and set of eligible agents.

    An agent is removed from an index when found to be full, and is added back when its usage
    changes.
    """

    def __init__(self, agents: Mapping[str, AgentRow]) -> None:
        self._agents = agents
        self._changes: list[str] = []
        # Maps (task size, eligible agents) to (candidate agents, position in `_changes`). The
        # changes after that position have not been applied to the candidates yet.
        self._indexes: dict[tuple[Resources, Mask], tuple[dict[str, None], int]] = {}
        self._reach: Reach | None = None
        self._rotation = 0
        # Each agent's unallocated resources, cached until the next call of `changed`.
        self._unallocated: dict[str, Quantities] = {}

    def changed(self, agent_ids: Iterable[str]) -> None:
        """Record the agents on which tasks may have started or ended, before a scheduling pass."""
        self._changes.extend(agent_ids)
        self._unallocated.clear()
        if len(self._changes) > 1000 + 4 * len(self._agents):
            self._indexes.clear()
            del self._changes[:-500]

    def with_room(
        self, view: ClusterView, reach: Reach, size: Resources, mask: Mask
    ) -> Iterator[str]:
        """Yield agents on which `size` is free or on offer. A few may be outside of `mask`."""
        if reach is not self._reach:
            # In another snapshot, the same mask can stand for other agents.
            self._reach, self._indexes = reach, {}
        index, seen = self._indexes.pop((size, mask), (None, 0))
        if index is None:
            index = dict.fromkeys(agent.agent_id for agent in reach.agents(mask))
        else:
            index.update((each, None) for each in self._changes[seen:] if reach.has(mask, each))
        if len(self._indexes) >= _MAX_KINDS:
            del self._indexes[next(iter(self._indexes))]
        self._indexes[size, mask] = index, len(self._changes)
        # Copy the index in growing batches. A plain iterator would fail, because the dict changes
        # between yields.
        start, length = 0, 16
        while batch := list(islice(index, start, start + length)):
            for agent_id in batch:
                if covers(self.unallocated(view, agent_id), size.scalars):
                    start += 1
                    yield agent_id
                else:
                    index.pop(agent_id, None)
            length *= 4

    def unallocated(self, view: ClusterView, agent_id: str) -> Quantities:
        """Return what is free or on offer on an agent."""
        if agent_id not in self._unallocated:
            self._unallocated[agent_id] = _unallocated(view, agent_id)
        return self._unallocated[agent_id]

    def sample(self, reach: Reach, mask: Mask, first: Collection[str], size: int) -> list[str]:
        """Return a sample of about `size` agents from `mask`, or all agents if there are fewer.

        The sample includes the agents in `first` and the most recently changed agents, which have
        the youngest tasks. The other sampled agents rotate from call to call.
        """
        count = mask.bit_count()
        agent_ids: Iterable[str] = (agent.agent_id for agent in reach.agents(mask))
        if count > size:
            start = self._rotation = (self._rotation + size) % count
            ring = chain(islice(reach.agents(mask), start, None), reach.agents(mask))
            agent_ids = chain(self._changes[-size // 2 :], (a.agent_id for a in islice(ring, size)))
        found = dict.fromkeys(chain(first, agent_ids))
        return [each for each in found if each in self._agents and reach.has(mask, each)]


def _unallocated(view: ClusterView, agent_id: str) -> Quantities:
    try:
        found, offers = view.free(agent_id).plain.scalars, view.on_offer(agent_id)
    except Exception:  # The allocation cycle reports unreadable records.
        return {}
    for offer in offers:
        add(found := dict(found), (offer.resources + offer.reserved).plain.scalars)
    return found
