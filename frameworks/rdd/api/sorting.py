"""Sorting: keys are sampled, and cut into ranges that are about equally full; each range is a
partition, sorted as it comes out of the shuffle."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, TypeVar

from frameworks.rdd.api.joins import Joins
from frameworks.rdd.compute.hashing import portable_hash
from frameworks.rdd.compute.lineage import Ordering
from frameworks.rdd.compute.partitioners import Partitioner, Ranges

if TYPE_CHECKING:
    from frameworks.rdd.api.rdd import RDD

T = TypeVar("T")

# Keys sampled per range. Input partitions are oversampled threefold to handle skew.
_SAMPLE: Final = 20


class Sorting(Joins[T]):
    def repartitionAndSortWithinPartitions(
        self,
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
        ascending: bool = True,
        keyfunc: Callable[[Any], Any] | None = None,
    ) -> RDD[Any]:
        """Partition the pairs as `partitionBy` does and sort each partition by `keyfunc(key)`."""
        partitioner = self._partitioner(numPartitions, partitionFunc)
        return self._shuffled(partitioner, ordering=Ordering(keyfunc, ascending))

    def sortByKey(
        self,
        ascending: bool | None = True,
        numPartitions: int | None = None,
        keyfunc: Callable[[Any], Any] | None = None,
    ) -> RDD[Any]:
        """Sort the pairs by `keyfunc(key)` across all partitions.

        Unless the result has one partition, a job first samples the keys to choose ranges of
        similar size.
        """
        if numPartitions is None:
            numPartitions = self._default_partitions()
        ordering = Ordering(keyfunc, bool(ascending))
        if numPartitions == 1 or not self.node.partitions:
            # PySpark keeps whole rows here, whatever their type and length.
            rows = self.keyBy(_key)._shuffled(Partitioner(1, _first), ordering=ordering)
            return rows.map(itemgetter(1), preservesPartitioning=True)
        bounds = self._bounds(numPartitions, keyfunc)
        if bounds is None:
            return self._self()
        ranges = Ranges(bounds, keyfunc, ordering.ascending)
        return self._shuffled(Partitioner(numPartitions, ranges), ordering=ordering)

    def sortBy(
        self,
        keyfunc: Callable[[T], Any],
        ascending: bool = True,
        numPartitions: int | None = None,
    ) -> RDD[T]:
        """Sort the elements by `keyfunc(element)` across all partitions."""
        return self.keyBy(keyfunc).sortByKey(ascending, numPartitions).values()

    def _bounds(self, numPartitions: int, keyfunc: Callable[[Any], Any] | None) -> list[Any] | None:
        """Sample the keys and return `numPartitions - 1` range boundaries, or None if empty."""
        wanted = _SAMPLE * numPartitions
        most = -(-3 * wanted // self.node.partitions)
        parts = self.ctx.run(self.node, partial(_sketch, most, keyfunc))
        total = sum(count for count, _ in parts)
        if not total:
            return None
        weighed = sorted(
            ((key, count / len(keys)) for count, keys in parts for key in keys), key=_key
        )
        bounds: list[Any] = []
        passed = 0.0
        for key, weight in weighed:
            while len(bounds) < numPartitions - 1 and (
                passed + weight > total * (len(bounds) + 1) / numPartitions
            ):
                bounds.append(key)
            passed += weight
        while len(bounds) < numPartitions - 1:  # compensate for rounding
            bounds.append(weighed[-1][0])
        return bounds


def _key(pair: Any) -> Any:
    return pair[0]


def _first(key: Any) -> int:
    return 0


def _sketch(
    most: int, keyfunc: Callable[[Any], Any] | None, split: int, pairs: Iterator[Any]
) -> tuple[int, list[Any]]:
    """Return a partition's size and a reservoir sample of at most `limit` sort keys."""
    chance = random.Random(split)
    sample: list[Any] = []
    count = 0
    for count, pair in enumerate(pairs, 1):
        if len(sample) < most:
            sample.append(pair[0])
        # Twice as fast as randrange(count).
        elif (place := int(chance.random() * count)) < most:
            sample[place] = pair[0]
    return count, sample if keyfunc is None else list(map(keyfunc, sample))
