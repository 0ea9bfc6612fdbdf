"""Transformations that need no shuffle: of elements, of whole partitions, of several data sets."""

from __future__ import annotations

import itertools
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from frameworks.rdd.api.base import Base
from frameworks.rdd.api.call_site import place
from frameworks.rdd.api.capture import capture
from frameworks.rdd.compute import pipe as piping
from frameworks.rdd.compute.lineage import Coalesced, Product, Zipped

if TYPE_CHECKING:
    from frameworks.rdd.api.rdd import RDD

T = TypeVar("T")
U = TypeVar("U")


class Elements(Base[T]):
    # --- Partition transformations ---------------------------------------------------------------

    def mapPartitionsWithIndex(
        self,
        f: Callable[[int, Iterator[T]], Iterable[U]],
        preservesPartitioning: bool = False,
    ) -> RDD[U]:
        """Return an RDD of the results of `f(index, iterator)` for each partition."""
        return self._mapped(f, preservesPartitioning)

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
        return self._mapped(f, preservesPartitioning)

    def mapPartitions(
        self, f: Callable[[Iterator[T]], Iterable[U]], preservesPartitioning: bool = False
    ) -> RDD[U]:
        return self._mapped(partial(_whole, f), preservesPartitioning)

    def glom(self) -> RDD[list[T]]:
        """Return an RDD in which each partition becomes a single list."""
        return self._mapped(_glom)

    def coalesce(self, numPartitions: int, shuffle: bool = False) -> RDD[T]:
        """Merge adjacent partitions into `numPartitions` partitions.

        The count can increase only with `shuffle`. Raises ValueError if `numPartitions` is less
        than 1.
        """
        if numPartitions < 1:
            raise ValueError("Number of partitions must be positive.")
        if shuffle:
            return self._self()._spread(numPartitions)
        before = self.node.partitions
        after = min(numPartitions, before)
        groups = [range(i * before // after, (i + 1) * before // after) for i in range(after)]
        node = Coalesced(
            self.ctx.next_id(), after, (self._captured(),), place=place(), groups=groups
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
        return self._mapped(partial(piping.through, command, dict(env or {}), checkCode))

    # --- Element transformations -----------------------------------------------------------------

    def map(self, f: Callable[[T], U], preservesPartitioning: bool = False) -> RDD[U]:
        return self._mapped(partial(_map, f), preservesPartitioning)

    def flatMap(self, f: Callable[[T], Iterable[U]], preservesPartitioning: bool = False) -> RDD[U]:
        return self._mapped(partial(_flat_map, f), preservesPartitioning)

    def filter(self, f: Callable[[T], Any]) -> RDD[T]:
        return self._mapped(partial(_filter, f), True)

    def keyBy(self, f: Callable[[T], U]) -> RDD[tuple[U, T]]:
        """Return an RDD of `(f(element), element)` pairs."""
        return self._mapped(partial(_key_by, f))

    def keys(self) -> RDD[Any]:
        return self._mapped(_keys)

    def values(self) -> RDD[Any]:
        return self._mapped(_values)

    def mapValues(self, f: Callable[[Any], Any]) -> RDD[Any]:
        return self._mapped(partial(_map_values, f), True)

    def flatMapValues(self, f: Callable[[Any], Iterable[Any]]) -> RDD[Any]:
        return self._mapped(partial(_flat_map_values, f), True)

    # --- Combining RDDs --------------------------------------------------------------------------

    def union(self, other: RDD[Any]) -> RDD[Any]:
        """Return the elements of both RDDs, including duplicates."""
        return self.ctx.union([self._self(), other])

    def __add__(self, other: RDD[Any]) -> RDD[Any]:
        if not isinstance(other, Base):
            raise TypeError(f"expected an RDD, not {type(other).__name__}")
        return self.union(other)

    def cartesian(self, other: RDD[U]) -> RDD[tuple[T, U]]:
        """Return all pairs `(a, b)` with `a` in this RDD and `b` in `other`."""
        node = Product(
            self.ctx.next_id(),
            self.node.partitions * other.node.partitions,
            (self._captured(), other._captured()),
            place=place(),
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
            place=place(),
            function=_zip,
        )
        return self.ctx.rdd(node)

    def zipWithUniqueId(self) -> RDD[tuple[T, int]]:
        """Pair each element with a unique id, without running a job.

        The elements of partition k of n get the ids k, k + n, k + 2n and so on.
        """
        return self._mapped(partial(_with_unique_id, self.node.partitions))

    def zipWithIndex(self) -> RDD[tuple[T, int]]:
        """Pair each element with its zero-based index, in partition order.

        Runs a counting job if there is more than one partition.
        """
        starts = [0]
        if self.node.partitions > 1:
            before = list(range(self.node.partitions - 1))
            for count in self.ctx.run(self.node, count_elements, before):
                starts.append(starts[-1] + count)
        return self._mapped(partial(_with_index, starts))


def _whole(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    return f(elements)  # type: ignore[no-any-return]


def _glom(split: int, elements: Iterator[Any]) -> Iterable[Any]:
    yield list(elements)


def _map(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        yield f(each)


def _flat_map(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        yield from f(each)


def _filter(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        if f(each):
            yield each


def _key_by(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        yield f(each), each


def _keys(split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        yield pair[0]


def _values(split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        yield pair[1]


def _map_values(f: Callable[..., Any], split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        yield pair[0], f(pair[1])


def _flat_map_values(f: Callable[..., Any], split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        for each in f(pair[1]):
            yield pair[0], each


def flat(parts: Iterator[Iterable[Any]]) -> Iterator[Any]:
    return itertools.chain.from_iterable(parts)


def count_elements(split: int, elements: Iterator[Any]) -> int:
    return sum(1 for _ in elements)


def _with_unique_id(step: int, split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for index, each in enumerate(elements):
        yield each, index * step + split


def _with_index(starts: list[int], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for index, each in enumerate(elements, starts[split]):
        yield each, index


_END = object()


def _zip(parts: Sequence[Iterator[Any]]) -> Iterable[Any]:
    left, right = parts
    for each in left:
        other = next(right, _END)
        if other is _END:
            break
        yield each, other
    else:
        if next(right, _END) is _END:
            return
    raise ValueError("Can only zip RDDs with same number of elements in each partition")
