"""Per-task overhead of Dask's multi-process scheduler."""

from __future__ import annotations

from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import Any

import dask

from bench.rdd.programs import harness


def main() -> None:
    args = harness.parser(tasks=int, runs=int, width=int).parse_args()
    # Dask's functions have no type annotations.
    untyped: Any = dask
    with ProcessPoolExecutor(args.width, get_context("fork")) as pool:

        def run(tasks: int) -> None:
            # Distinct arguments keep Dask from merging the tasks.
            untyped.compute(
                *[untyped.delayed(_nothing)(at) for at in range(tasks)],
                scheduler="processes",
                pool=pool,
            )

        run(10)
        watch = harness.Stopwatch()
        for _ in range(args.runs):
            run(args.tasks)
            watch.lap()
    harness.write(args.out, laps_s=watch.laps_s)


def _nothing(_: int) -> None:
    pass


if __name__ == "__main__":
    main()
