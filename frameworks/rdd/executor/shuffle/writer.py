"""The map side of a shuffle: writes one file with the reduce partitions in order.

Each partition is a sequence of chunks. After a spill a key can occur more than once, so the reduce
side always combines again.
"""

from __future__ import annotations

import itertools
import os
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from frameworks.rdd.compute.lineage import Partitioner, ShuffleDependency
from frameworks.rdd.executor import packets
from frameworks.rdd.executor.blocks.sizes import ListMeter
from frameworks.rdd.executor.environment import TaskEnvironment
from frameworks.rdd.executor.shuffle import chunks
from frameworks.rdd.executor.shuffle.aggregation import Combiner, Pair
from frameworks.rdd.executor.shuffle.spills import SpillFile
from frameworks.rdd.protocol.messages import MapOutput

# Pickle buffered pairs at this size, because pickles are smaller than objects.
_LIVE_BYTES: Final = 16 << 20
_PARTITION_BATCH: Final = 4096


def write(
    env: TaskEnvironment, dependency: ShuffleDependency, elements: Iterator[Any]
) -> MapOutput:
    """Partition `elements` into a map output file and return its location.

    Raises TypeError or ValueError for an element that is not a pair. Errors from user code
    propagate.
    """
    limit = env.memory_bytes
    writer = _Writer(dependency.partitioner, limit, env)
    try:
        aggregator = dependency.aggregator
        if aggregator is not None and dependency.map_side:
            combiner = Combiner(
                aggregator.create, aggregator.merge_value, limit, env.state.counters.read
            )
            for _ in combiner.add(elements):
                writer.take_all(combiner)
                writer.spill()
            writer.take_all(combiner)
        else:
            writer.take(elements)
        return writer.finish(dependency.shuffle_id)
    finally:
        writer.close()


class _Writer:
    def __init__(self, partitioner: Partitioner, limit: int, env: TaskEnvironment) -> None:
        self._places = partitioner.places
        self._count = partitioner.partitions
        self._limit = limit
        self._env = env
        self._chunks: list[list[bytes]] = [[] for _ in range(self._count)]
        self._bytes = 0
        self._file: SpillFile | None = None
        # Per spill: the offset of each partition, followed by the end offset.
        self._spills: list[list[int]] = []

    def take_all(self, combiner: Combiner) -> None:
        """Move the contents of `combiner` into the partition buffers."""
        buckets: list[list[Pair]] = [[] for _ in range(self._count)]
        pairs = iter(combiner.entries.items())
        while group := list(itertools.islice(pairs, _PARTITION_BATCH)):
            for pair, place in zip(group, self._places([key for key, _ in group]), strict=True):
                buckets[place].append(pair)
        each = combiner.record_bytes
        combiner.clear()
        self._pack(buckets, each)

    def take(self, pairs: Iterator[Pair]) -> None:
        """Buffer pairs by partition without combining them, spilling as needed."""
        count = self._count
        meter = ListMeter(min(_LIVE_BYTES, self._limit // 2))
        buckets: list[list[Pair]] = [[] for _ in range(count)]
        while group := list(itertools.islice(pairs, meter.step)):
            places = self._places([key for key, _ in group])
            if set(map(type, group)) != {tuple}:
                group = [(key, value) for key, value in group]
            for pair, place in zip(group, places, strict=True):
                buckets[place].append(pair)
            self._env.state.counters.read(len(group))
            if meter.exceeds_limit(group[-1], len(group)):
                self._pack(buckets, meter.record_bytes)
                buckets = [[] for _ in range(count)]
                meter.reset()
                if self._bytes > self._limit // 2:
                    self.spill()
        self._pack(buckets, meter.record_bytes)

    def _pack(self, buckets: list[list[Pair]], record_bytes: int) -> None:
        for bucket, packed in zip(buckets, self._chunks, strict=True):
            for group in chunks.batch_records(bucket, record_bytes):
                data = chunks.encode(group)
                packed.append(data)
                self._bytes += len(data)
            bucket.clear()

    def spill(self) -> None:
        file = self._file = self._file or SpillFile(self._env.state.scratch)
        starts = [file.size]
        for packed in self._chunks:
            for data in packed:
                file.add(data)
            packed.clear()
            starts.append(file.size)
        self._spills.append(starts)
        self._bytes = 0
        self._env.state.counters.spilled(starts[-1] - starts[0])

    def finish(self, shuffle_id: int) -> MapOutput:
        task, settings = self._env.task, self._env.state.settings
        name = f"shuffle/{shuffle_id}/{task.split}-{task.task_id}"
        path = settings.outputs / name
        path.parent.mkdir(parents=True, exist_ok=True)
        unfinished = path.with_name(f".{path.name}")
        try:
            offsets = self._write(unfinished)
            unfinished.rename(path)
        except BaseException:
            unfinished.unlink(missing_ok=True)
            raise
        self._env.state.counters.wrote(offsets[-1])
        return MapOutput(
            shuffle_id=shuffle_id,
            map_index=task.split,
            executor_id=settings.executor_id,
            host=settings.host,
            path=str(path),
            url=settings.url(name),
            offsets=struct.pack(f"<{len(offsets)}Q", *offsets),
        )

    def _write(self, path: Path) -> list[int]:
        position = 0
        offsets = [0]
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
        try:
            for number in range(self._count):
                for start, end in (starts[number : number + 2] for starts in self._spills):
                    assert self._file is not None
                    self._file.copy_to(fd, start, end - start, position)
                    position += end - start
                data = b"".join(self._chunks[number])
                packets.write_all(fd, data, position)
                position += len(data)
                offsets.append(position)
        finally:
            os.close(fd)
        return offsets

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
