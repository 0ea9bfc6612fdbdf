"""Workload generation, summaries and framework models of the sharing benchmark."""

from __future__ import annotations

import math
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench import sharing
from bench.processes import BenchFailed
from bench.sharing import overhead, simulated
from bench.sharing.programs import als
from bench.sharing.summary import Comparison, Run
from bench.sharing.workload import (
    ALS,
    FACEBOOK,
    LARGE,
    MPI,
    NAMES,
    PUBLISHED_S,
    Job,
    Scale,
    Schedule,
    Workload,
    generate,
)


@pytest.fixture(scope="module")
def full():
    return {each.name: each for each in generate(Scale(), 0)}


def work_s(workload):
    return sum(sum(stage) for job in workload.jobs for stage in job.stages)


def test_unscaled_sharing_benchmark_workloads_have_the_published_job_sizes(full):
    sizes = {name: Counter(len(job.stages[0]) for job in full[name].jobs) for name in NAMES}
    assert sizes == {
        FACEBOOK: {1: 38, 2: 18, 10: 14, 50: 12, 100: 6, 200: 6, 400: 6},
        LARGE: {2400: 10},
        ALS: {384: 5},
        MPI: {24: 8},
    }
    assert sum(job.gap_s for job in full[FACEBOOK].jobs) / 99 == pytest.approx(14, rel=0.2)
    assert [job.gap_s for job in full[ALS].jobs] == [0, 120, 120, 120, 120]


@pytest.mark.parametrize(("name", "cpus"), [(LARGE, 96), (ALS, 96), (MPI, 24)])
def test_sharing_benchmark_work_matches_the_published_static_partitioning_times(full, name, cpus):
    assert work_s(full[name]) / cpus == pytest.approx(PUBLISHED_S[name][0], rel=0.01)


def test_scaling_down_the_sharing_benchmark_keeps_the_arrivals_and_the_work_per_node(full):
    assert sharing.REAL.nodes == 8
    for small in generate(sharing.REAL, 0):
        assert [job.gap_s for job in small.jobs] == [job.gap_s for job in full[small.name].jobs]
        # Small Facebook jobs are rounded up to one map.
        expected = 1.115 if small.name == FACEBOOK else 1
        assert 12 * work_s(small) / work_s(full[small.name]) == pytest.approx(expected, rel=0.02)


def test_same_seed_generates_the_same_workloads():
    scale = Scale(shrink=24, max_jobs=3)
    assert generate(scale, 1) == generate(scale, 1) != generate(scale, 2)
    assert [len(each.jobs) for each in generate(scale, 1)] == [3, 3, 3, 3]


@pytest.mark.parametrize("shrink", [0, 5, 48])
def test_benchmark_shrink_factor_that_leaves_partial_cluster_partitions_is_rejected(shrink):
    with pytest.raises(ValueError, match=f"shrink: {shrink}"):
        Scale(shrink=shrink)


def workload(name, *jobs, serial=False):
    """Build a workload from (gap, stages) pairs."""
    return Workload(name, [Job(n, gap, stages) for n, (gap, stages) in enumerate(jobs)], serial)


def test_serial_benchmark_workload_delays_each_job_from_the_end_of_the_previous_one():
    schedule = Schedule(workload(ALS, (0, ()), (120, ()), serial=True))
    first = schedule.submit(1)
    assert schedule.next_s == math.inf
    schedule.end(first, 50)
    assert (schedule.next_s, schedule.done) == (170, False)
    schedule.end(schedule.submit(171), 200)
    assert (schedule.next_s, schedule.done) == (math.inf, True)
    assert schedule.spans() == [(1, 50), (171, 200)]


def test_late_benchmark_job_submission_does_not_delay_the_next_arrival():
    schedule = Schedule(workload(FACEBOOK, (0, ()), (10, ())))
    first = schedule.submit(3)
    assert schedule.next_s == 10
    schedule.end(schedule.submit(10), 12)
    schedule.end(first, 30)
    assert schedule.spans() == [(3, 30), (10, 12)]


def recorded(end_s, *samples):
    run = Run.empty()
    run.jobs.update({name: [(0, end_s), (10, 20)] for name in NAMES})
    for at_s, share in samples:
        run.record(at_s, {"cpus": {LARGE: share, MPI: 0.25}, "mem": {LARGE: share}})
    return run


def test_static_and_shared_cluster_allocation_is_averaged_over_the_shorter_benchmark_run():
    found = Comparison(
        static=recorded(210, (0, 0.25), (150, 0.0)), shared=recorded(100, (0, 0.75), (80, 0.25))
    )
    assert found.speedup(LARGE) == 2
    assert found.allocated_percent("cpus") == (50, 90)
    assert found.gain_points("mem") == 40
    rows = sharing.comparison_rows("real", [found])
    assert [(row.value.median, row.note) for row in rows[2:4]] == [
        (2, "static 220 s, shared 110 s"),
        (3143 / 1494, "static 3,143 s, shared 1,494 s"),
    ]


@pytest.mark.parametrize(("middle_end_s", "met"), [(199, True), (197, False)])
def test_sharing_benchmark_meets_its_target_only_if_the_median_speedup_does(middle_end_s, met):
    found = [Comparison(recorded(end_s), recorded(100)) for end_s in (100, middle_end_s, 900)]
    assert sharing.meets_target(found) is met


def test_benchmark_run_can_take_the_results_of_one_workload_from_another_run():
    first, other = recorded(40, (0, 0.25), (30, 0.125)), recorded(25, (5, 0.5))
    combined = first.with_workload(LARGE, other)
    assert combined.jobs == {**first.jobs, LARGE: other.jobs[LARGE]}
    assert combined.times_s == [0, 5, 30]
    assert combined.shares["cpus"][LARGE] == [0, 0.5, 0]
    assert combined.shares["cpus"][MPI] == [0.25] * 3


def test_a_shared_cluster_lends_idle_nodes_to_a_busy_framework():
    workloads = [workload(LARGE, (0, ((10,) * 16,))), workload(FACEBOOK, (30, ((5,),)))]
    found = simulated.compare(workloads, 2)
    assert found.static.jobs == {LARGE: [(0, 40)], FACEBOOK: [(30, 35)]}
    assert found.shared.jobs == {LARGE: [(0, 20)], FACEBOOK: [(30, 35)]}
    assert found.shared.shares["cpus"][LARGE][:5] == [1, 1, 1, 1, 0]


def test_mapreduce_jobs_in_one_framework_share_its_slots_fairly():
    run = simulated.simulate(
        [workload(FACEBOOK, (0, ((10,) * 12,)), (1, ((10,),)))], 1, shared=True
    )
    assert run.jobs[FACEBOOK] == [(0, 40), (1, 20)]


def test_simulated_rdd_executor_is_released_after_revocation_when_its_task_ends():
    stages = ((5, 10, 10, 10), (10, 1, 1, 1))
    workloads = [workload(ALS, (0, stages), serial=True), workload(FACEBOOK, (1, ((5,),)))]
    run = simulated.simulate(workloads, 1, shared=True)
    assert run.jobs == {ALS: [(0, 20)], FACEBOOK: [(1, 10)]}


def test_simulated_mapreduce_demand_revokes_an_rdd_executor_whose_task_is_rerun():
    workloads = [workload(ALS, (0, ((100,) * 4,)), serial=True), workload(FACEBOOK, (1, ((5,),)))]
    run = simulated.simulate(workloads, 1, shared=True)
    # The map starts after the revocation delay of 1 s and the grace period of 5 s.
    assert run.jobs == {ALS: [(0, 112)], FACEBOOK: [(1, 12)]}


def test_simulated_map_task_is_rerun_after_revocation():
    workloads = [workload(LARGE, (0, ((100,) * 4,))), workload(FACEBOOK, (1, ((5,),)))]
    run = simulated.simulate(workloads, 1, shared=True)
    assert run.jobs == {LARGE: [(0, 112)], FACEBOOK: [(1, 12)]}


def test_a_gang_gets_all_its_slots_and_releases_them_when_idle():
    workloads = [
        workload(LARGE, (0, ((10, 20, 200, 200),))),
        workload(MPI, (1, ((30, 30),)), (54, ((5, 5),))),
    ]
    run = simulated.simulate(workloads, 1, shared=True)
    # Its slots are revoked after 6 s. The second job reuses the nodes of the first.
    assert run.jobs[MPI] == [(1, 37), (55, 60)]
    share = dict(zip(run.times_s, run.shares["cpus"][MPI], strict=True))
    assert [share[at_s] for at_s in (5, 10, 115, 120)] == [0, 0.5, 0.5, 0]


def test_a_simulated_job_that_cannot_run_fails_the_benchmark(monkeypatch):
    monkeypatch.setattr(simulated, "LIMIT_S", 50)
    with pytest.raises(BenchFailed, match="did not complete within 50 s: mpi"):
        simulated.simulate([workload(MPI, (0, ((1,) * 5,)))], 1, shared=True)


def test_an_als_stage_is_a_regularized_least_squares_fit():
    # Row 0 of the ratings is (1, 2), and row 1 is (2, 4).
    assert als.expected(1, 2) == pytest.approx([3 / 2.1, 6 / 2.1])


def test_simulation_with_overhead_takes_as_long_as_the_run_that_it_repeats():
    planned = workload(LARGE, (0, ((20,) * 8,)))
    slow = simulated.simulate([planned.stretched(1.5)], 1, shared=True)
    ideal, slowed = overhead.repeat(slow, [planned], 1, shared=True)
    assert ideal.held_s(LARGE) * 4 == planned.work_s == 160
    assert (ideal.job_sum_s(LARGE), slowed.job_sum_s(LARGE)) == (40, 60)


def test_reusing_static_partitions_between_seeds_gives_the_result_of_separate_simulations():
    large = workload(LARGE, (0, ((20,) * 8,)))
    seeds = [[workload(FACEBOOK, (0, ((10,) * maps,))), large] for maps in (2, 12)]
    with ThreadPoolExecutor(1) as pool:
        found = simulated.compare_all(pool, seeds, 2)()
    for reused, workloads in zip(found, seeds, strict=True):
        separate = simulated.compare(workloads, 2)
        assert reused.static.jobs == separate.static.jobs
        assert reused.allocated_percent("cpus") == separate.allocated_percent("cpus")


def test_simulated_executor_that_leaves_just_before_its_deadline_is_killed_once():
    workloads = [workload(ALS, (0, ((15.9,) * 8,))), workload(LARGE, (10, ((10,) * 2,)))]
    assert simulated.simulate(workloads, 1, shared=True).jobs[LARGE] == [(10, 26)]


def test_simulated_gang_does_not_accept_an_offer_that_the_same_cycle_rescinds():
    def stage(seconds):
        return (tuple(map(int, seconds)),)

    workloads = [
        workload(LARGE, (11, stage("424413131214434333")), (11, stage("21324122244314331121442"))),
        workload(ALS, (9, stage("14133")), (2, stage("12224")), serial=True),
        workload(FACEBOOK, (10, stage("11"))),
        workload(MPI, (10, stage("11")), (8, stage("44"))),
    ]
    spans = simulated.simulate(workloads, 2, shared=True).jobs[MPI]
    assert [submitted_s for submitted_s, _ in spans] == [10, 18]
