"""Threading helpers that let synchronous tests control asyncio fakes."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

T = TypeVar("T")

# Default timeout, so that a stuck test fails instead of hanging.
PATIENCE_S: Final = 10.0


class LoopThread:
    """An event loop on a background thread that other threads can submit work to."""

    def __init__(self, name: str) -> None:
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        self.loop.run_forever()

    def wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop and return its result."""
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(PATIENCE_S)

    def do(self, work: Callable[[], T]) -> T:
        """Call a function on the loop's thread and return its result."""

        async def call() -> T:
            return work()

        return self.wait(call())

    def close(self) -> None:
        """Cancel the remaining tasks and stop the loop."""
        self.wait(self._cancel_all())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(PATIENCE_S)
        self.loop.close()

    async def _cancel_all(self) -> None:
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self.loop.shutdown_asyncgens()


class Log:
    """A thread-safe list of entries that threads can wait on."""

    def __init__(self) -> None:
        self._entries: list[Any] = []
        self._changed = threading.Condition()

    def add(self, entry: Any) -> None:
        """Append an entry and wake the waiting threads."""
        with self._changed:
            self._entries.append(entry)
            self._changed.notify_all()

    def all(self) -> list[Any]:
        """Return a copy of all entries."""
        with self._changed:
            return list(self._entries)

    def clear(self) -> None:
        """Remove all entries."""
        with self._changed:
            self._entries.clear()

    def wait(
        self, wanted: Callable[[Any], bool], count: int = 1, timeout_s: float = PATIENCE_S
    ) -> list[Any]:
        """Wait for `count` matching entries and return them. Raises AssertionError on timeout."""
        with self._changed:
            found: list[Any] = []

            def enough() -> bool:
                found[:] = [entry for entry in self._entries if wanted(entry)]
                return len(found) >= count

            if not self._changed.wait_for(enough, timeout_s):
                raise AssertionError(
                    f"found {len(found)} of {count} expected entries after {timeout_s} s; all "
                    f"entries: {self._entries}"
                )
            return list(found)


__all__ = ["PATIENCE_S", "Log", "LoopThread"]
