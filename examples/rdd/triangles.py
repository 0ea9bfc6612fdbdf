"""Triangle counting in an undirected graph.

    mesos-py rdd submit --master local[2] examples/rdd/triangles.py edges.txt

Each input line holds the two vertices of an edge, separated by a space. Self-loops and duplicate
edges are ignored.
"""

from __future__ import annotations

import itertools
import sys
from collections.abc import Iterable, Sequence

from frameworks.rdd import RDD, SparkContext

Edge = tuple[str, str]


def triangles(edges: RDD[Edge], partitions: int) -> int:
    """Return the number of triangles in the graph.

    Each edge is directed away from its lower-degree vertex. This bounds the out-degree and finds
    each triangle exactly once (Suri and Vassilvitskii, "Counting triangles and the curse of the
    last reducer", 2011).
    """
    unique = (
        edges.filter(lambda edge: edge[0] != edge[1])
        .map(lambda edge: (min(edge), max(edge)))
        .distinct(partitions)
        .cache()
    )
    degrees = unique.flatMap(lambda edge: edge).map(lambda vertex: (vertex, 1))
    degrees = degrees.reduceByKey(lambda a, b: a + b, partitions).cache()
    ranked = (
        unique.join(degrees, partitions)
        .map(lambda pair: (pair[1][0], (pair[0], pair[1][1])))
        .join(degrees, partitions)
        .map(lambda pair: _directed((pair[1][0][1], pair[1][0][0]), (pair[1][1], pair[0])))
        .cache()
    )
    wedges = ranked.groupByKey(partitions).flatMap(_pairs)
    closed = ranked.map(lambda edge: (_unordered(edge[0], edge[1]), None)).join(wedges, partitions)
    return closed.count()


def _directed(first: tuple[int, str], second: tuple[int, str]) -> Edge:
    low, high = sorted((first, second))
    return low[1], high[1]


def _pairs(vertex: tuple[str, Iterable[str]]) -> Iterable[tuple[Edge, str]]:
    name, after = vertex
    for one, other in itertools.combinations(sorted(after), 2):
        yield _unordered(one, other), name


def _unordered(one: str, other: str) -> Edge:
    return (one, other) if one < other else (other, one)


def main(argv: Sequence[str]) -> None:
    with SparkContext(appName="triangles") as sc:
        edges = sc.textFile(argv[0]).map(lambda line: (line.split()[0], line.split()[1]))
        print(triangles(edges, sc.defaultParallelism))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1:])
