"""Role policies compared with simple models, and their lack of effect when none is set."""

import itertools
import random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from master.allocator import cycle
from master.allocator.admission import Packing
from master.allocator.drf import DrfAllocator
from master.allocator.headroom import Headroom, Part
from master.allocator.lottery import LotteryAllocator
from master.allocator.quota import Quota
from master.allocator.reservations import Reservations
from mesos_py.allocation import AgentRow, AllocatorOptions, FrameworkRow, Need
from mesos_py.constraints import Host
from mesos_py.policy import RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness
from mesos_py.testing.allocator_reserved_contract import ConvertedRun
from mesos_py.testing.allocator_rules_runs import RuledRun, random_options
from mesos_py.testing.allocator_runs import RandomRun

pytestmark = pytest.mark.long

ROLES = ("a", "a/x", "a/x/u", "a/y", "b", "b/z/w")


@given(seed=st.integers(0, 2**32), steps=st.integers(1, 300), explain=st.booleans())
# One cycle meets a need on other agents than those that it booked.
@example(seed=9618, steps=287, explain=False)
# A framework's minimum offer is larger than its booking, and its role is near its limit.
@example(seed=5060, steps=300, explain=True)
@settings(max_examples=min(40, settings().max_examples))
def test_random_allocator_runs_respect_policies_and_skip_no_eligible_framework(
    seed, steps, explain
):
    rng = random.Random(seed)
    options = random_options(rng)
    RuledRun(AllocatorHarness(DrfAllocator(options), options), rng, explain=explain).go(steps)


@pytest.mark.parametrize(
    ("run", "make", "seed", "steps"),
    [
        # Two decisions are merged into one grant, with another grant between them.
        (ConvertedRun, DrfAllocator, 2415, 150),
        # A framework with unmet needs is granted resources that it had declined.
        (RuledRun, LotteryAllocator, 2585, 150),
        (RuledRun, DrfAllocator, 1104, 500),
    ],
)
def test_regression_seeds_keep_the_allocator_invariants(run, make, seed, steps):
    rng = random.Random(seed)
    options = random_options(rng)
    run(AllocatorHarness(make(options), options), rng, explain=run is RuledRun).go(steps)


def give_all_to_the_first_contender(monkeypatch):
    # An unrestricted cycle would never ask for a part.
    monkeypatch.setattr(Headroom, "is_unrestricted", lambda _: False)
    monkeypatch.setattr(
        cycle, "ordinary_part", lambda _h, _c, _a, free, *_, **__: Part(free, whole=free)
    )


@pytest.mark.parametrize("seed", range(8))
def test_quota_headroom_does_not_change_allocations_when_no_role_has_a_quota(seed, monkeypatch):
    histories = []
    steps = min(1000, 15 * settings().max_examples)  # 1,000 in the full profile
    for is_plain in (False, True):
        if is_plain:
            give_all_to_the_first_contender(monkeypatch)
        options = AllocatorOptions(policies={"s": RolePolicy(weight=2.0)}, seed=seed)
        h = AllocatorHarness(DrfAllocator(options), options)
        run = RandomRun(h, random.Random(seed), explain=seed % 2 == 0)
        run.go(steps)
        histories.append(run.history)
    assert histories[0] == histories[1]
    # Little is granted at first, when there are few agents.
    assert sum(map(len, histories[0])) > (100 if steps == 1000 else 10)


amount = st.integers(0, 6)
policies = st.dictionaries(
    st.sampled_from(ROLES),
    st.tuples(amount, amount, st.booleans()).map(
        lambda drawn: RolePolicy(
            guarantee={"cpus": drawn[0]} if drawn[0] else {},
            limit={"cpus": max(drawn[:2])} if drawn[2] else {},
        )
    ),
)


class View:
    """Resources held per role, summed from individual grants."""

    def __init__(self):
        self.taken = {}

    def take(self, role, amount):
        self.taken[role] = self.taken.get(role, 0) + amount

    def held_under(self, role):
        return {"cpus": sum(n for one, n in self.taken.items() if role in ancestors(one))}


@given(
    policies=policies,
    free=st.integers(0, 30),
    takes=st.lists(st.tuples(st.sampled_from(ROLES), st.integers(1, 6)), max_size=12),
)
def test_incremental_quota_charges_match_a_full_recomputation(policies, free, takes):
    view, quota = View(), Quota(policies)
    quota.begin(view, {"": {"cpus": free}})
    for role, wanted in takes:
        cap = quota.caps(role, own=False).get("cpus")
        amount = wanted if cap is None else min(wanted, cap.maximum)
        amount = min(amount, free)
        quota.charge(role, {"cpus": amount}, "")
        view.take(role, amount)
        free -= amount
        anew = Quota(policies)
        anew.begin(view, {"": {"cpus": free}})
        for one in ROLES:
            assert quota.caps(one, own=False) == anew.caps(one, own=False)
            assert quota.owed(one) == anew.owed(one)


@given(
    policies=policies,
    free=st.integers(0, 30),
    takes=st.lists(st.sampled_from(ROLES), max_size=40),
)
def test_allocating_up_to_the_quota_cap_violates_no_limit_or_guarantee(policies, free, takes):
    view, quota, total = View(), Quota(policies), free
    for role in takes:
        quota.begin(view, {"": {"cpus": free}})
        cap = quota.caps(role, own=False).get("cpus")
        amount = free if cap is None else min(free, cap.maximum)
        view.take(role, amount)
        free -= amount
    for role, policy in policies.items():
        held = view.held_under(role)["cpus"]
        assert held <= policy.limit.get("cpus", held)
    quota.begin(view, {"": {"cpus": free}})
    still_needed = quota.surplus("cpus")[1]
    needed_first = Quota(policies)
    needed_first.begin(View(), {"": {"cpus": total}})
    if needed_first.surplus("cpus")[1] <= total:
        # Guarantees that were feasible at first stay feasible in any order of grants.
        assert still_needed <= free


@given(
    agents=st.lists(st.integers(1, 8), min_size=1, max_size=4),
    items=st.lists(st.integers(1, 8), min_size=1, max_size=5),
)
def test_admitted_mandatory_resource_needs_fit_together_and_a_lone_feasible_one_is_admitted(
    agents, items
):
    rows = {
        f"a{n}": AgentRow(f"a{n}", Host(f"a{n}", {}), Resources.of(cpus=cpus))
        for n, cpus in enumerate(agents)
    }
    packing = Packing(rows, {}, Reservations({}))
    admitted = []
    for number, cpus in enumerate(items):
        need = Need("*", Resources.of(cpus=cpus), mandatory=True)
        row = FrameworkRow(f"f{number}", "", ("*",), needs=(need,))
        if not packing.admit(row):
            admitted.append(cpus)
        elif not admitted:
            assert cpus > max(agents)
    assert fits(tuple(agents), tuple(admitted))


def fits(bins, items) -> bool:
    """Return whether the items fit the bins, by trying every assignment."""
    for places in itertools.product(range(len(bins)), repeat=len(items)):
        left = list(bins)
        for item, place in zip(items, places, strict=True):
            left[place] -= item
        if min(left) >= 0:
            return True
    return False
