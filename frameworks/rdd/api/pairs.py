"""Operations on pairs (key, value): all of them are built on `combineByKey` and `partitionBy`."""

from __future__ import annotations

import copy
import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from frameworks.rdd.api.actions import Actions
from frameworks.rdd.api.call_site import place
from frameworks.rdd.api.capture import capture
from frameworks.rdd.api.parallelism import inherited_partitions
from frameworks.rdd.compute.hashing import one_nan, portable_hash
from frameworks.rdd.compute.lineage import Aggregator, Ordering, Shuffled, ShuffleDependency
from frameworks.rdd.compute.partitioners import Partitioner
from frameworks.rdd.driver import closures
from frameworks.rdd.errors import Unstable

if TYPE_CHECKING:
    from frameworks.rdd.api.rdd import RDD
    from frameworks.rdd.compute import lineage

T = TypeVar("T")


class Pairs(Actions[T]):
    # --- Shuffles --------------------------------------------------------------------------------

    def partitionBy(
        self, numPartitions: int | None, partitionFunc: Callable[[Any], int] = portable_hash
    ) -> RDD[Any]:
        """Move each pair to partition `partitionFunc(key) % numPartitions`.

        Returns this RDD if it is already partitioned that way.
        """
        partitioner = self._partitioner(numPartitions, partitionFunc)
        if self.partitioner == partitioner:
            return self._self()
        return self._shuffled(partitioner)

    def _partitioner(
        self, numPartitions: int | None, partitionFunc: Callable[[Any], int]
    ) -> Partitioner:
        if numPartitions is None:
            numPartitions = self._default_partitions()
        return Partitioner(numPartitions, partitionFunc)

    def _default_partitions(self) -> int:
        """Return the partition count for a shuffle that does not specify one."""
        if self.ctx.conf.contains("spark.default.parallelism"):
            return self.ctx.defaultParallelism
        return inherited_partitions(self.node)

    def _shuffled(
        self,
        partitioner: lineage.Partitioner,
        aggregator: Aggregator | None = None,
        *,
        map_side: bool = True,
        ordering: Ordering | None = None,
    ) -> RDD[Any]:
        dependency = ShuffleDependency(
            self.ctx.next_shuffle_id(),
            capture(self.ctx, self.node),
            partitioner,
            aggregator,
            map_side and aggregator is not None,
            ordering,
            self.node.partitions,
        )
        dependency.captured = closures.snapshot(
            dependency.functions(), self.ctx.runner, shuffle=dependency
        )
        node = Shuffled(
            self.ctx.next_id(),
            partitioner.partitions,
            shuffle=dependency,
            partitioner=partitioner,
            place=place(),
        )
        if aggregator is not None or ordering is not None:
            node.function = partial(replace, aggregator=aggregator, ordering=ordering)
            node.live = True
        return self.ctx.rdd(node)

    def combineByKey(
        self,
        createCombiner: Callable[[Any], Any],
        mergeValue: Callable[[Any, Any], Any],
        mergeCombiners: Callable[[Any, Any], Any],
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
    ) -> RDD[Any]:
        """Combine the values of each key into one result.

        `createCombiner` starts a result from a key's first value in a partition, `mergeValue` adds
        further values, and `mergeCombiners` merges results across partitions. Both merge functions
        may modify and return their first argument.
        """
        return self._combined(
            Aggregator(createCombiner, mergeValue, mergeCombiners), numPartitions, partitionFunc
        )

    def _combined(
        self,
        aggregator: Aggregator,
        numPartitions: int | None,
        partitionFunc: Callable[[Any], int],
        *,
        map_side: bool = True,
    ) -> RDD[Any]:
        partitioner = self._partitioner(numPartitions, partitionFunc)
        if self.partitioner == partitioner:
            # All values of a key are in one partition already.
            return self._mapped(partial(_combine, aggregator), True)
        return self._shuffled(partitioner, aggregator, map_side=map_side)

    def _spread(self, numPartitions: int) -> RDD[T]:
        """Shuffle elements round-robin, from a different starting point in each input partition."""
        placed = self._mapped(partial(_placed, numPartitions))
        return placed._shuffled(Partitioner(numPartitions, _as_it_is)).values()

    def repartition(self, numPartitions: int) -> RDD[T]:
        return self.coalesce(numPartitions, shuffle=True)

    # --- Aggregation by key ----------------------------------------------------------------------

    def reduceByKey(
        self,
        func: Callable[[Any, Any], Any],
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
    ) -> RDD[Any]:
        """Merge the values of each key with `func`, which must be associative and commutative."""
        return self.combineByKey(_as_it_is, func, func, numPartitions, partitionFunc)

    def aggregateByKey(
        self,
        zeroValue: Any,
        seqFunc: Callable[[Any, Any], Any],
        combFunc: Callable[[Any, Any], Any],
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
    ) -> RDD[Any]:
        """Aggregate each key's values with `seqFunc` within partitions and `combFunc` across them.

        Each key starts from a copy of `zeroValue` in each partition.
        """
        create = partial(_from_zero, zeroValue, seqFunc)
        return self.combineByKey(create, seqFunc, combFunc, numPartitions, partitionFunc)

    def foldByKey(
        self,
        zeroValue: Any,
        func: Callable[[Any, Any], Any],
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
    ) -> RDD[Any]:
        """Aggregate each key's values, using `func` both within and across partitions."""
        return self.aggregateByKey(zeroValue, func, func, numPartitions, partitionFunc)

    def groupByKey(
        self,
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
    ) -> RDD[Any]:
        """Group the values of each key into a ResultIterable, which must fit in memory.

        For aggregations such as sums, `reduceByKey` shuffles much less data.
        """
        lists = Aggregator(_list_of, _appended, _extended)
        grouped = self._combined(lists, numPartitions, partitionFunc, map_side=False)
        return grouped.mapValues(ResultIterable)

    def groupBy(
        self,
        f: Callable[[T], Any],
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
    ) -> RDD[Any]:
        """Group the elements by `f(element)` into `(key, ResultIterable)` pairs."""
        return self.keyBy(f).groupByKey(numPartitions, partitionFunc)

    def distinct(self, numPartitions: int | None = None) -> RDD[T]:
        """Return the distinct elements, keeping the first of equal ones."""
        return self._mapped(_keyed).reduceByKey(_first, numPartitions).keys()

    def lookup(self, key: Any) -> list[Any]:
        """Return all values of `key`. Scans only one partition if the RDD has a partitioner."""
        splits = None
        if self.partitioner is not None:
            splits = [self.partitioner(key)]
        parts = self.ctx.run(self.node, partial(_of_key, key), splits)
        return [value for part in parts for value in part]


class ResultIterable(Generic[T]):
    """The grouped values of one key. Supports `len` and repeated iteration."""

    def __init__(self, data: Sequence[Any]) -> None:
        self.data = data
        self.index = 0
        self.maxindex = len(data)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.data)

    def __len__(self) -> int:
        return len(self.data)


def _as_it_is(value: Any) -> Any:
    return value


def _first(value: Any, other: Any) -> Any:
    return value


def _keyed(split: int, elements: Iterator[Any]) -> Iterator[tuple[Any, None]]:
    for each in elements:
        yield each, None


def _placed(parts: int, split: int, elements: Iterator[Any]) -> Iterator[tuple[int, Any]]:
    start = random.Random(split).randrange(parts)
    return enumerate(elements, start)


def _from_zero(zero: Any, function: Callable[[Any, Any], Any], value: Any) -> Any:
    return function(copy.deepcopy(zero), value)


def _list_of(value: Any) -> list[Any]:
    return [value]


def _appended(values: list[Any], value: Any) -> list[Any]:
    values.append(value)
    return values


def _extended(values: list[Any], others: list[Any]) -> list[Any]:
    values.extend(others)
    return values


def _of_key(key: Any, split: int, pairs: Iterator[Any]) -> list[Any]:
    # Tuples compare their members by identity first, so the canonical NaN matches itself.
    wanted = (_lookup_key(key),)
    return [pair[1] for pair in pairs if (_lookup_key(pair[0]),) == wanted]


def _lookup_key(key: Any) -> Any:
    try:
        return one_nan(key)
    except Unstable:  # lookup only compares, so unhashable keys are fine
        return key


def _combine(aggregator: Aggregator, split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    """Combine values by key in a partition that holds all values of its keys."""
    found: dict[Any, Any] = {}
    create, merge = aggregator.create, aggregator.merge_value
    for key, value in pairs:
        key = one_nan(key)
        found[key] = merge(found[key], value) if key in found else create(value)
    return found.items()
