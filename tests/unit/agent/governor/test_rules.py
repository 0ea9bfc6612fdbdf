"""CPU budgets and the division of process IDs."""

import random

import pytest

from agent.governor.rules import BURST_S, Budget, PidRationing, Pool


def test_service_that_uses_exactly_its_allocation_keeps_its_precedence():
    budget = Budget(BURST_S)
    for step in range(10_000):
        budget.charge(1, 0.25, 0.5 * (step % 2))
        assert budget.is_within


def test_hours_on_spare_cpus_leave_no_debt():
    budget = Budget(BURST_S)
    for _ in range(50_000):
        budget.charge(1, 0.25, 0.5)
    assert not budget.is_within
    budget.charge(1, 1.5, 0)
    assert budget.is_within


@pytest.mark.parametrize("seed", range(10))
def test_bursty_service_takes_no_more_than_its_allocation_from_batch_work(seed):
    rng, cores, steps = random.Random(seed), 64, 14_400
    cpus, busy = rng.choice([0.1, 1, 8]), rng.random()
    budget, total_s = Budget(cpus * BURST_S), 0
    for _ in range(steps):
        used_s = 0.25 * (cores if budget.is_within else cpus) * (rng.random() < busy)
        budget.charge(cpus, 0.25, used_s)
        total_s += used_s
    assert total_s <= cpus * (steps * 0.25 + BURST_S) + cores * 0.25


def test_tenant_is_restricted_only_once_it_holds_more_than_is_free():
    assert PidRationing().restrict(Pool(1000, 490), {"a": {"x": 480}, "b": {"y": 30}}) == ({}, [])
    found = PidRationing().restrict(Pool(1000, 400), {"a": {"x": 565, "z": 5}, "b": {"y": 30}})
    assert found == ({"x": 577, "z": 100}, [])


def test_full_pool_kills_the_fewest_and_largest_tasks_of_the_largest_tenant():
    array = {f"a{n}": 30 + n for n in range(20)}
    assert PidRationing().restrict(Pool(1000, 0), {"a": array, "b": {"db": 200}}).victims == [
        "a19",
        "a18",
    ]


def test_pool_that_the_host_has_used_up_costs_modest_tenants_nothing():
    assert PidRationing().restrict(Pool(1000, 0), {"a": {"x": 50}, "b": {"y": 30}}) == ({}, [])


@pytest.mark.parametrize("greedy", [1, 2, 5])
def test_leaking_tenants_leave_process_ids_for_a_modest_one(greedy):
    tenants = {f"g{t}": {f"g{t}.{n}": 1 for n in range(10)} for t in range(greedy)}
    rationing = PidRationing()
    for _ in range(1000):
        free = 32_000 - sum(sum(own.values()) for own in tenants.values())
        limits, victims = rationing.restrict(Pool(32_768, free), tenants | {"modest": {"db": 500}})
        assert free > 4000
        assert not victims
        assert "db" not in limits
        for own in tenants.values():
            own.update({n: count + 10 for n, count in own.items() if count < limits.get(n, 1e9)})


def test_large_steady_task_keeps_forking_and_survives_a_smaller_tenants_burst():
    rationing, steady = PidRationing(), {"bob": {"db": 330}}
    assert rationing.restrict(Pool(600, 269), steady | {"alice": {"leak": 1}}).limits["db"] > 330
    found = rationing.restrict(Pool(600, 0), steady | {"alice": {"leak": 270}})
    assert found.victims == ["leak"]
    assert found.limits["db"] > 330
