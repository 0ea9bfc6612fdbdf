"""Stage planning: the nodes that a task computes and the inputs that it needs.

Iterative programs build lineages thousands of nodes deep, so nothing here recurses, and per-task
walks skip plain one-to-one nodes.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from frameworks.rdd.compute.lineage import Node, ShuffleDependency
from frameworks.rdd.core.cache_locations import CacheLocations
from frameworks.rdd.protocol.messages import OmittedPayload


@dataclass(slots=True, eq=False)
class PlanNode:
    """A node in a stage's condensed graph, which omits plain one-to-one nodes."""

    node: Node
    parents: tuple[PlanNode, ...] = ()


@dataclass(frozen=True, slots=True)
class Inputs:
    """The inputs of one task.

    Attributes:
        payloads: Node id -> split -> payload.
        hidden: (node id, split) of the payloads needed only on a cache miss.
        cached: (node id, split) of the persisted partitions closest to the stage's end.
        hosts: The hosts of input files.
        reads: (shuffle id, split) of the shuffle reads that no cached partition covers.
    """

    payloads: dict[int, dict[int, Any]] = field(default_factory=dict)
    hidden: set[tuple[int, int]] = field(default_factory=set)
    cached: list[tuple[int, int]] = field(default_factory=list)
    hosts: list[str] = field(default_factory=list)
    reads: list[tuple[int, int]] = field(default_factory=list)

    def packed(self, *, whole: bool = True) -> bytes:
        """Pickle the payloads for RunTask. Unless `whole`, omit large ones that the cache
        covers.
        """
        if not self.payloads:
            return NO_PAYLOADS
        if whole or not self.hidden:
            return pickle.dumps(self.payloads, protocol=5)
        payloads = {node_id: dict(by_split) for node_id, by_split in self.payloads.items()}
        for node_id, split in self.hidden:
            payload = payloads[node_id][split]
            if isinstance(payload, bytes) and len(payload) > LARGE_PAYLOAD:
                payloads[node_id][split] = OmittedPayload(len(payload))
        return pickle.dumps(payloads, protocol=5)


# Smaller payloads are always sent.
LARGE_PAYLOAD = 4096
NO_PAYLOADS = pickle.dumps({}, protocol=5)


class Plan:
    """The nodes of one stage, from the nearest shuffles, sources or checkpoints to `node`.

    Attributes:
        nodes: All nodes, parents first.
        shuffles: The shuffles that they read, by id.
        has_locality: Whether cached or file inputs may give tasks preferred locations.
    """

    __slots__ = ("_last", "_persisted", "has_locality", "node", "nodes", "shuffles")

    def __init__(self, node: Node) -> None:
        self.node = node
        self.nodes = _parents_first(node)
        self.shuffles: dict[int, ShuffleDependency] = {
            each.shuffle.shuffle_id: each.shuffle
            for each in self.nodes
            if each.shuffle is not None and not each.checkpoint
        }
        self._persisted = [each for each in self.nodes if each.storage]
        self.has_locality = bool(self._persisted) or any(
            type(each).hosts is not Node.hosts for each in self.nodes
        )
        self._last = _condense(self.nodes)

    def inputs(self, split: int) -> Inputs:
        """Return the inputs of the task for partition `split` of the final node."""
        found = Inputs()
        # The value is whether the partition was reached without passing a persisted node.
        seen: dict[tuple[int, int], bool] = {}
        # Ancestors of a persisted partition do not affect locality.
        stack = [(self._last, split, True)]
        while stack:
            plan_node, at, near = stack.pop()
            node = plan_node.node
            before = seen.get((node.id, at))
            if before or (before is False and not near):
                continue
            seen[node.id, at] = near
            if node.storage and near:
                found.cached.append((node.id, at))
                near = False
            if node.checkpoint:
                continue
            if node.shuffle is not None and near:
                found.reads.append((node.shuffle.shuffle_id, at))
            if (payload := node.payload(at)) is not None:
                found.payloads.setdefault(node.id, {})[at] = payload
                (found.hidden.discard if near else found.hidden.add)((node.id, at))
            if near:
                found.hosts.extend(node.hosts(at))
            if plan_node.parents:
                for index, parent_split in node.splits(at):
                    stack.append((plan_node.parents[index], parent_split, near))
        return found

    def persisted_now(self) -> Iterator[int]:
        """Yield the ids of the stage's nodes that are still persisted."""
        return (each.id for each in self._persisted if each.storage)

    def needed(self, cached: CacheLocations | None) -> Iterator[ShuffleDependency]:
        """Yield the shuffles that the stage must read, skipping those behind fully cached RDDs.

        Pass None to ignore the cache.
        """
        seen: set[int] = set()
        stack = [self._last]
        while stack:
            plan_node = stack.pop()
            node = plan_node.node
            if node.id in seen:
                continue
            seen.add(node.id)
            if node.checkpoint or (node.storage and cached and _complete(node, cached)):
                continue
            if node.shuffle is not None:
                yield node.shuffle
            stack.extend(plan_node.parents)


def missing_shuffles(
    plan: Plan, cached: CacheLocations, is_scheduled: Callable[[int], bool]
) -> Iterator[tuple[ShuffleDependency, Plan]]:
    """Yield each shuffle that must run before `plan`, with the plan of its map stage.

    `is_scheduled` returns whether a shuffle is already complete or running.
    """
    seen: set[int] = set()
    stack = [plan]
    while stack:
        for shuffle in stack.pop().needed(cached):
            if shuffle.shuffle_id in seen or is_scheduled(shuffle.shuffle_id):
                continue
            seen.add(shuffle.shuffle_id)
            assert shuffle.parent is not None
            before = Plan(shuffle.parent)
            stack.append(before)
            yield shuffle, before


def _complete(node: Node, cached: CacheLocations) -> bool:
    return cached.complete(node.id, node.partitions)


def _parents_first(last: Node) -> tuple[Node, ...]:
    """Return the nodes of the stage that ends at `last`, in topological order."""
    order: list[Node] = []
    seen: set[int] = set()
    stack: list[tuple[Node, bool]] = [(last, False)]
    while stack:
        node, parents_done = stack.pop()
        if parents_done:
            order.append(node)
        elif node.id not in seen:
            seen.add(node.id)
            stack.append((node, True))
            if not node.checkpoint:
                stack.extend((parent, False) for parent in reversed(node.parents))
    return tuple(order)


def _condense(nodes: tuple[Node, ...]) -> PlanNode:
    """Build the condensed graph and return its final node."""
    plan_nodes: dict[int, PlanNode] = {}
    for node in nodes:
        if _is_one_to_one(node):
            plan_nodes[node.id] = plan_nodes[node.parents[0].id]
        elif node.checkpoint:
            plan_nodes[node.id] = PlanNode(node)
        else:
            plan_nodes[node.id] = PlanNode(
                node, tuple(plan_nodes[parent.id] for parent in node.parents)
            )
    return plan_nodes[nodes[-1].id]


def _is_one_to_one(node: Node) -> bool:
    """Return whether `node` maps one parent one-to-one and has no effect on scheduling."""
    kind = type(node)
    return (
        len(node.parents) == 1
        and node.shuffle is None
        and not node.storage
        and not node.checkpoint
        and kind.splits is Node.splits
        and kind.payload is Node.payload
        and kind.hosts is Node.hosts
    )
