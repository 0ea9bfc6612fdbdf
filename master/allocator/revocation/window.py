"""Choose the agents that one revocation round examines."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final

from master.allocator.revocation.needs import Bundle
from master.allocator.revocation.reach import Reach
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView
from mesos_py.resources import Resources

_SIZE: Final = 500
# Maximum agents checked for free capacity outside the rotating part.
_MAX_OPEN_AGENTS: Final = 10_000


class Window:
    """All agents of a small cluster, or a part of a large one that rotates between rounds."""

    def __init__(self, agents: Mapping[str, AgentRow], open_agents: Collection[str]) -> None:
        self._agents = agents
        self._open = open_agents
        self._rounds = 0

    def select(
        self,
        view: ClusterView,
        reach: Reach,
        wanted: Sequence[tuple[Contender, Bundle, int]],
        required: Iterable[str],
    ) -> list[AgentRow]:
        """Return the `required` agents, those where a bundle is free, and some that it can use."""
        agents = self._agents
        size = max(_SIZE, *(2 * count if bundle.gang else 0 for _, bundle, count in wanted))
        if len(agents) <= size:
            return list(agents.values())
        masks = {reach.of_bundle(contender, bundle) for contender, bundle, _ in wanted}
        sizes = list({bundle.resources for _, bundle, _ in wanted})
        chosen = [*required, *islice(self._with_capacity(view, sizes), size)]
        for mask in sorted(masks):
            count = mask.bit_count()
            part = size if count <= size or size > _SIZE else size // len(masks)
            start = self._rounds * part % (count or 1)
            ring = chain(islice(reach.agents(mask), start, None), reach.agents(mask))
            chosen += (agent.agent_id for agent in islice(ring, part))
        self._rounds += 1
        return [agents[one] for one in dict.fromkeys(chosen) if one in agents]

    def _with_capacity(self, view: ClusterView, wanted: Sequence[Resources]) -> Iterator[str]:
        """Yield agents where a wanted bundle is already free, so that no task is revoked for it."""
        for agent_id in islice(self._open, _MAX_OPEN_AGENTS):
            try:
                free = view.free(agent_id)
            except Exception:  # Reported when a cycle reaches this agent.
                continue
            if any(map(free.contains, wanted)):
                yield agent_id
