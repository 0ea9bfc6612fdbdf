"""Logistic regression baseline: worker processes cache their blocks and receive weights."""

from __future__ import annotations

import multiprocessing
from collections.abc import Sequence
from functools import reduce
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from operator import add
from pathlib import Path

from bench.rdd.programs import gradient, harness


def main() -> None:
    args = harness.parser(text=Path, iterations=int, width=int).parse_args()
    files = sorted(args.text.iterdir())
    workers = [_start(files[at :: args.width]) for at in range(args.width)]
    watch = harness.Stopwatch()
    weights = gradient.initial_weights()
    for _ in range(args.iterations):
        for _, pipe in workers:
            pipe.send(weights)
        weights = gradient.step(weights, reduce(add, (pipe.recv() for _, pipe in workers)))
        watch.lap()
    for process, pipe in workers:
        pipe.send(None)
        process.join()
    harness.write(args.out, laps_s=watch.laps_s, weights=weights.tolist())


def _start(files: Sequence[Path]) -> tuple[BaseProcess, Connection]:
    here, there = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(
        target=_work, args=(files, there), daemon=True
    )
    process.start()
    there.close()
    return process, here


def _work(files: Sequence[Path], pipe: Connection) -> None:
    blocks: list[gradient.Array] = []
    while (weights := pipe.recv()) is not None:
        blocks = blocks or [gradient.block_of_text(file.read_bytes()) for file in files]
        pipe.send(sum(gradient.partial_gradient(block, weights) for block in blocks))


if __name__ == "__main__":
    main()
