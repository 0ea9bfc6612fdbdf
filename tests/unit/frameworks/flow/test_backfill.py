"""The choice of where to hold resources for large work."""

import math

from frameworks.flow.core.backfill import Machine, plan_hold

ONE, TWO = {"cpus": 1000}, {"cpus": 2000}


def test_backfill_reservation_on_free_resources_is_ready_at_once():
    assert plan_hold([Machine("a", TWO, [])], ONE, 2) == ({"a": 2}, -math.inf)


def test_backfill_reservation_is_placed_on_the_machine_that_is_free_soonest():
    late = Machine("late", ONE, [(50.0, ONE)])
    soon = Machine("soon", {}, [(20.0, ONE), (90.0, ONE), (10.0, ONE)])
    assert plan_hold([late, soon], TWO, 1) == ({"soon": 1}, 20.0)
    assert plan_hold([late, soon], TWO, 2) == ({"soon": 1, "late": 1}, 50.0)


def test_backfill_reservation_without_end_times_picks_the_machine_with_least_shortfall():
    full, half = ({}, [(math.inf, TWO)]), (ONE, [(math.inf, ONE)])
    machines = [Machine("a", *full), Machine("b", *half), Machine("c", *half)]
    assert plan_hold(machines, TWO, 1) == ({"b": 1}, math.inf)


def test_backfill_reservation_is_ready_only_when_all_needed_resources_are_released():
    machine = Machine("a", TWO, [(10.0, ONE), (30.0, {"mem": 5000})])
    assert plan_hold([machine], {"cpus": 1000, "mem": 5000}, 1) == ({"a": 1}, 30.0)


def test_backfill_plan_for_a_gang_respects_its_limit_of_tasks_per_agent():
    machines = [Machine("a", TWO, []), Machine("b", {}, [(10.0, TWO)])]
    assert plan_hold(machines, ONE, 2, per_agent=1) == ({"a": 1, "b": 1}, 10.0)
    assert plan_hold(machines, ONE, 3, per_agent=1) is None
    assert plan_hold(machines, ONE, 5) is None
