"""Per-task overhead of an RDD engine, measured with empty tasks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from bench.rdd.programs import harness


def main() -> None:
    given = harness.engine_parser(tasks=int, runs=int).parse_args()
    context: Any
    with harness.context(given) as context:
        # Start the workers before timing.
        context.parallelize(range(10), 10).foreachPartition(_nothing)
        watch = harness.Watch()
        for _ in range(given.runs):
            context.parallelize(range(given.tasks), given.tasks).foreachPartition(_nothing)
            watch.lap()
    harness.write(given.out, laps_s=watch.laps_s)


def _nothing(_: Iterator[int]) -> None:
    pass


if __name__ == "__main__":
    main()
