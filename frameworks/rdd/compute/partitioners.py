"""Hash and range partitioners."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any

from frameworks.rdd.compute.hashing import hash_partitions, portable_hash
from mesos_py.errors import InvalidValue


class Partitioner:
    """Assigns each key to partition `partitionFunc(key) % numPartitions`."""

    def __init__(
        self, numPartitions: int, partitionFunc: Callable[[Any], int] = portable_hash
    ) -> None:
        if numPartitions < 1:
            raise InvalidValue("numPartitions", numPartitions, "must be 1 or more")
        self.numPartitions = numPartitions
        self.partitionFunc = partitionFunc

    @property
    def partitions(self) -> int:
        return self.numPartitions

    def __call__(self, key: Any) -> int:
        return self.partitionFunc(key) % self.numPartitions

    def places(self, keys: Sequence[Any]) -> list[int]:
        """Return the partition index of each key."""
        if self.partitionFunc is portable_hash:
            return hash_partitions(keys, self.numPartitions)
        return [self(key) for key in keys]

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, Partitioner)
            and self.numPartitions == other.numPartitions
            and self.partitionFunc == other.partitionFunc
        )

    def __hash__(self) -> int:
        return hash((self.numPartitions, self.partitionFunc))


class Ranges:
    """A range partition function for sorting.

    `bounds[i]` is the largest sort key in range i. `keyfunc`, if given, maps a key to its sort key.
    """

    def __init__(
        self, bounds: Sequence[Any], keyfunc: Callable[[Any], Any] | None, ascending: bool
    ) -> None:
        self.bounds = bounds
        self.keyfunc = keyfunc
        self.ascending = ascending

    def __call__(self, key: Any) -> int:
        found = bisect_left(self.bounds, key if self.keyfunc is None else self.keyfunc(key))
        return found if self.ascending else len(self.bounds) - found
