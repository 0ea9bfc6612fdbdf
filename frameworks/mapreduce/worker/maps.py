"""Map attempts: run the mapper on a split and write sorted output or a part file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from frameworks.mapreduce.data import files, formats
from frameworks.mapreduce.data.shuffle.map_output import MapOutput
from frameworks.mapreduce.model.job import Program, Split
from frameworks.mapreduce.model.work import MapDone
from frameworks.mapreduce.worker import streaming
from frameworks.mapreduce.worker.attempt import LOG, Attempt
from frameworks.mapreduce.worker.failures import AttemptFailed, doing
from frameworks.mapreduce.worker.feeder import Feeder, FeedReport
from frameworks.mapreduce.worker.pipe_backlog import PipeBacklog
from frameworks.mapreduce.worker.reports import FILES

# Progress once the mapper has read all input. The rest covers its remaining work and the sort.
_MAPPING = 0.9


def run(attempt: Attempt) -> MapDone:
    """Run a map attempt and return its result. Raises AttemptFailed."""
    split = attempt.work.split
    if split is None:
        raise AttemptFailed("job", "the map task has no split")
    if attempt.spec.reduces == 0:
        return _write_part(attempt, split)
    return _write_map_output(attempt, split)


def _write_map_output(attempt: Attempt, split: Split) -> MapDone:
    dirs, spec = attempt.dirs, attempt.spec
    with doing("place", "sorting map output"):
        out = MapOutput(
            dirs.out,
            spec,
            attempt.sort_bytes,
            dirs.spill,
            None if spec.combiner is None else lambda lines: _run_combiner(attempt, lines),
        )
        with closing(out):
            for block in _run_mapper(attempt, split):
                out.add(block)
            attempt.progress.measure = lambda: (_MAPPING, "sort")
            attempt.progress.report()
            # Create it late, so that an earlier crash leaves nothing to clean up.
            dirs.out.parent.mkdir(parents=True, exist_ok=True)
            segments = out.finish()
    attempt.counters.task("SPILLED_RECORDS", out.spilled_records)
    size = sum(segment.length for segment in segments)
    attempt.counters.task("MAP_OUTPUT_MATERIALIZED_BYTES", size)
    attempt.add_usage()
    return MapDone(
        url=dirs.worker.url(dirs.out),
        path=str(dirs.out),
        segments=segments,
        counters=attempt.counters.all(),
    )


def _write_part(attempt: Attempt, split: Split) -> MapDone:
    lines = streaming.for_output(_run_mapper(attempt, split), attempt.spec.conf, reduced=False)
    size = attempt.write_part(lines)
    attempt.add_usage()
    return MapDone(part=size, counters=attempt.counters.all())


def _run_mapper(attempt: Attempt, split: Split) -> Iterator[bytes]:
    """Run the mapper on the split and yield its output. Raises AttemptFailed."""
    spec, counters = attempt.spec, attempt.counters
    with doing("place", "starting to read the input"):
        form = formats.InputFormat.of(spec.input_format, spec.conf)
        feeder = Feeder(split, spec.conf, LOG, form=form)

    def take() -> bool:
        attempt.progress.on_activity()
        more = feeder.take()
        counters.put_task("MAP_INPUT_RECORDS", feeder.fed.lines)
        return more

    def count(lines: int, size: int) -> None:
        counters.task("MAP_OUTPUT_RECORDS", lines)
        counters.task("MAP_OUTPUT_BYTES", size)

    counters.task("MAP_OUTPUT_RECORDS", 0)
    try:
        unread = PipeBacklog(feeder.stdin, attempt.progress.on_activity)
        running = attempt.start(spec.mapper, "mapper", feeder.stdin)
        attempt.progress.measure = lambda: (
            _MAPPING * _fraction_read(feeder.fed, unread.bytes_at(running.child.pid), split),
            "map",
        )
        written = attempt.run(running, also={feeder.fileno(): take})
        try:
            yield from streaming.counted(written, count)
        except AttemptFailed:
            # Prefer an input error, which may have caused the program's failure.
            feeder.finish()
            raise
        fed = feeder.finish()
    finally:
        feeder.close()
    counters.put_task("MAP_INPUT_RECORDS", fed.lines)
    scheme = files.scheme_of(split.pieces[0].url).upper() if split.pieces else "FILE"
    counters.add(FILES, f"{scheme}_BYTES_READ", fed.position)


def _fraction_read(fed: FeedReport, unread: int, split: Split) -> float:
    """Return the fraction of the split consumed, excluding `unread` bytes still in the pipe."""
    share = 1 - unread / max(fed.bytes, unread, 1)
    return min(share * fed.position / max(split.size, 1), 1.0)


def _run_combiner(attempt: Attempt, blocks: Iterator[bytes]) -> Iterator[bytes]:
    program = attempt.spec.combiner or Program()
    counters = attempt.counters
    read = streaming.counted(
        blocks, lambda lines, _size: counters.task("COMBINE_INPUT_RECORDS", lines)
    )
    running, conf = attempt.start(program, "combiner"), attempt.spec.conf
    if formats.pads_keys(conf):
        # Hadoop gives a combiner the separators of the reducer.
        written = attempt.run(running, streaming.for_reducer(read, conf))
        written = streaming.from_combiner(written, conf)
    else:
        written = attempt.run(running, read)
    yield from streaming.counted(
        written, lambda lines, _size: counters.task("COMBINE_OUTPUT_RECORDS", lines)
    )
