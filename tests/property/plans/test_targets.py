"""Invariants of the targets and hard rules, on seeded random plans."""

import itertools
import random
from dataclasses import dataclass

import networkx
import pytest

from master.allocator.plan.division import divide
from master.allocator.plan.groups import Size
from master.allocator.plan.room import LenderSets, Room
from master.allocator.plan.slots import Slots
from master.allocator.plan.targets import Calculator
from master.allocator.plan.tree import Column, Tree
from tests.kit.master.plans import load_plan, random_consumers
from tests.kit.seeds import seeds

PLANS_PER_SEED = 60
pytestmark = [pytest.mark.long, pytest.mark.parametrize("seed", seeds(4))]


@dataclass
class Case:
    rng: random.Random
    tree: Tree
    column: Column
    want: list[int]

    @property
    def leaves(self):
        return [leaf.index for leaf in self.tree.leaves]

    def compute(self, want=None, capacity=None):
        columns = [self.column] if capacity is None else self.tree.columns([capacity], 1)
        return Calculator(self.tree, columns).compute([want or self.want])[0]

    def unmet(self, target, index):
        return min(self.want[index], self.column.limit[index]) - target.total[index]


def cases(seed, options=None, **features):
    rng = random.Random(seed)
    for _ in range(PLANS_PER_SEED):
        capacity = rng.randint(4, 200)
        variants = ["", 'share_level = "leaf"', 'borrow_split = "ownership"']
        chosen = rng.choice(variants) if options is None else options
        tree = Tree(load_plan(random_consumers(rng, capacity, **features), chosen), "all")
        want = [0] * len(tree.nodes)
        for leaf in (each for each in tree.leaves if not each.implied):
            want[leaf.index] = rng.choice([0, rng.randint(0, capacity), 10**6])
        yield Case(rng, tree, tree.columns([capacity], 1)[0], want)


def test_resource_plan_targets_respect_capacity_demand_limits_and_ownership(seed):
    for case in cases(seed):
        target, column = case.compute(), case.column
        assert sum(target.total) + sum(target.kept) <= column.capacity
        for i in case.leaves:
            assert target.total[i] == target.own[i] + target.share[i] + target.borrow[i]
            assert target.total[i] <= case.want[i]
            assert target.own[i] == min(case.want[i], column.owned[i], column.limit[i])
        for node in case.tree.nodes:
            assert sum(target.total[node.index : node.end]) <= column.limit[node.index]
            assert sum(target.share[node.index : node.end]) <= column.share_limit[node.index]


def test_resource_plan_loans_balance_and_respect_lender_and_borrower_limits(seed):
    for case in cases(seed):
        target, column, graph = case.compute(), case.column, networkx.DiGraph()
        assert sum(target.borrow) == sum(target.lent)
        for leaf in case.tree.leaves:
            i, settings = leaf.index, leaf.settings
            assert not (target.lent[i] and target.borrow[i])
            assert target.lent[i] <= min(column.owned[i] - target.own[i], column.lend[i])
            assert target.borrow[i] <= column.borrow[i]
            assert settings.lend or not target.lent[i]
            assert settings.borrow or not target.borrow[i]
            graph.add_edge("lenders", ("lender", i), capacity=target.lent[i])
            graph.add_edge(("borrower", i), "borrowers", capacity=target.borrow[i])
        for lender, borrower in itertools.product(case.tree.lenders, case.tree.borrowers):
            if _names(lender.settings.lend_to, borrower) and _names(
                borrower.settings.borrow_from, lender
            ):
                graph.add_edge(("lender", lender.index), ("borrower", borrower.index))
        assert networkx.maximum_flow_value(graph, "lenders", "borrowers") == sum(target.lent)


def _names(paths, node):
    return not paths or any(f"{node.path}/".startswith(f"{path}/") for path in paths)


def test_resource_plan_leaves_no_pooled_or_lendable_slots_idle_while_demand_is_unmet(seed):
    for case in cases(seed, capped=False):
        target, column = case.compute(), case.column
        pool = column.capacity - sum(column.owned[i] for i in case.leaves)
        for leaf in case.tree.leaves:
            i = leaf.index
            if case.unmet(target, i) and target.share[i] < column.share_limit[i]:
                assert sum(target.share) == pool
            if case.unmet(target, i) and target.borrow[i] < column.borrow[i]:
                for j in (
                    each.index for each in case.tree.lenders if leaf.lenders >> each.index & 1
                ):
                    assert target.lent[j] == min(column.owned[j] - target.own[j], column.lend[j])


def test_resource_plan_subtree_satisfies_its_own_consumers_before_lending_to_others(seed):
    for case in cases(seed, restricted=False, capped=False):
        target, column = case.compute(), case.column
        for node in case.tree.branches[:-1]:
            span = slice(node.index, node.end)
            unmet = [i for i in case.leaves if node.index < i < node.end and case.unmet(target, i)]
            if sum(target.lent[span]) > sum(target.borrow[span]):
                assert all(target.borrow[i] == column.borrow[i] for i in unmet)
            inside = sum(column.owned[i] for i in case.leaves if node.index < i < node.end)
            if sum(target.share[span]) < column.owned[node.index] - inside:
                assert all(target.share[i] == column.share_limit[i] for i in unmet)


def test_resource_plan_slots_are_divided_by_share_ratio_to_within_one_unit(seed):
    rng = random.Random(seed)
    for _ in range(500):
        weights = [rng.randint(1, 9) for _ in range(rng.randint(1, 6))]
        needs = {i: rng.randint(1, 60) for i in range(len(weights))}
        amount = rng.randint(0, 150)
        got = divide(amount, needs, weights)
        assert sum(got.values()) == min(amount, sum(needs.values()))
        assert all(got[i] <= needs[i] for i in needs)
        for i, j in itertools.product((i for i in needs if got[i] < needs[i]), needs):
            assert got[j] / weights[j] - got[i] / weights[i] <= 1 / weights[i] + 1 / weights[j]


def test_resource_plan_consumer_with_zero_share_ratio_gets_only_what_siblings_leave(seed):
    for case in cases(seed, "", capped=False):
        target, column = case.compute(), case.column
        for branch in case.tree.branches:
            leaves = [each for each in branch.children if not each.children]
            zero = [each.index for each in leaves if not each.settings.share_ratio]
            for i in (each.index for each in leaves if each.settings.share_ratio):
                if case.unmet(target, i) and target.share[i] < column.share_limit[i]:
                    assert not any(target.share[j] for j in zero)


def test_resource_plan_targets_are_stable_and_higher_demand_never_lowers_a_target(seed):
    for case in cases(seed, restricted=False, capped=False):
        target = case.compute()
        assert case.compute().total == target.total
        again = case.compute(want=target.total)
        assert max(abs(a - b) for a, b in zip(again.total, target.total, strict=True)) <= 1
        i = case.rng.choice(case.leaves)
        more = [*case.want[:i], case.want[i] + case.rng.randint(1, 50), *case.want[i + 1 :]]
        assert case.compute(want=more).total[i] >= target.total[i]


def test_capacity_shortage_cuts_the_least_important_resource_plan_consumers_first(seed):
    for case in cases(seed):
        capacity = case.rng.randint(0, case.column.capacity)
        target, column = case.compute(capacity=capacity), case.column
        due = {i: min(case.want[i], column.owned[i]) for i in case.leaves}
        assert sum(target.own) == min(capacity, sum(due.values()))
        assert sum(target.total) <= capacity
        for short, other in itertools.product(case.tree.leaves, repeat=2):
            if (
                target.own[short.index] < due[short.index]
                and other.settings.rank > short.settings.rank
            ):
                assert not target.total[other.index]


@pytest.mark.parametrize("shortage", [False, True])
def test_resource_plan_limits_let_consumers_reach_their_target_allocations_in_any_order(
    seed, shortage
):
    # In a shortage, the rules for lenders with lend_to are stricter than the targets.
    for case in cases(seed, restricted=not shortage):
        capacity = case.rng.randint(0, case.column.capacity) if shortage else case.column.capacity
        target, column = case.compute(capacity=capacity), case.tree.columns([capacity], 1)[0]
        room = Room(case.tree, LenderSets(case.tree), column, [0] * len(case.tree.nodes))
        steps = [leaf for leaf in case.tree.leaves for _ in range(target.total[leaf.index])]
        case.rng.shuffle(steps)
        for leaf in steps:
            assert room.available(leaf) >= target.total[leaf.index] - room.held[leaf.index]
            room.change(leaf, 1)


def test_resource_plan_admission_rules_allow_exactly_the_feasible_allocations(seed):
    for case in itertools.islice(cases(seed, restricted=False, capped=False), 25):
        room = Room(case.tree, LenderSets(case.tree), case.column, [0] * len(case.tree.nodes))
        for _ in range(12):
            leaf = case.rng.choice(case.tree.leaves)
            available, held = room.available(leaf), list(room.held)
            held[leaf.index] += available
            assert _is_feasible(case, held)
            held[leaf.index] += 1
            assert not _is_feasible(case, held)
            room.change(leaf, case.rng.randint(-room.held[leaf.index] // 2, available))


def _is_feasible(case, held):
    """Check with a flow network that pools and lenders can cover what exceeds ownership."""
    column, graph = case.column, networkx.DiGraph()
    graph.add_edge(
        "source", "pool", capacity=column.capacity - sum(column.owned[i] for i in case.leaves)
    )
    idle = sum(min(max(0, column.owned[i] - held[i]), column.lend[i]) for i in case.leaves)
    graph.add_edge("source", "loans", capacity=idle)
    excess = {i: max(0, held[i] - column.owned[i]) for i in case.leaves}
    for i in case.leaves:
        graph.add_edge("pool", i, capacity=column.share_limit[i])
        graph.add_edge("loans", i, capacity=column.borrow[i])
        graph.add_edge(i, "sink", capacity=excess[i])
    covered = networkx.maximum_flow_value(graph, "source", "sink") == sum(excess.values())
    return covered and all(held[i] <= column.limit[i] for i in case.leaves)


def test_multi_resource_plan_targets_neither_overcommit_nor_waste_capacity(seed):
    rng = random.Random(seed)
    for _ in range(PLANS_PER_SEED):
        consumers = {
            f"c{n}": f"share_ratio = {rng.randint(1, 4)}" for n in range(rng.randint(2, 6))
        }
        tree = Tree(load_plan(consumers, 'units = "resources"'), "all")
        capacity = [rng.randint(1, 500) * 1000, rng.randint(1, 500) * 1_024_000]
        wants = [[0] * len(tree.nodes), [0] * len(tree.nodes)]
        for path, (want, whole) in itertools.product(consumers, zip(wants, capacity, strict=True)):
            want[tree.by_path[path].index] = rng.choice(
                [0, *(rng.randint(1, whole) for _ in range(4))]
            )
        found = Calculator(tree, tree.columns(capacity, 1)).compute(wants)
        left = [whole - sum(each.total) for whole, each in zip(capacity, found, strict=True)]
        assert min(left) >= 0
        for leaf in tree.leaves:
            assert all(each.total[leaf.index] <= each.want[leaf.index] for each in found)
            if any(each.total[leaf.index] < each.want[leaf.index] for each in found):
                needed = [d for d in (0, 1) if wants[d][leaf.index]]
                assert any(left[d] <= 0.002 * capacity[d] for d in needed)


def test_hard_rules_in_resources_allow_whatever_fits_a_consumers_slots(seed):
    rng = random.Random(seed)
    for _ in range(PLANS_PER_SEED):
        shapes = [Size({"mem": 60 * rng.randint(0, 9)}, rng.randint(1, 6)) for _ in range(4)]
        slots = Slots(dict.fromkeys(shapes, 1), ["mem"], {})
        # The memory of each slot, the largest first.
        sizes = sorted(s.scalars["mem"] // s.slots for s in shapes for _ in range(s.slots))[::-1]
        plan = load_plan(random_consumers(rng, slots.count))
        tree = Tree(plan, plan.default_group)
        [counts] = tree.columns([slots.count], len(shapes))
        column = slots.for_hard_rules(slots.for_targets("mem", counts, sum(sizes)), counts)
        empty, sets = [0] * len(tree.nodes), LenderSets(tree)
        in_slots, in_memory = Room(tree, sets, counts, empty), Room(tree, sets, column, empty)
        for leaf in tree.leaves:
            assert in_memory.available(leaf) >= sum(sizes[: in_slots.available(leaf)])
