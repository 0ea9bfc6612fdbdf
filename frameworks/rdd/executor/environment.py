"""The worker's implementation of `lineage.Environment`: cache, checkpoint and shuffle reads."""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from frameworks.rdd import properties
from frameworks.rdd.api import checkpoints
from frameworks.rdd.compute.lineage import Node, ShuffleDependency
from frameworks.rdd.errors import FetchFailed
from frameworks.rdd.executor import packets, worker_messages
from frameworks.rdd.executor.blocks import frames
from frameworks.rdd.executor.shuffle import reader
from frameworks.rdd.executor.state import WorkerState
from frameworks.rdd.protocol.messages import PAYLOAD, BlockId, MapOutput, OmittedPayload, RunTask
from frameworks.rdd.storage import StorageLevel

# Minimum reservation increment, because each is a round trip to the parent.
_STEP_BYTES: Final = 4 << 20


class TaskEnvironment:
    """Gives the nodes of one task access to their inputs."""

    def __init__(
        self,
        task: RunTask,
        payloads: Mapping[int, Mapping[int, Any]],
        outputs: Mapping[int, tuple[MapOutput, ...]],
        state: WorkerState,
    ) -> None:
        self.task = task
        self.state = state
        self._payloads = payloads
        self._outputs = outputs
        # Recorded here because user code may catch the exception.
        self.lost: list[FetchFailed] = []

    @property
    def memory_bytes(self) -> int:
        """The memory limit for aggregation and sorting."""
        if properties.WORKER_MEMORY.name in self.task.properties:
            return properties.WORKER_MEMORY.of(self.task.properties)
        return self.state.settings.worker_memory_bytes

    def iterate(self, node: Node, split: int) -> Iterator[Any]:
        if node.checkpoint:
            return checkpoints.read(node.checkpoint, split)
        if node.storage:
            return _get_or_compute(self, node, split)
        return self.compute(node, split)

    def compute(self, node: Node, split: int) -> Iterator[Any]:
        return node.compute(split, _PartitionEnvironment(self, split))

    def payload(self, node: Node, split: int) -> Any:
        """Return a node's payload. Raises FetchFailed if the driver expected a cache hit
        instead.
        """
        payload = self._payloads.get(node.id, {}).get(split)
        if isinstance(payload, OmittedPayload):
            error = FetchFailed(PAYLOAD, -1, "", f"a payload of {payload.size} bytes was omitted")
            self.lost.append(error)
            raise error
        return payload

    def read_shuffle(self, dependency: ShuffleDependency, split: int) -> Iterator[Any]:
        outputs = self._outputs.get(dependency.shuffle_id, ())
        return reader.read(self, dependency, outputs, split)


class _PartitionEnvironment:
    """A task environment bound to one partition, so that `payload` needs no split argument."""

    def __init__(self, task: TaskEnvironment, split: int) -> None:
        self._split = split
        self._task = task
        self.iterate = task.iterate
        self.read_shuffle = task.read_shuffle

    def payload(self, node: Node) -> Any:
        return self._task.payload(node, self._split)


def _get_or_compute(env: TaskEnvironment, node: Node, split: int) -> Iterator[Any]:
    """Read a partition from the cache, or compute it and cache it if it fits."""
    block: BlockId = ("rdd", node.id, split)
    view = env.state.block(block)
    if view is not None:
        return _elements(env, view)
    block_writer = _BlockWriter(env, block, node.storage)
    elements = env.compute(node, split)
    try:
        rest = block_writer.make(elements)
        head = _elements(env, block_writer.view())
    finally:
        block_writer.close()
    return head if rest is None else itertools.chain(head, rest)


def _elements(env: TaskEnvironment, view: memoryview) -> Iterator[Any]:
    counters = env.state.counters
    counters.read(0, len(view))
    for values in frames.read(view):
        counters.read(len(values))
        yield from values


class _CacheFull(Exception):
    pass


class _BlockWriter:
    """Writes one block to memory, falling back to disk if the storage level allows."""

    def __init__(self, env: TaskEnvironment, block: BlockId, level: StorageLevel) -> None:
        self._env = env
        self._block = block
        self._level = level
        self._reserved = 0
        self._path = ""
        self._unfinished = ""  # path to delete unless the parent takes over the block
        self._sink = frames.Sink(self._write)
        if level.useMemory:
            self._fd = packets.memory_file("block")
        else:
            self._fd = -1
            self._to_disk()

    def make(self, elements: Iterator[Any]) -> Iterator[Any] | None:
        """Write and store the block, and return None.

        If it does not fit, nothing is stored: `view` has the elements written so far, and the
        returned iterator has the rest.
        """
        for values in frames.batches(elements, lambda: self._sink.size):
            try:
                self._sink.add(values)
            except _CacheFull:
                if not self._level.useDisk:
                    self._env.state.request(worker_messages.Reserve(self._block, 0))
                    os.ftruncate(self._fd, self._sink.size)
                    return itertools.chain(values, elements)
                self._to_disk()
                self._sink.add(values)
        keep = worker_messages.PutBlock(
            block=self._block,
            size_bytes=self._sink.size,
            path=self._path,
            spill=self._level.useDisk,
            copies=self._level.replication,
        )
        self._env.state.send(keep, () if self._path else (self._fd,))
        self._unfinished = ""
        return None

    def view(self) -> memoryview:
        return frames.map_file(self._fd)

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
        if self._unfinished:
            Path(self._unfinished).unlink(missing_ok=True)

    def _write(self, data: bytes | memoryview, position: int) -> None:
        end = position + (data.nbytes if isinstance(data, memoryview) else len(data))
        if not self._path and end > self._reserved:
            wanted = max(end, self._reserved + max(_STEP_BYTES, self._reserved // 2))
            for size in (wanted, end):
                granted, _ = self._env.state.request(worker_messages.Reserve(self._block, size))
                if granted:
                    self._reserved = size
                    break
            else:
                raise _CacheFull
        packets.write_all(self._fd, data, position)

    def _to_disk(self) -> None:
        _, number, split = self._block
        directory = self._env.state.settings.work_dir / "blocks"
        directory.mkdir(parents=True, exist_ok=True)
        path = directory / f"rdd_{number}_{split}-{self._env.task.task_id}"
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        if self._fd >= 0:
            packets.copy(self._fd, fd, self._sink.size)
            self._env.state.request(worker_messages.Reserve(self._block, 0))
            os.close(self._fd)
        self._fd = fd
        self._path = self._unfinished = str(path)
