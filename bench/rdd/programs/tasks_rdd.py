"""Per-task overhead of an RDD engine, measured with empty tasks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from bench.rdd.programs import harness


def main() -> None:
    args = harness.engine_parser(tasks=int, runs=int).parse_args()
    context: Any
    with harness.context(args) as context:
        # Start the workers before timing.
        context.parallelize(range(10), 10).foreachPartition(_nothing)
        watch = harness.Stopwatch()
        for _ in range(args.runs):
            context.parallelize(range(args.tasks), args.tasks).foreachPartition(_nothing)
            watch.lap()
    harness.write(args.out, laps_s=watch.laps_s)


def _nothing(_: Iterator[int]) -> None:
    pass


if __name__ == "__main__":
    main()
