"""The reduce side of a shuffle: reads one partition from each map output, in map order."""

from __future__ import annotations

import itertools
import struct
import time
from collections.abc import Generator, Iterator, Sequence
from typing import Any, Final, Protocol

from frameworks.rdd.compute.lineage import ShuffleDependency
from frameworks.rdd.errors import FetchFailed
from frameworks.rdd.executor.shuffle import aggregation, chunks
from frameworks.rdd.executor.state import WorkerState
from frameworks.rdd.protocol.messages import MapOutput
from frameworks.runtime.fetching import FetchError, FetchFault

_BUFFER: Final = 1 << 20
# Retry delays after a connection failure.
_RETRY_DELAYS_S: Final = (0.5, 2.0)


class ReadContext(Protocol):
    """The part of `TaskEnvironment` that a shuffle read uses."""

    state: WorkerState
    lost: list[FetchFailed]

    @property
    def memory_bytes(self) -> int: ...


def read(
    env: ReadContext,
    dependency: ShuffleDependency,
    outputs: Sequence[MapOutput],
    split: int,
) -> Iterator[Any]:
    """Read a reduce partition, combined and sorted per `dependency`. Raises FetchFailed."""
    limit = env.memory_bytes
    scratch = env.state.scratch
    spilled = env.state.counters.spilled
    batches = _batches(env, dependency, outputs, split)
    if dependency.aggregator is not None:
        pairs = aggregation.combine(
            batches,
            dependency.aggregator,
            limit,
            scratch,
            spilled,
            of_combiners=dependency.map_side,
        )
        if dependency.ordering is None:
            return pairs
        batches = chunks.batch_records(pairs, chunks.CHUNK_BYTES // 1024)
    if dependency.ordering is not None:
        return aggregation.external_sort(batches, dependency.ordering, limit, scratch, spilled)
    return itertools.chain.from_iterable(batches)


def _batches(
    env: ReadContext,
    dependency: ShuffleDependency,
    outputs: Sequence[MapOutput],
    split: int,
) -> Iterator[list[Any]]:
    counters = env.state.counters
    have = {output.map_index: output for output in outputs}
    for index in range(dependency.maps):
        output = have.get(index)
        try:
            if output is None:
                raise FetchFailed(dependency.shuffle_id, index, "", "its location is unknown")
            start, end = struct.unpack_from("<2Q", output.offsets, 8 * split)
            if start == end:
                continue
            for records, size in _read_output(env, output, start, end):
                counters.read(len(records), size)
                yield records
        except FetchFailed as error:
            env.lost.append(error)
            raise


def _read_output(
    env: ReadContext, output: MapOutput, start: int, end: int
) -> Iterator[tuple[list[Any], int]]:
    try:
        file = open(output.path, "rb", buffering=_BUFFER)  # noqa: PTH123, SIM115
    except OSError as error:
        if not output.url:
            raise _fetch_error(output, str(error)) from error
        yield from _read_remote(env, output, start, end)
        return
    with file:
        try:
            file.seek(start)
            yield from chunks.decode(file.read, end - start)
        except (OSError, chunks.CorruptChunk) as error:
            raise _fetch_error(output, str(error)) from error


def _read_remote(
    env: ReadContext, output: MapOutput, start: int, end: int
) -> Iterator[tuple[list[Any], int]]:
    """Read a range of a map output from its agent, resuming after connection failures."""
    for wait_s in (*_RETRY_DELAYS_S, None):
        stream = _Stream(env.state.fetcher.fetch(output.url, start, end - start))
        try:
            for records, size in chunks.decode(stream.read, end - start):
                yield records, size
                start += size
            stream.finish()
            return
        except chunks.CorruptChunk as error:
            raise _fetch_error(output, str(error)) from error
        except FetchError as error:
            if error.blame is not FetchFault.HOST:
                raise _fetch_error(output, str(error)) from error
            if wait_s is None:
                raise _fetch_error(output, str(error), of_host=True) from error
            time.sleep(wait_s)
        finally:
            stream.close()


def _fetch_error(output: MapOutput, reason: str, *, of_host: bool = False) -> FetchFailed:
    """Build the error for an unreadable output, or with `of_host` for all of its executor's."""
    index = -1 if of_host else output.map_index
    return FetchFailed(output.shuffle_id, index, output.executor_id, reason)


class _Stream:
    """A file-like reader over a generator of byte blocks."""

    def __init__(self, blocks: Generator[bytes]) -> None:
        self._blocks = blocks
        self._left = b""

    def read(self, size: int) -> bytes:
        """Read `size` bytes, or fewer at EOF."""
        parts = [self._left]
        missing = size - len(self._left)
        while missing > 0 and (block := next(self._blocks, b"")):
            parts.append(block)
            missing -= len(block)
        data = b"".join(parts)
        self._left = data[size:]
        return data[:size]

    def finish(self) -> None:
        """Exhaust the generator so that the HTTP connection can be reused."""
        for _ in self._blocks:
            pass

    def close(self) -> None:
        self._blocks.close()
