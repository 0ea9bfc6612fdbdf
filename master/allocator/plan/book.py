"""The accounts of one resource group: capacity, holdings, targets and the order of offers.

Accounts are kept in thousandths of each resource that the plan counts. Slots are only a unit of
input and display: one slot stands for an equal part of the group's resources.
"""

from __future__ import annotations

import copy
from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, TypeAlias

from master.allocator.plan.groups import DEFAULT_SLOT, Size, Vector
from master.allocator.plan.model import Group, Plan
from master.allocator.plan.room import LenderSets, Room
from master.allocator.plan.targets import Calculator, Target
from master.allocator.plan.tree import UNLIMITED, Column, Node, Tree
from master.allocator.quantities import Quantities, add
from mesos_py.resources.vector import MILLI

# (framework ID, role). The ID is empty for a role's unused reservations.
Pair: TypeAlias = tuple[str, str]
# A leaf's position in the order of offers: step, tier, level, last turn, node index.
Key: TypeAlias = tuple[int, int, float, int, int]
# The steps of a key. The first three are below their target.
OWN, SHARE, BORROW, IDLE_OWNER, SATISFIED = range(5)

_NOTHING: Final[Quantities] = {}
_NO_HOLDINGS: Final[Mapping[Pair, Quantities]] = {}


class Book:
    """The accounts of one group under one interval.

    Attributes:
        names: The resources that are counted. Vectors and `rooms` have one entry for each.
        sizes: What each agent adds to the group, which is nothing while it is inactive.
        holdings: By agent, what each framework holds there, including offers.
        held_by: The same, summed over the agents.
        order: The keys of the leaves with frameworks, sorted.
        unbounded: The leaves that wanted everything when the targets were computed.
        drifted: Whether holdings have changed in a way that may change the targets.
        stale: Whether the demand or the capacity has changed since the targets were computed.
        changed: Whether any holding or target has changed. The reader resets it.
    """

    def __init__(self, plan: Plan, group: Group, interval: str) -> None:
        self.group = group
        self.in_slots = plan.rules.units == "slots"
        self.names = tuple(group.slot or DEFAULT_SLOT) if self.in_slots else plan.dimensions
        self.tree = Tree(plan, group.name, interval)
        self.sizes: dict[str, Size] = {}
        self.total: dict[str, int] = {}
        self.hosts = self.slots = 0
        # By resource, the slots of the agents that have it.
        self._slots_with: dict[str, int] = {}
        self.holdings: dict[str, Mapping[Pair, Quantities]] = {}
        self.held_by: dict[Pair, dict[str, int]] = {}
        self.order: list[Key] = []
        self.unbounded: Collection[int] = ()
        self._keys: dict[int, Key] = {}
        self._turns = [0] * len(self.tree.nodes)
        self._turn = 0
        self._leaves: dict[str, Node] = {}
        self._first: Vector = ()
        self.drifted = self.is_resized = False
        self.rooms: list[Room] = []
        self.targets: list[Target] = []
        self._exact: list[Target] | None = None
        self.rebuild()

    def copy(self) -> Book:
        """Return an independent copy, for a dry run."""
        made = copy.copy(self)
        made.sizes, made.holdings, made.total = (
            dict(self.sizes),
            dict(self.holdings),
            dict(self.total),
        )
        made._slots_with = dict(self._slots_with)
        made.held_by = {pair: dict(each) for pair, each in self.held_by.items()}
        made.rooms = [each.copy() for each in self.rooms]
        made.order, made._keys, made._turns = list(self.order), dict(self._keys), list(self._turns)
        return made

    def switch(self, interval: str) -> None:
        """Take the settings of another interval. Node indexes stay the same."""
        self.tree, self._leaves = Tree(self.tree.plan, self.group.name, interval), {}
        self.rebuild()

    # --- Capacity --------------------------------------------------------------------------------

    def resize(self, agent_id: str, size: Size | None, names: Iterable[str] = ()) -> None:
        """Add, change or remove an agent. Call `rebuild` after the last one."""
        for each, sign in ((self.sizes.pop(agent_id, None), -1), (size, 1)):
            if each is not None and each.scalars:
                add(self.total, each.scalars, sign)
                add(self._slots_with, dict.fromkeys(each.scalars, each.slots), sign)
                self.hosts, self.slots = self.hosts + sign, self.slots + sign * each.slots
        if size is not None:
            self.sizes[agent_id] = size
        if new := [name for name in names if name not in self.names]:
            self.names = (*self.names, *new)
            self.rebuild()
        self.is_resized = True

    def rebuild(self) -> None:
        """Resolve the plan's amounts for the group's current size."""
        tree, nothing = self.tree, [0] * len(self.tree.nodes)
        if self.in_slots:
            [slots] = tree.columns([self.slots], self.hosts)
            columns = [self._column_for(name, slots) for name in self.names]
            # A slot has no shape of its own, so each resource is divided separately.
            self._calculators = [Calculator(tree, [column]) for column in columns]
        else:
            columns = tree.columns([self.total.get(name, 0) for name in self.names], self.hosts)
            self._calculators = [Calculator(tree, columns)]
        held = [room.held for room in self.rooms] + [nothing] * (len(columns) - len(self.rooms))
        self._sets = LenderSets(tree)
        self.rooms = [Room(tree, self._sets, *each) for each in zip(columns, held, strict=True)]
        self._idle: list[Room] | None = None
        self.grains: Vector = (1,) * len(columns)
        if len(self.targets) != len(columns):
            self.retarget({}, (), self.grains, ())
        self.is_resized, self.stale, self.changed = False, True, True

    def _column_for(self, name: str, slots: Column) -> Column:
        """Convert a column of slots to one resource.

        Ownership is an equal part of the whole group. A limit must also allow its slots to be on
        the few agents with a scarce resource, so it counts only the agents that have the resource.
        """
        total = (
            self.total.get(name, 0)
            if self.slots
            else (self.group.slot or DEFAULT_SLOT).get(name, 0)
        )

        def converted(amounts: Sequence[int], count: int) -> list[int]:
            return [each if each == UNLIMITED else each * total // (count or 1) for each in amounts]

        parts = (converted(each, self.slots) for each in (slots.owned, slots.lend))
        limits = slots.borrow, slots.share_limit, slots.limit
        most = (converted(each, self._slots_with.get(name, 0)) for each in limits)
        return Column(name, self.total.get(name, 0), *parts, *most)

    def slot(self) -> dict[str, int]:
        """Return the average size of a slot or, if the plan counts resources, of a one-CPU task."""
        if not self.in_slots and self.group.slot:
            return dict(self.group.slot)
        count = self.slots if self.in_slots else -(-self.total.get("cpus", 0) // MILLI)
        names = self.names if self.in_slots else ("cpus", "mem")
        return {n: m for n in names if count and (m := self.total.get(n, 0) // count)}

    def shown(self, amounts: Iterable[int]) -> dict[str, float]:
        """Convert a vector to the plan's units. In slots, the dominant resource decides."""
        pairs = zip(self.names, amounts, strict=True)
        if not self.in_slots:
            return {name: milli / MILLI for name, milli in pairs}
        return {"slots": max((self.in_units(*each) for each in pairs), key=abs)}

    def in_units(self, name: str, milli: int) -> float:
        """Convert an amount of one resource to the plan's units."""
        if not self.in_slots:
            return milli / MILLI
        if not self.slots:
            return milli / (self.group.slot or DEFAULT_SLOT).get(name, UNLIMITED)
        total = self.total.get(name, 0)
        return round(milli * self._slots_with[name] / total, 3) if total else 0.0

    # --- Reading ---------------------------------------------------------------------------------

    def leaf(self, role: str) -> Node:
        """Return the leaf that a role is charged to."""
        leaf = self._leaves.get(role)
        if leaf is None:
            if len(self._leaves) > 100_000:
                self._leaves.clear()
            leaf = self._leaves[role] = self.tree.leaf_of(role)
        return leaf

    def held(self, leaf: Node) -> Vector:
        return tuple([room.held[leaf.index] for room in self.rooms])

    def target(self, leaf: Node) -> Vector:
        return tuple([each.total[leaf.index] for each in self.targets])

    def deficit(self, leaf: Node) -> Vector:
        """Return how far a leaf is below its target; negative entries are a surplus."""
        pairs = zip(self.targets, self.rooms, strict=True)
        return tuple([target.total[leaf.index] - room.held[leaf.index] for target, room in pairs])

    def exact_target(self, leaf: Node) -> Vector:
        """Return a leaf's target without rounding to whole tasks."""
        if self._exact is None:
            self._exact = self._compute([each.want for each in self.targets], [1] * len(self.names))
        return tuple([each.total[leaf.index] for each in self._exact])

    def available(self, leaf: Node) -> dict[str, int]:
        """Return how much more a leaf may hold under the hard rules."""
        return {room.column.name: room.available(leaf) for room in self.rooms}

    def available_when_idle(self, leaf: Node) -> dict[str, int]:
        """Return how much a leaf could hold under the hard rules if nobody held anything."""
        if self._idle is None:
            nothing = [0] * len(self.tree.nodes)
            self._idle = [Room(self.tree, self._sets, room.column, nothing) for room in self.rooms]
        return {room.column.name: room.available(leaf) for room in self._idle}

    def below_target(self) -> Iterator[Node]:
        """Yield the leaves with frameworks that are below their target, in the order of offers."""
        for key in self.order:
            if key[0] >= IDLE_OWNER:
                return
            yield self.tree.nodes[key[-1]]

    def vacant(self, agent_id: str, name: str) -> int:
        """Return how much of a counted resource nobody holds on an agent."""
        left = self.sizes[agent_id].scalars.get(name, 0)
        for held in self.holdings.get(agent_id, _NO_HOLDINGS).values():
            left -= held.get(name, 0)
        return left

    def has_vacancy(self, agent_id: str, size: Quantities) -> bool:
        return all(self.vacant(agent_id, n) >= m for n, m in size.items() if n in self.names)

    def is_drained(self) -> bool:
        """Return whether the pools and lenders have no CPUs or no memory left."""
        for room in self.rooms:
            if room.column.name in ("cpus", "mem") and max(room.slack) <= 0 < room.column.capacity:
                return True
        return False

    def has_other_consumer(self, agent_id: str, leaf: Node) -> bool:
        """Return whether the group is exclusive, and another leaf holds resources on an agent."""
        return self.group.host_choice == "exclusive" and any(
            any(held.values()) and self.leaf(role) is not leaf
            for (_, role), held in self.holdings.get(agent_id, _NO_HOLDINGS).items()
        )

    def kind(self, leaf: Node) -> int:
        """Return whether the last unit that a leaf holds is OWN, SHARE or BORROW."""
        index, found = leaf.index, OWN
        for room, target in zip(self.rooms, self.targets, strict=True):
            excess = room.held[index] - room.column.owned[index]
            if excess > 0:
                borrows = room.column.borrow[index] and excess > target.share[index]
                found = max(found, BORROW if borrows else SHARE)
        return found

    def labels(self) -> list[Target]:
        """Split the current holdings into own, shared and borrowed units."""
        return self._compute([room.held for room in self.rooms], self.grains)

    def key(self, index: int) -> Key:
        """Compute the position of a leaf in the order of offers."""
        # A leaf that has its target of one contested resource cannot use more of the others.
        found = None
        for room, target in zip(self.rooms, self.targets):  # noqa: B905 (hot path)
            if target.want[index] > target.total[index]:
                key = self._key_in(room, target, index)
                found = key if found is None or key > found else found
        pairs = zip(self.rooms, self.targets, strict=True)
        return found or min([self._key_in(room, target, index) for room, target in pairs])

    def _key_in(self, room: Room, target: Target, index: int) -> Key:
        held, owned, turn = room.held[index], room.column.owned[index], self._turns[index]
        if held < target.total[index]:
            own, share = target.own[index], target.share[index]
            if held < own:
                return OWN, self.tree.nodes[index].settings.rank, held / (owned or 1), turn, index
            if held < own + share:
                return SHARE, 0, (held - own) / share, turn, index
            return BORROW, 0, (held - own - share) / target.borrow[index], turn, index
        node = self.tree.nodes[index]
        if held < owned:
            return IDLE_OWNER, node.settings.rank, held / owned, turn, index
        level = (held - owned) / ((room.column.capacity or 1) * (node.fraction or 1))
        return SATISFIED, -node.settings.share_priority if node.fraction else 0, level, turn, index

    # --- Holdings --------------------------------------------------------------------------------

    def put(self, agent_id: str, held: Mapping[Pair, Quantities]) -> None:
        """Replace what is held on an agent."""
        before = self.holdings.pop(agent_id, _NO_HOLDINGS)
        if held:
            self.holdings[agent_id] = held
        for pair in {**before, **held} if before != held else ():
            old, new = before.get(pair, _NOTHING), held.get(pair, _NOTHING)
            if old != new:
                self._change(pair, {n: new.get(n, 0) - old.get(n, 0) for n in self.names})

    def charge(self, agent_id: str, pair: Pair, amounts: Quantities, sign: int = 1) -> None:
        """Add resources to a holding, or subtract them if `sign` is -1, until the next `put`."""
        before = self.holdings.get(agent_id, _NO_HOLDINGS)
        add(held := dict(before.get(pair, _NOTHING)), amounts, sign)
        self.holdings[agent_id] = {**before, pair: held}
        self._change(pair, {name: sign * amounts.get(name, 0) for name in self.names})

    def take_turn(self, leaf: Node) -> None:
        """Put a leaf behind its equals at its next charge."""
        self._turns[leaf.index] = self._turn = self._turn + 1

    def _change(self, pair: Pair, delta: Quantities) -> None:
        leaf = self.leaf(pair[1])
        add(held := self.held_by.setdefault(pair, {}), delta)
        if not any(held.values()):
            del self.held_by[pair]
        for room in self.rooms:
            if units := delta[room.column.name]:
                room.change(leaf, units)
        index, self.changed = leaf.index, True
        self.drifted = self.drifted or index not in self.unbounded
        if (old := self._keys.get(index)) is not None:
            del self.order[bisect_left(self.order, old)]
            self._keys[index] = key = self.key(index)
            insort(self.order, key)

    # --- Targets ---------------------------------------------------------------------------------

    def retarget(
        self, wants: Mapping[int, Vector], unbounded: Collection[int], grains: Vector, first: Vector
    ) -> None:
        """Recompute the targets from the demand of each leaf.

        Targets are rounded to `grains`. `first` is the size of one task of the unplanned roles.
        """
        table = [[0] * len(self.tree.nodes) for _ in self.names]
        for index, amounts in wants.items():
            for row, amount in zip(table, amounts, strict=True):
                row[index] = amount
        self.grains, self._first, self.unbounded = grains, first, unbounded
        self.targets = self._compute(table, grains)
        self._exact = None if self.in_slots else self.targets
        self.stale, self.drifted, self.changed = False, False, True
        self._keys = {index: self.key(index) for index in self._keys}
        self.order = sorted(self._keys.values())

    def _compute(self, wants: Sequence[Sequence[int]], grains: Sequence[int]) -> list[Target]:
        if not self.in_slots:
            return self._calculators[0].compute(wants, 1, self._first)
        return [
            calculator.compute([wants[d]], grains[d], self._first[d : d + 1])[0]
            for d, calculator in enumerate(self._calculators)
        ]

    def enlist(self, index: int, listed: bool) -> None:
        """Add a leaf to the order of offers, or remove it."""
        if listed and index not in self._keys:
            self._keys[index] = key = self.key(index)
            insort(self.order, key)
        elif not listed and index in self._keys:
            del self.order[bisect_left(self.order, self._keys.pop(index))]
