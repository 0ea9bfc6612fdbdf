"""Logistic regression with one MapReduce job per iteration, each rereading the input.

The jobs are map-only, because summing the few outputs here is faster than a reduce phase.
"""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import numpy as np

from bench.rdd.programs import gradient, harness, logistic_map
from frameworks import mapreduce

ROOT = Path(__file__).parents[3]


def main() -> None:
    parser = harness.parser(text=str, iterations=int, width=int)
    parser.add_argument("--tracker", help="Job tracker URL (default: run jobs locally).")
    args = parser.parse_args()
    output = args.out.with_suffix(".output")
    watch = harness.Stopwatch()
    weights = gradient.initial_weights()
    for _ in range(args.iterations):
        mapreduce.run(
            tracker=args.tracker,
            local=None if args.tracker else args.width,
            mapper=f"{sys.executable} -m {logistic_map.__name__}",
            inputs=args.text,
            output=str(output),
            env={
                "PYTHONPATH": str(ROOT),
                "OPENBLAS_NUM_THREADS": "1",
                logistic_map.WEIGHTS: " ".join(map(repr, weights.tolist())),
            },
            conf={"mapreduce.map.speculative": False},
        )
        weights = gradient.step(weights, _total(output))
        shutil.rmtree(output)
        watch.lap()
    harness.write(args.out, laps_s=watch.laps_s, weights=weights.tolist())


def _total(output: Path) -> gradient.Array:
    total = np.zeros(gradient.FEATURES + 1)
    for part in output.glob("part-*"):
        total += np.loadtxt(part)
    return total


if __name__ == "__main__":
    main()
