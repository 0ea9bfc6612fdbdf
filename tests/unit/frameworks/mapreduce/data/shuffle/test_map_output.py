"""The output file of a map."""

import itertools
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from frameworks.mapreduce.data.shuffle import map_output
from frameworks.mapreduce.data.shuffle import spills as spilling
from frameworks.mapreduce.data.shuffle.map_output import MapOutput
from frameworks.mapreduce.data.shuffle.partitions import Partitioner
from frameworks.mapreduce.data.shuffle.segments import CorruptSegment, codec_of
from frameworks.mapreduce.data.shuffle.spills import Spills
from frameworks.mapreduce.data.sort.keys import Keys
from frameworks.mapreduce.data.sort.runs import whole_lines
from frameworks.mapreduce.model.job import JobSpec, Program
from tests.kit.mapreduce.shuffle import read_segment

pytestmark = pytest.mark.long

MEMORY = 10**9


def spec(reduces=1, **conf):
    return JobSpec(
        job_id="job_20261128141500_0001",
        name="",
        user="",
        inputs=(),
        output="",
        mapper=Program(command="cat"),
        reduces=reduces,
        conf=conf,
    )


def words(count: int) -> list[bytes]:
    rng = random.Random(3)
    return [b"word%d\t1\n" % int(rng.paretovariate(0.5)) for _ in range(count)]


def blocks(lines: list[bytes], size: int = 100) -> Iterator[bytes]:
    for at in range(0, len(lines), size):
        yield b"".join(lines[at : at + size])


def made(out: MapOutput, given: Iterator[bytes]):
    try:
        for block in given:
            out.add(block)
        return out.finish()
    finally:
        out.close()


def contents(path: Path, job: JobSpec, segments) -> list[bytes]:
    keys = Keys.of(job.conf)
    return [
        b"".join(
            keys.plain(block) for block in whole_lines(read_segment(path, part, codec_of(job)))
        )
        for part in segments
    ]


def due(lines: list[bytes], job: JobSpec) -> list[bytes]:
    keys = Keys.of(job.conf)
    ordered = sorted(lines, key=lambda line: (keys.key(line), line))
    return Partitioner.of(job).divide(b"".join(ordered))


def counted(given: Iterator[bytes]) -> Iterator[bytes]:
    """Sum the values of each key, as a combiner."""
    lines = itertools.chain.from_iterable(block.splitlines() for block in given)
    for key, group in itertools.groupby(lines, lambda line: line.split(b"\t")[0]):
        yield b"%b\t%d\n" % (key, sum(int(line.split(b"\t")[1]) for line in group))


@pytest.fixture
def places(tmp_path: Path):
    """Yield the output path and the spill directory."""
    spills = tmp_path / "spills"
    spills.mkdir()
    yield tmp_path / "attempt.out", spills
    assert not list(spills.iterdir())
    assert {path.name for path in tmp_path.iterdir()} <= {"spills", "attempt.out"}


@pytest.mark.parametrize("memory", [1, 30_000, MEMORY])
@pytest.mark.parametrize("reduces", [1, 7])
@pytest.mark.parametrize("codec", ["", "gzip", "bzip2", "zstd"])
def test_each_map_output_partition_has_its_lines_sorted(places, memory, reduces, codec):
    path, spills = places
    job = spec(reduces)
    if codec:
        conf = {"mapreduce.map.output.compress": "true"}
        conf["mapreduce.map.output.compress.codec"] = codec
        job = spec(reduces, **conf)
    lines = words(1000)
    segments = made(MapOutput(path, job, memory, spills), blocks(lines))
    assert contents(path, job, segments) == due(lines, job)
    assert sum(part.length for part in segments) == path.stat().st_size


@pytest.mark.parametrize("memory", [100_000, MEMORY])
@pytest.mark.parametrize("combine", [None, counted])
@pytest.mark.extended_except("counted")
def test_map_output_is_unchanged_by_storing_duplicate_lines_as_counts(
    places, monkeypatch, memory, combine
):
    monkeypatch.setattr(MapOutput, "SAMPLE_BYTES", 10_000)
    path, spills = places
    job = spec(3)
    often = [b"%d\t1\n" % (number * number % 17) for number in range(20_000)]
    seldom = [b"word%d\t1\n" % number for number in range(3000)]
    lines = [*often, *seldom, *often]
    out = MapOutput(path, job, memory, spills, combine)
    segments = made(out, blocks(lines, 1000))
    found, wanted = contents(path, job, segments), due(lines, job)
    if combine is None:
        assert found == wanted
        assert out.spilled_records == len(lines) * (1 if memory == MEMORY else 2)
    else:
        assert [b"".join(counted(iter([part]))) for part in found] == [
            b"".join(counted(iter([part]))) for part in wanted
        ]
        assert sum(map(len, found)) < sum(map(len, wanted))


@pytest.mark.extended
def test_map_output_with_ten_thousand_partitions_is_correct(places):
    path, spills = places
    job = spec(10_000)
    lines = [b"%d\t\n" % number for number in range(20_000)]
    segments = made(MapOutput(path, job, 500_000, spills), blocks(lines, 1000))
    assert contents(path, job, segments) == due(lines, job)


def test_partition_larger_than_memory_is_sorted_correctly(places):
    path, spills = places
    job = spec(3)
    lines = [*words(1000), *(b"skewed\t%d\n" % number for number in range(3000))]
    segments = made(MapOutput(path, job, 40_000, spills), blocks(lines, 500))
    assert contents(path, job, segments) == due(lines, job)


def test_mixed_large_and_small_partitions_are_merged_in_one_pass(places, monkeypatch):
    monkeypatch.setattr(spilling, "LARGE", 10_000)
    path, spills = places
    job = spec(7)
    lines = [*words(500), *(b"skewed\t%d\n" % number for number in range(3000))]
    out = MapOutput(path, job, 100_000, spills)
    segments = made(out, blocks(lines, 500))
    assert contents(path, job, segments) == due(lines, job)
    assert out.spilled_records == 2 * len(lines)


def test_map_output_is_correct_when_spills_exceed_the_merge_factor(places, monkeypatch):
    monkeypatch.setattr(Spills, "MERGE_FACTOR", 3)
    path, spills = places
    job = spec(2)
    lines = words(1500)
    segments = made(MapOutput(path, job, 1, spills), blocks(lines))
    assert contents(path, job, segments) == due(lines, job)


@pytest.mark.parametrize("memory", [pytest.param(1, marks=pytest.mark.extended), 30_000, MEMORY])
def test_combiner_shrinks_the_output_and_preserves_sums(places, memory):
    path, spills = places
    job = spec(3)
    lines = words(2000)
    out = MapOutput(path, job, memory, spills, counted)
    segments = made(out, blocks(lines))
    found = contents(path, job, segments)
    sums = [b"".join(counted(iter([part]))) for part in due(lines, job)]
    assert [b"".join(counted(iter([part]))) for part in found] == sums
    assert sum(map(len, found)) < sum(map(len, lines))
    if memory == MEMORY:
        assert found == sums


def test_combiner_runs_again_when_spills_are_merged(places, monkeypatch):
    monkeypatch.setattr(map_output, "COMBINED_BYTES", 1)
    path, spills = places
    job = spec(3)
    lines = words(2000)
    segments = made(MapOutput(path, job, 50_000, spills, counted), blocks(lines))
    assert contents(path, job, segments) == [
        b"".join(counted(iter([part]))) for part in due(lines, job)
    ]


@pytest.mark.extended
def test_combiner_output_with_changed_keys_is_repartitioned_and_sorted(places, monkeypatch):
    monkeypatch.setattr(map_output, "COMBINED_BYTES", 1)

    def odd(given: Iterator[bytes]) -> Iterator[bytes]:
        lines = b"".join(given).splitlines(keepends=True)
        yield from (line[::-1].strip() + b"\n" for line in reversed(lines))

    path, spills = places
    job = spec(5)
    lines = words(500)
    segments = made(MapOutput(path, job, MEMORY, spills, odd), blocks(lines))
    assert contents(path, job, segments) == due([line[::-1].strip() + b"\n" for line in lines], job)
    # A line that is combined more than once still lands in its key's partition.
    segments = made(MapOutput(path, job, 1, spills, odd), blocks(lines))
    for number, part in enumerate(contents(path, job, segments)):
        divided = Partitioner.of(job).divide(part)
        assert divided[number] == part


def test_combiner_output_larger_than_memory_is_written_in_full(places):
    path, spills = places
    job = spec(2)

    def more(given: Iterator[bytes]) -> Iterator[bytes]:
        for block in given:
            yield from (block, block, block)

    lines = words(1000)
    segments = made(MapOutput(path, job, 100_000, spills, more), blocks(lines, 1000))
    assert contents(path, job, segments) == due(lines * 3, job)


def test_combiner_exception_propagates_and_leaves_no_files(places):
    path, spills = places

    def broken(given: Iterator[bytes]) -> Iterator[bytes]:
        yield next(given)
        raise ValueError("line 37")

    with pytest.raises(ValueError, match="line 37"):
        made(MapOutput(path, spec(2), 1, spills, broken), blocks(words(10)))
    assert not path.exists()


def test_map_without_lines_writes_an_empty_file(places):
    path, spills = places
    segments = made(MapOutput(path, spec(2), MEMORY, spills), iter(()))
    assert path.read_bytes() == b""
    assert [part.length for part in segments] == [0, 0]


def test_map_output_replaces_the_file_of_an_earlier_run(places):
    path, spills = places
    path.write_bytes(b"old")
    job = spec()
    segments = made(MapOutput(path, job, MEMORY, spills), iter([b"a\n"]))
    assert contents(path, job, segments) == [b"a\n"]


def test_spilled_records_are_counted(places):
    path, spills = places
    out = MapOutput(path, spec(), MEMORY, spills)
    made(out, iter([b"a\nb\n"]))
    assert (out.spilled_records, out.spilled_bytes) == (2, 4)
    out = MapOutput(path, spec(), 1, spills)
    made(out, iter([b"a\nb\n", b"c\n"]))
    assert (out.spilled_records, out.spilled_bytes) == (6, 12)


@pytest.mark.parametrize("change", [{"crc": 1}, {"length": 99}, {"raw": 99}])
def test_wrong_segment_checksum_or_length_raises_corrupt_segment(places, change):
    path, spills = places
    job = spec()
    (segment,) = made(MapOutput(path, job, MEMORY, spills), iter([b"a\nb\n"]))
    wrong = type(segment)(
        **{**{n: getattr(segment, n) for n in segment.__struct_fields__}, **change}
    )
    with pytest.raises(CorruptSegment):
        list(read_segment(path, wrong, None))
