"""An index of a virtual cluster's free resources, for finding room without visiting every agent."""

from __future__ import annotations

from collections.abc import Iterator

from master.simulator.cluster import VirtualCluster
from master.simulator.replay.scenario import count_fitting
from mesos_py.resources import Resources


class FreePool:
    """The agents, grouped by their unallocated resources."""

    def __init__(self, cluster: VirtualCluster) -> None:
        self._cluster = cluster
        self._free: dict[str, Resources] = {}
        self._groups: dict[Resources, dict[str, None]] = {}
        self._room: dict[Resources, int] = {}

    def room(self, each: Resources) -> int:
        """Return the number of tasks of a size that fit into the cluster."""
        if self._cluster.changed:
            self._refresh()
        found = self._room.get(each)
        if found is None:
            groups = self._groups.items()
            found = self._room[each] = sum(count_fitting(f, each) * len(ids) for f, ids in groups)
        return found

    def agents(self, each: Resources) -> Iterator[tuple[str, Resources, int]]:
        """Yield the agents with room, fullest first: ID, free resources and tasks that fit."""
        self._refresh()
        fitting = {free: n for free in self._groups if (n := count_fitting(free, each))}
        for free in sorted(fitting, key=fitting.__getitem__):
            for agent_id in self._groups[free]:
                yield agent_id, free, fitting[free]

    def _refresh(self) -> None:
        changed, ledger = self._cluster.changed, self._cluster.core.cluster.ledger
        for agent_id in changed:
            if (old := self._free.get(agent_id)) is not None:
                del self._groups[old][agent_id]
                if not self._groups[old]:
                    del self._groups[old]
            free = self._free[agent_id] = ledger.unallocated(agent_id)
            self._groups.setdefault(free, {})[agent_id] = None
            self._room.clear()
        changed.clear()
