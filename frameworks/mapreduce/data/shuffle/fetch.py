"""Reduce-side shuffle: fetch one partition of every map output and merge the segments."""

from __future__ import annotations

import itertools
import threading
import time
import zlib
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

from msgspec.structs import replace

from frameworks.mapreduce.data.codecs import Codec
from frameworks.mapreduce.data.files import Unreadable
from frameworks.mapreduce.data.shuffle.fetch_state import RETRY_S, FetchScheduler
from frameworks.mapreduce.data.shuffle.local_read import is_local, read_local
from frameworks.mapreduce.data.shuffle.segments import CorruptSegment, decompress, read_raw, verify
from frameworks.mapreduce.data.sort import runs
from frameworks.mapreduce.data.sort.external_sort import Sorter
from frameworks.mapreduce.data.sort.keys import Keys
from frameworks.mapreduce.model.messages import MapOutput, MapOutputs
from frameworks.runtime.fetching import Fetcher, FetchError, FetchFault
from frameworks.runtime.sandbox_access import SandboxAccess
from mesos_py.errors import Unavailable
from mesos_py.telemetry import logs

log = logs.get("mapreduce.shuffle")

POLL_S: Final = 1.0
# Request the full output list again after this long without updates. Doubles each time.
RESYNC_S: Final = 30.0
TIMEOUT_S: Final = 30.0
# Segments up to this size are re-sorted in memory. Larger ones go to disk and are merged by GNU
# sort, which is much faster.
_SMALL: Final = 1 << 18
# How long `close` waits for each blocked fetch thread.
_CLOSE_S: Final = 5.0


@dataclass(slots=True)
class _PartialDownload:
    """A segment partially downloaded to disk."""

    attempt: str
    path: Path
    size: int = 0
    crc: int = 0


class Shuffle:
    """The shuffle of one reduce attempt.

    Call `run` once, and pass the tracker's replies to `offer` from any thread. Both callbacks are
    invoked from `run`.

    Args:
        memory_bytes: Total memory budget.
        directory: Existing directory for segments that are not kept in memory.
        parallel: Number of concurrent fetches.
        maps: Number of maps in the job.
        ask: Requests output locations from an index on. The reply may never arrive.
        lost: Reports map attempts whose output cannot be fetched, with a reason. Repeats while the
            failure lasts.
        access: The credentials for agents' file servers.
    """

    def __init__(
        self,
        keys: Keys,
        memory_bytes: int,
        directory: Path,
        parallel: int,
        maps: int,
        ask: Callable[[int], None],
        *,
        lost: Callable[[tuple[str, ...], str], None],
        codec: Codec | None = None,
        access: SandboxAccess | None = None,
        rng: Random | None = None,
        clock: Callable[[], float] = time.monotonic,
        retry_s: float = RETRY_S,
        timeout_s: float = TIMEOUT_S,
        ask_s: float = POLL_S,
    ) -> None:
        # In-flight segments share a third of the memory, and the sorter gets the rest.
        self._small = min(memory_bytes // (3 * parallel), _SMALL)
        self._sorter = Sorter(keys, memory_bytes - memory_bytes // 3, directory)
        self._directory = directory
        self._codec = codec
        self._parallel = min(parallel, maps)
        self._maps = maps
        self._ask = ask
        self._report_lost = lost
        self._clock = clock
        self._ask_s = ask_s
        self._fetchers = [Fetcher(timeout_s, access) for _ in range(self._parallel)]
        self._threads: list[threading.Thread] = []
        self._names = itertools.count()
        self._partials: dict[int, _PartialDownload] = {}
        self._sorting = threading.Lock()
        # Makes a concurrent `close` wait until shutdown is complete.
        self._closing = threading.RLock()
        # Guards the fields below and is notified on every change.
        self._changed = threading.Condition()
        self._outputs = FetchScheduler(maps, rng or Random(), retry_s)
        self._updates = 0
        self._reports: list[tuple[tuple[str, ...], str]] = []
        self._error: BaseException | None = None
        self._stopped = False
        self.fetched_bytes = 0
        self.local_bytes = 0

    @property
    def progress(self) -> float:
        """The fraction of map outputs fetched, from 0 to 1."""
        return self._outputs.done_count / self._maps if self._maps else 1.0

    @property
    def spilled_records(self) -> int:
        return self._sorter.spilled_records

    def offer(self, maps: MapOutputs) -> None:
        """Add map output locations. Raises InvalidValue for an out-of-range map number."""
        with self._changed:
            if self._outputs.add_locations(maps, self._clock()):
                self._updates += 1
                self._changed.notify_all()

    def run(self) -> Generator[bytes]:
        """Fetch all segments, then yield blocks of sorted lines.

        Close the generator if it is not exhausted. Raises OSError, Unavailable if closed by another
        thread, or any error from the callbacks.
        """
        try:
            self._start()
            self._wait_for_all()
            self._stop()
            blocks = self._sorter.result()
            try:
                yield from blocks
            finally:
                blocks.close()
        finally:
            self.close()

    def close(self) -> None:
        """Stop fetching and delete temporary files. Thread-safe and idempotent."""
        with self._closing:
            self._stop()
            # Iterate over a copy, since a thread that missed the timeout may still be running.
            runs.remove([started.path for started in list(self._partials.values())])
            self._partials.clear()
            self._sorter.close()

    def _start(self) -> None:
        for number, fetcher in enumerate(self._fetchers):
            thread = threading.Thread(
                target=self._work, args=(fetcher,), name=f"fetch-{number}", daemon=True
            )
            self._threads.append(thread)
            thread.start()

    def _stop(self) -> None:
        with self._changed:
            self._stopped = True
            self._changed.notify_all()
        with self._closing:
            for fetcher in self._fetchers:
                fetcher.close()
            for thread in self._threads:
                thread.join(_CLOSE_S)
            self._threads.clear()

    # --- Calling thread --------------------------------------------------------------------------

    def _wait_for_all(self) -> None:
        pause_s, seen = RESYNC_S, 0
        ask_s = self._clock()
        again_s = ask_s + pause_s
        while True:
            with self._changed:
                now_s = self._clock()
                if self._error is not None:
                    raise self._error
                if self._stopped:
                    raise Unavailable("the shuffle was closed before all map outputs were fetched")
                reports, self._reports = self._reports, []
                complete = self._outputs.complete
                if self._updates != seen:
                    seen = self._updates
                    ask_s, again_s = now_s, now_s + pause_s
                elif now_s >= again_s:
                    self._outputs.rewind()
                    pause_s *= 2
                    again_s = now_s + pause_s
                since = self._outputs.since if self._outputs.needs_locations else None
                if not reports and not complete and now_s < ask_s:
                    self._changed.wait(ask_s - now_s)
                    continue
            for attempts, why in reports:
                self._report_lost(attempts, why)
            if complete:
                return
            if now_s >= ask_s:
                ask_s = now_s + self._ask_s
                if since is not None:
                    self._ask(since)

    # --- Fetch threads ---------------------------------------------------------------------------

    def _work(self, fetcher: Fetcher) -> None:
        try:
            while output := self._next():
                self._try(fetcher, output)
        except BaseException as error:
            with self._changed:
                self._error = self._error or error
                self._changed.notify_all()
        finally:
            fetcher.end()

    def _next(self) -> MapOutput | None:
        with self._changed:
            while not self._stopped and not self._error:
                now_s = self._clock()
                if output := self._outputs.take(now_s):
                    return output
                due_s = self._outputs.next_due_s()
                self._changed.wait(None if due_s is None else max(due_s - now_s, 0.001))
        return None

    def _try(self, fetcher: Fetcher, output: MapOutput) -> None:
        try:
            self._fetch(fetcher, output)
        except (FetchError, CorruptSegment, Unreadable) as error:
            blame = error.blame if isinstance(error, FetchError) else FetchFault.OUTPUT
            with self._changed:
                if self._stopped:
                    return
                lost = self._outputs.failed(output, blame, self._clock())
                if lost:
                    self._reports.append((lost, str(error)))
                self._changed.notify_all()
            log.warning("failed to fetch map output", attempt=output.attempt, error=error)
        else:
            with self._changed:
                self._outputs.done(output)
                self._changed.notify_all()

    def _fetch(self, fetcher: Fetcher, output: MapOutput) -> None:
        """Add a segment to the sorter, reading it from local disk if possible.

        FetchError, CorruptSegment and Unreadable concern the source, OSError the local disk.
        """
        if is_local(output):
            try:
                self._take(output, lambda skip: read_local(output, skip))
            except (FetchError, CorruptSegment, Unreadable) as error:
                log.warning("failed to read local map output", path=output.path, error=error)
                self._discard_partial(output)
            else:
                self.local_bytes += output.segment.length
                return
        segment = output.segment
        self._take(
            output,
            lambda skip: fetcher.fetch(output.url, segment.offset + skip, segment.length - skip),
        )
        self.fetched_bytes += output.segment.length

    def _take(self, output: MapOutput, source: Callable[[int], Iterator[bytes]]) -> None:
        """Verify a segment and add it to the sorter. `source(skip)` yields it from byte `skip`."""
        segment = output.segment
        if segment.raw > self._small:
            run = self._to_run(output, self._download(output, source))
            with self._sorting:
                self._sorter.add_run(run)
            return
        chunks = verify(source(0), segment, output.url)
        block = b"".join(decompress(chunks, segment, self._codec))
        with self._sorting:
            self._sorter.add_encoded(block)

    def _download(self, output: MapOutput, source: Callable[[int], Iterator[bytes]]) -> Path:
        """Download a segment to a file, resuming any interrupted download."""
        started = self._partials.get(output.map)
        if started is None or started.attempt != output.attempt:
            self._discard_partial(output)
            path = self._directory / f"fetched-{id(self):x}-{next(self._names)}"
            started = self._partials[output.map] = _PartialDownload(output.attempt, path)
        with started.path.open("ab") as file:
            for chunk in source(started.size):
                file.write(chunk)
                started.size += len(chunk)
                started.crc = zlib.crc32(chunk, started.crc)
        segment = output.segment
        if (started.size, started.crc) != (segment.length, segment.crc):
            self._discard_partial(output)
            raise CorruptSegment(f"{output.url}: checksum mismatch in {started.size} bytes")
        return started.path

    def _discard_partial(self, output: MapOutput) -> None:
        """Delete the partial download of a map's output."""
        if started := self._partials.pop(output.map, None):
            started.path.unlink(missing_ok=True)

    def _to_run(self, output: MapOutput, path: Path) -> Path:
        """Turn a downloaded segment into an uncompressed run file, removing the download."""
        run = path.with_name(f"{path.name}.run")
        if self._codec is None:
            path.rename(run)
            self._discard_partial(output)
            return run
        try:
            with run.open("wb") as file:
                packed = read_raw(path, replace(output.segment, offset=0))
                for block in decompress(packed, output.segment, self._codec):
                    file.write(block)
        except BaseException:
            run.unlink()
            raise
        finally:
            self._discard_partial(output)
        return run
