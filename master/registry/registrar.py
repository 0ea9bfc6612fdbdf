"""Write the core's registry changes to storage in order, one batch at a time."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from master.registry.base import Operation, Storage, size_of
from mesos_py.base.clock import Clock
from mesos_py.errors import InternalError, MesosPyError
from mesos_py.telemetry import logs

log = logs.get("master.registrar")

# Batch limits, so that early writes do not wait for a whole burst. A batch always takes at least
# one operation.
MAX_OPERATIONS: Final = 2_000
MAX_BYTES: Final = 4 * 1024 * 1024


@dataclass
class RegistrarStats:
    """Write statistics of the registrar, for metrics."""

    batches: int = 0
    operations: int = 0
    bytes: int = 0
    seconds: float = 0.0
    last_seconds: float = 0.0


class Registrar:
    """The background registry writer of one leader term. Use only from the event loop thread.

    Producers append to `writes` and call `wake`. Once a batch is durable, `stored` receives the
    number of its last write. The first error stops the writer and calls `on_lost`; the batch's
    outcome is then unknown and the term must end.
    """

    def __init__(
        self,
        storage: Storage,
        writes: deque[tuple[int, Operation]],
        stored: Callable[[int], None],
        on_lost: Callable[[MesosPyError], None],
        clock: Clock,
    ) -> None:
        self._storage = storage
        self._writes = writes
        self._stored = stored
        self._on_lost = on_lost
        self._clock = clock
        self._woken = asyncio.Event()
        # Pending epoch raise: (epoch to exceed, callback).
        self._epoch_request: tuple[int, Callable[[int], None]] | None = None
        self._task: asyncio.Task[None] | None = None
        self.stats = RegistrarStats()

    def start(self) -> None:
        """Start the writer task. Call once, after the storage has been claimed."""
        self._task = asyncio.create_task(self._run(), name="registrar")
        self.wake()

    def wake(self) -> None:
        """Wake the writer if writes are queued. Cheap and safe to call at any time."""
        if self._writes:
            self._woken.set()

    def raise_epoch(self, at_least: int, then: Callable[[int], None]) -> None:
        """Raise the epoch above `at_least` between batches, and pass the result to `then`.

        A higher request replaces a pending one.
        """
        if self._epoch_request is None or at_least > self._epoch_request[0]:
            self._epoch_request = (at_least, then)
            self._woken.set()

    @property
    def waiting(self) -> int:
        """The number of queued writes."""
        return len(self._writes)

    async def stop(self) -> None:
        """Cancel the writer and wait for it to exit, without calling `on_lost`.

        The outcome of a write in flight is not reported.
        """
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _run(self) -> None:
        try:
            while True:
                await self._woken.wait()
                self._woken.clear()
                if self._epoch_request is not None:
                    at_least, then = self._epoch_request
                    self._epoch_request = None
                    then(await self._storage.raise_epoch(at_least))
                while self._writes:
                    await self._write_batch()
        except MesosPyError as error:
            log.error("registry lost", error=error, waiting=self.waiting)
            self._on_lost(error)
        except Exception as error:
            log.exception("registrar failed", waiting=self.waiting)
            self._on_lost(InternalError(f"registrar: {error!r}"))

    async def _write_batch(self) -> None:
        number, operations = self._next_batch()
        # Empty writes are only ordering barriers.
        if operations:
            begun_s = self._clock.now().monotonic_s
            await self._storage.write(operations)
            self._count(operations, self._clock.now().monotonic_s - begun_s)
        self._stored(number)

    def _next_batch(self) -> tuple[int, list[Operation]]:
        """Pop the next batch; return the number of its last write and its operations."""
        number, changes = self._writes.popleft()
        operations = [changes] if changes else []
        size = size_of(operations)
        while self._writes and len(operations) < MAX_OPERATIONS:
            size += size_of([self._writes[0][1]])
            if size > MAX_BYTES:
                break
            number, changes = self._writes.popleft()
            if changes:
                operations.append(changes)
        return number, operations

    def _count(self, operations: list[Operation], seconds: float) -> None:
        stats = self.stats
        stats.batches += 1
        stats.operations += len(operations)
        stats.bytes += size_of(operations)
        stats.seconds += seconds
        stats.last_seconds = seconds
