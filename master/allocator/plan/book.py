"""Track the capacity, usage, targets and offer order of one group of agents in a resource plan.

A `Book` holds this accounting, in thousandths of each resource that the plan counts. Slots are used
only for input and display.

If a consumer owns specific hosts in a group, those hosts get a separate `Book` in which the
consumer owns everything. Loans, reclaim and the offer order then apply to exactly those hosts.
"""

from __future__ import annotations

import copy
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from typing import Final

from master.allocator.plan.groups import DEFAULT_SLOT, NO_SIZE, Meter, Size, Vector
from master.allocator.plan.limits import Limit, Others, tightest
from master.allocator.plan.model import Group, Plan
from master.allocator.plan.room import LenderSets, Room
from master.allocator.plan.slots import Slots, convert
from master.allocator.plan.targets import Calculator, Target
from master.allocator.plan.tree import UNLIMITED, Column, Node, Tree
from master.allocator.quantities import ESSENTIAL, Quantities, add, whole
from mesos_py.allocation import AgentRow
from mesos_py.resources.vector import MILLI

# (framework ID, role). The ID is empty for a role's unused reservations.
type Pair = tuple[str, str]
# A leaf's position in the order of offers: step, tier, level, last turn, node index.
type Key = tuple[int, int, float, int, int]
# The steps of a key. The first three are below their target.
OWN, SHARE, BORROW, IDLE_OWNER, SATISFIED = range(5)

_NOTHING: Final[Quantities] = {}
_NO_HOLDINGS: Final[Mapping[Pair, Quantities]] = {}
_MAX_CACHED_ROLES: Final = 100_000


def book_name(group: str, owner: str) -> str:
    """Return the name of the `Book` for a group, or for the hosts that `owner` owns in it."""
    return f"{group}:{owner}" if owner else group


class Book:
    """The resource accounting of one group, or of one consumer's hosts in the group.

    Attributes:
        owner: The path of the consumer that owns the hosts, or "" for the group's unowned agents.
        siblings: The other `Book` objects of the same group.
        names: The counted resources. Vectors, `columns`, `rooms` and `targets` follow this order.
        sizes: The capacity that each agent contributes. An inactive agent contributes none.
        hosts: The number of agents that contribute capacity.
        slot: The size of a typical task.
        holdings: By agent, the resources that each framework holds there, including offers.
        held_by: Each framework's `holdings`, summed over the agents.
        unbounded: The leaf consumers that had unlimited demand when the targets were computed.
        drifted: Whether holdings have changed in a way that may change the targets.
        stale: Whether the demand or the capacity has changed since the targets were computed.
        changed: Whether any holding or target has changed. The caller resets this flag.
    """

    def __init__(self, plan: Plan, group: Group, interval: str, owner: str = "") -> None:
        self.group = group
        self.owner = owner
        self.name = book_name(group.name, owner)
        self.siblings: Sequence[Book] = ()
        self.in_slots = plan.rules.units == "slots"
        self._meter = Meter(plan, group)
        self.names = self._meter.names
        self.sizes: dict[str, Size] = {}
        self._shapes: Counter[Size] = Counter()
        self.holdings: dict[str, Mapping[Pair, Quantities]] = {}
        self.held_by: dict[Pair, dict[str, int]] = {}
        # The resources held on agents that add no capacity, such as inactive agents.
        self._stranded: dict[str, Quantities] = {}
        self.columns: list[Column] = []
        # Both lists have one entry per resource. `_bounds` has the limits and ownership to enforce.
        # `_claims` has the amount that each leaf consumer may reclaim as an owner.
        self._bounds: list[Column] = []
        self._claims: list[Sequence[int]] = []
        self.rooms: list[Room] = []
        self.targets: list[Target] = []
        self._exact: list[Target] | None = None
        self.unbounded: Collection[int] = ()
        self.drifted = False
        self._order: list[Key] = []
        self._keys: dict[int, Key] = {}
        # `_moved` has the leaf consumers whose sort keys are out of date. `_turns` has the sequence
        # number of each leaf's last offer.
        self._moved: set[int] = set()
        self._turns: dict[int, int] = {}
        self._turn = 0
        self.switch(plan, interval)

    def copy(self) -> Book:
        """Return an independent copy, for a dry run. The caller replaces its `siblings`."""
        made = copy.copy(self)
        made.sizes, made._shapes = dict(self.sizes), Counter(self._shapes)
        made.holdings, made._stranded = dict(self.holdings), dict(self._stranded)
        made.held_by = {pair: dict(each) for pair, each in self.held_by.items()}
        made.rooms = [each.copy() for each in self.rooms]
        made._order, made._keys = list(self._order), dict(self._keys)
        made._moved, made._turns = set(self._moved), dict(self._turns)
        return made

    def switch(self, plan: Plan, interval: str) -> None:
        """Apply the settings of one of the plan's time intervals. Node indexes do not change."""
        self.tree = Tree(plan, self.group.name, interval, self.owner)
        self._sets = LenderSets(self.tree)
        self._leaves: dict[str, Node] = {}
        self.rebuild()

    # --- Capacity --------------------------------------------------------------------------------

    def add_agent(self, agent: AgentRow) -> None:
        """Add an agent's capacity. Call `rebuild` after the last change of agents."""
        size = self._meter.measure(agent)
        self.sizes[agent.agent_id] = size if agent.active else NO_SIZE
        if agent.active and size.scalars:
            self._shapes[size] += 1
        if self.names is not self._meter.names:
            # The agent has a resource that no earlier agent had. Rebuild now, because the resource
            # must be tracked before the agent's usage is recorded.
            self.names = self._meter.names
            self.rebuild()
        self.is_resized = True

    def remove_agent(self, agent_id: str) -> None:
        """Remove an agent with its holdings. Call `rebuild` after the last change of agents."""
        self.put(agent_id, _NO_HOLDINGS)
        self._shapes -= {self.sizes.pop(agent_id): 1}
        self.is_resized = True

    def rebuild(self) -> None:
        """Recompute ownership and limits, which may be percentages, for the current capacity."""
        self.hosts = self._shapes.total()
        self.total: dict[str, int] = {}
        for size, agents in self._shapes.items():
            add(self.total, size.scalars, agents)
        # Tasks on inactive agents still count as usage. Add their resources to the capacity, so
        # that they do not reduce what is available on the active agents.
        capacity = dict(self.total)
        for amounts in self._stranded.values():
            add(capacity, amounts)
        shapes = sum((each._shapes for each in self.siblings), self._shapes)
        if self.in_slots:
            self._resolve_slots(capacity, shapes)
        else:
            self._resolve_resources(capacity, shapes)
        if self.owner:
            # The owner of these hosts owns their whole capacity, regardless of slot sizes.
            self.columns = [self._owned_whole(each) for each in self.columns]
            self._bounds = [self._owned_whole(each) for each in self._bounds]
            self._claims = [each.owned for each in self.columns]
        self._calculators = self._new_calculators(self.columns)
        held = {room.column.name: room.held for room in self.rooms}
        self.rooms = [self._new_room(d, held.get(name)) for d, name in enumerate(self.names)]
        self._empty_rooms: list[Room] = []
        if len(self.targets) != len(self.names):
            self.retarget({}, (), (1,) * len(self.names), ())
        self.is_resized, self.stale, self.changed = False, True, True

    def _resolve_slots(self, capacity: Quantities, group_shapes: Counter[Size]) -> None:
        slots = self._slots = Slots(self._shapes, self.names, self.group.slot or DEFAULT_SLOT)
        in_group = sum(size.slots * agents for size, agents in group_shapes.items())
        [counts] = self.tree.columns([slots.count], group_shapes.total(), [in_group])
        self.columns = [
            slots.for_targets(name, counts, capacity.get(name, 0)) for name in self.names
        ]
        self._bounds = [slots.for_hard_rules(column, counts) for column in self.columns]
        self._claims = [convert(counts.owned, slots.size[name]) for name in self.names]
        self.slot = whole({name: int(milli) for name, milli in slots.mean.items()})

    def _resolve_resources(self, capacity: Quantities, group_shapes: Counter[Size]) -> None:
        in_group = [
            sum(size.scalars.get(name, 0) * agents for size, agents in group_shapes.items())
            for name in self.names
        ]
        total = [self.total.get(name, 0) for name in self.names]
        columns = self.tree.columns(total, group_shapes.total(), in_group)
        self.columns = [replace(each, capacity=capacity.get(each.name, 0)) for each in columns]
        self._bounds = self.columns
        self._claims = [column.owned for column in self.columns]
        cpus = max(1, -(-self.total.get("cpus", 0) // MILLI))
        per_cpu = {name: self.total.get(name, 0) // cpus for name in ("cpus", "mem")}
        self.slot = whole(self.group.slot or per_cpu)

    def _owned_whole(self, column: Column) -> Column:
        return replace(column, owned=self.tree.owning_all(column.capacity))

    def _new_calculators(self, columns: Sequence[Column]) -> list[Calculator]:
        if not self.in_slots:
            return [Calculator(self.tree, columns)]
        # A task's ratio of CPUs to memory may differ from a slot's, so divide each resource
        # separately.
        return [Calculator(self.tree, [column]) for column in columns]

    def _new_room(self, dimension: int, held: Sequence[int] | None = None) -> Room:
        """Create the `Room` that enforces limits on one resource. `held` defaults to no usage."""
        held = held or [0] * len(self.tree.nodes)
        return Room(self.tree, self._sets, self._bounds[dimension], held)

    def shown(self, amounts: Iterable[int]) -> dict[str, float]:
        """Convert amounts to the plan's display units.

        If the plan counts slots, the result is the largest slot count of any one resource.
        """
        pairs = zip(self.names, amounts, strict=True)
        units = {name: self.in_units(name, milli) for name, milli in pairs}
        return {"slots": max(units.values(), key=abs)} if self.in_slots else units

    def in_units(self, name: str, milli: int) -> float:
        """Convert an amount of one resource to the plan's units."""
        return self._slots.count_in(name, milli) if self.in_slots else milli / MILLI

    # --- Leaves ----------------------------------------------------------------------------------

    def leaf(self, role: str) -> Node:
        """Return the leaf that a role is charged to."""
        leaf = self._leaves.get(role)
        if leaf is None:
            if len(self._leaves) > _MAX_CACHED_ROLES:
                self._leaves.clear()
            leaf = self._leaves[role] = self.tree.leaf_of(role)
        return leaf

    def is_home(self, leaf: Node) -> bool:
        """Return whether these hosts are owned by the consumer `leaf` or one of its ancestors."""
        return self.tree.owner is not None and self.tree.owner.contains(leaf)

    def tier(self, leaf: Node) -> int:
        """Rank these agents for placing a leaf consumer's tasks. Lower tiers are filled first.

        The leaf's own hosts come first, then its ancestors' hosts, then unowned agents, and finally
        the hosts of other consumers.
        """
        owner = self.tree.owner
        return 0 if owner is None else -owner.index if owner.contains(leaf) else 1

    def preference(self, leaf: Node) -> tuple[int, int]:
        """Return a sort key that is lowest for the `Book` that a consumer should fill first."""
        return self.tier(leaf), self.tree.nodes[leaf.index].settings.prefer

    def concerns(self, node: Node) -> bool:
        """Return whether a consumer may use these agents, or already holds resources on them."""
        owner = self.tree.owner
        if owner is None or owner.children or node.contains(owner):
            return True
        nodes = self.tree.nodes[node.index : node.end]
        return any(each.lenders or any(self.held(each).values()) for each in nodes)

    def held(self, leaf: Node) -> dict[str, int]:
        return {room.column.name: room.held[leaf.index] for room in self.rooms}

    def target(self, leaf: Node) -> dict[str, int]:
        pairs = zip(self.names, self.targets, strict=True)
        return {name: target.total[leaf.index] for name, target in pairs}

    def usable_target(self, leaf: Node) -> dict[str, int]:
        """Return a leaf consumer's target for display, reduced to what its tasks could use.

        In a plan that counts slots, CPUs and memory are divided separately. The target can
        therefore include memory without matching CPUs, or the reverse.
        """
        found, held, index = self.target(leaf), self.held(leaf), leaf.index
        targets = zip(self.names, self.targets, strict=True)
        wants = {n: each.want[index] for n, each in targets if n in ESSENTIAL and each.want[index]}
        if self.in_slots and wants:
            part = min(Fraction(found[name], want) for name, want in wants.items())
            for name, want in wants.items():
                found[name] = min(found[name], max(int(want * part), held[name]))
        return found

    def deficit(self, leaf: Node) -> dict[str, int]:
        """Return how far a leaf is below its target; negative entries are a surplus."""
        add(found := self.target(leaf), self.held(leaf), -1)
        return found

    def has_surplus(self, leaf: Node) -> bool:
        """Return whether a leaf consumer holds more than its target of any resource."""
        return min(self.deficit(leaf).values()) < 0

    def exact_target(self, leaf: Node) -> dict[str, int]:
        """Return a leaf consumer's target allocation, without rounding to whole tasks."""
        if self._exact is None:
            self._exact = self._compute([each.want for each in self.targets], [1] * len(self.names))
        pairs = zip(self.names, self._exact, strict=True)
        return {name: target.total[leaf.index] for name, target in pairs}

    def guarantee(self, leaf: Node) -> dict[str, int]:
        """Return the resources that a leaf consumer may reclaim because it owns them."""
        found, index = {}, leaf.index
        for column, target, claims in zip(self.columns, self.targets, self._claims, strict=True):
            owned, own = column.owned[index], target.own[index]
            if own < min(owned, target.want[index]):
                # Consumers own more in total than the group now has. Scale this consumer's
                # guarantee down to the part of its ownership that it can get.
                found[column.name] = claims[index] * own // owned
            elif claims[index]:
                found[column.name] = claims[index]
        return found

    def available(self, leaf: Node) -> dict[str, int]:
        """Return how much more a leaf consumer may hold under the plan's limits and ownership."""
        rooms = self.rooms
        if not self._shares_limits(leaf):
            return {room.column.name: room.available(leaf) for room in rooms}
        return {r.column.name: r.available(leaf, self.limits(r.column, leaf)) for r in rooms}

    def limits(self, column: Column, leaf: Node) -> dict[int, int]:
        """Return the limits of a leaf consumer and its limited ancestors, by node index.

        A limit covers the whole group, so the usage in `siblings` is subtracted from each limit.
        """
        nodes = leaf, *leaf.capped
        return {node.index: self.tightest_limit(column, node).left for node in nodes}

    def tightest_limit(self, column: Column, node: Node) -> Limit:
        """Return a consumer's most restrictive limit on these agents."""
        return tightest(column, node, self.other_rooms(column.name), self.tree.owner)

    def other_rooms(self, name: str) -> Others:
        """Return the accounting for one resource in each other `Book` of the group.

        Each entry has the consumer that owns that book's hosts, and the book's `Room` for `name`.
        """
        others = (each for each in self.siblings if each.sizes and name in each.names)
        return [(each.tree.owner, each.rooms[each.names.index(name)]) for each in others]

    def _shares_limits(self, leaf: Node) -> bool:
        return bool(self.siblings) and (bool(leaf.capped) or leaf.index in self.tree.limited)

    def available_when_empty(self, leaf: Node) -> dict[str, int]:
        """Return the most that the plan would let a leaf consumer hold if all agents were idle."""
        if not self._empty_rooms:
            self._empty_rooms = [self._new_room(d) for d in range(len(self.names))]
        return {room.column.name: room.available(leaf) for room in self._empty_rooms}

    def tasks_within_limit(self, leaf: Node, size: Quantities) -> int:
        """Return how many tasks of `size` fit within the limits of a consumer and its ancestors."""
        counts = (
            room.column.limit[node.index] // size[room.column.name]
            for room in self.rooms
            if size.get(room.column.name)
            for node in (leaf, *leaf.capped)
        )
        return min(counts, default=UNLIMITED)

    def allows_whole(self, leaf: Node, amounts: Quantities) -> bool:
        """Return whether `leaf`, the first consumer in the offer order, may take all `amounts`."""
        index = leaf.index
        is_below_target = self._keys[index][0] < IDLE_OWNER
        for room, target in zip(self.rooms, self.targets):  # noqa: B905 (hot path)
            milli = amounts.get(room.column.name, 0)
            if is_below_target and room.held[index] + milli > target.total[index]:
                return False
            if not room.allows(leaf, milli):
                return False
        return True

    def kind(self, leaf: Node) -> int:
        """Return whether the last unit that a leaf holds is OWN, SHARE or BORROW."""
        index, found = leaf.index, OWN
        for room, target, claims in zip(self.rooms, self.targets, self._claims, strict=True):
            excess = room.held[index] - claims[index]
            if excess > 0:
                borrows = room.column.borrow[index] and excess > target.share[index]
                found = max(found, BORROW if borrows else SHARE)
        return found

    def labels(self) -> list[Target]:
        """Split each consumer's current usage into owned, shared-pool and borrowed amounts."""
        return self._compute([room.held for room in self.rooms], self._grains)

    # --- Agents ----------------------------------------------------------------------------------

    def vacant(self, agent_id: str, name: str) -> int:
        """Return the amount of a resource that is neither allocated nor offered on an agent."""
        left = self.sizes[agent_id].scalars.get(name, 0)
        for held in self.holdings.get(agent_id, _NO_HOLDINGS).values():
            left -= held.get(name, 0)
        return left

    def is_closed(self, agent_id: str, leaf: Node) -> bool:
        """Return whether an agent is closed to the tasks of a leaf consumer.

        An agent is closed if it has no slots, or if its group is exclusive and another consumer
        uses the agent.
        """
        if not self.sizes[agent_id].scalars:
            return True
        return self.group.host_choice == "exclusive" and any(
            any(held.values()) and self.leaf(role) is not leaf
            for (_, role), held in self.holdings.get(agent_id, _NO_HOLDINGS).items()
        )

    # --- Holdings --------------------------------------------------------------------------------

    def put(self, agent_id: str, held: Mapping[Pair, Quantities], *, is_news: bool = True) -> None:
        """Replace the record of the resources that each framework holds on an agent.

        Pass `is_news=False` if the call only undoes trial allocations. The consumers' targets are
        then not marked as outdated.
        """
        before = self.holdings.pop(agent_id, _NO_HOLDINGS)
        if held:
            self.holdings[agent_id] = held
        if before == held:
            return
        if not self.sizes[agent_id].scalars:
            self._strand(agent_id, held.values())
        for pair in {**before, **held}:
            old, new = before.get(pair, _NOTHING), held.get(pair, _NOTHING)
            if old != new:
                add(change := dict(new), old, -1)
                leaf = self._change(pair, change, 1)
                if is_news:
                    self.note_drift(leaf)

    def note_drift(self, leaf: Node) -> None:
        """Set `drifted` if a change in this consumer's usage may change the targets."""
        self.drifted |= leaf.index not in self.unbounded or self._shares_limits(leaf)

    def _strand(self, agent_id: str, holdings: Iterable[Quantities]) -> None:
        before, total = self._stranded.pop(agent_id, _NOTHING), dict[str, int]()
        for amounts in holdings:
            add(total, amounts)
        if total:
            self._stranded[agent_id] = total
        self.is_resized |= total != before

    def charge(self, agent_id: str, pair: Pair, amounts: Quantities, sign: int = 1) -> Node:
        """Add `amounts` to a framework's usage on an agent, and return its leaf consumer.

        A `sign` of -1 subtracts instead. The change lasts until the next `put` for the agent.
        """
        before = self.holdings.get(agent_id, _NO_HOLDINGS)
        held = amounts
        if pair in before or sign < 0:
            add(held := dict(before.get(pair, _NOTHING)), amounts, sign)
        self.holdings[agent_id] = {**before, pair: held} if before else {pair: held}
        return self._change(pair, amounts, sign)

    def grant(self, agent_id: str, pair: Pair, amounts: Quantities) -> Node:
        """Count an offer as usage, and return the framework's leaf consumer.

        The consumer then loses ties in the offer order, so that equal consumers take turns.
        """
        leaf = self.charge(agent_id, pair, amounts)
        self._turns[leaf.index] = self._turn = self._turn + 1
        return leaf

    def _change(self, pair: Pair, amounts: Quantities, sign: int) -> Node:
        leaf = self._leaves.get(pair[1]) or self.leaf(pair[1])
        held = self.held_by.get(pair) or self.held_by.setdefault(pair, {})
        for room in self.rooms:
            name = room.column.name
            if milli := sign * amounts.get(name, 0):
                held[name] = held.get(name, 0) + milli
                room.change(leaf, milli)
        if not any(held.values()):
            del self.held_by[pair]
        self._moved.add(leaf.index)
        self.changed = True
        return leaf

    # --- Targets ---------------------------------------------------------------------------------

    def retarget(
        self,
        wants: Mapping[int, Quantities],
        unbounded: Collection[int],
        grains: Vector,
        first: Vector,
        floors: Mapping[int, Quantities] | None = None,
    ) -> None:
        """Recompute each leaf consumer's target allocation from the demand.

        Args:
            wants: The demand of each leaf, by node index.
            grains: For each resource, the amount to which targets are rounded.
            first: The size of one task of the roles that the plan does not list.
            floors: The advance reservations of each leaf, which are its minimum target.
        """
        self._grains, self._first, self.unbounded = grains, first, unbounded
        self._floors = floors or {}
        if self.siblings and self.tree.limited:
            self._calculators = self._new_calculators([self._limited(c) for c in self.columns])
        self.targets = self._compute(self._table(wants), grains)
        self._exact = None if self.in_slots else self.targets
        self.stale, self.drifted, self.changed = False, False, True
        self._keys = {index: self.key(index) for index in self._keys}
        self._order = sorted(self._keys.values())
        self._moved.clear()

    @property
    def grains(self) -> dict[str, int]:
        """The amount of each resource that targets are rounded to."""
        return dict(zip(self.names, self._grains, strict=True))

    def exact_targets_for(self, wants: Mapping[int, Quantities]) -> dict[int, dict[str, int]]:
        """Return the unrounded targets for the hypothetical demand `wants`, by node index."""
        targets = self._compute(self._table(wants), [1] * len(self.names))
        pairs = list(zip(self.names, targets, strict=True))
        return {index: {name: each.total[index] for name, each in pairs} for index in wants}

    def _table(self, wants: Mapping[int, Quantities]) -> list[list[int]]:
        table = [[0] * len(self.tree.nodes) for _ in self.names]
        for name, row in zip(self.names, table, strict=True):
            for index, amounts in wants.items():
                row[index] = amounts.get(name, 0)
        return table

    def _limited(self, column: Column) -> Column:
        """Return `column` with its limits reduced by the usage on the group's other agents."""
        left = list(column.limit)
        for index, node in self.tree.limited.items():
            left[index] = self.tightest_limit(column, node).left
        return replace(column, limit=left)

    def _compute(self, wants: Sequence[Sequence[int]], grains: Sequence[int]) -> list[Target]:
        floors = [
            {index: each[name] for index, each in self._floors.items() if each.get(name)}
            for name in self.names
        ]
        if not self.in_slots:
            return self._calculators[0].above_floors(wants, floors, 1, self._first)
        return [
            each.above_floors([wants[d]], [floors[d]], grains[d], self._first[d : d + 1])[0]
            for d, each in enumerate(self._calculators)
        ]

    # --- The order of offers ---------------------------------------------------------------------

    def enlist(self, index: int, listed: bool) -> None:
        """Add a leaf to the order of offers, or remove it."""
        if listed and index not in self._keys:
            self._keys[index] = key = self.key(index)
            insort(self._order, key)
        elif not listed and index in self._keys:
            del self._order[bisect_left(self._order, self._keys.pop(index))]

    def order(self) -> list[Key]:
        """Return the sort keys of the leaf consumers that have frameworks, in offer order."""
        order, keys = self._order, self._keys
        while self._moved:
            if (index := self._moved.pop()) in keys:
                del order[0 if order[0] is keys[index] else bisect_left(order, keys[index])]
                keys[index] = key = self.key(index)
                insort(order, key)
        return order

    def below_target(self) -> Iterator[Node]:
        """Yield the leaves with frameworks that are below their target, in the order of offers."""
        for key in self.order():
            if key[0] >= IDLE_OWNER:
                return
            yield self.tree.nodes[key[-1]]

    def key(self, index: int) -> Key:
        """Compute the position of a leaf in the order of offers."""
        # A leaf that has its target of one contested resource cannot use more of the others.
        found = None
        for dimension, target in enumerate(self.targets):
            if target.want[index] > target.total[index]:
                key = self._key_in(dimension, index)
                found = key if found is None or key > found else found
        return found or min([self._key_in(d, index) for d in range(len(self.names))])

    def _key_in(self, dimension: int, index: int) -> Key:
        column, target = self.columns[dimension], self.targets[dimension]
        held, turn = self.rooms[dimension].held[index], self._turns.get(index, 0)
        node, owned = self.tree.nodes[index], column.owned[index]
        if held < target.total[index]:
            own, share = target.own[index], target.share[index]
            if held < own:
                return OWN, node.settings.rank, held / (owned or 1), turn, index
            if held < own + share:
                return SHARE, 0, (held - own) / share, turn, index
            return BORROW, 0, (held - own - share) / target.borrow[index], turn, index
        if held < owned:
            return IDLE_OWNER, node.settings.rank, held / owned, turn, index
        level = (held - owned) / ((column.capacity or 1) * (node.fraction or 1))
        return SATISFIED, -node.settings.share_priority if node.fraction else 0, level, turn, index
