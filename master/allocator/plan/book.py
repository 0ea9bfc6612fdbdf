"""The accounts of one resource group: capacity, holdings, targets and the order of offers.

All quantities are in thousandths. With slots, a framework pays for its dominant share of an agent,
and the agent's vacant slots are those that still fit into its free resources. Holdings of different
shapes therefore add up to more than the agent's size, and the group's capacity grows accordingly.
"""

from __future__ import annotations

import copy
from bisect import bisect_left, insort
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from operator import add, gt, sub
from typing import Final, NamedTuple, TypeAlias

from master.allocator.plan.groups import Meter, Vector, group_meter, scale_of
from master.allocator.plan.model import Group, Plan
from master.allocator.plan.room import LenderSets, Room
from master.allocator.plan.targets import Calculator, Target
from master.allocator.plan.tree import UNLIMITED, Column, Node, Tree
from master.allocator.revocation.quantities import subtract

# (framework ID, role). The ID is empty for a role's unused reservations.
Pair: TypeAlias = tuple[str, str]
# A leaf's position in the order of offers: step, tier, level, last turn, node index.
Key: TypeAlias = tuple[int, int, float, int, int]

# The steps of a key. The first three are below their target.
OWN, SHARE, BORROW, IDLE_OWNER, SATISFIED = range(5)
_NO_SCALARS: Final[Mapping[str, int]] = {}


class Holding(NamedTuple):
    """What a framework holds in one role on one agent, and the units charged for it.

    `prepaid` is the part of `scalars` that is still free and held for the framework.
    """

    scalars: Mapping[str, int]
    paid: Vector
    prepaid: Mapping[str, int] = _NO_SCALARS


class Account(NamedTuple):
    """The state of one agent. It is replaced on change, so that copies of a book can share it.

    `size` is 0 for an inactive agent.
    """

    meter: Meter
    size: Vector
    used: Vector
    vacant: Vector
    holdings: Mapping[Pair, Holding]

    def free(self) -> dict[str, int]:
        """Return the metered resources that nobody holds."""
        found = self.meter.amounts(self.size)
        for holding in self.holdings.values():
            for name, milli in found.items():
                found[name] = max(0, milli - holding.scalars.get(name, 0))
        return found

    def has_leftovers(self) -> bool:
        """Return whether a task could start without taking any vacant unit."""
        if not self.holdings:
            return False
        if any(holding.prepaid for holding in self.holdings.values()):
            return True
        if len(self.size) > 1:
            return False
        # The vacant units are rounded down.
        free, kept = self.free(), self.meter.amounts((self.vacant[0] + 1,))
        return all(free[name] > kept[name] for name in ("cpus", "mem") if name in free)


class Book:
    """The accounts of one group under one interval.

    Attributes:
        size: The sum of the active agents' sizes.
        capacity: The units that are in use or vacant.
        scale: The units that make up one slot, or 1 if the plan counts resources.
        grain: The unit that the targets are rounded to.
        meter: The meter of a typical agent.
        holders: By leaf index, the units that each framework holds.
        inactive: The agents without capacity on which something is still held.
        order: The keys of the leaves with frameworks, sorted.
        turn: The number of charges so far.
        stale: Whether the targets need to be recomputed.
        changed: Whether any holding has changed. The reader resets it.
    """

    def __init__(self, plan: Plan, group: Group, interval: str) -> None:
        self.group = group
        self.zero: Vector = (0,) * len(plan.dimensions)
        self.size = self.capacity = self.zero
        self.scale = self.grain = scale_of(plan)
        self.hosts = 0
        self.meter = group_meter(plan, group)
        self.accounts: dict[str, Account] = {}
        self.holders: dict[int, dict[Pair, Vector]] = {}
        self.inactive: set[str] = set()
        self.tree = Tree(plan, group.name, interval)
        size = len(self.tree.nodes)
        self._build([[0] * size for _ in self.zero])
        self.targets = self._calculator.compute([[0] * size for _ in self.zero])
        self.order: list[Key] = []
        self._keys: dict[int, Key] = {}
        self._turns = [0] * size
        self.turn = 0
        # The sum of all holdings in the first dimension.
        self._used = 0
        self._leaves: dict[str, Node] = {}
        self._unbounded: Collection[int] = ()
        self._first: Vector = ()
        self._exact: list[Target] | None = None
        self._fair: list[Target] | None = None
        self.stale = self.changed = True

    def copy(self) -> Book:
        """Return an independent copy, for a dry run."""
        made = copy.copy(self)
        made.accounts, made.rooms = dict(self.accounts), [each.copy() for each in self.rooms]
        made.holders = {index: dict(each) for index, each in self.holders.items()}
        made.inactive = set(self.inactive)
        made.order, made._keys, made._turns = list(self.order), dict(self._keys), list(self._turns)
        return made

    def switch(self, interval: str) -> None:
        """Take the settings of another interval. Node indexes stay the same."""
        self.tree = Tree(self.tree.plan, self.group.name, interval)
        self._leaves = {}
        self._build([room.held for room in self.rooms])
        self.stale = self.changed = True

    def _build(self, held: Sequence[Sequence[int]]) -> None:
        tree, sets = self.tree, LenderSets(self.tree)
        whole = tree.columns([each // self.scale for each in self.size], self.hosts)
        columns = [_scaled(c, self.scale, n) for c, n in zip(whole, self.capacity, strict=True)]
        self._calculator = Calculator(tree, columns)
        self._built_for = self.size, self.hosts
        self._idle: list[Room] | None = None
        self.rooms = [Room(tree, sets, *each) for each in zip(columns, held, strict=True)]

    def _rebuild(self) -> None:
        """Follow a change of the group's size or capacity."""
        if self._built_for != (self.size, self.hosts):
            self._build([room.held for room in self.rooms])
        elif self.capacity != tuple(room.column.capacity for room in self.rooms):
            for room, capacity in zip(self.rooms, self.capacity, strict=True):
                room.column = replace(room.column, capacity=capacity)
            self._calculator = Calculator(self.tree, [room.column for room in self.rooms])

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

    def owned_target(self, leaf: Node) -> Vector:
        return tuple([each.own[leaf.index] for each in self.targets])

    def exact_target(self, leaf: Node) -> Vector:
        """Return a leaf's target without rounding to whole tasks."""
        if self._exact is None:
            wants = [each.want for each in self.targets]
            self._exact = self._calculator.compute(wants, 1, self._first)
        return tuple([each.total[leaf.index] for each in self._exact])

    def fair_share(self, leaf: Node) -> Vector:
        """Return what a leaf would get if all leaves with demand wanted everything."""
        if self._fair is None:
            busy = list(map(any, zip(*(each.want for each in self.targets), strict=True)))
            wants = [[capacity * each for each in busy] for capacity in self.capacity]
            self._fair = self._calculator.compute(wants, 1, self._first)
        return tuple([each.total[leaf.index] for each in self._fair])

    def held_by(self, pair: Pair) -> Vector:
        """Return the units that a framework holds in a role."""
        return self.holders.get(self.leaf(pair[1]).index, {}).get(pair, self.zero)

    def has_siblings(self, pair: Pair) -> bool:
        """Return whether another framework holds units in the same leaf."""
        holders = self.holders.get(self.leaf(pair[1]).index, ())
        return any(each[0] not in ("", pair[0]) for each in holders)

    def available_when_idle(self, leaf: Node) -> Vector:
        """Return how much a leaf could hold under the hard rules if nobody held anything."""
        self._rebuild()
        if self._idle is None:
            sets, nothing = LenderSets(self.tree), [0] * len(self.tree.nodes)
            pairs = zip(self.rooms, self.size, strict=True)
            columns = (replace(room.column, capacity=size) for room, size in pairs)
            self._idle = [Room(self.tree, sets, column, nothing) for column in columns]
        return tuple([room.available(leaf) for room in self._idle])

    def ceiling(self, leaf: Node) -> Vector:
        """Return how much more a leaf's limits allow, whether or not the pools have it."""
        return tuple([room.available(leaf, UNLIMITED // 2) for room in self.rooms])

    def available(self, leaf: Node) -> Vector:
        """Return how much more a leaf may hold under the hard rules."""
        return tuple([room.available(leaf) for room in self.rooms])

    def deficit(self, leaf: Node) -> Vector:
        """Return how far a leaf is below its target; negative entries are a surplus."""
        return tuple(map(sub, self.target(leaf), self.held(leaf)))

    def below_target(self) -> Iterator[Node]:
        """Yield the leaves with frameworks that are below their target, in the order of offers."""
        for key in self.order:
            if key[0] >= IDLE_OWNER:
                return
            yield self.tree.nodes[key[-1]]

    def kind(self, leaf: Node) -> int:
        """Return whether the last unit that a leaf holds is OWN, SHARE or BORROW."""
        index, found = leaf.index, OWN
        for room, target in zip(self.rooms, self.targets, strict=True):
            excess = room.held[index] - room.column.owned[index]
            if excess > 0:
                borrows = room.column.borrow[index] and excess > target.share[index]
                found = max(found, BORROW if borrows else SHARE)
        return found

    def is_contended(self) -> bool:
        """Return whether a leaf is below its target while another leaf holds something."""
        order = self.order
        if not order or order[0][0] >= IDLE_OWNER:
            return False
        held = self.rooms[0].held
        several = len(order) > 1 and order[1][0] < IDLE_OWNER
        return self._used > (0 if several else held[order[0][-1]])

    def labels(self) -> list[Target]:
        """Split the current holdings into own, shared and borrowed units."""
        return self._calculator.compute([room.held for room in self.rooms], self.grain)

    def key(self, index: int) -> Key:
        """Compute the position of a leaf in the order of offers."""
        if len(self.rooms) == 1:
            return self._key_in(self.rooms[0], self.targets[0], index)
        keys, reached = [], []
        for room, target in zip(self.rooms, self.targets, strict=True):
            keys.append(self._key_in(room, target, index))
            if target.want[index] > target.total[index] <= room.held[index]:
                reached.append(keys[-1])
        # A leaf that has its target of one contested resource cannot use more of the others.
        return max(reached) if reached else min(keys)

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

    def put(
        self, agent_id: str, meter: Meter, size: Vector, held: Mapping[Pair, Mapping[str, int]]
    ) -> None:
        """Replace the account of an agent."""
        old = self.accounts.get(agent_id) or Account(meter, self.zero, self.zero, self.zero, {})
        holdings, before, used, kept = {}, old.holdings, old.used, 0
        for pair, scalars in held.items():
            known = before.get(pair)
            paid = meter.cost(scalars)
            holdings[pair] = Holding(scalars, paid)
            if known is not None:
                kept += 1
                if known.paid == paid:
                    continue
                paid = tuple(map(sub, paid, known.paid))
            used = tuple(map(add, used, paid))
            self._change(self.leaf(pair[1]), pair, paid)
        if kept < len(before):
            for pair in before.keys() - holdings.keys():
                used = tuple(map(sub, used, before[pair].paid))
                self._change(self.leaf(pair[1]), pair, [-units for units in before[pair].paid])
        if holdings and size == self.zero:
            self.inactive.add(agent_id)
        elif self.inactive:
            self.inactive.discard(agent_id)
        self._store(agent_id, old, _account(meter, size, used, holdings))

    def remove(self, agent_id: str) -> None:
        """Close the account of an agent."""
        self.put(agent_id, self.meter, self.zero, {})
        del self.accounts[agent_id]

    def price(self, agent_id: str, pair: Pair, scalars: Mapping[str, int]) -> Vector:
        """Return the additional units that a framework would pay for more resources."""
        account = self.accounts[agent_id]
        known = account.holdings.get(pair)
        if known is None:
            return account.meter.cost(scalars)
        return tuple(map(sub, _with_more(account.meter, known, scalars).paid, known.paid))

    def has_room(self, agent_id: str, pair: Pair, scalars: Mapping[str, int]) -> bool:
        """Return whether resources fit into the part of an agent that the plan counts."""
        account = self.accounts[agent_id]
        known = account.holdings.get(pair)
        prepaid = known.prepaid if known is not None else _NO_SCALARS
        return all(scalars.get(n, 0) <= m + prepaid.get(n, 0) for n, m in account.free().items())

    def admits(self, agent_id: str, pair: Pair, scalars: Mapping[str, int]) -> bool:
        """Return whether the hard rules allow a framework to take resources that fit an agent."""
        old, leaf = self.accounts[agent_id], self.leaf(pair[1])
        known = old.holdings.get(pair) or Holding(_NO_SCALARS, self.zero)
        new = _with_holding(old, pair, _with_more(old.meter, known, scalars))
        price, taken = map(sub, new.used, old.used), map(sub, old.vacant, new.vacant)
        return all(
            units <= room.available(leaf, max(0, units - less))
            for room, units, less in zip(self.rooms, price, taken, strict=True)
        )

    def offerable(self, agent_id: str, pair: Pair, units: Vector, most: Vector) -> dict[str, int]:
        """Return the most of each metered resource that a framework can take on an agent.

        It may use up `units` of the vacant units, and be charged at most `most`.
        """
        account = self.accounts[agent_id]
        meter, known = account.meter, account.holdings.get(pair)
        if not account.holdings:
            return meter.amounts(tuple(map(min, units, most)))
        known = known or Holding(_NO_SCALARS, self.zero)
        kept = meter.amounts(tuple(map(sub, account.vacant, units)))
        paid = meter.amounts(tuple(map(add, known.paid, most)))
        return {
            name: max(0, min(milli - kept[name], paid[name] - known.scalars.get(name, 0)))
            + known.prepaid.get(name, 0)
            for name, milli in account.free().items()
        }

    def charge(self, agent_id: str, pair: Pair, scalars: Mapping[str, int], sign: int = 1) -> None:
        """Add resources to a holding, or subtract them if `sign` is -1, until the next `put`."""
        account = self.accounts[agent_id]
        known = account.holdings.get(pair)
        if known is not None and sign > 0:
            holding = _with_more(account.meter, known, scalars)
        else:
            if sign < 0:
                scalars = _combined(known.scalars if known else _NO_SCALARS, scalars, sign)
            holding = Holding(scalars, account.meter.cost(scalars))
        self._replace(agent_id, pair, holding)

    def release(self, agent_id: str, pair: Pair, scalars: Mapping[str, int]) -> None:
        """Subtract resources from a holding, leaving what is prepaid available to its framework."""
        account = self.accounts[agent_id]
        if (known := account.holdings.get(pair)) is not None:
            left = _combined(known.scalars, scalars, -1)
            self._replace(agent_id, pair, Holding(left, account.meter.cost(left), known.prepaid))

    def prepay(self, agent_id: str, pair: Pair, scalars: Mapping[str, int]) -> None:
        """Charge for resources that a framework takes later, as far as the hard rules allow."""
        account, leaf = self.accounts[agent_id], self.leaf(pair[1])
        units = tuple(map(min, self.available(leaf), account.vacant))
        most = self.offerable(agent_id, pair, units, self.ceiling(leaf))
        prepaid = {name: min(milli, most.get(name, milli)) for name, milli in scalars.items()}
        if len(self.zero) == 1 and not prepaid.get("cpus") and not prepaid.get("gpus"):
            return  # Memory alone would count as slots that the group does not have.
        known = account.holdings.get(pair) or Holding(_NO_SCALARS, self.zero)
        holding = _with_more(account.meter, known, prepaid)
        self._replace(agent_id, pair, holding._replace(prepaid=prepaid))

    def refund(self, agent_id: str, pair: Pair) -> None:
        """Undo `prepay` for what a framework has not taken."""
        known = self.accounts[agent_id].holdings.get(pair)
        if known is not None and known.prepaid:
            self.charge(agent_id, pair, known.prepaid, -1)

    def _replace(self, agent_id: str, pair: Pair, holding: Holding) -> None:
        old, leaf = self.accounts[agent_id], self.leaf(pair[1])
        new = _with_holding(old, pair, holding)
        self._turns[leaf.index] = self.turn = self.turn + 1
        self._change(leaf, pair, tuple(map(sub, new.used, old.used)))
        self._store(agent_id, old, new)

    def _store(self, agent_id: str, old: Account, new: Account) -> None:
        self.accounts[agent_id] = new
        if old.size is not new.size:
            self.hosts += any(new.size) - any(old.size)
            self.size = tuple(map(add, self.size, map(sub, new.size, old.size)))
            self.stale = self.changed = True
            if any(new.size) and self.group.slots is not None:
                self.meter = new.meter
        elif len(new.size) == 1 and old.used[0] + old.vacant[0] == new.used[0] + new.vacant[0]:
            return
        delta = tuple(map(sub, map(add, new.used, new.vacant), map(add, old.used, old.vacant)))
        if any(delta):
            self.capacity = tuple(map(add, self.capacity, delta))
            for room, units in zip(self.rooms, delta, strict=True):
                room.resize(units)
            self.stale = self.changed = True

    def _change(self, leaf: Node, pair: Pair, delta: Sequence[int]) -> None:
        holders = self.holders.setdefault(leaf.index, {})
        held = holders[pair] = tuple(map(add, holders.get(pair, self.zero), delta))
        if held == self.zero:
            del holders[pair]
        index = leaf.index
        for room, units in zip(self.rooms, delta):  # noqa: B905 (hot path)
            room.change(leaf, units)
        self._used += delta[0]
        self.changed = True
        if index not in self._unbounded:
            self.stale = True
        if (old := self._keys.get(index)) is not None:
            del self.order[bisect_left(self.order, old)]
            self._keys[index] = key = self.key(index)
            insort(self.order, key)

    # --- Targets ---------------------------------------------------------------------------------

    def everything(self, shape: Vector) -> Vector:
        """Return more than the group has, in the proportions of a task's shape."""
        times = 1 + max((c // s for c, s in zip(self.capacity, shape, strict=True) if s), default=0)
        return tuple([times * each for each in shape])

    def divide_part(self, capacity: Vector, wants: Mapping[int, Vector]) -> dict[int, Vector]:
        """Divide a part of the group among leaves, as if nobody else owned or wanted anything."""
        self._rebuild()
        table, columns = self._table(wants, [[0] * len(self.tree.nodes) for _ in self.zero]), []
        for room, units, want in zip(self.rooms, capacity, table, strict=True):
            owned = [
                each and min(each, sum(want[node.index : node.end]))
                for node, each in zip(self.tree.nodes, room.column.owned, strict=True)
            ]
            columns.append(replace(room.column, capacity=units, owned=owned))
        found = Calculator(self.tree, columns).compute(table, 1, self._first)
        return {index: tuple([each.total[index] for each in found]) for index in wants}

    def set_task_sizes(self, grain: int, first: Vector) -> None:
        """Set the unit of rounding, and the size of one task of the unplanned roles."""
        self.grain, self._first = grain, first

    def retarget(self, wants: Mapping[int, Vector], unbounded: Collection[int]) -> None:
        """Recompute the targets.

        A leaf that is not in `wants` wants what it holds. The wants of the leaves in `unbounded` do
        not depend on their holdings.
        """
        self._rebuild()
        table = self._table(wants, [list(room.held) for room in self.rooms])
        self.targets = self._calculator.compute(table, self.grain, self._first)
        self._exact = self.targets if self.grain == 1 else None
        self._fair, self._unbounded = None, unbounded
        self.stale, self.changed = False, True
        self._keys = {index: self.key(index) for index in self._keys}
        self.order = sorted(self._keys.values())

    @staticmethod
    def _table(wants: Mapping[int, Vector], table: list[list[int]]) -> list[list[int]]:
        for index, units in wants.items():
            for row, amount in zip(table, units, strict=True):
                row[index] = amount
        return table

    def is_unbounded(self, leaf: Node) -> bool:
        """Return whether a leaf wanted everything when the targets were computed."""
        return leaf.index in self._unbounded

    def enlist(self, index: int, listed: bool) -> None:
        """Add a leaf to the order of offers, or remove it."""
        if listed and index not in self._keys:
            self._keys[index] = key = self.key(index)
            insort(self.order, key)
        elif not listed and index in self._keys:
            del self.order[bisect_left(self.order, self._keys.pop(index))]


def fitting(units: Vector, price: Vector, most: int) -> int:
    """Return how often a price fits into some units, up to `most` times."""
    return max(0, min([most, *(each // p for each, p in zip(units, price, strict=True) if p)]))


def exceeds(units: Vector, limit: Vector) -> bool:
    """Return whether any dimension is above its limit, where a negative limit counts as 0."""
    return any(map(gt, units, (max(each, 0) for each in limit)))


def _account(meter: Meter, size: Vector, used: Vector, holdings: Mapping[Pair, Holding]) -> Account:
    if len(size) > 1:
        return Account(meter, size, used, tuple(map(sub, map(max, size, used), used)), holdings)
    taken = used[0]
    if len(holdings) > 1:
        total: dict[str, int] = {}
        for holding in holdings.values():
            for name, milli in holding.scalars.items():
                total[name] = total.get(name, 0) + milli
        (taken,) = meter.cost(total)
    return Account(meter, size, used, (size[0] - taken if size[0] > taken else 0,), holdings)


def _with_holding(account: Account, pair: Pair, holding: Holding) -> Account:
    known = account.holdings.get(pair)
    delta = holding.paid if known is None else map(sub, holding.paid, known.paid)
    used = tuple(map(add, account.used, delta))
    return _account(account.meter, account.size, used, {**account.holdings, pair: holding})


def _with_more(meter: Meter, holding: Holding, scalars: Mapping[str, int]) -> Holding:
    """Add resources to a holding, using up what is prepaid first."""
    prepaid = holding.prepaid
    if prepaid:
        scalars, prepaid = subtract(scalars, prepaid), subtract(prepaid, scalars)
    total = _combined(holding.scalars, scalars, 1)
    return Holding(total, meter.cost(total), prepaid)


def _scaled(column: Column, scale: int, capacity: int) -> Column:
    """Convert a column from the plan's units to accounting units."""

    def scaled(amounts: Sequence[int]) -> list[int]:
        return [min(each * scale, UNLIMITED) for each in amounts]

    rows = column.owned, column.lend, column.borrow, column.share_limit, column.limit
    return Column(column.name, capacity, *map(scaled, rows))


def _combined(held: Mapping[str, int], scalars: Mapping[str, int], sign: int) -> dict[str, int]:
    found = dict(held)
    for name, milli in scalars.items():
        found[name] = max(0, found.get(name, 0) + sign * milli)
    return found
