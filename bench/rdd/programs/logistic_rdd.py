"""Logistic regression on an RDD, optionally killing an executor during the run."""

from __future__ import annotations

import operator
import os
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

from bench.rdd.programs import gradient, harness

# Identifies an executor by its command line.
_EXECUTOR: Final = b"frameworks.rdd.executor"


def main() -> None:
    parser = harness.engine_parser(text=str, iterations=int)
    parser.add_argument("--cache", action="store_true")
    parser.add_argument(
        "--kill-after",
        type=int,
        default=0,
        help="Kill an executor after this iteration (0: never).",
    )
    args = parser.parse_args()
    context: Any
    with harness.context(args) as context:
        watch = harness.Stopwatch()
        # One partition per file.
        points = context.textFile(args.text, 1).mapPartitions(gradient.blocks)
        if args.cache:
            points.cache()
        weights = gradient.initial_weights()
        for number in range(1, args.iterations + 1):
            parts = points.map(partial(gradient.partial_gradient, weights=weights))
            weights = gradient.step(weights, parts.reduce(operator.add))
            watch.lap()
            if number == args.kill_after:
                _kill_one(points)
    harness.write(args.out, laps_s=watch.laps_s, weights=weights.tolist())


def _kill_one(points: Any) -> None:
    """Send SIGKILL to the local executor that holds the first partition."""
    worker = points.mapPartitions(_own_pid).first()
    executor = [pid for pid in _ancestors(worker) if _EXECUTOR in _command(pid)][-1]
    os.kill(executor, signal.SIGKILL)


def _own_pid(_: Iterator[object]) -> Iterator[int]:
    yield os.getpid()


def _ancestors(pid: int) -> Iterator[int]:
    """Yield `pid` and then the PIDs of its ancestors."""
    while pid:
        yield pid
        stat = Path(f"/proc/{pid}/stat").read_text()
        pid = int(stat.rpartition(")")[2].split()[1])


def _command(pid: int) -> list[bytes]:
    return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")


if __name__ == "__main__":
    main()
