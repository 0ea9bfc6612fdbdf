"""The agents of the cell as nodes of the flow network, with their resources in arrays."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress, repeat
from operator import attrgetter, is_not, ne
from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints, grown, ints
from frameworks.flow.core.network import CLUSTER, SINK
from mesos_py.base.local_hosts import agent_name
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.model.image_runtimes import Runtime, lacks_runtime
from mesos_py.resources import Resources, ranges
from mesos_py.resources.scalars import MILLI
from mesos_py.resources.usable import for_role, usable
from mesos_py.v1.types_pb2 import AgentInfo, Value

# The measured link, in kbit/s. The name is not valid for a resource, so it cannot collide.
BANDWIDTH: Final = "(bandwidth)"
BANDWIDTH_COLUMN: Final = 0
# The capacity of a link whose speed is unknown.
UNLIMITED: Final = 10**15
_MIN_REMOVED: Final = 1000
_description: Final = attrgetter("total", "roles", "inactive", "network", "unavailability", "info")


class Machines:
    """The machines and racks. Arrays are indexed by node, and amounts are in thousandths.

    Attributes:
        names: The resource in each column of `total` and `free`, including reserved resources.
        parent: As in `Network`.
        usable: Whether the node is a machine that accepts tasks.
        in_service: Whether the machine is usable, or may recover by itself.
        due: Whether the machine has a maintenance window.
        agents: The latest state of each machine, even if its agent has been removed.
        present: The agents of the latest view.
        labels: The name of each node for messages. For a machine, its host name.
        node_of: The node of each agent ID.
        without_images: The machines that cannot run images.
        layout: Increases when nodes are added or `without_images` changes.
        numbering: Increases when all nodes are numbered again.
    """

    def __init__(self, role: str = "*", rack_attribute: str = "rack") -> None:
        self._role = role
        self._rack_attribute = rack_attribute
        self.names = [BANDWIDTH, "cpus", "mem"]
        self.layout = self.numbering = 0
        self._clear()

    def _clear(self) -> None:
        self.parent = ints([SINK, SINK])
        self.usable: Bools = np.zeros(2, bool)
        self.in_service: Bools = np.zeros(2, bool)
        self.due: Bools = np.zeros(2, bool)
        self.total: Ints = np.zeros((2, len(self.names)), np.int64)
        self.free: Ints = self.total.copy()
        self.agents: dict[int, CellAgent] = {}
        self.labels = ["", "any agent"]
        self.node_of: dict[str, int] = {}
        self.without_images: set[int] = set()
        # Machines with the same host name form a linked list, which ends with 0.
        self._host_node: dict[str, int] = {}
        self._same_host = ints([0, 0])
        self._rack_nodes: dict[str, int] = {}
        self._ids: list[str] = []
        self.present: list[CellAgent] = []
        self._view: CellView | None = None

    def update(self, view: CellView) -> None:
        """Apply the agents that have changed since the previous view."""
        if view is self._view:
            return
        if len(self.agents) > 2 * len(view.agents) + _MIN_REMOVED:
            self._clear()
            self.layout += 1
            self.numbering += 1
        agents, before = list(view), self.present
        if (ids := list(view.agents)) == self._ids:
            changed = list(compress(range(len(agents)), map(is_not, agents, before, strict=False)))
            self._read_changes(
                [before[each] for each in changed], [agents[each] for each in changed]
            )
        else:
            if new := [agent for agent in agents if agent.id not in self.node_of]:
                self._add(new)
            self.usable[:] = self.in_service[:] = False
            self._read(agents)
        self._view, self._ids, self.present = view, ids, agents

    def column(self, name: str) -> int:
        """Return the column of a resource, adding it if necessary."""
        if name not in self.names:
            self.names.append(name)
            self.total, self.free = (np.pad(a, ((0, 0), (0, 1))) for a in (self.total, self.free))
            self._read(self.present)
        return self.names.index(name)

    def find(self, hosts: Sequence[str]) -> tuple[Ints, Ints]:
        """Return all machines with these host names, as positions in `hosts` and nodes."""
        node: Ints = np.fromiter(map(self._host_node.get, hosts, repeat(0)), np.int64, len(hosts))
        position, positions, nodes = np.arange(len(hosts)), [ints()], [ints()]
        while len(found := np.flatnonzero(node)):
            positions.append(position[found])
            nodes.append(node[found])
            position, node = positions[-1], self._same_host[nodes[-1]]
        return np.concatenate(positions), np.concatenate(nodes)

    def _add(self, agents: list[CellAgent]) -> None:
        parents, same_host = self.parent.tolist(), self._same_host.tolist()
        for agent in agents:
            rack = _rack_of(agent.info, self._rack_attribute)
            if rack not in self._rack_nodes:
                self._rack_nodes[rack] = len(parents)
                self.labels.append(f"rack {rack}" if rack else "agents without a rack")
                parents.append(CLUSTER)
                same_host.append(0)
            host = agent_name(agent.hostname)
            self.labels.append(host)
            same_host.append(self._host_node.get(host, 0))
            self.node_of[agent.id] = self._host_node[host] = len(parents)
            parents.append(self._rack_nodes[rack])
        self.parent, self._same_host = ints(parents), ints(same_host)
        self.usable, self.due = grown(self.usable, len(parents)), grown(self.due, len(parents))
        self.in_service = grown(self.in_service, len(parents))
        self.total, self.free = grown(self.total, len(parents)), grown(self.free, len(parents))
        self.layout += 1

    def _read_changes(self, before: list[CellAgent], agents: list[CellAgent]) -> None:
        """Apply changes, most of which affect only the free resources."""
        self._read(
            list(
                compress(
                    agents,
                    map(ne, map(_description, before), map(_description, agents), strict=False),
                )
            )
        )
        if agents:
            nodes = [self.node_of[agent.id] for agent in agents]
            self.agents.update(zip(nodes, agents, strict=True))
            self.free[nodes, 1:] = self._amounts([agent.free for agent in agents])

    def _read(self, agents: list[CellAgent]) -> None:
        if not agents:
            return
        nodes = [self.node_of[agent.id] for agent in agents]
        self.agents.update(zip(nodes, agents, strict=True))
        lacking = {self.node_of[a.id] for a in agents if lacks_runtime(a.info, Runtime.ANY)}
        if changed := lacking ^ self.without_images.intersection(nodes):
            self.without_images ^= changed
            self.layout += 1
        rows = ints(nodes)
        self.usable[rows] = [not agent.inactive and self._role in agent.roles for agent in agents]
        self.in_service[rows] = [each.in_service and self._role in each.roles for each in agents]
        self.due[rows] = [agent.unavailability is not None for agent in agents]
        self.total[rows, 1:] = self._amounts([agent.total for agent in agents])
        self.free[rows, 1:] = self._amounts([agent.free for agent in agents])
        links = [(0.0, 0.0, 0.0) if agent.network is None else agent.network for agent in agents]
        received, sent, speed = np.minimum(np.array(links) * MILLI, UNLIMITED).astype(np.int64).T
        self.total[rows, BANDWIDTH_COLUMN] = speed = np.where(speed > 0, speed, UNLIMITED)
        self.free[rows, BANDWIDTH_COLUMN] = speed - np.maximum(received, sent)

    def _amounts(self, rows: list[Resources]) -> Ints:
        # Agents with equal resources share one object.
        keys = list(map(id, rows))
        distinct = dict(zip(keys, rows, strict=True))
        position = {key: number for number, key in enumerate(distinct)}
        own = [usable(for_role(each, self._role, refines=True)) for each in distinct.values()]
        table = ints([_column(own, name) for name in self.names[1:]]).T
        return table[[position[key] for key in keys]]


def _column(rows: list[Resources], name: str) -> list[int]:
    if name == "ports":
        return [min(ranges.count(each.ranges.get(name, ())) * MILLI, UNLIMITED) for each in rows]
    return [each.scalars.get(name, 0) for each in rows]


def _rack_of(info: AgentInfo, name: str) -> str:
    for attribute in info.attributes:
        if attribute.name == name:
            # `--attributes rack:7` is a number.
            scalar = attribute.type == Value.SCALAR
            return f"{attribute.scalar.value:.15g}" if scalar else attribute.text.value
    return ""
