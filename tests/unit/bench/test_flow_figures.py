"""The bandwidth model, the baselines and the metrics of the flow_figures benchmark."""

from __future__ import annotations

import random

import pytest

from bench.flow.driver import Driver
from bench.flow.figures.bandwidth import (
    LINK_MBPS,
    MACHINES,
    Arrival,
    Link,
    make_arrivals,
    make_links,
)
from bench.flow.figures.baselines import RULES, pick_better_of_two, pick_random
from bench.flow.figures.criteria import Check, locality, p99_gains
from bench.flow.figures.latency import recovery_rounds, shortest_ideal
from bench.flow.figures.placement import RulePlacer, is_overloaded, local_share, simulate
from bench.flow.workload import MANY_SIZES, SLOTS, Workload, cpus_of
from frameworks.flow.core.jobs import Input
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.solvers import from_scratch
from mesos_py.resources import Resources


def test_simulated_tasks_share_the_bandwidth_left_by_background_traffic():
    link = Link(inbound_mbps=8000, remaining_mbit={1: 1000, 2: 3000})
    assert link.advance(0.5) == []
    assert link.advance(10) == [(1, pytest.approx(0.5)), (2, pytest.approx(1.5))]


def test_simulated_network_link_reports_the_mean_rate_of_its_busier_direction():
    link = Link(outbound_mbps=4000, remaining_mbit={1: 12_000})
    link.advance(2)
    assert link.measure(2) == pytest.approx(6000)
    assert link.measure(2) == 4000


def test_simulated_arrivals_are_deterministic_and_reach_the_target_utilization():
    arrivals = make_arrivals(0.8, 2000)
    assert arrivals == make_arrivals(0.8, 2000)
    background_mbps = sum(link.inbound_mbps for link in make_links())
    task_mbps = sum(each.input_mbit for each in arrivals) / 2000
    assert (background_mbps + task_mbps) / (MACHINES * LINK_MBPS) == pytest.approx(0.8, abs=0.02)


@pytest.mark.parametrize("rule", RULES.values())
def test_baseline_schedulers_use_only_free_slots(rule):
    rng = random.Random(1)
    assert {rule([SLOTS, 3, SLOTS], rng) for _ in range(50)} == {1}
    assert rule([SLOTS, SLOTS], rng) is None


@pytest.mark.parametrize(("rule", "share"), [(pick_random, 0.5), (pick_better_of_two, 0.25)])
def test_baseline_schedulers_pick_the_busier_machine_at_the_expected_rate(rule, share):
    rng = random.Random(1)
    assert sum(rule([0, 5], rng) for _ in range(2000)) / 2000 == pytest.approx(share, abs=0.04)


def test_simulated_response_times_include_the_wait_for_a_slot():
    links, arrivals = [Link()], [Arrival(0, LINK_MBPS)] * (SLOTS + 1)
    response_s, queued_s = simulate(RulePlacer(pick_random, links), links, arrivals)
    assert response_s == pytest.approx([SLOTS] * SLOTS + [SLOTS + 1], abs=0.11)
    assert queued_s == pytest.approx([0] * SLOTS + [SLOTS], abs=0.11)


@pytest.mark.parametrize(("utilization", "overloaded"), [(0.25, False), (0.6, True)])
def test_random_placement_is_overloaded_only_beyond_the_slowest_link(utilization, overloaded):
    links = make_links()
    simulate(RulePlacer(pick_random, links), links, make_arrivals(utilization, 200))
    assert is_overloaded(links, 200) == overloaded


@pytest.mark.parametrize(
    ("value", "higher_is_better", "verdict"),
    [
        (75, True, "reproduced"),
        (125, False, "reproduced"),
        (74, True, "worse"),
        (74, False, "better"),
        (126, True, "better"),
    ],
)
def test_figure_is_reproduced_only_within_25_percent(value, higher_is_better, verdict):
    assert Check("1", "", [value], "s", 100, higher_is_better).verdict == verdict


@pytest.mark.parametrize(
    ("value", "higher_is_better", "note"),
    [
        (0.087, False, "bound holds; published: under 1"),
        (0.9, False, "bound holds; published: under 1"),
        (1.1, False, "worse; published: under 1"),
        (1.1, True, "bound holds; published: over 1"),
        (0.9, True, "worse; published: over 1"),
    ],
)
def test_published_bound_holds_or_fails_without_tolerance(value, higher_is_better, note):
    assert Check("1", "", [value], "s", 1, higher_is_better, claim="bound").row().note == note


def test_value_inside_a_published_range_is_reproduced():
    assert Check("1", "", [14], "s", (10, 15)).row().note == "reproduced; published: 10 to 15"


@pytest.mark.parametrize("value", [1, 100, 1000])
def test_different_experiment_is_not_comparable_whatever_its_value(value):
    assert Check("1", "", [value], "s", 100, claim="not comparable").verdict == "not comparable"


def test_locality_is_reported_as_a_share_of_its_ceiling():
    absolute, share = locality({"best": 16, "sweep": [{"threshold": 2, "local": 12}]})
    assert (absolute.values, absolute.verdict, share.values) == ([12], "not comparable", [75])


def test_overloaded_baseline_gets_no_response_time_ratio():
    response_s = {"network-aware": {99: 2}, "spread": {99: 6}, "random": {99: 300}}
    assert p99_gains({"response_s": response_s, "overloaded": ["random"]}) == {"spread": 3}


def test_jobs_of_many_sizes_request_the_given_cpus():
    jobs = Workload(10, sizes=MANY_SIZES).jobs(500)
    assert 499.99 < sum(job.instances * cpus_of(job.needs) for job in jobs) < 503
    assert len(set(MANY_SIZES)) == 100


def test_lost_work_counts_the_cpu_time_of_each_preempted_task_once():
    workload = Workload(1, sizes=(Resources.of(cpus=3, mem=1),))
    driver = Driver(Quincy(), workload, from_scratch.solve)
    driver.round([workload.job(4)])
    driver.now_s += 10
    timing = driver.round([workload.job(2, service=True)])
    assert (timing.preempted, timing.lost_cpu_s) == (2, 60)
    assert driver.round().lost_cpu_s == 0


def test_data_locality_share_is_weighted_by_input_size():
    inputs = [Input(("a", "b"), 300), Input(("c",), 100)]
    assert local_share([(inputs, "b"), (inputs, "d"), ((), "a")]) == 37.5


def test_flow_benchmark_finds_the_shortest_task_duration_with_near_ideal_response_time():
    assert shortest_ideal([(4, 4.1), (2, 2.1), (1, 1.5), (0.5, 0.5)]) == 2
    assert shortest_ideal([(4, 9)]) is None


def test_flow_benchmark_counts_recovery_rounds_until_one_is_fast_and_has_no_backlog():
    rounds = [(0, 0.1, 2), (1, 2.0, 900), (2, 1.0, 0), (2, 0.1, 50), (2, 0.1, 1)]
    keys = ("phase", "total_s", "waiting")
    assert recovery_rounds([dict(zip(keys, each, strict=True)) for each in rounds]) == 2
