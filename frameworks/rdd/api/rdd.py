"""`RDD`: the transformations and actions of the PySpark API.

The functions that tasks run on partitions are in the `compute` package.
"""

from __future__ import annotations

import copy
import functools
import heapq
import itertools
import math
import random
import sys
import warnings
from collections import defaultdict, deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from operator import itemgetter
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, TypeVar

from frameworks.rdd.api import approximate, output_commit
from frameworks.rdd.api.approximate import BoundedFloat
from frameworks.rdd.api.call_site import call_site
from frameworks.rdd.api.capture import capture
from frameworks.rdd.api.jobs import JobContext, JobResults
from frameworks.rdd.api.parallelism import inherited_partitions
from frameworks.rdd.compute import (
    actions,
    by_key,
    histograms,
    hyperloglog,
    joins,
    lineage,
    pipe,
    sampling,
    sorting,
    transformations,
)
from frameworks.rdd.compute.hashing import canonical_key, portable_hash
from frameworks.rdd.compute.lineage import (
    Aggregator,
    Coalesced,
    Mapped,
    Node,
    Ordering,
    PartitionFunction,
    Product,
    Shuffled,
    ShuffleDependency,
    Zipped,
)
from frameworks.rdd.compute.partitioners import Partitioner, Ranges
from frameworks.rdd.compute.paths import extension_of
from frameworks.rdd.conf import SparkConf
from frameworks.rdd.driver import closures
from frameworks.rdd.errors import NotPicklable, Unsupported
from frameworks.rdd.pairs import ResultIterable
from frameworks.rdd.statcounter import StatCounter
from frameworks.rdd.storage import NONE, StorageLevel
from mesos_py.errors import Conflict

U = TypeVar("U")


class RddContext(JobContext, Protocol):
    """The part of `SparkContext` that RDDs use. Importing the class would be circular."""

    conf: SparkConf

    @property
    def defaultParallelism(self) -> int: ...
    def next_shuffle_id(self) -> int: ...
    def rdd(self, node: Node) -> RDD[Any]: ...
    def union(self, rdds: Sequence[RDD[Any]]) -> RDD[Any]: ...
    def getCheckpointDir(self) -> str | None: ...
    def mark(self, node: Node) -> None: ...


class RDD[T]:
    """An immutable, partitioned collection that is computed when an action needs it.

    Create RDDs with a `SparkContext` or by transforming another RDD. Methods have PySpark's names,
    parameters and defaults; docs/reference/engines/rdd.md lists the differences.
    """

    def __init__(self, node: Node, ctx: RddContext) -> None:
        self._pipeline = node
        self._capture: Node | None = None
        self.ctx = ctx
        self.is_checkpointed = False
        self._locally_checkpointed = False

    @property
    def node(self) -> Node:
        """The lineage node that derived RDDs and most actions use; captured only if persisted."""
        if self._capture is not None and self._capture.storage:
            return self._capture
        return self._pipeline

    def _captured(self) -> Node:
        """Return the node with its closures fixed by the first call.  Raises NotPicklable."""
        if self._capture is None:
            self._capture = capture(self.ctx, self._pipeline, keep_id=True)
        return self._capture

    # --- Identity --------------------------------------------------------------------------------

    @property
    def context(self) -> Any:
        """The `SparkContext` that created this RDD."""
        return self.ctx

    @property
    def partitioner(self) -> lineage.Partitioner | None:
        """The partitioner that assigned keys to partitions, or None."""
        return self.node.partitioner

    def id(self) -> int:
        """Return this RDD's id, which is unique within its context."""
        return self._captured().id

    def name(self) -> str | None:
        """Return the name given with `setName`, or None."""
        return self._captured().name or None

    def setName(self, name: str) -> RDD[T]:
        """Set the name shown in lineages and on the status page."""
        self._captured().name = self._pipeline.name = name
        return self

    def getNumPartitions(self) -> int:
        """Return the number of partitions."""
        return self.node.partitions

    def __repr__(self) -> str:
        return _describe(self.node)

    def __reduce__(self) -> NoReturn:
        raise NotPicklable(
            f"{self!r} is used inside a task. An RDD exists only in the driver: transformations "
            "and actions cannot be called from a function passed to another transformation. Use "
            "join, or collect the RDD first and broadcast the result",
            rdd=self.node.id,
        )

    def _map_partitions(
        self, function: PartitionFunction, preserves_partitioning: bool = False
    ) -> RDD[Any]:
        """Return an RDD that applies `function` to each partition."""
        node = Mapped(
            self.ctx.next_id(),
            self.node.partitions,
            (self.node,),
            partitioner=self.node.partitioner if preserves_partitioning else None,
            place=call_site(),
            function=function,
            live=True,
        )
        return self.ctx.rdd(node)

    # --- Persistence -----------------------------------------------------------------------------

    @property
    def is_cached(self) -> bool:
        """Whether this RDD is marked for persistence."""
        return bool(self.node.storage)

    def cache(self) -> RDD[T]:
        """Persist this RDD with `StorageLevel.MEMORY_ONLY`."""
        return self.persist()

    def persist(self, storageLevel: StorageLevel = StorageLevel.MEMORY_ONLY) -> RDD[T]:
        """Cache partitions at `storageLevel` when they are next computed. Runs no job.

        Raises Conflict if the RDD already has a different level; unpersist it first.
        """
        if not isinstance(storageLevel, StorageLevel):
            raise TypeError(f"storageLevel should be a StorageLevel, got {storageLevel!r}")
        if self.node.storage not in (NONE, storageLevel):
            raise Conflict(
                "Cannot change storage level of an RDD after it was already assigned a level: "
                f"it is {self.node.storage}; unpersist it first",
                rdd=self.node.id,
            )
        self._captured().storage = storageLevel
        return self

    def unpersist(self, blocking: bool = False) -> RDD[T]:
        """Stop persisting this RDD and remove its cached partitions.

        With `blocking`, wait until the removal has been sent to all executors.
        """
        if self._captured().storage:
            self._captured().storage = NONE
            self.ctx.runner.unpersist(self.node.id, blocking=blocking)
        return self

    def getStorageLevel(self) -> StorageLevel:
        """Return the current storage level."""
        return self._captured().storage

    # --- Lineage ---------------------------------------------------------------------------------

    def toDebugString(self) -> bytes:
        """Describe the lineage with one line per RDD, indented at each shuffle."""
        return "\n".join(_lineage(self._captured())).encode()

    # --- Partition transformations ---------------------------------------------------------------

    def mapPartitionsWithIndex(
        self,
        f: Callable[[int, Iterator[T]], Iterable[U]],
        preservesPartitioning: bool = False,
    ) -> RDD[U]:
        """Return an RDD of the results of `f(index, iterator)` for each partition."""
        return self._map_partitions(f, preservesPartitioning)

    def mapPartitionsWithSplit(
        self,
        f: Callable[[int, Iterator[T]], Iterable[U]],
        preservesPartitioning: bool = False,
    ) -> RDD[U]:
        """Call `mapPartitionsWithIndex`. Deprecated."""
        warnings.warn(
            "mapPartitionsWithSplit is deprecated; use mapPartitionsWithIndex instead",
            FutureWarning,
            stacklevel=2,
        )
        return self._map_partitions(f, preservesPartitioning)

    def mapPartitions(
        self, f: Callable[[Iterator[T]], Iterable[U]], preservesPartitioning: bool = False
    ) -> RDD[U]:
        """Return an RDD of the results of `f(iterator)` for each partition."""
        return self._map_partitions(
            partial(transformations.map_partition, f), preservesPartitioning
        )

    def glom(self) -> RDD[list[T]]:
        """Return an RDD in which each partition becomes a single list."""
        return self._map_partitions(transformations.glom)

    def coalesce(self, numPartitions: int, shuffle: bool = False) -> RDD[T]:
        """Merge adjacent partitions into `numPartitions` partitions.

        The count can increase only with `shuffle`. Raises ValueError if `numPartitions` is less
        than 1.
        """
        if numPartitions < 1:
            raise ValueError("Number of partitions must be positive.")
        if shuffle:
            return self._round_robin(numPartitions)
        before = self.node.partitions
        after = min(numPartitions, before)
        groups = [range(i * before // after, (i + 1) * before // after) for i in range(after)]
        node = Coalesced(
            self.ctx.next_id(), after, (self._captured(),), place=call_site(), groups=groups
        )
        return self.ctx.rdd(node)

    def pipe(
        self, command: str, env: dict[str, str] | None = None, checkCode: bool = False
    ) -> RDD[str]:
        """Pipe each partition through a program and return its output lines.

        Args:
            command: The command line. It receives one element per line on stdin.
            env: Variables to add to the executor's environment.
            checkCode: Whether a non-zero exit code fails the task.
        """
        return self._map_partitions(
            partial(pipe.pipe_partition, command, dict(env or {}), checkCode)
        )

    # --- Element transformations -----------------------------------------------------------------

    def map(self, f: Callable[[T], U], preservesPartitioning: bool = False) -> RDD[U]:
        """Return an RDD of `f(element)` for each element."""
        return self._map_partitions(partial(transformations.map_elements, f), preservesPartitioning)

    def flatMap(self, f: Callable[[T], Iterable[U]], preservesPartitioning: bool = False) -> RDD[U]:
        """Apply `f` to each element and concatenate the resulting iterables."""
        return self._map_partitions(partial(transformations.flat_map, f), preservesPartitioning)

    def filter(self, f: Callable[[T], Any]) -> RDD[T]:
        """Return an RDD of the elements for which `f` returns a true value."""
        return self._map_partitions(partial(transformations.filter_elements, f), True)

    def keyBy(self, f: Callable[[T], U]) -> RDD[tuple[U, T]]:
        """Return an RDD of `(f(element), element)` pairs."""
        return self._map_partitions(partial(transformations.key_by, f))

    def keys(self) -> RDD[Any]:
        """Return an RDD of the key of each pair."""
        return self._map_partitions(transformations.keys)

    def values(self) -> RDD[Any]:
        """Return an RDD of the value of each pair."""
        return self._map_partitions(transformations.values)

    def mapValues(self, f: Callable[[Any], Any]) -> RDD[Any]:
        """Apply `f` to the value of each pair, preserving keys and partitioning."""
        return self._map_partitions(partial(transformations.map_values, f), True)

    def flatMapValues(self, f: Callable[[Any], Iterable[Any]]) -> RDD[Any]:
        """Pair each key with every item of `f(value)`, preserving partitioning."""
        return self._map_partitions(partial(transformations.flat_map_values, f), True)

    # --- Combining RDDs --------------------------------------------------------------------------

    def union(self, other: RDD[Any]) -> RDD[Any]:
        """Return the elements of both RDDs, including duplicates."""
        return self.ctx.union([self, other])

    def __add__(self, other: RDD[Any]) -> RDD[Any]:
        if not isinstance(other, RDD):
            raise TypeError(f"expected an RDD, not {type(other).__name__}")
        return self.union(other)

    def cartesian(self, other: RDD[U]) -> RDD[tuple[T, U]]:
        """Return all pairs `(a, b)` with `a` in this RDD and `b` in `other`."""
        node = Product(
            self.ctx.next_id(),
            self.node.partitions * other.node.partitions,
            (self._captured(), other._captured()),
            place=call_site(),
        )
        return self.ctx.rdd(node)

    def zip(self, other: RDD[U]) -> RDD[tuple[T, U]]:
        """Pair each element with the element at the same position in `other`.

        Raises ValueError if the partition counts differ. Tasks fail if corresponding partitions
        differ in length.
        """
        if self.node.partitions != other.node.partitions:
            raise ValueError("Can only zip with RDD which has the same number of partitions")
        node = Zipped(
            self.ctx.next_id(),
            self.node.partitions,
            (capture(self.ctx, self.node), capture(self.ctx, other.node)),
            place=call_site(),
            function=transformations.zip_partitions,
        )
        return self.ctx.rdd(node)

    def zipWithUniqueId(self) -> RDD[tuple[T, int]]:
        """Pair each element with a unique id, without running a job.

        The elements of partition k of n get the ids k, k + n, k + 2n and so on.
        """
        return self._map_partitions(partial(transformations.with_unique_id, self.node.partitions))

    def zipWithIndex(self) -> RDD[tuple[T, int]]:
        """Pair each element with its zero-based index, in partition order.

        Runs a counting job if there is more than one partition.
        """
        starts = [0]
        if self.node.partitions > 1:
            before = list(range(self.node.partitions - 1))
            for count in self.ctx.run(self.node, transformations.count_elements, before):
                starts.append(starts[-1] + count)
        return self._map_partitions(partial(transformations.with_index, starts))

    # --- Collecting actions ----------------------------------------------------------------------

    def collect(self) -> list[T]:
        """Return all elements in partition order. They must fit in the driver's memory."""
        return [each for part in self.ctx.run(self._captured(), actions.collect) for each in part]

    def collectWithJobGroup(
        self, groupId: str, description: str, interruptOnCancel: bool = False
    ) -> list[T]:
        """Run `collect` as a job in the given job group."""
        with self.ctx.in_group(groupId, description):
            return self.collect()

    def toLocalIterator(self, prefetchPartitions: bool = False) -> Generator[T]:
        """Iterate over all elements in the driver, running one job per partition.

        The driver holds one partition at a time, or two with `prefetchPartitions`.
        """
        return self._iterate(self._captured(), prefetchPartitions)

    def _iterate(self, node: Node, prefetchPartitions: bool) -> Generator[T]:
        pending: deque[JobResults[list[T]]] = deque()
        try:
            for split in range(self.node.partitions):
                pending.append(self.ctx.results(node, actions.collect, [split]))
                if len(pending) > int(prefetchPartitions):
                    yield from _single_result(pending.popleft())
            while pending:
                yield from _single_result(pending.popleft())
        finally:
            for each in pending:
                each.close()

    def take(self, num: int) -> list[T]:
        """Return the first `num` elements.

        Scans one partition, then estimates how many more are needed. Each round scans at most four
        times as many partitions as all earlier rounds.
        """
        items: list[T] = []
        total, scanned = self.node.partitions, 0
        while len(items) < num and scanned < total:
            more = 1
            if scanned:
                more = scanned * 4
                if items:
                    needed = int(1.5 * num * scanned / len(items)) - scanned
                    more = min(max(needed, 1), more)
            splits = list(range(scanned, min(scanned + more, total)))
            for part in self.ctx.run(self.node, partial(actions.take, num - len(items)), splits):
                items += part[: num - len(items)]
            scanned += more
        return items

    def first(self) -> T:
        """Return the first element. Raises ValueError if the RDD is empty."""
        found = self.take(1)
        if not found:
            raise ValueError("RDD is empty")
        return found[0]

    def isEmpty(self) -> bool:
        """Return whether the RDD has no elements."""
        return not self.take(1)

    def top(self, num: int, key: Callable[[T], Any] | None = None) -> list[T]:
        """Return the `num` largest elements in descending order."""
        return self._select_top(heapq.nlargest, num, key)

    def takeOrdered(self, num: int, key: Callable[[T], Any] | None = None) -> list[T]:
        """Return the `num` smallest elements in ascending order.

        Raises ValueError if `num` is negative.
        """
        if num < 0:
            raise ValueError("top N cannot be negative.")
        return self._select_top(heapq.nsmallest, num, key)

    def _select_top(self, pick: Callable[..., list[Any]], num: int, key: Any) -> list[T]:
        parts = self.ctx.run(self.node, partial(actions.select_top, pick, num, key))
        found: list[T] = pick(num, itertools.chain.from_iterable(parts), key=key)
        return found

    # --- Side effects ----------------------------------------------------------------------------

    def foreach(self, f: Callable[[T], Any]) -> None:
        """Call `f` on each element, in the tasks, for its side effects."""
        self.ctx.run(self.node, partial(actions.foreach, f))

    def foreachPartition(self, f: Callable[[Iterator[T]], Any]) -> None:
        """Call `f` with an iterator over each partition. If `f` is a generator, exhaust it."""
        self.ctx.run(self.node, partial(actions.foreach_partition, f))

    # --- Aggregation -----------------------------------------------------------------------------

    def count(self) -> int:
        """Return the number of elements."""
        return sum(self.ctx.run(self.node, transformations.count_elements))

    def reduce(self, f: Callable[[T, T], T]) -> T:
        """Reduce the elements with the associative function `f`.

        Raises ValueError if the RDD is empty.
        """
        parts: list[T] = []
        for part in self.ctx.run(self.node, partial(actions.reduce, f)):
            parts += part
        if not parts:
            raise ValueError("Can not reduce() empty RDD")
        return functools.reduce(f, parts)

    def fold(self, zeroValue: T, op: Callable[[T, T], T]) -> T:
        """Aggregate the elements, using `op` both within and across partitions."""
        return self.aggregate(zeroValue, op, op)

    def aggregate(self, zeroValue: U, seqOp: Callable[[U, T], U], combOp: Callable[[U, U], U]) -> U:
        """Aggregate each partition with `seqOp`, then merge the results with `combOp`.

        Each partition and the final merge start from a copy of `zeroValue`. Results are merged in
        partition order. Both functions may modify their first argument.
        """
        parts = self.ctx.run(self.node, partial(actions.aggregate, zeroValue, seqOp))
        return functools.reduce(combOp, parts, copy.deepcopy(zeroValue))

    def treeReduce(self, f: Callable[[T, T], T], depth: int = 2) -> T:
        """Reduce the elements in a tree of `depth` levels of tasks.

        Raises ValueError if the RDD is empty.
        """
        _check_depth(depth)
        levels = self.mapPartitions(partial(actions.tree_reduce_leaf, f))
        found = levels._tree_merge(partial(actions.merge_optional, f), depth)
        if not found:
            raise ValueError("Cannot reduce empty RDD.")
        return found[0]  # type: ignore[no-any-return]

    def treeAggregate(
        self,
        zeroValue: U,
        seqOp: Callable[[U, T], U],
        combOp: Callable[[U, U], U],
        depth: int = 2,
    ) -> U:
        """Aggregate the elements in a tree of `depth` levels of tasks.

        Unlike in `aggregate`, the final merge does not start from `zeroValue`.
        """
        _check_depth(depth)
        if not self.node.partitions:
            return zeroValue
        levels = self.mapPartitions(partial(actions.tree_aggregate_leaf, zeroValue, seqOp))
        return levels._tree_merge(partial(actions.merge_optional, combOp), depth)[0]  # type: ignore[no-any-return]

    def _tree_merge(self, both: Callable[[Any, Any], Any], depth: int) -> list[Any]:
        """Merge per-partition results, each a list of at most one value, in a tree of shuffles."""
        parts = self.node.partitions
        scale = max(math.ceil(parts ** (1 / depth)), 2)
        level: RDD[Any] = self
        while parts > scale + parts / scale:
            parts //= scale
            tagged = level.mapPartitionsWithIndex(partial(actions.key_by_partition, parts))
            level = tagged.reduceByKey(both, parts).values()
        return functools.reduce(both, level.collect(), [])

    # --- Counting --------------------------------------------------------------------------------

    def countByValue(self) -> dict[T, int]:
        """Return the number of occurrences of each element, as a defaultdict."""
        return self._counts(actions.count_by_value)

    def countByKey(self) -> dict[Any, int]:
        """Return the number of pairs with each key, as a defaultdict."""
        return self._counts(actions.count_by_key)

    def _counts(self, function: Callable[[int, Iterator[Any]], dict[Any, int]]) -> dict[Any, int]:
        total: dict[Any, int] = defaultdict(int)
        for part in self.ctx.run(self.node, function):
            for key, count in part.items():
                total[canonical_key(key)] += count
        return total

    def collectAsMap(self) -> dict[Any, Any]:
        """Return the pairs as a dict. The last value of a duplicate key wins."""
        pairs: list[Any] = self.collect()
        return dict(pairs)

    def reduceByKeyLocally(self, func: Callable[[Any, Any], Any]) -> dict[Any, Any]:
        """Merge the values of each key with `func` and return a dict, without a shuffle."""
        merged: dict[Any, Any] = {}
        for part in self.ctx.run(self.node, partial(actions.reduce_by_key, func)):
            for key, value in part.items():
                key = canonical_key(key)
                merged[key] = func(merged[key], value) if key in merged else value
        return merged

    # --- Shuffles --------------------------------------------------------------------------------

    def partitionBy(
        self, numPartitions: int | None, partitionFunc: Callable[[Any], int] = portable_hash
    ) -> RDD[Any]:
        """Move each pair to partition `partitionFunc(key) % numPartitions`.

        Returns this RDD if it is already partitioned that way.
        """
        partitioner = self._partitioner(numPartitions, partitionFunc)
        if self.partitioner == partitioner:
            return self
        return self._shuffle(partitioner)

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

    def _shuffle(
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
            place=call_site(),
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
        return self._combine(
            Aggregator(createCombiner, mergeValue, mergeCombiners), numPartitions, partitionFunc
        )

    def _combine(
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
            return self._map_partitions(partial(by_key.combine, aggregator), True)
        return self._shuffle(partitioner, aggregator, map_side=map_side)

    def _round_robin(self, numPartitions: int) -> RDD[T]:
        """Shuffle elements round-robin, from a different starting point in each input partition."""
        placed = self._map_partitions(partial(by_key.round_robin_keys, numPartitions))
        return placed._shuffle(Partitioner(numPartitions, by_key.identity)).values()

    def repartition(self, numPartitions: int) -> RDD[T]:
        """Shuffle the elements evenly into `numPartitions` partitions."""
        return self.coalesce(numPartitions, shuffle=True)

    # --- Aggregation by key ----------------------------------------------------------------------

    def reduceByKey(
        self,
        func: Callable[[Any, Any], Any],
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
    ) -> RDD[Any]:
        """Merge the values of each key with `func`, which must be associative and commutative."""
        return self.combineByKey(by_key.identity, func, func, numPartitions, partitionFunc)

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
        create = partial(by_key.start_from_zero, zeroValue, seqFunc)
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
        lists = Aggregator(by_key.create_list, by_key.append_value, by_key.merge_lists)
        grouped = self._combine(lists, numPartitions, partitionFunc, map_side=False)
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
        return (
            self._map_partitions(by_key.as_keys)
            .reduceByKey(by_key.keep_first, numPartitions)
            .keys()
        )

    def lookup(self, key: Any) -> list[Any]:
        """Return all values of `key`. Scans only one partition if the RDD has a partitioner."""
        splits = None
        if self.partitioner is not None:
            splits = [self.partitioner(key)]
        parts = self.ctx.run(self.node, partial(by_key.lookup, key), splits)
        return [value for part in parts for value in part]

    def _cogroup(self, others: Sequence[RDD[Any]], numPartitions: int | None) -> RDD[Any]:
        """Group values by key into one list per input RDD. All joins are built on this.

        Inputs that already have the target partitioner are not shuffled.
        """
        every = [self, *others]
        tagged = [
            each._map_partitions(partial(joins.tag_values, i), True) for i, each in enumerate(every)
        ]
        together = self.ctx.union(tagged)
        partitioner = together._partitioner(numPartitions, portable_hash)
        if together.partitioner != partitioner and _any_partitioned_by(every, partitioner):
            count = partitioner.numPartitions
            together = self.ctx.union([each.partitionBy(count) for each in tagged])
        width = len(every)
        lists = Aggregator(
            partial(joins.create_groups, width), joins.add_to_groups, joins.merge_groups
        )
        return together._combine(lists, partitioner.numPartitions, portable_hash, map_side=False)

    # --- Cogroups --------------------------------------------------------------------------------

    def groupWith(self, other: RDD[Any], *others: RDD[Any]) -> RDD[Any]:
        """Cogroup this RDD with any number of others."""
        return self._cogroup([other, *others], None).mapValues(joins.to_iterables)

    def cogroup(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return `(key, (values, other_values))` for each key in either RDD.

        Both groups of values are ResultIterables.
        """
        return self._cogroup([other], numPartitions).mapValues(joins.to_iterables)

    # --- Joins -----------------------------------------------------------------------------------

    def join(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return `(key, (value, other_value))` for every pair of values with the same key."""
        return self._join(other, numPartitions, False, False)

    def leftOuterJoin(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Join with `other`, yielding `(key, (value, None))` for keys that `other` lacks."""
        return self._join(other, numPartitions, False, True)

    def rightOuterJoin(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Join with `other`, yielding `(key, (None, other_value))` for keys that this RDD lacks."""
        return self._join(other, numPartitions, True, False)

    def fullOuterJoin(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Join with `other`, using None for the side that lacks a key."""
        return self._join(other, numPartitions, True, True)

    def _join(
        self, other: RDD[Any], numPartitions: int | None, left_optional: bool, right_optional: bool
    ) -> RDD[Any]:
        """Join with `other`, substituting None when an optional side has no values."""
        lists = self._cogroup([other], numPartitions)
        return lists.flatMapValues(partial(joins.join_values, left_optional, right_optional))

    # --- Set operations --------------------------------------------------------------------------

    def intersectByKey(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return the pairs whose keys also occur in `other`."""
        return self._cogroup([other], numPartitions).flatMapValues(partial(joins.filter_left, True))

    def subtractByKey(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return the pairs whose keys do not occur in `other`."""
        return self._cogroup([other], numPartitions).flatMapValues(
            partial(joins.filter_left, False)
        )

    def subtract(self, other: RDD[T], numPartitions: int | None = None) -> RDD[T]:
        """Return the elements that do not occur in `other`, keeping duplicates."""
        left, right = self.map(joins.as_key), other.map(joins.as_key)
        return left.subtractByKey(right, numPartitions).keys()

    def intersection(self, other: RDD[T]) -> RDD[T]:
        """Return the distinct elements that occur in both RDDs."""
        left, right = self.map(joins.as_key), other.map(joins.as_key)
        return left._cogroup([right], None).filter(joins.in_all_groups).keys()

    # --- Sorting ---------------------------------------------------------------------------------

    def repartitionAndSortWithinPartitions(
        self,
        numPartitions: int | None = None,
        partitionFunc: Callable[[Any], int] = portable_hash,
        ascending: bool = True,
        keyfunc: Callable[[Any], Any] | None = None,
    ) -> RDD[Any]:
        """Partition the pairs as `partitionBy` does and sort each partition by `keyfunc(key)`."""
        partitioner = self._partitioner(numPartitions, partitionFunc)
        return self._shuffle(partitioner, ordering=Ordering(keyfunc, ascending))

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
            rows = self.keyBy(sorting.pair_key)._shuffle(
                Partitioner(1, sorting.single_partition), ordering=ordering
            )
            return rows.map(itemgetter(1), preservesPartitioning=True)
        bounds = self._range_bounds(numPartitions, keyfunc)
        if bounds is None:
            return self
        ranges = Ranges(bounds, keyfunc, ordering.ascending)
        return self._shuffle(Partitioner(numPartitions, ranges), ordering=ordering)

    def sortBy(
        self,
        keyfunc: Callable[[T], Any],
        ascending: bool = True,
        numPartitions: int | None = None,
    ) -> RDD[T]:
        """Sort the elements by `keyfunc(element)` across all partitions."""
        return self.keyBy(keyfunc).sortByKey(ascending, numPartitions).values()

    def _range_bounds(
        self, numPartitions: int, keyfunc: Callable[[Any], Any] | None
    ) -> list[Any] | None:
        """Sample the keys and return `numPartitions - 1` range boundaries, or None if empty."""
        wanted = sorting.SAMPLES_PER_RANGE * numPartitions
        limit = -(-3 * wanted // self.node.partitions)
        parts = self.ctx.run(self.node, partial(sorting.sample_keys, limit, keyfunc))
        total = sum(count for count, _ in parts)
        if not total:
            return None
        weighted = sorted(
            ((key, count / len(keys)) for count, keys in parts for key in keys),
            key=sorting.pair_key,
        )
        bounds: list[Any] = []
        passed = 0.0
        for key, weight in weighted:
            while len(bounds) < numPartitions - 1 and (
                passed + weight > total * (len(bounds) + 1) / numPartitions
            ):
                bounds.append(key)
            passed += weight
        while len(bounds) < numPartitions - 1:  # compensate for rounding
            bounds.append(weighted[-1][0])
        return bounds

    # --- Sampling --------------------------------------------------------------------------------

    def sample(self, withReplacement: bool, fraction: float, seed: int | None = None) -> RDD[T]:
        """Return a random sample that includes each element with probability `fraction`.

        With replacement, `fraction` is the expected number of copies of each element. Raises
        ValueError if it is negative.
        """
        if not fraction >= 0:
            raise ValueError("Fraction must be nonnegative.")
        return self._map_partitions(
            partial(sampling.sample, withReplacement, fraction, sampling.resolve_seed(seed)), True
        )

    def randomSplit(self, weights: Sequence[float], seed: int | None = None) -> list[RDD[T]]:
        """Randomly split the elements into RDDs with sizes proportional to `weights`.

        Raises ValueError if a weight is negative or all are zero.
        """
        if not all(weight >= 0 for weight in weights):
            raise ValueError("Weights must be nonnegative")
        total = float(sum(weights))
        if not total > 0:
            raise ValueError("Sum of weights must be positive")
        bounds = [sum(weights[:i]) / total for i in range(len(weights))]
        seed = sampling.resolve_seed(seed)
        return [
            self._map_partitions(partial(sampling.sample_range, low, high, seed), True)
            for low, high in pairwise([*bounds, 1.0])
        ]

    def takeSample(self, withReplacement: bool, num: int, seed: int | None = None) -> list[T]:
        """Return `num` random elements. Without replacement, a smaller RDD is returned whole.

        Raises ValueError if `num` is negative or too large.
        """
        if num < 0:
            raise ValueError("Sample size cannot be negative.")
        if num > sampling.MAX_SAMPLE_SIZE:
            raise ValueError(f"Sample size cannot be greater than {sampling.MAX_SAMPLE_SIZE}.")
        count = self.count() if num else 0
        if not count:
            return []
        rng = random.Random(seed)
        if not withReplacement and num >= count:
            found = self.collect()
        else:
            fraction = sampling.fraction_for_size(num, count, withReplacement)
            found = self.sample(withReplacement, fraction, seed).collect()
            while len(found) < num:
                again = rng.randint(0, sys.maxsize)
                found = self.sample(withReplacement, fraction, again).collect()
        rng.shuffle(found)
        return found[:num]

    def sampleByKey(
        self, withReplacement: bool, fractions: Mapping[Any, float], seed: int | None = None
    ) -> RDD[Any]:
        """Sample pairs with a separate fraction per key. `fractions` must contain every key."""
        for fraction in fractions.values():
            assert fraction >= 0.0, f"Negative fraction value: {fraction}"
        function = partial(
            sampling.sample_by_key, withReplacement, dict(fractions), sampling.resolve_seed(seed)
        )
        return self._map_partitions(function, True)

    # --- Statistics ------------------------------------------------------------------------------

    def max(self, key: Callable[[T], Any] | None = None) -> T:
        """Return the largest element. Raises ValueError if the RDD is empty."""
        return self.reduce(partial(actions.larger, key))

    def min(self, key: Callable[[T], Any] | None = None) -> T:
        """Return the smallest element. Raises ValueError if the RDD is empty."""
        return self.reduce(partial(actions.smaller, key))

    def sum(self) -> Any:
        """Return the sum of the elements, or 0 if the RDD is empty."""
        return sum(self.ctx.run(self.node, actions.sum_elements))

    def stats(self) -> StatCounter:
        """Compute the count, mean, variance, minimum and maximum in one job."""
        parts = self.ctx.run(self.node, actions.stats)
        return functools.reduce(StatCounter.mergeStats, parts, StatCounter())

    def mean(self) -> Any:
        """Return the arithmetic mean of the elements."""
        return self.stats().mean()

    def variance(self) -> Any:
        """Return the population variance of the elements."""
        return self.stats().variance()

    def stdev(self) -> Any:
        """Return the population standard deviation of the elements."""
        return self.stats().stdev()

    def sampleVariance(self) -> Any:
        """Return the sample variance, which divides by N - 1."""
        return self.stats().sampleVariance()

    def sampleStdev(self) -> Any:
        """Return the sample standard deviation of the elements."""
        return self.stats().sampleStdev()

    def histogram(self, buckets: int | Sequence[Any]) -> tuple[Sequence[Any], list[int]]:
        """Return the bucket boundaries and the number of elements in each bucket.

        `buckets` is either a list of ascending boundaries or a number of equal-width buckets
        between the minimum and maximum. Only the last bucket includes its upper boundary. None, NaN
        and out-of-range elements are ignored.

        Raises ValueError or TypeError if the buckets are invalid or cannot be derived from the
        elements.
        """
        if isinstance(buckets, int):
            if buckets < 1:
                raise ValueError("number of buckets must be >= 1")
            ends = [each for part in self.ctx.run(self.node, histograms.min_max) for each in part]
            if not ends:
                raise ValueError("can not generate buckets from empty RDD")
            low, high = min(ends), max(ends)
            if low == high or buckets == 1:
                count = self.filter(histograms.comparable).count()
                return [low, high], [count]
            bounds: Sequence[Any] = histograms.even_buckets(low, high, buckets)
        elif isinstance(buckets, list | tuple):
            histograms.check_buckets(buckets)
            bounds = buckets
        else:
            raise TypeError("buckets should be a list or tuple or number(int or long)")
        parts = self.ctx.run(self.node, partial(histograms.counts, bounds))
        return bounds, [sum(column) for column in zip(*parts, strict=True)] or [0] * (
            len(bounds) - 1
        )

    # --- Approximate actions ---------------------------------------------------------------------

    def countApprox(self, timeout: int, confidence: float = 0.95) -> int:
        """Estimate the count from the partitions finished within `timeout` milliseconds."""
        approximate.check_arguments(timeout, confidence)
        counts = approximate.run_with_timeout(
            self.ctx, self.node, transformations.count_elements, timeout
        )
        if len(counts) == self.node.partitions:
            return sum(counts)
        return round(sum(counts) * self.node.partitions / len(counts)) if counts else 0

    def sumApprox(self, timeout: int, confidence: float = 0.95) -> BoundedFloat:
        """Estimate the sum from the partitions finished within `timeout` milliseconds."""
        stats, done = self._stats_within(timeout, confidence)
        return approximate.estimate_sum(stats, done, self.node.partitions, confidence)

    def meanApprox(self, timeout: int, confidence: float = 0.95) -> BoundedFloat:
        """Estimate the mean from the partitions finished within `timeout` milliseconds."""
        stats, done = self._stats_within(timeout, confidence)
        return approximate.estimate_mean(stats, done, self.node.partitions, confidence)

    def _stats_within(self, timeout: int, confidence: float) -> tuple[StatCounter, int]:
        approximate.check_arguments(timeout, confidence)
        parts = approximate.run_with_timeout(self.ctx, self.node, actions.stats, timeout)
        return functools.reduce(StatCounter.mergeStats, parts, StatCounter()), len(parts)

    def countApproxDistinct(self, relativeSD: float = 0.05) -> int:
        """Estimate the number of distinct elements with HyperLogLog.

        `relativeSD` is the relative standard error. Raises ValueError if it is below 0.000017.
        """
        bits = hyperloglog.precision(relativeSD)
        parts = self.ctx.run(self.node, partial(hyperloglog.partition_registers, bits))
        return hyperloglog.estimate(bits, hyperloglog.merge(parts))

    # --- Output ----------------------------------------------------------------------------------

    def saveAsTextFile(self, path: str, compressionCodecClass: str | None = None) -> None:
        """Save the elements as lines of text, with one file per partition.

        Args:
            path: The directory to create. `_SUCCESS` marks it as complete.
            compressionCodecClass: GzipCodec, BZip2Codec, DefaultCodec or ZStandardCodec.

        Raises:
            AlreadyExists: `path` exists.
            InvalidValue: The codec is not supported.
        """
        extension = extension_of(compressionCodecClass)
        output_commit.save(self.ctx, self.node, path, output_commit.write_text, extension)

    def saveAsPickleFile(self, path: str, batchSize: int = 10) -> None:
        """Save the elements to a new directory that `SparkContext.pickleFile` can read.

        `batchSize` elements are pickled together; 0 means 256. Raises AlreadyExists if `path`
        exists.
        """
        output_commit.save(
            self.ctx, self.node, path, partial(output_commit.write_pickles, batchSize), ""
        )

    # --- Checkpoints -----------------------------------------------------------------------------

    def checkpoint(self) -> None:
        """Save this RDD to the checkpoint directory after the next job that uses it.

        A separate job writes the files, so persist the RDD to avoid computing it twice. Later jobs
        read the files, and the lineage is discarded.

        Raises Conflict if `SparkContext.setCheckpointDir` was not called.
        """
        if self.ctx.getCheckpointDir() is None:
            raise Conflict(
                "Checkpoint directory has not been set in the SparkContext: call "
                "setCheckpointDir first",
                rdd=self.node.id,
            )
        self._pipeline = self._captured()
        self.is_checkpointed = True
        self.ctx.mark(self.node)

    def isCheckpointed(self) -> bool:
        """Return whether a checkpoint has been written or `localCheckpoint` was called."""
        return bool(self._captured().checkpoint) or self._locally_checkpointed

    def getCheckpointFile(self) -> str | None:
        """Return the directory of the checkpoint, or None if it has not been written."""
        return self._captured().checkpoint or None

    def localCheckpoint(self) -> None:
        """Persist this RDD on the executors, in memory or on disk.

        Unlike in Spark, the lineage is retained, so lost partitions can be recomputed.
        """
        if self.node.storage == NONE:
            self.persist(StorageLevel.MEMORY_AND_DISK)
        self._locally_checkpointed = True

    def isLocallyCheckpointed(self) -> bool:
        """Return whether `localCheckpoint` was called."""
        return self._locally_checkpointed

    if not TYPE_CHECKING:  # otherwise mypy accepts any attribute

        def __getattr__(self, name: str) -> NoReturn:
            if name in UNSUPPORTED:
                raise Unsupported(f"RDD.{name} is not supported: {UNSUPPORTED[name]}")
            raise AttributeError(f"RDD has no attribute {name!r}", name=name, obj=self)


# PySpark's class for transformed RDDs, which programs use in type checks.
PipelinedRDD = RDD

_HADOOP = "it needs Hadoop's classes, and there is no JVM; use saveAsTextFile or saveAsPickleFile"

# Unsupported PySpark attributes -> the reason shown in the error.
UNSUPPORTED = {
    "barrier": "stages are not gang-scheduled; use the MPI framework",
    "cleanShuffleDependencies": "unused shuffle files are removed automatically",
    "getResourceProfile": "all executors of a context have the same resources",
    "withResources": "all executors of a context have the same resources",
    "toDF": "there are no DataFrames",
    **dict.fromkeys(
        (
            "saveAsHadoopDataset",
            "saveAsHadoopFile",
            "saveAsNewAPIHadoopDataset",
            "saveAsNewAPIHadoopFile",
            "saveAsSequenceFile",
        ),
        _HADOOP,
    ),
}


# Node class -> the name that Spark shows in lineages.
_SPARK_NAMES = {
    "Coalesced": "CoalescedRDD",
    "Mapped": "PythonRDD",
    "FileSource": "FilesRDD",
    "Product": "CartesianRDD",
    "Shuffled": "ShuffledRDD",
    "Slices": "ParallelCollectionRDD",
    "PartitionerAwareUnion": "PartitionerAwareUnionRDD",
    "Union": "UnionRDD",
    "Zipped": "ZippedPartitionsRDD",
}


def _describe(node: Node) -> str:
    name = f"{node.name} " if node.name else ""
    kind = type(node).__name__
    return f"{name}{_SPARK_NAMES.get(kind, kind)}[{node.id}] at {node.place}"


def _lineage(node: Node) -> Iterator[str]:
    """Yield the lines of `toDebugString`. Iterative, as lineages can be thousands of nodes deep."""
    pending = [(node, "", f"({node.partitions}) ")]
    seen = set()
    while pending:
        node, prefix, lead = pending.pop()
        cached = f" [{node.storage}]" if node.storage else ""
        again = " (as above)" if node.id in seen else ""
        yield f"{prefix}{lead}{_describe(node)}{cached}{again}"
        if node.id in seen:
            continue
        seen.add(node.id)
        if lead.startswith(" +-"):
            prefix += "   "
        if node.checkpoint:
            yield f"{prefix} |  checkpoint in {node.checkpoint}"
            continue
        if node.shuffle is not None and node.shuffle.parent is not None:
            before = node.shuffle.parent
            pending.append((before, prefix, f" +-({before.partitions}) "))
        pending.extend((each, prefix, " |  ") for each in reversed(node.parents))


def _check_depth(depth: int) -> None:
    if depth < 1:
        raise ValueError(f"Depth cannot be smaller than 1 but got {depth}.")


def _single_result[U](pending: JobResults[U]) -> U:
    """Return the result of a single-partition job."""
    [(_, value)] = pending
    return value


def _any_partitioned_by(every: Sequence[RDD[Any]], partitioner: Partitioner) -> bool:
    return any(each.partitioner == partitioner for each in every)
