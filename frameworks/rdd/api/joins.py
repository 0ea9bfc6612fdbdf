"""Operations on several data sets of pairs: all of them are built on one grouping of values
that know from which data set they come."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from frameworks.rdd.api.pairs import Pairs, ResultIterable
from frameworks.rdd.compute.hashing import portable_hash
from frameworks.rdd.compute.lineage import Aggregator
from frameworks.rdd.compute.partitioners import Partitioner

if TYPE_CHECKING:
    from frameworks.rdd.api.rdd import RDD

T = TypeVar("T")

# The values of one key: one list per input RDD.
Lists = list[list[Any]]


class Joins(Pairs[T]):
    def _lists(self, others: Sequence[RDD[Any]], numPartitions: int | None) -> RDD[Any]:
        """Group values by key into one list per input RDD. All joins are built on this.

        Inputs that already have the target partitioner are not shuffled.
        """
        every = [self._self(), *others]
        tagged = [each._mapped(partial(_tag, i), True) for i, each in enumerate(every)]
        together = self.ctx.union(tagged)
        partitioner = together._partitioner(numPartitions, portable_hash)
        if together.partitioner != partitioner and _some_placed(every, partitioner):
            count = partitioner.numPartitions
            together = self.ctx.union([each.partitionBy(count) for each in tagged])
        width = len(every)
        lists = Aggregator(partial(_lists_of, width), _listed, _merged)
        return together._combined(lists, partitioner.numPartitions, portable_hash, map_side=False)

    # --- Cogroups --------------------------------------------------------------------------------

    def groupWith(self, other: RDD[Any], *others: RDD[Any]) -> RDD[Any]:
        """Cogroup this RDD with any number of others."""
        return self._lists([other, *others], None).mapValues(_iterables)

    def cogroup(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return `(key, (values, other_values))` for each key in either RDD.

        Both groups of values are ResultIterables.
        """
        return self._lists([other], numPartitions).mapValues(_iterables)

    # --- Joins -----------------------------------------------------------------------------------

    def join(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return `(key, (value, other_value))` for every pair of values with the same key."""
        return self._joined(other, numPartitions, False, False)

    def leftOuterJoin(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Join with `other`, yielding `(key, (value, None))` for keys that `other` lacks."""
        return self._joined(other, numPartitions, False, True)

    def rightOuterJoin(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Join with `other`, yielding `(key, (None, other_value))` for keys that this RDD lacks."""
        return self._joined(other, numPartitions, True, False)

    def fullOuterJoin(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Join with `other`, using None for the side that lacks a key."""
        return self._joined(other, numPartitions, True, True)

    def _joined(
        self, other: RDD[Any], numPartitions: int | None, left_may: bool, right_may: bool
    ) -> RDD[Any]:
        """Join with `other`, substituting None when an optional side has no values."""
        lists = self._lists([other], numPartitions)
        return lists.flatMapValues(partial(_pairs, left_may, right_may))

    # --- Set operations --------------------------------------------------------------------------

    def intersectByKey(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return the pairs whose keys also occur in `other`."""
        return self._lists([other], numPartitions).flatMapValues(partial(_kept, True))

    def subtractByKey(self, other: RDD[Any], numPartitions: int | None = None) -> RDD[Any]:
        """Return the pairs whose keys do not occur in `other`."""
        return self._lists([other], numPartitions).flatMapValues(partial(_kept, False))

    def subtract(self, other: RDD[T], numPartitions: int | None = None) -> RDD[T]:
        """Return the elements that do not occur in `other`, keeping duplicates."""
        here, there = self.map(_alone), other.map(_alone)
        return here.subtractByKey(there, numPartitions).keys()

    def intersection(self, other: RDD[T]) -> RDD[T]:
        """Return the distinct elements that occur in both RDDs."""
        here, there = self.map(_alone), other.map(_alone)
        return here._lists([there], None).filter(_in_all).keys()


def _some_placed(every: Sequence[RDD[Any]], partitioner: Partitioner) -> bool:
    return any(each.partitioner == partitioner for each in every)


def _tag(index: int, split: int, pairs: Iterator[Any]) -> Iterator[Any]:
    for pair in pairs:
        yield pair[0], (index, pair[1])


def _lists_of(width: int, tagged: tuple[int, Any]) -> Lists:
    return _listed([[] for _ in range(width)], tagged)


def _listed(lists: Lists, tagged: tuple[int, Any]) -> Lists:
    lists[tagged[0]].append(tagged[1])
    return lists


def _merged(lists: Lists, others: Lists) -> Lists:
    for mine, theirs in zip(lists, others, strict=True):
        mine.extend(theirs)
    return lists


def _iterables(lists: Lists) -> tuple[ResultIterable[Any], ...]:
    return tuple(map(ResultIterable, lists))


def _pairs(left_may: bool, right_may: bool, lists: Lists) -> Iterator[tuple[Any, Any]]:
    left, right = lists
    return itertools.product(left or [None] * left_may, right or [None] * right_may)


def _kept(there: bool, lists: Lists) -> list[Any]:
    return lists[0] if bool(lists[1]) is there else []


def _alone(element: Any) -> tuple[Any, None]:
    return element, None


def _in_all(pair: tuple[Any, Lists]) -> bool:
    return all(pair[1])
