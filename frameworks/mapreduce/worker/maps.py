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
from frameworks.mapreduce.worker.feeder import Fed, Feeder
from frameworks.mapreduce.worker.pipe_backlog import Unread
from frameworks.mapreduce.worker.reports import FILES

# Progress once the mapper has read all input. The rest covers its remaining work and the sort.
_MAPPING = 0.9


def run(attempt: Attempt) -> MapDone:
    """Run a map attempt and return its result. Raises AttemptFailed."""
    split = attempt.work.split
    if split is None:
        raise AttemptFailed("job", "the map task has no split")
    if attempt.spec.reduces == 0:
        return _into_part(attempt, split)
    return _for_reduces(attempt, split)


def _for_reduces(attempt: Attempt, split: Split) -> MapDone:
    place, spec = attempt.place, attempt.spec
    with doing("place", "sorting map output"):
        out = MapOutput(
            place.out,
            spec,
            attempt.sort_bytes,
            place.spill,
            None if spec.combiner is None else lambda lines: _combined(attempt, lines),
        )
        with closing(out):
            for block in _mapped(attempt, split):
                out.add(block)
            attempt.progress.ahead = lambda: (_MAPPING, "sort")
            attempt.progress.say()
            # Create it late, so that an earlier crash leaves nothing to clean up.
            place.out.parent.mkdir(parents=True, exist_ok=True)
            segments = out.finish()
    attempt.tally.task("SPILLED_RECORDS", out.spilled_records)
    size = sum(segment.length for segment in segments)
    attempt.tally.task("MAP_OUTPUT_MATERIALIZED_BYTES", size)
    attempt.add_usage()
    return MapDone(
        url=place.place.url(place.out),
        path=str(place.out),
        segments=segments,
        counters=attempt.tally.all(),
    )


def _into_part(attempt: Attempt, split: Split) -> MapDone:
    lines = streaming.for_output(_mapped(attempt, split), attempt.spec.conf, reduced=False)
    size = attempt.into_part(lines)
    attempt.add_usage()
    return MapDone(part=size, counters=attempt.tally.all())


def _mapped(attempt: Attempt, split: Split) -> Iterator[bytes]:
    """Run the mapper on the split and yield its output. Raises AttemptFailed."""
    spec, tally = attempt.spec, attempt.tally
    with doing("place", "starting to read the input"):
        form = formats.InputFormat.of(spec.input_format, spec.conf)
        feeder = Feeder(split, spec.conf, LOG, form=form)

    def take() -> bool:
        attempt.progress.moved()
        more = feeder.take()
        tally.put_task("MAP_INPUT_RECORDS", feeder.fed.lines)
        return more

    def count(lines: int, size: int) -> None:
        tally.task("MAP_OUTPUT_RECORDS", lines)
        tally.task("MAP_OUTPUT_BYTES", size)

    tally.task("MAP_OUTPUT_RECORDS", 0)
    try:
        unread = Unread(feeder.stdin, attempt.progress.moved)
        running = attempt.start(spec.mapper, "mapper", feeder.stdin)
        attempt.progress.ahead = lambda: (
            _MAPPING * _read(feeder.fed, unread.bytes_at(running.child.pid), split),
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
    tally.put_task("MAP_INPUT_RECORDS", fed.lines)
    scheme = files.scheme_of(split.pieces[0].url).upper() if split.pieces else "FILE"
    tally.add(FILES, f"{scheme}_BYTES_READ", fed.position)


def _read(fed: Fed, unread: int, split: Split) -> float:
    """Return the fraction of the split consumed, excluding `unread` bytes still in the pipe."""
    share = 1 - unread / max(fed.bytes, unread, 1)
    return min(share * fed.position / max(split.size, 1), 1.0)


def _combined(attempt: Attempt, blocks: Iterator[bytes]) -> Iterator[bytes]:
    program = attempt.spec.combiner or Program()
    tally = attempt.tally
    read = streaming.counted(
        blocks, lambda lines, _size: tally.task("COMBINE_INPUT_RECORDS", lines)
    )
    running, conf = attempt.start(program, "combiner"), attempt.spec.conf
    if formats.pads_keys(conf):
        # Hadoop gives a combiner the separators of the reducer.
        written = attempt.run(running, streaming.for_reducer(read, conf))
        written = streaming.from_combiner(written, conf)
    else:
        written = attempt.run(running, read)
    yield from streaming.counted(
        written, lambda lines, _size: tally.task("COMBINE_OUTPUT_RECORDS", lines)
    )
