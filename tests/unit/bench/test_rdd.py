"""`bench/rdd`: point and record generation, metrics and rejection of wrong results."""

import hashlib
import json
import sys

import numpy as np
import pytest

from bench.processes import BenchFailed, Processes
from bench.rdd import logistic, points, shuffles, tasks, variants
from bench.rdd.programs import gradient, records
from bench.rdd.variants import Environment, Runs, Variant

pytestmark = pytest.mark.long


def test_generated_benchmark_points_are_deterministic(tmp_path):
    text = points.write(tmp_path / "points", 100_000, 3)
    data = b"".join(path.read_bytes() for path in sorted(text.directory.iterdir()))
    assert (len(data), data.count(b"\n"), text.files) == (text.size, text.points, 3)
    assert data == points.lines(0, text.points)
    assert hashlib.sha256(data).hexdigest().startswith("6307dea391f78adc")


def test_tiny_benchmark_size_still_writes_one_point_per_file(tmp_path):
    text = points.write(tmp_path / "points", 1, 4)
    sizes = [path.stat().st_size for path in text.directory.iterdir()]
    assert sizes == [points.LINE] * 4


def test_parsed_benchmark_input_block_has_one_row_per_point():
    block = gradient.block_of_text(points.lines(10, 15))
    assert block.shape == (5, gradient.FEATURES + 1)
    assert set(block[:, 0]) <= {-1.0, 1.0}
    assert np.all(np.abs(block[:, 1:]) < 1)
    (same,) = gradient.blocks(iter(points.lines(10, 15).decode().splitlines()))
    assert np.array_equal(same, block)


def test_logistic_regression_gradient_matches_the_numerical_derivative_of_the_loss():
    block = gradient.block_of_text(points.lines(0, 50))
    weights = np.linspace(-1, 1, gradient.FEATURES)

    def loss(weights):
        return np.sum(np.log1p(np.exp(-block[:, 0] * (block[:, 1:] @ weights))))

    *found, count = gradient.partial_gradient(block, weights)
    assert count == 50
    for at, slope in enumerate(found):
        little = np.zeros(gradient.FEATURES)
        little[at] = 1e-6
        assert slope == pytest.approx((loss(weights + little) - loss(weights - little)) / 2e-6)


def test_partial_gradients_sum_to_the_full_gradient():
    weights = np.ones(gradient.FEATURES)
    whole = gradient.partial_gradient(gradient.block_of_text(points.lines(0, 70)), weights)
    first = gradient.partial_gradient(gradient.block_of_text(points.lines(0, 30)), weights)
    second = gradient.partial_gradient(gradient.block_of_text(points.lines(30, 70)), weights)
    assert first + second == pytest.approx(whole)
    assert gradient.step(weights, whole) == pytest.approx(weights - gradient.RATE * whole[:-1] / 70)


def test_generated_benchmark_records_are_the_same_for_any_partition_count():
    whole = records.summary([records.checksum(records.generate(0, 1, 100))])
    parts = [records.checksum(records.generate(part, 3, 100)) for part in range(3)]
    assert records.summary(parts) == whole
    keys = [key for part in range(3) for key, _ in records.generate(part, 3, 100)]
    assert whole == {"count": 100, "keys": sum(keys) % 2**64, "ordered": False}
    assert len(set(keys)) == 100
    assert all(len(value) == records.VALUE for _, value in records.generate(0, 1, 100))


def test_generated_benchmark_pairs_cover_every_key():
    keys = [key for part in range(3) for key, _ in records.generate_pairs(part, 3, 100, 10)]
    assert sorted(set(keys)) == list(range(10))
    assert records.summary([records.checksum_of_sums([(1, 5), (2, 6)])])["count"] == 11


@pytest.mark.parametrize(
    ("parts", "ordered"),
    [
        ([[1, 2], [], [2, 3]], True),
        ([[1, 3], [2]], False),
        ([[2, 1]], False),
        ([[0, 0]], True),
        ([], True),
    ],
)
def test_rdd_benchmark_order_check_requires_sorting_within_and_across_partitions(parts, ordered):
    reported = [records.checksum((key, b"") for key in part) for part in parts]
    assert records.summary(reported)["ordered"] is ordered


@pytest.mark.parametrize("weights", [[1.0, 2.0 + 2e-9], [float("nan"), 2.0]])
def test_regression_weights_outside_the_tolerance_fail_the_benchmark(weights):
    one = Variant("one", [])
    logistic.check(one, [1.0, 2.0 + 5e-10], [1.0, 2.0])
    with pytest.raises(BenchFailed, match="one computed"):
        logistic.check(one, weights, [1.0, 2.0])


@pytest.mark.parametrize(
    ("what", "bad"),
    [
        (shuffles.PARTITION, {"count": 2}),
        (shuffles.REDUCE, {"keys": 4}),
        (shuffles.SORT, {"ordered": False}),
    ],
)
def test_wrong_count_keys_or_order_fail_the_benchmark(what, bad):
    wanted = {"count": 3, "keys": 5, "ordered": True}
    shuffles.check(what, Variant("one", []), wanted, wanted)
    with pytest.raises(BenchFailed, match="one produced"):
        shuffles.check(what, Variant("one", []), {**wanted, **bad}, wanted)


def test_rdd_benchmark_does_not_check_output_order_for_the_reduce_workload():
    wanted = {"count": 3, "keys": 5, "ordered": False}
    shuffles.check(shuffles.REDUCE, Variant("one", []), {**wanted, "ordered": True}, wanted)


@pytest.fixture
def stage(tmp_path):
    return Environment(Processes(tmp_path), 2, None, quick=False, timeout_s=20.0)


def test_benchmark_run_records_lap_times_total_time_and_cpu_time(stage):
    script = "import json, sys; json.dump({'laps_s': [1.5], 'x': 1}, open(sys.argv[2], 'w'))"
    runs = Runs()
    found = variants.run(stage, Variant("one", [sys.executable, "-c", script]), runs)
    assert found == {"laps_s": [1.5], "x": 1}
    assert runs.after(1).median == 1.5
    assert len(runs.whole_s) == len(runs.cpu_s) == 1


def test_program_without_timings_fails_the_benchmark(stage):
    script = "import sys; open(sys.argv[2], 'w').write('{\"laps_s\": []}')"
    with pytest.raises(BenchFailed, match="no timings"):
        variants.run(stage, Variant("one", [sys.executable, "-c", script]), Runs())


def test_rdd_benchmark_skips_third_party_engines_if_unavailable_or_in_quick_mode(stage, tmp_path):
    assert [one.name for one in tasks.make_variants(stage, tasks.Load(5, 1))] == [
        "plain Python, a pool",
        "ours",
        "Dask, processes",
    ]
    python = tmp_path / "python"
    beside = Environment(stage.running, 2, python, quick=False, timeout_s=1.0)
    compete = tasks.make_variants(beside, tasks.Load(5, 1))
    assert [one.argv[0] for one in compete if one.name == "PySpark"] == [str(python)]
    alone = Environment(stage.running, 2, python, quick=True, timeout_s=1.0)
    assert len(tasks.make_variants(alone, tasks.Load(5, 1))) == 2


def test_rdd_and_pyspark_benchmark_variants_differ_only_in_the_engine(stage, tmp_path):
    beside = Environment(stage.running, 2, tmp_path / "python", quick=False, timeout_s=1.0)
    each = shuffles.make_variants(beside, shuffles.Load(10, 2))[shuffles.SORT]
    ours, theirs = (list(one.argv[1:]) for one in each[1:3])
    engines = [argv.pop(argv.index("--engine") + 1) for argv in (ours, theirs)]
    assert engines == ["frameworks.rdd", "pyspark"]
    assert ours == theirs


def test_benchmark_per_task_time_is_the_lap_time_divided_by_the_task_count():
    runs = Runs(laps_s=[[2.0, 3.0, 6.0]])
    spread = tasks.per_task_ms(runs, 1000)
    assert (spread.low, spread.median, spread.high) == (1.0, 2.0, 3.0)


def test_rdd_speedup_over_mapreduce_uses_cluster_timings_only_if_both_have_them():
    load = logistic.Load(1, 2, 1)
    assert load.marks == [1, 2]
    found = {logistic.CACHED: Runs(laps_s=[[1.0, 2.0]])}
    assert logistic.speedup(found, load) is None
    found[logistic.MAPREDUCE] = Runs(laps_s=[[9.0, 18.0]])
    assert logistic.speedup(found, load) == 9.0
    found[logistic.MAPREDUCE_CLUSTER] = Runs(laps_s=[[12.0, 24.0]])
    assert logistic.speedup(found, load) == 9.0
    found[logistic.CACHED_CLUSTER] = Runs(laps_s=[[2.0, 4.0]])
    assert logistic.speedup(found, load) == 6.0
    assert json.dumps(logistic.details(found))
