"""What every data set has, whatever is in it: its place in the lineage, and keeping it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Generic, NoReturn, TypeVar

from frameworks.rdd.api.call_site import place
from frameworks.rdd.api.capture import capture
from frameworks.rdd.compute.lineage import Mapped, Node, PartitionFunction
from frameworks.rdd.errors import NotPicklable
from frameworks.rdd.storage import NONE, StorageLevel
from mesos_py.errors import Conflict

if TYPE_CHECKING:
    from frameworks.rdd.api.context import SparkContext
    from frameworks.rdd.api.rdd import RDD
    from frameworks.rdd.compute.lineage import Partitioner

T = TypeVar("T")
U = TypeVar("U")


class Base(Generic[T]):
    """Made by a SparkContext or by another data set, never by users."""

    def __init__(self, node: Node, ctx: SparkContext) -> None:
        self._pipeline = node
        self._capture: Node | None = None
        self.ctx = ctx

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
    def context(self) -> SparkContext:
        return self.ctx

    @property
    def partitioner(self) -> Partitioner | None:
        """The partitioner that assigned keys to partitions, or None."""
        return self.node.partitioner

    def id(self) -> int:
        return self._captured().id

    def name(self) -> str | None:
        return self._captured().name or None

    def setName(self, name: str) -> RDD[T]:
        self._captured().name = self._pipeline.name = name
        return self._self()

    def getNumPartitions(self) -> int:
        return self.node.partitions

    def __repr__(self) -> str:
        return _described(self.node)

    def __reduce__(self) -> NoReturn:
        raise NotPicklable(
            f"{self!r} is used inside a task. An RDD exists only in the driver: transformations "
            "and actions cannot be called from a function passed to another transformation. Use "
            "join, or collect the RDD first and broadcast the result",
            rdd=self.node.id,
        )

    def _self(self) -> RDD[T]:
        this: Any = self
        return this  # type: ignore[no-any-return]

    def _mapped(self, function: PartitionFunction, keeps: bool = False) -> RDD[Any]:
        """Return an RDD that applies `function` to each partition."""
        node = Mapped(
            self.ctx.next_id(),
            self.node.partitions,
            (self.node,),
            partitioner=self.node.partitioner if keeps else None,
            place=place(),
            function=function,
            live=True,
        )
        return self.ctx.rdd(node)

    # --- Persistence -----------------------------------------------------------------------------

    @property
    def is_cached(self) -> bool:
        return bool(self.node.storage)

    def cache(self) -> RDD[T]:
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
        return self._self()

    def unpersist(self, blocking: bool = False) -> RDD[T]:
        """Stop persisting this RDD and remove its cached partitions.

        With `blocking`, wait until the removal has been sent to all executors.
        """
        if self._captured().storage:
            self._captured().storage = NONE
            self.ctx.runner.unpersist(self.node.id, blocking=blocking)
        return self._self()

    def getStorageLevel(self) -> StorageLevel:
        return self._captured().storage

    # --- Lineage ---------------------------------------------------------------------------------

    def toDebugString(self) -> bytes:
        """Describe the lineage with one line per RDD, indented at each shuffle."""
        return "\n".join(_lineage(self._captured())).encode()


# Node class -> the name that Spark shows in lineages.
_KINDS = {
    "Coalesced": "CoalescedRDD",
    "Mapped": "PythonRDD",
    "Pieces": "FilesRDD",
    "Product": "CartesianRDD",
    "Shuffled": "ShuffledRDD",
    "Slices": "ParallelCollectionRDD",
    "Together": "PartitionerAwareUnionRDD",
    "Union": "UnionRDD",
    "Zipped": "ZippedPartitionsRDD",
}


def _described(node: Node) -> str:
    name = f"{node.name} " if node.name else ""
    kind = type(node).__name__
    return f"{name}{_KINDS.get(kind, kind)}[{node.id}] at {node.place}"


def _lineage(node: Node) -> Iterator[str]:
    """Yield the lines of `toDebugString`. Iterative, as lineages can be thousands of nodes deep."""
    pending = [(node, "", f"({node.partitions}) ")]
    seen = set()
    while pending:
        node, prefix, lead = pending.pop()
        kept = f" [{node.storage}]" if node.storage else ""
        again = " (as above)" if node.id in seen else ""
        yield f"{prefix}{lead}{_described(node)}{kept}{again}"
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
