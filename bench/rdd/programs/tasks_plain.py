"""Per-task overhead baseline: empty tasks sent one at a time to a process pool."""

from __future__ import annotations

import multiprocessing

from bench.rdd.programs import harness


def main() -> None:
    given = harness.parser(tasks=int, runs=int, width=int).parse_args()
    with multiprocessing.Pool(given.width) as pool:
        pool.map(_nothing, range(10), chunksize=1)
        watch = harness.Watch()
        for _ in range(given.runs):
            pool.map(_nothing, range(given.tasks), chunksize=1)
            watch.lap()
    harness.write(given.out, laps_s=watch.laps_s)


def _nothing(_: int) -> None:
    pass


if __name__ == "__main__":
    main()
