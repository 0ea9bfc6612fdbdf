"""An RDD job: rank-1 alternating least squares with tasks that sleep for given durations.

Usage: python als.py JOB.json RESULT.json
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from frameworks.rdd import SparkConf, SparkContext


def solve(row: int, others: Sequence[float]) -> float:
    """Return one row's factor, given the other side's factors and a symmetric rating matrix."""
    ratings = (1 + (row * column + row + column) % 5 for column in range(len(others)))
    fit = sum(rating * other for rating, other in zip(ratings, others, strict=True))
    return fit / (0.1 + sum(other * other for other in others))


def expected(stages: int, rows: int) -> list[float]:
    """Compute the job's result without a cluster."""
    factors = [1.0] * rows
    for _ in range(stages):
        factors = [solve(row, factors) for row in range(rows)]
    return factors


def _stage(sc: SparkContext, durations_s: list[float], factors: list[float]) -> list[float]:
    others = sc.broadcast(factors)

    def task(row: int) -> float:
        time.sleep(durations_s[row])
        return solve(row, others.value)

    return sc.parallelize(range(len(factors)), len(factors)).map(task).collect()


def main() -> None:
    job = json.loads(Path(sys.argv[1]).read_text())
    with SparkContext(conf=SparkConf().setAll(job["conf"].items())) as sc:
        factors = [1.0] * len(job["stages"][0])
        for durations_s in job["stages"]:
            factors = _stage(sc, durations_s, factors)
        Path(sys.argv[2]).write_text(json.dumps({"factors": factors, "ended_s": time.time()}))


if __name__ == "__main__":
    main()
