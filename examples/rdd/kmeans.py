"""k-means clustering (Lloyd's algorithm) with cached points and broadcast centres.

    mesos-py rdd submit --master local[2] examples/rdd/kmeans.py points.txt 3

Each input line holds the space-separated coordinates of one point.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Iterable, Iterator, Sequence

import numpy as np
import numpy.typing as npt

from frameworks.rdd import RDD, Broadcast, SparkContext

Points = npt.NDArray[np.float64]


def cluster(blocks: RDD[Points], centres: Points, max_rounds: int) -> tuple[Points, int]:
    """Iterate until convergence or `max_rounds` rounds; return the centres and round count.

    A centre with no points does not move.
    """
    for done in range(max_rounds):
        broadcast = blocks.context.broadcast(centres)
        sums = dict(
            blocks.flatMap(functools.partial(_sums, broadcast))
            .reduceByKey(lambda a, b: (a[0] + b[0], a[1] + b[1]))
            .collect()
        )
        moved = centres.copy()
        for index, (total, count) in sums.items():
            moved[index] = total / count
        broadcast.destroy()
        if np.array_equal(moved, centres):
            return centres, done
        centres = moved
    return centres, max_rounds


def _sums(sent: Broadcast[Points], block: Points) -> Iterable[tuple[int, tuple[Points, int]]]:
    centres = sent.value
    distances = ((block[:, None, :] - centres[None, :, :]) ** 2).sum(axis=2)
    nearest = distances.argmin(axis=1)
    for index in np.unique(nearest):
        members = block[nearest == index]
        yield int(index), (members.sum(axis=0), len(members))


def as_block(lines: Iterator[str]) -> Iterator[Points]:
    """Parse a partition's points into a single array."""
    rows = [[float(word) for word in line.split()] for line in lines]
    if rows:
        yield np.array(rows)


def main(argv: Sequence[str]) -> None:
    path, count = argv[0], int(argv[1])
    with SparkContext(appName="k-means") as sc:
        blocks = sc.textFile(path).mapPartitions(as_block).cache()
        first = np.concatenate(blocks.map(lambda block: block[:count]).collect())[:count]
        centres, rounds = cluster(blocks, first, max_rounds=100)
        print(f"after {rounds} rounds:")
        for centre in centres:
            print(" ".join(f"{number:.4f}" for number in centre))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1:])
