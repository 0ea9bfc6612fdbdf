"""Invariants of allocation and reclaim under random plans, on the real master core."""

import math
import random
from collections import Counter

import pytest

from bench.plans.virtual import SLOT, Load, slots
from master.core import invariants
from master.core.offers import revocation
from tests.kit.master.plans import EAGER, GROUP, consumer, plan_text, planned, random_consumers
from tests.kit.seeds import seeds

# The CPUs of a slot, in thousandths. Tasks have the shape of a slot, so their CPUs tell all.
SLOT_CPUS = SLOT.scalars["cpus"]
GRACE_S = 4.0
OPTIONS = 'reclaim_delay = "2s"\ndeadband = 0\nmax_reclaim_per_round = 0.5'
# The reclaim delay, the grace period and the time until a deficit is noticed.
RETURN_S = 2.0 + GRACE_S + 1.0
# Quick ones first, for `make test`.
SEEDS = (4, 5, 7, 9, 0, 1, 2, 3, 6, 8, 10, 11)
pytestmark = [pytest.mark.parametrize("seed", [SEEDS[n] for n in seeds(12)]), pytest.mark.long]


class Scene:
    """A random plan with one framework per leaf, checked after every second."""

    def __init__(self, seed, *, sizes=(1,), task_s=math.inf, stated=0.5, **features):
        self.rng = rng = random.Random(seed)
        agents = [rng.choice([8, 16]) for _ in range(rng.randint(2, 4))]
        self.capacity = sum(agents)
        self.consumers = self.new_consumers(**features)
        self.cluster = planned(agents, self.consumers, OPTIONS, flags=EAGER)
        self.c = self.cluster.core.cluster
        self.loads = {}
        for leaf in (each for each in self.book.tree.leaves if not each.implied):
            options = {"task": slots(rng.choice(sizes)), "stated": rng.random() < stated}
            self.loads[leaf.path] = Load(self.cluster, leaf.path, 0, task_s=task_s, **options)

    def new_consumers(self, **features):
        found = random_consumers(self.rng, self.capacity, **features)
        return {path: f'{each}, reclaim_grace = "{GRACE_S:g}s"' for path, each in found.items()}

    @property
    def book(self):
        return self.c.allocator.snapshot(self.c.ledger, self.cluster.loop.now_s).books["all"]

    def shuffle_demand(self):
        for load in self.loads.values():
            if self.rng.random() < 0.6:
                load.set_want(self.rng.choice([0, self.rng.randint(1, self.capacity), 1000]))

    def run(self, seconds):
        for _ in range(math.ceil(seconds)):
            self.cluster.run_for(1.0)
            self.check()

    def check(self):
        invariants.check(self.c)
        book = self.book
        room, labels = book.rooms[0], book.labels()[0]
        assert room.column.capacity == self.capacity * SLOT_CPUS
        assert sum(room.held) <= self.capacity * SLOT_CPUS
        for leaf in book.tree.leaves:
            held = self.c.ledger.held_by_role(leaf.path).get("cpus", 0)
            assert room.held[leaf.index] == held
        for node in book.tree.nodes:
            assert sum(room.held[node.index : node.end]) <= room.column.limit[node.index]
        # Resources that are not lent are idle or used by their owner.
        assert sum(room.held) + sum(labels.kept) <= self.capacity * SLOT_CPUS

    @property
    def kills(self):
        return sum(len(load.killed) for load in self.loads.values())


def test_resource_plan_capacity_and_limit_invariants_hold_under_task_churn(seed):
    scene = Scene(seed, sizes=(1, 1, 2, 3), task_s=7.0)
    for _ in range(5):
        scene.shuffle_demand()
        scene.run(12)
    assert any(load.finished for load in scene.loads.values())


def test_allocations_converge_to_resource_plan_targets_without_further_kills(seed):
    scene = Scene(seed, restricted=False)
    for _ in range(2):
        scene.shuffle_demand()
        scene.run(80)
        book, kills = scene.book, scene.kills
        # A slot that only rounding assigns is not reclaimed.
        for leaf in book.tree.leaves:
            assert book.deficit(leaf)["cpus"] <= SLOT_CPUS
            assert book.held(leaf)["cpus"] >= book.targets[0].own[leaf.index]
        scene.run(40)
        assert scene.kills == kills


def test_resource_plan_preemptions_stop_under_steady_demand_even_with_large_tasks(seed):
    scene = Scene(seed, sizes=(1, 2, 3, 6))
    for _ in range(2):
        scene.shuffle_demand()
        scene.cluster.run_for(1500)
        kills = scene.kills
        scene.cluster.run_for(1500)
        scene.check()
        assert scene.kills == kills


def test_resource_plan_lender_regains_its_slots_within_the_reclaim_time_bound(seed):
    scene = Scene(seed, stated=1.0)
    book = scene.book
    owners = [each for each in book.tree.leaves if book.rooms[0].column.owned[each.index]]
    for owner in owners[:2]:
        for path, load in scene.loads.items():
            load.set_want(0 if path == owner.path else 1000)
        scene.run(30)
        owned = book.rooms[0].column.owned[owner.index] // SLOT_CPUS
        scene.loads[owner.path].set_want(owned)
        scene.run(RETURN_S)
        assert len(scene.loads[owner.path].running) >= owned


def test_resource_plan_preemption_gives_notice_and_leaves_the_victim_its_entitled_slots(
    seed, monkeypatch
):
    scene, begin = Scene(seed, sizes=(1, 1, 2, 4)), revocation.begin

    def checked_begin(c, plan, now, **options):
        book, noticed = scene.book, Counter()
        for each in (plan, *(each.plan for each in c.revocations.by_name.values())):
            noticed[each.role] += each.resources.scalars["cpus"]
        victim = book.leaf(plan.role)
        claimant = book.leaf(c.frameworks[plan.beneficiary].roles[0])
        own = book.targets[0].own
        assert book.deficit(claimant)["cpus"] > 0
        for_owner = book.held(claimant)["cpus"] < own[claimant.index]
        floor = own[victim.index] if for_owner else book.target(victim)["cpus"]
        assert not plan.task_ids or book.held(victim)["cpus"] - noticed[plan.role] >= floor
        return begin(c, plan, now, **options)

    monkeypatch.setattr(revocation, "begin", checked_begin)
    for _ in range(3):
        scene.shuffle_demand()
        scene.run(30)
    for load in scene.loads.values():
        for task_id, _, ended_s in load.killed:
            at_s, _, reason = max(each for each in load.notices if each[1] == task_id)
            assert ended_s >= at_s + GRACE_S
            assert reason.startswith("reclaimed for ")
    live = [
        (e.plan.framework_id, t)
        for e in scene.c.revocations.by_name.values()
        for t in e.plan.task_ids
    ]
    assert len(live) == len(set(live))


def test_resource_plan_preempts_no_more_borrower_tasks_than_the_lender_needs(seed):
    rng = random.Random(seed)
    size, count = rng.randint(1, 6), rng.randint(1, 2)
    cluster = planned([16, 16], {"owner": "owned = 16, lend = true", "guest": "borrow = true"})
    guest = Load(cluster, "guest", task=slots(guest_size := rng.choice([1, 2, 4])))
    cluster.run_for(1)
    owner = Load(cluster, "owner", count, task=slots(size), stated=True)
    cluster.run_for(200)
    assert len(owner.running) == count
    assert 0 <= len(guest.killed) * guest_size - count * size < count * guest_size


def test_applying_a_resource_plan_touches_no_task_and_can_be_undone(seed):
    scene = Scene(seed, stated=1.0)
    for load in scene.loads.values():
        load.set_want(1000)
    scene.run(30)
    before = scene.book.targets[0].total
    running = {path: set(load.running) for path, load in scene.loads.items()}
    scene.cluster.apply(plan_text(scene.new_consumers(), OPTIONS, GROUP))
    assert {path: set(load.running) for path, load in scene.loads.items()} == running
    scene.cluster.apply(plan_text(scene.consumers, OPTIONS, GROUP))
    assert scene.book.targets[0].total == before
    scene.run(20)
    assert {path: set(load.running) for path, load in scene.loads.items()} == running


def test_resource_plan_consumer_reports_a_waiting_reason_exactly_when_it_has_unmet_demand(seed):
    scene = Scene(seed, stated=1.0)
    for seconds in (1, 3, 30):
        scene.shuffle_demand()
        scene.run(seconds)
        for path, load in scene.loads.items():
            assert bool(consumer(scene.cluster, path).reason) == (len(load.running) < load.want)
