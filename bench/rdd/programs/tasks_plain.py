"""Per-task overhead baseline: empty tasks sent one at a time to a process pool."""

from __future__ import annotations

import multiprocessing

from bench.rdd.programs import harness


def main() -> None:
    args = harness.parser(tasks=int, runs=int, width=int).parse_args()
    with multiprocessing.get_context("fork").Pool(args.width) as pool:
        pool.map(_nothing, range(10), chunksize=1)
        watch = harness.Stopwatch()
        for _ in range(args.runs):
            pool.map(_nothing, range(args.tasks), chunksize=1)
            watch.lap()
    harness.write(args.out, laps_s=watch.laps_s)


def _nothing(_: int) -> None:
    pass


if __name__ == "__main__":
    main()
