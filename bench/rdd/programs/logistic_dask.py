"""Logistic regression with Dask, using persisted blocks and a thread pool.

Processes parse the input, because NumPy's text reader holds the GIL.
"""

from __future__ import annotations

from functools import reduce
from operator import add
from pathlib import Path
from typing import Any

import dask

from bench.rdd.programs import gradient, harness


def main() -> None:
    parser = harness.parser(text=Path, iterations=int, width=int)
    parser.add_argument("--readers", choices=["processes", "threads"], default="processes")
    args = parser.parse_args()
    # Dask's functions have no type annotations.
    untyped: Any = dask
    watch = harness.Stopwatch()
    blocks = [untyped.delayed(_read)(file) for file in sorted(args.text.iterdir())]
    blocks = untyped.persist(*blocks, scheduler=args.readers, num_workers=args.width)
    weights = gradient.initial_weights()
    for _ in range(args.iterations):
        parts = [untyped.delayed(gradient.partial_gradient)(block, weights) for block in blocks]
        parts = untyped.compute(*parts, scheduler="threads", num_workers=args.width)
        weights = gradient.step(weights, reduce(add, parts))
        watch.lap()
    harness.write(args.out, laps_s=watch.laps_s, weights=weights.tolist())


def _read(file: Path) -> gradient.Array:
    return gradient.block_of_text(file.read_bytes())


if __name__ == "__main__":
    main()
