"""Lineage nodes, which define how each partition is computed from its parents.

An `RDD` stays in the driver. Its node is sent to workers as part of a stage, which extends back to
the nearest shuffles or sources. Nodes before a shuffle are not sent; tasks read their map outputs.
"""

from __future__ import annotations

import itertools
import pickle
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, fields
from typing import Any, Final, Protocol

from frameworks.rdd.compute.snapshots import Snapshot
from frameworks.rdd.storage import NONE, StorageLevel

# (partition index, elements) -> elements
PartitionFunction = Callable[[int, Iterator[Any]], Iterable[Any]]

_SHUFFLE_FUNCTIONS: Final = ("partitioner", "aggregator", "ordering")


class Partitioner(Protocol):
    """Assigns keys to partitions. RDDs with equal partitioners can be joined without a shuffle."""

    @property
    def partitions(self) -> int: ...

    def __call__(self, key: Any) -> int:
        """Return the key's partition index, which must be the same in every process."""
        ...

    def places(self, keys: Sequence[Any]) -> list[int]:
        """Return the partition index of each key."""
        ...


@dataclass(frozen=True, slots=True)
class Aggregator:
    """The three functions with which `combineByKey` merges the values of a key."""

    create: Callable[[Any], Any]
    merge_value: Callable[[Any, Any], Any]
    merge_combiners: Callable[[Any, Any], Any]


@dataclass(frozen=True, slots=True)
class Ordering:
    """The sort order within partitions after a shuffle. `key` is applied to each pair's key."""

    key: Callable[[Any], Any] | None = None
    ascending: bool = True


@dataclass(slots=True, eq=False, weakref_slot=True)
class ShuffleDependency:
    """A shuffle that redistributes the pairs of `parent` according to `partitioner`.

    Attributes:
        parent: The map-side node; None in workers.
        aggregator: Combines values by key; None passes pairs through.
        map_side: Whether map tasks also combine values before writing them.
        captured: The partitioner, aggregator and ordering when the shuffle was defined.
    """

    shuffle_id: int
    parent: Node | None
    partitioner: Partitioner
    aggregator: Aggregator | None = None
    map_side: bool = True
    ordering: Ordering | None = None
    maps: int = 0  # the parent's partition count
    captured: Snapshot | None = None

    def __getstate__(self) -> dict[str, Any]:
        names = ("shuffle_id", "map_side", "maps", "captured")
        live = _SHUFFLE_FUNCTIONS if self.captured is None else ()
        return {name: getattr(self, name) for name in (*names, *live)}

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.parent = None
        if state["captured"] is not None:
            state |= zip(_SHUFFLE_FUNCTIONS, state["captured"].values, strict=True)
        for name, value in state.items():
            setattr(self, name, value)

    def functions(self) -> list[Any]:
        """Return the partitioner, aggregator and ordering, in the order of `captured`."""
        return [getattr(self, name) for name in _SHUFFLE_FUNCTIONS]


class Environment(Protocol):
    """The services available to a node while a task computes it."""

    def iterate(self, node: Node, split: int) -> Iterator[Any]:
        """Iterate over a partition from the cache or a checkpoint, or compute it."""
        ...

    def payload(self, node: Node) -> Any:
        """Return the driver's `node.payload` value for the partition being computed."""
        ...

    def read_shuffle(self, dependency: ShuffleDependency, split: int) -> Iterator[Any]:
        """Read one reduce partition, combined and sorted as `dependency` specifies.

        Raises FetchFailed if a map output is missing.
        """
        ...


@dataclass(slots=True, eq=False, weakref_slot=True)
class Node:
    """One RDD in the lineage graph.

    Attributes:
        id: A unique id assigned by the driver.
        partitions: The number of partitions.
        parents: Narrow dependencies, which are computed in the same task.
        shuffle: The shuffle that this node reads, if any.
        storage: The storage level. A stage uses the level in effect when it starts.
        checkpoint: The checkpoint directory, or "".
        place: The call site in the user's program, for display.
        live: Whether the closure is still uncaptured (see api/capture.py).
    """

    id: int
    partitions: int
    parents: tuple[Node, ...] = ()
    shuffle: ShuffleDependency | None = None
    partitioner: Partitioner | None = None
    storage: StorageLevel = NONE
    checkpoint: str = ""
    name: str = ""
    place: str = ""
    live: bool = field(default=False, kw_only=True)

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        """Return a lazy iterator over the elements of a partition."""
        raise NotImplementedError

    def splits(self, split: int) -> Sequence[tuple[int, int]]:
        """Return the inputs of a partition as (index in `parents`, parent partition) pairs."""
        return [(index, split) for index in range(len(self.parents))]

    def payload(self, split: int) -> Any:
        """Return the data to send with the task for this partition, or None."""
        return None

    def hosts(self, split: int) -> Sequence[str]:
        """Return the hosts that store this partition's input."""
        return ()


@dataclass(slots=True, eq=False)
class Mapped(Node):
    """A node that applies `function` to each partition of its parent."""

    function: PartitionFunction = field(kw_only=True)

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        return iter(self.function(split, env.iterate(self.parents[0], split)))


@dataclass(slots=True, eq=False)
class Slices(Node):
    """A collection from the driver. `slices[i]` is the pickled partition i."""

    slices: Sequence[bytes] = field(kw_only=True)

    def __getstate__(self) -> tuple[None, dict[str, Any]]:
        # Each task receives its own slice as a payload.
        state = {each.name: getattr(self, each.name) for each in fields(self)}
        return None, {**state, "slices": ()}

    def payload(self, split: int) -> bytes:
        return self.slices[split]

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        elements: Iterable[Any] = pickle.loads(env.payload(self))
        return iter(elements)


@dataclass(slots=True, eq=False)
class Union(Node):
    """The concatenation of the partitions of all parents."""

    def splits(self, split: int) -> Sequence[tuple[int, int]]:
        for index, parent in enumerate(self.parents):
            if split < parent.partitions:
                return [(index, split)]
            split -= parent.partitions
        raise IndexError(split)

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        ((index, parent_split),) = self.splits(split)
        return env.iterate(self.parents[index], parent_split)


@dataclass(slots=True, eq=False)
class PartitionerAwareUnion(Node):
    """A union of co-partitioned parents: partition i chains partition i of each parent."""

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        return itertools.chain.from_iterable(env.iterate(each, split) for each in self.parents)


@dataclass(slots=True, eq=False)
class Coalesced(Node):
    """A node whose partition i concatenates the parent partitions in `groups[i]`."""

    groups: Sequence[Sequence[int]] = field(kw_only=True)

    def splits(self, split: int) -> Sequence[tuple[int, int]]:
        return [(0, each) for each in self.groups[split]]

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        parent = self.parents[0]
        return itertools.chain.from_iterable(
            env.iterate(parent, each) for each in self.groups[split]
        )


# Batch size of cartesian products.
_PRODUCT_BATCH: Final = 1000


@dataclass(slots=True, eq=False)
class Product(Node):
    """The cartesian product of two parents."""

    def splits(self, split: int) -> Sequence[tuple[int, int]]:
        first, second = divmod(split, self.parents[1].partitions)
        return [(0, first), (1, second)]

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        (_, first), (_, second) = self.splits(split)
        lefts = env.iterate(self.parents[0], first)
        # Recompute the second parent once per batch instead of once per element.
        while group := list(itertools.islice(lefts, _PRODUCT_BATCH)):
            rights = env.iterate(self.parents[1], second)
            while others := list(itertools.islice(rights, _PRODUCT_BATCH)):
                yield from itertools.product(group, others)


@dataclass(slots=True, eq=False)
class Zipped(Node):
    """A node that applies `function` to the corresponding partitions of all parents."""

    function: Callable[[Sequence[Iterator[Any]]], Iterable[Any]] = field(kw_only=True)

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        return iter(self.function([env.iterate(each, split) for each in self.parents]))


@dataclass(slots=True, eq=False)
class Shuffled(Node):
    """The reduce side of a shuffle.

    `function` substitutes the reduce side's functions, which are captured later than the map
    side's.
    """

    function: Callable[[ShuffleDependency], ShuffleDependency] | None = None

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        assert self.shuffle is not None
        shuffle = self.shuffle if self.function is None else self.function(self.shuffle)
        return env.read_shuffle(shuffle, split)
