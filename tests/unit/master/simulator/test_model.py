"""The fast model against queueing theory, and the real core against the fast model."""

import json
import random
import statistics
from collections import Counter
from dataclasses import replace

import pytest

from master.simulator.experiment import ARCHITECTURES, Experiment
from master.simulator.metrics import SchedulerStats, summarize
from master.simulator.placement import Slots, first_fit
from master.simulator.queueing import predict
from master.simulator.runner import run
from mesos_py.cli.main import run as main

pytestmark = pytest.mark.long

# 34 machines, with enough contention for conflicts and full machines.
SMALL = Experiment(cell="A", scale=100, days=0.05, t_job=5, service_load=20, batch_load=1.5)


@pytest.mark.parametrize(("arch", "t_job"), [("single-path", 2), ("multi-path", 30)])
def test_simulated_queue_matches_the_mg1_formula(arch, t_job):
    experiment = Experiment(arch, "A", t_job=t_job, scale=100, machines=100_000, days=2)
    results = [run(replace(experiment, seed=seed)) for seed in range(8)]
    for key, expected in zip(("busyness", "wait_mean_s"), predict(experiment), strict=True):
        values = [result[key] for result in results]
        error = statistics.stdev(values) / len(values) ** 0.5
        assert abs(statistics.fmean(values) - expected) < 3 * error < 0.2 * expected


@pytest.mark.parametrize(
    "changes",
    [
        {"arch": "single-path", "t_job": 1},
        {"arch": "static"},
        {},
        {"conflicts": "version"},
        {"gang": True, "batch_schedulers": 3},
    ],
)
def test_simulator_gives_identical_results_with_the_real_master_core_and_the_fast_model(changes):
    model, real = (run(replace(SMALL, real_core=each, **changes)) for each in (False, True))
    assert {**real, "parameters": None} == {**model, "parameters": None}
    assert (model["conflicts"] > 0) == ("arch" not in changes)


def test_simulated_offer_model_matches_the_real_allocator_within_5_percent():
    experiment = replace(SMALL, arch="offers", t_job=0.1, service_load=1, batch_load=1)
    model, real = (run(replace(experiment, real_core=each)) for each in (False, True))
    for key in ("tasks", "busyness", "wait_mean_s", "utilization"):
        assert real[key] == pytest.approx(model[key], rel=0.05)


def test_slow_service_scheduler_delays_batch_jobs_except_with_shared_state():
    def growth(arch):
        runs = (run(Experiment(arch, t_job=t_job, scale=25, days=0.25)) for t_job in (0.1, 100))
        fast, slow = (result["workloads"]["batch"]["wait_mean_s"] for result in runs)
        return slow / fast

    assert min(growth("multi-path"), growth("offers")) > 4
    assert growth("shared") == pytest.approx(1, rel=0.05)


def test_simulated_job_that_never_fits_is_abandoned():
    result = run(Experiment("single-path", "A", machines=2, gang=True, batch_load=0.01, days=0.1))
    assert result["abandoned"] > 0
    assert result["occupied"] > result["busyness"]


@pytest.mark.parametrize("machines", [4, 4000])
def test_first_fit_is_uniform_over_machines_with_free_slots(machines):
    rng, counts = random.Random(1), Counter()
    for _ in range(600):
        counts.update(
            first_fit(Slots(bytearray([9, 1, 1]) + bytes(machines - 3), 11), 1, rng.random)
        )
    assert dict(counts) == pytest.approx({0: 200, 1: 200, 2: 200}, rel=0.2)
    slots = Slots(bytearray([2, 1]) + bytes(machines - 2), 3)
    assert (sorted(first_fit(slots, 9, rng.random)), slots.room, any(slots.free)) == (
        [0, 0, 1],
        0,
        False,
    )


def test_scheduler_busyness_is_the_daily_median_excluding_attempts_without_capacity():
    stats = SchedulerStats("s", 3, 100)
    stats.record(90, 30, placed=1, conflicts=0)
    stats.record(150, 10, placed=1, conflicts=1)
    stats.record(200, 500, placed=0, conflicts=0)
    result = summarize([stats], 1)
    assert (result["busyness"], result["occupied"], result["conflicts"]) == (0.1, 0.3, 1)


@pytest.mark.parametrize("arch", ARCHITECTURES)
def test_simulate_run_is_deterministic_for_a_given_seed(capsys, arch):
    outputs = []
    for seed in "112":
        args = f"simulate run --arch {arch} --cell A --t-job 1 --days 0.01 --seed {seed} --json"
        assert main(args.split()) == 0
        outputs.append(json.loads(capsys.readouterr().out))
    assert outputs[0] == outputs[1]
    assert outputs[0]["wait_mean_s"] != outputs[2]["wait_mean_s"]
    for part in (outputs[0], *outputs[0]["schedulers"].values()):
        assert {"busyness", "wait_mean_s", "conflict_fraction"} <= part.keys()


@pytest.mark.parametrize(
    "args",
    [
        "--days 0",
        "--days nan",
        "--t-job -1",
        "--slots 256",
        "--scale 5000 --cell A",
        "--days 365 --batch-load 1000",
        "--conflicts version --arch offers",
        "--allocator lottery",
        "--allocator none --arch offers --real-core",
    ],
)
def test_simulator_error_names_the_invalid_option(capsys, args):
    assert main(["simulate", "run", *args.split()]) == 2
    assert args.split()[0] in capsys.readouterr().err
