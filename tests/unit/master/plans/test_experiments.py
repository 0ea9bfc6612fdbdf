"""Short versions of the experiments M1 to M4, on the real core."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from bench.plans import experiments
from tests.kit.master.plans import consumer

pytestmark = pytest.mark.long

BOUNDARY_S = 360.0
START = datetime(2026, 6, 1, 15, 54, tzinfo=ZoneInfo(experiments.ZONE))


def time_policy(options):
    run = experiments.time_policy(options, start=START, hours=0.2)
    assert run.at(BOUNDARY_S - 1) == (22, 90)
    assert run.now() == (90, 22)
    assert run.cluster.core.cluster.counters["plan_switches"] == 1
    return run


def test_plan_interval_switch_without_share_reclaim_kills_no_tasks():
    assert time_policy('order = "no-share-reclaim"').kills == 0


def test_plan_interval_switch_in_rebalance_mode_revokes_exactly_the_surplus_at_once():
    run = time_policy('switch = "rebalance"')
    notices = run.loads["F2"].notices
    assert run.kills <= len(notices) == 68
    assert all(BOUNDARY_S <= at_s <= BOUNDARY_S + 1 for at_s, _, _ in notices)


@pytest.mark.parametrize(
    ("start", "boundary"),
    [((3, 27, 1, 54), "02:30"), ((10, 25, 1, 24), "01:30")],
    ids=["skipped", "repeated"],
)
def test_plan_interval_switches_once_across_a_dst_change(start, boundary):
    start = datetime(2026, *start, tzinfo=START.tzinfo)
    run = experiments.time_policy(start=start, boundary=boundary, hours=1.2)
    assert run.at(BOUNDARY_S - 1) == (22, 90)
    assert {run.at(at_s) for at_s in range(600, 4300, 300)} == {(90, 22)}
    assert run.cluster.core.cluster.counters["plan_switches"] == 1


def test_idle_plan_consumers_slots_go_to_its_own_department_first():
    run = experiments.hierarchy(phase_s=250.0)
    assert [run.at(at_s) for at_s in (250, 500, 750)] == [(92, 23, 29), (0, 115, 29), (0, 0, 144)]


@pytest.mark.parametrize(
    ("want", "lend_limit", "before", "after"),
    [
        (32, 32, (29, 115, 0), (22, 90, 32)),
        (40, 32, (29, 115, 0), (21, 83, 40)),
        (32, 20, (26, 106, 0), (22, 90, 32)),
    ],
)
def test_plan_consumer_gets_its_lent_slots_back_when_its_demand_returns(
    want, lend_limit, before, after
):
    run = experiments.owner_returns(want, lend_limit)
    assert (run.at(59), run.now()) == (before, after)
    assert run.kills == sum(before[:2]) - sum(after[:2])
    # The bound that `plan check` prints for this plan.
    assert run.at(60 + 41)[2] >= 32
    assert consumer(run.cluster, experiments.B3).own == {"slots": 32}


@pytest.mark.parametrize(("want", "expected"), [(100, (64, 32)), (40, (40, 56))])
def test_lent_slots_go_first_to_the_lenders_sibling_consumer(want, expected):
    assert experiments.siblings_first(want).now() == expected
