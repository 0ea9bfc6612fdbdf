"""PageRank over a cached link table that is partitioned once, so only ranks are shuffled.

    mesos-py rdd submit --master local[2] examples/rdd/pagerank.py links.txt 20

Each input line holds a source page and a target page, separated by a space.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Iterable, Sequence

from frameworks.rdd import RDD, SparkContext

DAMPING = 0.85


def ranks(links: RDD[tuple[str, str]], iterations: int, partitions: int) -> RDD[tuple[str, float]]:
    """Return the PageRank of every page; the ranks sum to 1 (Brin and Page, 1998).

    The random surfer follows a link with probability DAMPING. Otherwise, or on a page without
    links, it jumps to a random page.
    """
    pages = links.flatMap(lambda pair: pair).distinct(partitions).cache()
    count = pages.count()
    # Include pages that have no outgoing links.
    outgoing = (
        links.distinct()
        .union(pages.map(lambda page: (page, None)))
        .groupByKey(partitions)
        .mapValues(lambda found: [page for page in found if page is not None])
        .cache()
    )
    ranked = outgoing.mapValues(lambda _: 1.0 / count)
    for _ in range(iterations):
        joined = outgoing.join(ranked, partitions).cache()
        dangling = joined.values().filter(lambda each: not each[0]).map(lambda each: each[1]).sum()
        shared = (1 - DAMPING) / count + DAMPING * dangling / count
        contributions = joined.flatMap(_contributions)
        total = contributions.reduceByKey(lambda a, b: a + b, partitions)
        ranked = total.mapValues(functools.partial(_damped, shared))
    return ranked


def _damped(base: float, rank: float) -> float:
    return base + DAMPING * rank


def _contributions(page: tuple[str, tuple[list[str], float]]) -> Iterable[tuple[str, float]]:
    name, (targets, rank) = page
    # Keep pages that have no incoming links in the result.
    yield name, 0.0
    for target in targets:
        yield target, rank / len(targets)


def main(argv: Sequence[str]) -> None:
    path, iterations = argv[0], int(argv[1])
    with SparkContext(appName="PageRank") as sc:
        links = sc.textFile(path).map(lambda line: (line.split()[0], line.split()[1]))
        found = ranks(links, iterations, sc.defaultParallelism)
        for page, rank in found.takeOrdered(10, key=lambda pair: (-pair[1], pair[0])):
            print(f"{rank:.6f} {page}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1:])
