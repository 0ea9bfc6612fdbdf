"""`bench/mapreduce`: corpus generation, metrics and rejection of wrong results."""

import os
import subprocess
import sys

import pytest

from bench.mapreduce import corpus, locality, pipelines, throughput, variants
from bench.mapreduce.corpus import Corpus
from bench.mapreduce.meter import metered, subreaper
from bench.mapreduce.variants import Environment, Variant
from bench.processes import BenchFailed, Processes

pytestmark = pytest.mark.long


@pytest.fixture
def sources(tmp_path, monkeypatch):
    """Provide two source texts, the first without a trailing newline."""
    paths = [tmp_path / "one", tmp_path / "two"]
    paths[0].write_bytes(b"a line\nand another")
    paths[1].write_bytes(b"\xff\n\nx\n")
    monkeypatch.setattr(corpus, "_sources", lambda: iter(paths))
    return b"a line\nand another\n\xff\n\nx\n"


@pytest.fixture
def stage(tmp_path):
    (tmp_path / "scratch").mkdir()
    return Environment(Processes(tmp_path), Corpus((), 0, 0, ""), 2, 10.0)


@pytest.mark.parametrize("files", [1, 3])
def test_benchmark_corpus_repeats_its_sources_and_splits_files_at_line_ends(
    tmp_path, sources, files
):
    found = corpus.write(tmp_path / "text", 1000, files)
    texts = [path.read_bytes() for path in found.files]
    assert b"".join(texts) == (sources * 1000)[: found.size]
    assert 1000 - files * len(b"and another\n") < found.size <= 1000
    assert all(text.endswith(b"\n") for text in texts)


def test_corpus_without_source_text_fails_the_benchmark(tmp_path, monkeypatch):
    monkeypatch.setattr(corpus, "_sources", lambda: iter(()))
    with pytest.raises(BenchFailed, match="no source text"):
        corpus.write(tmp_path / "text", 1000, 1)


def result(stage, **parts):
    out = stage.running.directory / "out"
    out.mkdir()
    for name, text in parts.items():
        (out / name.replace("_", "-")).write_bytes(text)
    wanted = stage.running.directory / "wanted"
    wanted.write_bytes(b"a\t1\nb\t2\nc\t3\n")
    return out, wanted


ORDERED = Variant("one", lambda out: {})
UNORDERED = Variant("one", lambda out: {}, in_order=False)


def test_sorted_parts_that_merge_to_the_expected_output_pass_the_benchmark_check(stage):
    out, wanted = result(stage, part_0=b"a\t1\nc\t3\n", part_1=b"b\t2\n")
    variants.check(ORDERED, out, wanted, stage)


def test_mapreduce_benchmark_accepts_unsorted_output_only_if_order_is_not_required(stage):
    out, wanted = result(stage, part_0=b"c\t3\na\t1\n", part_1=b"b\t2\n")
    variants.check(UNORDERED, out, wanted, stage)
    with pytest.raises(BenchFailed, match="differ"):
        variants.check(ORDERED, out, wanted, stage)


@pytest.mark.parametrize(
    "part", [b"a\t1\nb\t2\n", b"a\t1\nb\t2\nc\t4\n", b"a\t1\nb\t2\nc\t3\nc\t3\n"]
)
def test_missing_extra_or_changed_output_line_fails_the_benchmark_check(stage, part):
    out, wanted = result(stage, part_0=part)
    with pytest.raises(BenchFailed, match="cmp"):
        variants.check(ORDERED, out, wanted, stage)


def test_benchmark_pipeline_reports_cpu_time_per_stage(tmp_path):
    busy = [sys.executable, "-S", "-c", "import time\nwhile time.process_time() < 0.2: pass"]
    used = pipelines.run([["echo", "a"], busy, ["cat"]], tmp_path / "out", tmp_path / "log")
    assert used[1] >= 0.2 > max(used[0], used[2])


@pytest.mark.parametrize("at", [0, 1, 2])
def test_benchmark_pipeline_fails_if_any_stage_fails(tmp_path, at):
    stages = [["echo", "a"], ["cat"], ["cat"]]
    stages[at] = ["sh", "-c", "cat; echo because >&2; exit 3"]
    with pytest.raises(BenchFailed, match="exited with 3:\nbecause"):
        pipelines.run(stages, tmp_path / "out", tmp_path / "log")


def test_cpu_time_of_an_orphaned_process_is_metered():
    burn = "import time\nwhile time.process_time() < 0.3: pass"
    script = f'"{sys.executable}" -S -c "$0" >/dev/null & echo $!'
    with subreaper():
        with metered() as took:
            shell = subprocess.run(["sh", "-c", script, burn], stdout=subprocess.PIPE, check=True)
            os.waitid(os.P_PID, int(shell.stdout), os.WEXITED | os.WNOWAIT)
        assert took.cpu_s >= 0.2  # the kernel counts in ticks
        assert took.wall_s > 0


def test_mapreduce_benchmark_compares_cluster_and_local_runs_of_the_same_round():
    def job(text):
        return Variant(text, lambda out: {})

    compete = {
        "sort": [job("floor"), job("ours, no cluster"), job("ours, cluster")],
        "count": [
            job("floor"),
            job("ours, no cluster"),
            job("ours, cluster"),
            job("ours, no cluster, with combiner"),
            job("ours, cluster, with combiner"),
            job("peer"),
        ],
    }
    pairs = throughput.pairs(compete)
    assert [pair[0] for pair in pairs] == ["sort", "count", "count"]
    found = {
        "sort": {
            "ours, no cluster": throughput.Runs(wall_s=[10.0, 20.0, 10.0]),
            "ours, cluster": throughput.Runs(wall_s=[11.0, 20.0, 12.0]),
        }
    }
    (spread,) = throughput.overheads(found, pairs[:1]).values()
    assert (spread.low, spread.median, spread.high) == pytest.approx((0, 10, 20))


def test_mapreduce_benchmark_without_third_party_engines_keeps_baseline_and_built_in_runs(stage):
    everybody = throughput.workloads(stage, "127.0.0.1:5050", slow_once=True)
    kept = throughput.without_third_party(everybody)
    assert throughput.pairs(kept) == throughput.pairs(everybody)
    names = {workload: [one.name for one in each] for workload, each in kept.items()}
    assert {each[0] for each in names.values()} == {
        "LC_ALL=C sort",
        "cat | mapper | sort | reducer",
    }
    assert all(name.startswith("ours, ") for each in names.values() for name in each[1:])


def test_mapreduce_benchmark_locality_is_the_median_over_rounds():
    rounds = [locality.Round(here=here, elsewhere=10 - here) for here in (9, 2, 7)]
    assert locality.percent({locality.setting(1.0): rounds}, 1.0) == 70.0
