"""Data sets into files, and checkpoints."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, TypeVar

from frameworks.rdd.api import output_commit
from frameworks.rdd.api.figures import Figures
from frameworks.rdd.compute.paths import extension_of
from frameworks.rdd.storage import NONE, StorageLevel
from mesos_py.errors import Conflict

if TYPE_CHECKING:
    from frameworks.rdd.api.context import SparkContext
    from frameworks.rdd.compute.lineage import Node

T = TypeVar("T")


class Saving(Figures[T]):
    def __init__(self, node: Node, ctx: SparkContext) -> None:
        super().__init__(node, ctx)
        self.is_checkpointed = False
        self._locally = False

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
        output_commit.save(self.ctx, self.node, path, output_commit.text, extension)

    def saveAsPickleFile(self, path: str, batchSize: int = 10) -> None:
        """Save the elements to a new directory that `SparkContext.pickleFile` can read.

        `batchSize` elements are pickled together; 0 means 256. Raises AlreadyExists if `path`
        exists.
        """
        output_commit.save(self.ctx, self.node, path, partial(output_commit.pickles, batchSize), "")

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
        return bool(self._captured().checkpoint) or self._locally

    def getCheckpointFile(self) -> str | None:
        """Return the directory of the checkpoint, or None if it has not been written."""
        return self._captured().checkpoint or None

    def localCheckpoint(self) -> None:
        """Persist this RDD on the executors, in memory or on disk.

        Unlike in Spark, the lineage is retained, so lost partitions can be recomputed.
        """
        if self.node.storage == NONE:
            self.persist(StorageLevel.MEMORY_AND_DISK)
        self._locally = True

    def isLocallyCheckpointed(self) -> bool:
        return self._locally
