"""The consumer tree of one group and interval, indexed for fast computation."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from master.allocator.plan.model import (
    DEFAULT_PRIORITY,
    INHERITED_KEYS,
    SELF,
    UNPLANNED,
    Amount,
    Plan,
    Settings,
)
from mesos_py.policy import is_under

UNLIMITED: Final = 2**62
# Share ratios are stored as integers, so that division is exact.
RATIO_SCALE: Final = 1_000_000
# The ratio of the unplanned roles, as a fraction of the sum of the top-level ratios.
UNPLANNED_RATIO: Final = 0.01
_EVERYTHING: Final = Amount("percent", 100_000)


@dataclass(slots=True, eq=False)
class Node:
    """A consumer in a `Tree`.

    Attributes:
        index: The position in pre-order. The subtree has the indexes from here to `end`.
        implied: Whether the file omits this leaf.
        fraction: The part of the pools that it gets if all written consumers have demand.
        lenders: A bit mask of the indexes of the lenders that it may borrow from.
        borrowers: A bit mask of the indexes of the borrowers that it may lend to.
        capped: The ancestors with a limit or share limit.
    """

    index: int
    path: str
    parent: Node | None
    settings: Settings
    implied: bool = False
    end: int = 0
    children: list[Node] = field(default_factory=list)
    fraction: float = 1.0
    lenders: int = 0
    borrowers: int = 0
    capped: tuple[Node, ...] = ()

    @property
    def mask(self) -> int:
        """A bit mask of the indexes of the subtree."""
        return (1 << self.end) - (1 << self.index)

    def contains(self, node: Node) -> bool:
        """Return whether `node` is this node or one of its descendants."""
        return self.index <= node.index < self.end


@dataclass(frozen=True, slots=True)
class Column:
    """The quantities of all nodes in one dimension, by node index.

    `lend` and `borrow` are the limits, which are 0 for nodes that do not lend or borrow.
    """

    name: str
    capacity: int
    owned: Sequence[int]
    lend: Sequence[int]
    borrow: Sequence[int]
    share_limit: Sequence[int]
    limit: Sequence[int]


class Tree:
    """The consumers of a plan with their effective settings. Node 0 is the unnamed root.

    With an `owner`, the tree describes the hosts that this consumer owns in the group. The owner
    and its ancestors then own everything, and the other consumers own nothing.

    Attributes:
        limited: The nodes with a `limit`, `share_limit` or `borrow_limit`, by index.
    """

    def __init__(self, plan: Plan, group: str, interval: str = "", owner: str = "") -> None:
        self.plan = plan
        self.group = group
        self.interval = interval
        self._owner_path = owner
        self._interval = plan.interval(interval)
        self._children: dict[str, list[str]] = {}
        for path in plan.consumers:
            self._children.setdefault(path.rpartition("/")[0], []).append(path)
        self.root = Node(0, "", None, Settings(rebalance=plan.rules.switch == "rebalance"))
        self.nodes = [self.root]
        self._expand(self.root)
        self.by_path = {node.path: node for node in self.nodes[1:]}
        self.owner = self.by_path.get(owner)
        self.limited = {node.index: node for node in self.nodes if _is_limited(node.settings)}
        self.leaves = [node for node in self.nodes[1:] if not node.children]
        # Children come before their parents.
        self.branches = [node for node in reversed(self.nodes) if node.children]
        self.lenders = [n for n in self.leaves if n.settings.lend and n.settings.owned]
        self.borrowers = [node for node in self.leaves if node.settings.borrow]
        self._match_loans()

    def leaf_of(self, role: str) -> Node:
        """Return the leaf that a role is charged to."""
        return self.by_path[self.plan.leaf_of(role)]

    def columns(
        self, capacity: Sequence[int], hosts: int, whole: Sequence[int] | None = None
    ) -> list[Column]:
        """Convert the plan's ownership and limits to absolute amounts, one `Column` per dimension.

        Args:
            capacity: The capacity of the agents that this tree covers.
            hosts: The number of agents in the whole group.
            whole: The capacity of the whole group, if this tree covers only a part. Percentages and
                host counts in the plan refer to the whole group.
        """
        sizes = zip(self.plan.dimensions, capacity, whole or capacity, strict=True)
        return [self._column(*each, hosts) for each in sizes]

    def owning_all(self, capacity: int) -> list[int]:
        """Return each node's ownership: `capacity` for the host owner and its ancestors, else 0."""
        return [capacity if node.settings.owned else 0 for node in self.nodes]

    def priority_of(self, node: Node) -> int:
        """Return the nearest share priority on a node's path that is not the default."""
        while node.parent is not None and node.settings.share_priority == DEFAULT_PRIORITY:
            node = node.parent
        return node.settings.share_priority

    def _expand(self, node: Node) -> None:
        written = self._children.get(node.path, [])
        paths = list(written)
        extra = f"{node.path}/{SELF}" if node.path else UNPLANNED
        if (written or not node.path) and extra not in written:
            paths.append(extra)
        inherited = {key: getattr(node.settings, key) for key in INHERITED_KEYS}
        given = {path: self._given(path) for path in paths}
        total = sum(given[path].get("share_ratio", 1.0) for path in written)
        if UNPLANNED in given:
            given[UNPLANNED] = {
                "share_ratio": UNPLANNED_RATIO * (total or 1.0),
                "borrow": self.plan.rules.unplanned == "pool",
            }
        is_capped = node.settings.limit is not None or node.settings.share_limit is not None
        for position, path in enumerate(paths):
            settings = Settings(**(inherited | given[path]))
            child = Node(len(self.nodes), path, node, settings, position >= len(written))
            child.fraction = node.fraction * settings.share_ratio / (total or 1.0)
            child.capped = (*node.capped, node) if is_capped else node.capped
            self.nodes.append(child)
            node.children.append(child)
            self._expand(child)
        node.end = len(self.nodes)

    def _given(self, path: str) -> dict[str, Any]:
        owner = self._owner_path
        found = self.plan.given(path, self.group, self._interval, on_hosts=bool(owner))
        if owner:
            found["owned"] = _EVERYTHING if is_under(owner, path) else None
        return found

    def _match_loans(self) -> None:
        """Find the pairs of lender and borrower that accept each other."""
        # Consumers with equal terms are matched together, or this would take quadratic time.
        offers: dict[tuple[int, float | None], list[Node]] = {}
        for node in self.lenders:
            terms = self._mask(node.settings.lend_to), node.settings.lend_max_grace
            offers.setdefault(terms, []).append(node)
        requests: dict[tuple[int, float], list[Node]] = {}
        for node in self.borrowers:
            key = self._mask(node.settings.borrow_from), node.settings.reclaim_grace
            requests.setdefault(key, []).append(node)
        asking = [(key, nodes, _bits(nodes)) for key, nodes in requests.items()]
        for (admitted, max_grace_s), lenders in offers.items():
            offering = _bits(lenders)
            for (accepted, grace_s), borrowers, bits in asking:
                giving, taking = offering & accepted, bits & admitted
                if giving and taking and (max_grace_s is None or grace_s <= max_grace_s):
                    for node in lenders:
                        node.borrowers |= taking if giving >> node.index & 1 else 0
                    for node in borrowers:
                        node.lenders |= giving if taking >> node.index & 1 else 0

    def _mask(self, paths: Sequence[str]) -> int:
        mask = 0 if paths else self.root.mask
        for path in paths:
            mask |= self.by_path[path].mask
        return mask

    def _column(self, name: str, capacity: int, whole: int, hosts: int) -> Column:
        def resolve(key: str, default: int) -> list[int]:
            amounts: Iterable[Amount | None] = (getattr(n.settings, key) for n in self.nodes)
            return [
                default if each is None else each.resolve(name, whole, hosts, default)
                for each in amounts
            ]

        lend, borrow = resolve("lend_limit", UNLIMITED), resolve("borrow_limit", UNLIMITED)
        return Column(
            name,
            capacity,
            owned=resolve("owned", 0) if self.owner is None else self.owning_all(capacity),
            lend=[lend[n.index] if n.borrowers else 0 for n in self.nodes],
            borrow=[borrow[n.index] if n.lenders else 0 for n in self.nodes],
            share_limit=resolve("share_limit", UNLIMITED),
            limit=resolve("limit", UNLIMITED),
        )


def _is_limited(settings: Settings) -> bool:
    return (settings.limit, settings.share_limit, settings.borrow_limit) != (None, None, None)


def _bits(nodes: Iterable[Node]) -> int:
    return sum(1 << node.index for node in nodes)
