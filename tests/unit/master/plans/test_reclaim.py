"""When a plan reclaims resources, and from which consumer."""

import math

import pytest

from bench.plans.virtual import Load, slots
from mesos_py.resources import Resources
from tests.kit.master.plans import GROUP, consumer, plan_text, planned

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
        assert reason.startswith("reclaimed for owner (owns 8")


def test_plan_with_order_reclaim_first_skips_the_reclaim_delay():
    cluster, borrower = filled(options='order = "reclaim-first"')
    Load(cluster, "owner", 1, stated=True)
    cluster.run_for(1.5)
    assert len(borrower.notices) == 1


@pytest.mark.parametrize(("order", "kept"), [("default", 4), ("no-share-reclaim", 8)])
def test_slots_above_fair_share_are_reclaimed_unless_the_plan_sets_no_share_reclaim(order, kept):
    cluster, first = filled({"a": "", "b": ""}, f'order = "{order}"')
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
        {"owner": "owned = 2, lend = true", "a": "", "b": 'borrow = true, min_run = "10m"'}
    )
    sharer = Load(cluster, "a", 3, stated=True)
    owner = Load(cluster, "owner", 2, stated=True)
    cluster.run_for(500)
    assert (len(owner.running), len(sharer.running)) == (2, 0)
    cluster.run_for(500)
    assert (len(sharer.running), len(first.running)) == (3, 3)


@pytest.mark.parametrize(("deadband", "kills"), [(0.1, 0), (0, 2)])
def test_fair_share_deficit_within_the_plans_deadband_kills_no_tasks(deadband, kills):
    cluster, first = filled({"a": "", "b": "limit = 32"}, f"deadband = {deadband}", sizes=[60])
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
