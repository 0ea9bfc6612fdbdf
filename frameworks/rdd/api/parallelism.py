"""Limit the partition count that a shuffle inherits from its input.

A join or union adds up partition counts, so a loop that feeds its result back doubles them in
each iteration.  Shuffle metadata is quadratic in that count: PySpark's transitive_closure example
would reach 65,534 partitions, with 34 GB of offsets for 6,816 elements.
"""

from __future__ import annotations

import functools
from typing import Final

from frameworks.rdd.compute.lineage import Node, Product
from mesos_py.telemetry import logs

log = logs.get("rdd.parallelism")

ALWAYS_ALLOWED: Final = 64
MAX_GROWTH: Final = 16


def inherited_partitions(node: Node) -> int:
    """Return the default number of partitions for a shuffle of `node`."""
    if node.partitions <= ALWAYS_ALLOWED or node.partitioner is not None:
        return max(1, node.partitions)
    limit = max(ALWAYS_ALLOWED, MAX_GROWTH * _input_partitions(node))
    if node.partitions <= limit:
        return node.partitions
    _warn_once(limit)
    return limit


@functools.cache
def _warn_once(limit: int) -> None:
    log.warning("shuffle partitions are limited; set numPartitions to override", limit=limit)


def _input_partitions(node: Node) -> int:
    """Add up the partitions of sources, cartesian products and explicitly widened shuffles."""
    counts: dict[object, int] = {}
    pending, seen = [node], set()
    while pending:
        node = pending.pop()
        if node in seen:
            continue
        seen.add(node)
        shuffle = node.shuffle
        if shuffle is not None and shuffle.parent is not None and node.partitions <= shuffle.maps:
            pending.append(shuffle.parent)
        elif node.parents and not isinstance(node, Product):
            pending += node.parents
        else:
            counts[shuffle or node] = node.partitions
    return sum(counts.values())
