"""When a plan reclaims resources, and from which consumer."""

import math
from collections import Counter

import pytest

from bench.plans.virtual import Load, slots
from mesos_py.resources import Resources
from tests.kit.master.plans import EAGER, GROUP, consumer, load_plan, plan_text, planned

pytestmark = pytest.mark.long

LOAN = {"owner": "owned = 8, lend = true", "b": "borrow = true"}


def filled(consumers=LOAN, options="", sizes=(4, 4), role="b", **kwargs):
    """Return a cluster in which one framework holds all that it can get."""
    cluster = planned(sizes, consumers, options, **kwargs)
    first = Load(cluster, role)
    cluster.run_for(10)
    return cluster, first


def test_owner_gets_lent_slots_back_after_the_reclaim_delay_and_grace_period():
    cluster, borrower = filled({**LOAN, "b": 'borrow = true, reclaim_grace = "12s"'})
    owner = Load(cluster, "owner", 3, stated=True)
    cluster.run_for(60)
    assert (len(owner.running), len(borrower.running)) == (3, 5)
    for (at_s, _, reason), killed in zip(borrower.notices, borrower.killed, strict=True):
        assert 15 <= at_s <= 16.1
        assert killed.ended_s == pytest.approx(at_s + 12, abs=0.1)
        assert reason.startswith("reclaimed for role 'owner', which owns 8 slots and uses ")


def test_plan_with_order_reclaim_first_skips_the_reclaim_delay():
    cluster, borrower = filled(options='order = "reclaim-first"')
    Load(cluster, "owner", 1, stated=True)
    cluster.run_for(1.5)
    assert len(borrower.notices) == 1


@pytest.mark.parametrize(("order", "kept"), [("default", 4), ("no-share-reclaim", 8)])
def test_slots_above_fair_share_are_reclaimed_unless_the_plan_sets_no_share_reclaim(order, kept):
    cluster, first = filled({"a": "", "b": ""}, f'order = "{order}"', flags=EAGER)
    second = Load(cluster, "a", 8, stated=True)
    cluster.run_for(300)
    assert (len(first.running), len(second.running)) == (kept, 8 - kept)


def test_plan_reclaim_kills_nothing_if_the_resource_need_is_withdrawn():
    cluster, borrower = filled()
    owner = Load(cluster, "owner", 2, stated=True)
    cluster.run_for(10)
    owner.set_want(0)
    cluster.run_for(100)
    assert (len(borrower.notices), borrower.killed) == (2, [])


def test_owner_without_declared_demand_reclaims_its_lent_slots_in_three_rounds():
    cluster, borrower = filled()
    owner = Load(cluster, "owner")
    cluster.run_for(300)
    rounds = [round(at_s / 10) for at_s, _, _ in borrower.notices]
    assert [rounds.count(each) for each in sorted(set(rounds))] == [2, 4, 2]
    assert len(owner.running) == 8


def test_plan_reclaim_for_estimated_demand_stops_at_the_owned_amount():
    cluster, borrower = filled({**LOAN, "owner": "owned = 2, lend = true"}, sizes=[2] * 4)
    owner = Load(cluster, "owner", 2)
    launch = owner.on_offers
    owner.on_offers = lambda: (launch(), len(owner.running) == 2 and owner.set_needs_offers(False))
    cluster.run_for(300)
    assert (len(owner.running), len(borrower.killed)) == (2, 2)


def test_plan_with_reclaim_on_stated_reclaims_nothing_for_undeclared_demand():
    cluster, borrower = filled(options='reclaim_on = "stated"')
    Load(cluster, "owner")
    cluster.run_for(300)
    assert borrower.notices == []


def test_repeated_revive_and_decline_causes_at_most_five_reclaim_rounds():
    cluster, borrower = filled({**LOAN, "b": 'borrow = true, reclaim_grace = "1s"'})
    owner = Load(cluster, "owner", 0)
    for _ in range(300):
        owner.set_needs_offers(True)
        cluster.run_for(2)
    assert 1 <= len({at_s for at_s, _, _ in borrower.notices}) <= 5
    assert len(borrower.running) == 8


def test_lent_slots_are_not_reclaimed_for_an_owner_that_suppresses_offers():
    cluster, borrower = filled()
    Load(cluster, "owner", 0)
    cluster.run_for(600)
    assert borrower.notices == []


def test_owner_that_never_revives_offers_still_gets_its_lent_slots_back():
    cluster = planned([4, 4], LOAN)
    owner = Load(cluster, "owner", 1)
    cluster.run_for(1)
    Load(cluster, "b", task_s=400)
    cluster.run_for(10)
    owner.want = math.inf
    cluster.run_for(900)
    assert len(owner.running) == 8


def test_lent_slots_are_reclaimed_from_the_least_important_borrower_first():
    consumers = {**LOAN, "b": "borrow = true, rank = 1", "c": "borrow = true, rank = 2"}
    cluster = planned([8], consumers)
    loads = [Load(cluster, role) for role in "bc"]
    cluster.run_for(10)
    Load(cluster, "owner", 8, stated=True)
    cluster.apply(plan_text(consumers, "max_kills_per_s = 1", GROUP))
    cluster.run_for(100)
    first, second = ([at_s for at_s, _, _ in load.notices] for load in loads)
    assert (len(first), len(second)) == (4, 4)
    assert max(second) < min(first)


def test_min_run_time_protects_tasks_from_fair_share_reclaim_but_not_owner_reclaim():
    cluster, first = filled(
        {"owner": "owned = 2, lend = true", "a": "", "b": 'borrow = true, min_run = "10m"'},
        flags=EAGER,
    )
    sharer = Load(cluster, "a", 3, stated=True)
    owner = Load(cluster, "owner", 2, stated=True)
    cluster.run_for(500)
    assert (len(owner.running), len(sharer.running)) == (2, 0)
    cluster.run_for(500)
    assert (len(sharer.running), len(first.running)) == (3, 3)


@pytest.mark.parametrize(("deadband", "kills"), [(0.1, 0), (0, 2)])
def test_fair_share_deficit_within_the_plans_deadband_kills_no_tasks(deadband, kills):
    cluster, first = filled(
        {"a": "", "b": "limit = 32"}, f"deadband = {deadband}", sizes=[60], flags=EAGER
    )
    Load(cluster, "a", 60, stated=True)
    cluster.run_for(1)
    cluster.apply(plan_text({"a": "", "b": ""}, f"deadband = {deadband}", GROUP))
    cluster.run_for(300)
    assert len(first.killed) == kills


def test_plan_reclaim_kills_nothing_for_a_task_that_fits_no_agent():
    cluster, borrower = filled()
    Load(cluster, "owner", 1, task=slots(5), stated=True)
    cluster.run_for(300)
    assert borrower.notices == []


def test_plan_reclaim_for_a_large_task_frees_capacity_on_one_agent():
    cluster, borrower = filled()
    owner = Load(cluster, "owner", 1, task=slots(3), stated=True)
    cluster.run_for(60)
    assert (len(owner.running), len(borrower.killed)) == (1, 3)


def test_plan_reclaim_frees_whole_slots_from_tasks_smaller_than_a_slot():
    cluster = planned([4, 4], LOAN)
    borrower = Load(cluster, "b", task=Resources.of(cpus=0.125, mem=64))
    cluster.run_for(10)
    owner = Load(cluster, "owner", 2, stated=True)
    cluster.run_for(60)
    assert (len(owner.running), len(borrower.running)) == (2, 12)


def test_owner_reclaims_lent_capacity_measured_in_resource_units():
    consumers = {"owner": 'owned = "cpus:1;mem:1024", lend = true', "b": "borrow = true"}
    cluster, borrower = filled(consumers, 'units = "resources"', tables="")
    assert len(borrower.running) == 8
    owner = Load(cluster, "owner", 2, task=Resources.of(cpus=0.5, mem=256), stated=True)
    cluster.run_for(60)
    assert (len(owner.running), len(borrower.running)) == (2, 4)
    assert consumer(cluster, "owner").own == {"cpus": 1, "mem": 512}


def test_lowered_plan_consumer_limit_kills_nothing_without_competing_demand():
    cluster, first = filled({"b": ""})
    cluster.apply(plan_text({"b": "limit = 2"}, tables=GROUP))
    cluster.run_for(300)
    assert (len(first.running), first.notices) == (8, [])


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"p": "", "p/a": "", "p/b": ""}, {"p": "limit = 4"}),
        (
            {**LOAN, "p": "", "p/a": "borrow = true", "p/b": "borrow = true"},
            {"owner": "owned = 8, lend = true, lend_limit = 4"},
        ),
    ],
    ids=["limit", "lend_limit"],
)
def test_rebalance_reclaims_what_two_consumers_together_hold_above_a_lowered_limit(before, after):
    cluster = planned([4, 4], before)
    loads = [Load(cluster, role) for role in ("p/a", "p/b")]
    cluster.run_for(600)
    cluster.apply(plan_text(before | after, 'switch = "rebalance"', GROUP))
    cluster.run_for(35)
    assert [(len(each.running), len(each.killed)) for each in loads] == [(2, 2), (2, 2)]


@pytest.mark.parametrize("stated", [True, False])
@pytest.mark.parametrize("order", ["default", "no-share-reclaim"])
def test_rebalance_reclaims_a_share_from_old_tasks_at_once(order, stated):
    cluster, first = filled({"a": "share_ratio = 0", "b": ""})
    second = Load(cluster, "a", 8, stated=stated)
    cluster.run_for(600)
    options = f'order = "{order}"\nswitch = "rebalance"'
    cluster.apply(plan_text({"a": "", "b": ""}, options, GROUP))
    cluster.run_for(32)
    assert (len(second.running), len(first.notices), len(first.killed)) == (4, 4, 4)


def test_switch_delay_postpones_reclaim_for_an_owner():
    interval = '[[interval]]\nname = "x"\nfrom = "00:10"\nto = "01:00"\n'
    tables = f'{GROUP}{interval}set = [{{ path = "a", owned = 8 }}]'
    consumers = {"a": "share_ratio = 0", "b": ""}
    cluster, first = filled(consumers, 'switch_delay = "100s"', tables=tables)
    owner = Load(cluster, "a", 2, stated=True)
    cluster.run_for(800)
    assert [at_s for at_s, _, _ in first.notices] == pytest.approx([705, 705], abs=1.1)
    assert len(owner.running) == 2


def test_max_kills_per_s_spreads_the_notices():
    cluster, borrower = filled(options="max_kills_per_s = 2")
    Load(cluster, "owner", 8, stated=True)
    cluster.run_for(20)
    assert list(Counter(at_s for at_s, _, _ in borrower.notices).values()) == [2, 2, 2, 2]


def test_max_reclaim_per_round_limits_the_notices_for_a_share():
    cluster, first = filled({"a": "", "b": ""}, "max_reclaim_per_round = 0.25", flags=EAGER)
    second = Load(cluster, "a", 8, stated=True)
    cluster.run_for(30)
    assert len(first.notices) == 2
    cluster.run_for(60)
    assert len(second.running) == 4


@pytest.mark.parametrize("hold_s", [5, 60])
def test_reclaimed_slots_that_stay_unused_return_to_the_borrower_after_the_hold(hold_s):
    cluster, borrower = filled(options=f"hold = {hold_s}")
    owner = Load(cluster, "owner", 2, stated=True)
    owner.task = slots(9)
    cluster.run_for(200)
    assert borrower.launched_s[-1] - borrower.killed[-1].ended_s == pytest.approx(hold_s, abs=1.5)


@pytest.mark.parametrize(("order", "kills"), [("default", 0), ("reclaim-first", 2)])
def test_owner_reclaims_in_its_preferred_group_only_with_reclaim_first(order, kills):
    slot = 'slot = "cpus:0.25;mem:512"'
    tables = f'[[group]]\nname = "one"\nhosts = ["node1"]\n{slot}\n[[group]]\nname = "two"\n{slot}'
    consumers = {
        "owner": "owned = 4, lend = true, in.one.prefer = 1",
        "b": "borrow = true, in.two.limit = 0",
    }
    cluster, borrower = filled(consumers, f'order = "{order}"', tables=tables)
    cluster.run_for(100)
    owner = Load(cluster, "owner", 2, stated=True)
    cluster.run_for(100)
    assert (len(owner.running), len(borrower.killed)) == (2, kills)


@pytest.mark.parametrize(
    ("consumers", "options", "kills"),
    [
        ({"a": "", "b": ""}, "", 0),
        ({"a": "", "b": ""}, 'switch = "rebalance"', 4),
        ({"a": "owned = 3", "b": ""}, "", 3),
        ({"a": "share_ratio = 0, limit = 0", "b": "limit = 6"}, 'switch = "rebalance"', 2),
    ],
)
def test_dry_run_lists_the_tasks_that_the_plan_then_reclaims(consumers, options, kills):
    cluster, first = filled({"a": "share_ratio = 0", "b": ""})
    Load(cluster, "a", 8, stated=True)
    cluster.run_for(600)
    c, now_s = cluster.core.cluster, cluster.loop.now_s
    state = c.allocator.preview(load_plan(consumers, options, GROUP), "", c.ledger, now_s)
    listed = [
        t for each in c.allocator.would_reclaim(state, c.ledger, now_s) for t in each.task_ids
    ]
    cluster.apply(plan_text(consumers, options, GROUP))
    cluster.run_for(100)
    assert len(listed) == len(first.killed) == kills


@pytest.mark.parametrize("stated", [True, False])
@pytest.mark.parametrize("leaves_s", [0.5, 2.5, 6.5, 11.5])
def test_removal_of_a_waiting_framework_does_not_fail_the_next_cycle(stated, leaves_s):
    cluster, borrower = filled()
    before = set(cluster.core.cluster.frameworks)
    Load(cluster, "owner", 3, stated=stated)
    cluster.run_for(leaves_s)
    [framework_id] = set(cluster.core.cluster.frameworks) - before
    # The simulator takes any closed stream for a fault.
    cluster.close = lambda link, reason: None
    cluster.core.teardown(framework_id, cluster.now())
    cluster.run_for(100)
    assert (len(borrower.running), borrower.killed) == (8, [])
