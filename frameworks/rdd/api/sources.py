"""What data sets are made of: what is in the driver, files, other data sets."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, TypeVar

from frameworks.rdd.api.call_site import place
from frameworks.rdd.api.elements import flat
from frameworks.rdd.api.jobs import Jobs
from frameworks.rdd.api.rdd import RDD
from frameworks.rdd.compute import file_input, paths
from frameworks.rdd.compute.lineage import Node, Slices, Together, Union
from frameworks.rdd.compute.parallelize import slices
from frameworks.rdd.conf import SparkConf
from mesos_py.errors import InvalidValue

T = TypeVar("T")


class Sources(Jobs):
    """The part of a SparkContext that makes data sets.

    Files are looked for when the method is called: raises InvalidValue for a path where
    nothing is.  A path is one of any file system that fsspec knows; several are separated by
    commas; patterns and directories stand for the files that they have.
    """

    conf: SparkConf
    _batch: int

    def __init__(self) -> None:
        super().__init__()
        self._ids = itertools.count()
        self._shuffle_ids = itertools.count()

    def next_id(self) -> int:
        return next(self._ids)

    def next_shuffle_id(self) -> int:
        return next(self._shuffle_ids)

    def rdd(self, node: Node) -> RDD[Any]:
        """Wrap a lineage node in an RDD."""
        context: Any = self
        return RDD(node, context)

    @property
    def defaultParallelism(self) -> int:
        """`spark.default.parallelism`, else the current slot count, or 2 without executors."""
        given = self.conf.number("spark.default.parallelism", 0, 0)
        return given or self.runner.slots or 2

    @property
    def defaultMinPartitions(self) -> int:
        return min(self.defaultParallelism, 2)

    # --- Creating RDDs ---------------------------------------------------------------------------

    def parallelize(self, c: Iterable[T], numSlices: int | None = None) -> RDD[T]:
        """Distribute a local collection as an RDD with `numSlices` partitions.

        The elements are pickled immediately. Raises NotPicklable, naming the offending element.
        """
        count = _count("numSlices", numSlices, self.defaultParallelism)
        parts = slices(c, count, self._batch)
        made = self.rdd(Slices(self.next_id(), count, place=place(), slices=parts))
        return made.mapPartitions(flat) if isinstance(c, range) else made

    def range(
        self, start: int, end: int | None = None, step: int = 1, numSlices: int | None = None
    ) -> RDD[int]:
        """Create an RDD of integers. The arguments work as in the built-in `range`."""
        numbers = range(start) if end is None else range(start, end, step)
        return self.parallelize(numbers, numSlices)

    def emptyRDD(self) -> RDD[Any]:
        """Create an RDD with no elements and no partitions."""
        return self.rdd(Slices(self.next_id(), 0, place=place(), slices=()))

    def union(self, rdds: Sequence[RDD[Any]]) -> RDD[Any]:
        """Concatenate RDDs. If all have the same partitioner, merge them partition by partition."""
        if not rdds:
            raise InvalidValue("rdds", rdds, "must not be empty")
        parents = tuple(each._captured() for each in rdds)
        first = parents[0].partitioner
        if first is not None and all(each.partitioner == first for each in parents):
            count = first.partitions
            return self.rdd(
                Together(self.next_id(), count, parents, partitioner=first, place=place())
            )
        count = sum(each.partitions for each in parents)
        return self.rdd(Union(self.next_id(), count, parents, place=place()))

    # --- Reading files ---------------------------------------------------------------------------

    def textFile(
        self, name: str, minPartitions: int | None = None, use_unicode: bool = True
    ) -> RDD[Any]:
        """Read text files as an RDD of lines without line terminators.

        The input is split into at least `minPartitions` parts, but compressed files are never
        split. With `use_unicode=False`, lines are bytes.
        """
        files = paths.listed(name)
        wanted = _count("minPartitions", minPartitions or None, self.defaultMinPartitions)
        read = file_input.text if use_unicode else file_input.lines
        return self._pieces(file_input.split_evenly(files, wanted), read)

    def wholeTextFiles(
        self, path: str, minPartitions: int | None = None, use_unicode: bool = True
    ) -> RDD[Any]:
        """Read text files as `(path, content)` pairs. Intended for many small files."""
        files = paths.listed(path, skip_directories=True)
        wanted = _count("minPartitions", minPartitions or None, self.defaultMinPartitions)
        read = file_input.whole_text if use_unicode else file_input.whole_bytes
        return self._pieces(file_input.whole(files, wanted), read)

    def binaryFiles(self, path: str, minPartitions: int | None = None) -> RDD[tuple[str, bytes]]:
        """Read binary files as `(path, bytes)` pairs."""
        files = paths.listed(path, skip_directories=True)
        wanted = _count("minPartitions", minPartitions or None, self.defaultMinPartitions)
        return self._pieces(file_input.whole(files, wanted), file_input.content_of)

    def binaryRecords(self, path: str, recordLength: int) -> RDD[bytes]:
        """Read binary files as fixed-length records of `recordLength` bytes."""
        size = _count("recordLength", recordLength, 1)
        files = paths.listed(path)
        pieces = file_input.split_evenly(files, self.defaultMinPartitions, size)
        return self._pieces(pieces, partial(file_input.records, size))

    def pickleFile(self, name: str, minPartitions: int | None = None) -> RDD[Any]:
        """Read the output of `RDD.saveAsPickleFile`, with one partition per file."""
        return self._pieces(file_input.each_alone(paths.listed(name)), file_input.unpickled)

    def _pieces(
        self,
        pieces: Sequence[Sequence[file_input.Piece]],
        read: Callable[[file_input.Piece], Iterator[Any]],
    ) -> RDD[Any]:
        node = file_input.Pieces(
            self.next_id(), len(pieces), place=place(), pieces=pieces, read=read
        )
        return self.rdd(node)


def _count(name: str, given: int | None, default: int) -> int:
    if given is None:
        return default
    if int(given) < 1:
        raise InvalidValue(name, given, "must be 1 or more")
    return int(given)
