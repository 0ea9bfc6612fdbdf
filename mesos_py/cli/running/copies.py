"""The output of a run's tasks, copied as it is written.

What the attempts of one instance wrote comes out in their order: the next one's is not
begun before all of the one before is written or given up, however much faster its agent
answers.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from functools import partial
from typing import NamedTuple, Protocol

from mesos_py.cli.running.sink import Prefixed, Sink
from mesos_py.errors import MesosPyError, NotFound
from mesos_py.model.task_output import FILES


class Gap(NamedTuple):
    """Output is missing at this point of a log."""

    reason: str


class Logs(Protocol):
    """Where a task's files are read; see `Multiplexer.read`."""

    def read(
        self, framework_id: str, task_id: str, path: str, *, known: bool
    ) -> AsyncIterator[bytes | Gap]: ...


class Copies:
    """Used from one event loop; `close` it at the end.

    `say(text)` is called with what keeps an output from being read, `unread()` once each
    time that nobody reads what we write any more.  `incomplete` is set when output of a
    task that was not given up is missing.
    """

    def __init__(
        self,
        logs: Logs,
        sink: Sink,
        say: Callable[[str], None],
        unread: Callable[[], None],
        *,
        prefix: bool,
    ) -> None:
        self._logs = logs
        self._sink = sink
        self._say = say
        self._unread = unread
        self._prefix = prefix
        self.incomplete = False
        # Unfinished copies.  A task keeps its entry, so that it is followed only once.
        self._of_task: dict[str, list[asyncio.Task[None]]] = {}
        self._cancelled = False
        self._unwritable: set[str] = set()
        # By instance and file: the last one begun, which the next one waits for.
        self._last: dict[tuple[int, str], asyncio.Task[None]] = {}

    def follow(
        self, framework_id: str, task_id: str, instance: int, title: str, *, ran: bool
    ) -> None:
        """Copy both files of a task from now on; again is nothing.

        `ran`: it is known that there was a process, and so that there are files.
        """
        if task_id in self._of_task or self._cancelled:
            return
        self._of_task[task_id] = []
        for name in FILES:
            source = self._logs.read(framework_id, task_id, name, known=ran)
            before = self._last.get((instance, name))
            copy = asyncio.create_task(self._copy(source, before, title, name, ran=ran))
            self._last[instance, name] = copy
            self._of_task[task_id].append(copy)
            copy.add_done_callback(partial(self._forget, task_id, (instance, name)))

    def _forget(self, task_id: str, slot: tuple[int, str], copy: asyncio.Task[None]) -> None:
        self._of_task[task_id].remove(copy)
        if self._last.get(slot) is copy:
            del self._last[slot]

    def give_up(self, task_id: str, title: str) -> None:
        """Of a task whose agent is lost: what has not come by now does not come."""
        unfinished = [each for each in self._of_task.get(task_id, ()) if not each.done()]
        for each in unfinished:
            each.cancel()
        if unfinished:
            self._say(f"{title}: the rest of its output is lost")

    async def finish(self) -> None:
        """Until all output of what was followed is written or given up."""
        while pending := [each for each in self._all() if not each.done()]:
            await asyncio.wait(pending)

    def cancel(self) -> None:
        """Copy nothing more."""
        self._cancelled = True
        for each in self._all():
            each.cancel()

    async def close(self) -> None:
        self.cancel()
        await asyncio.gather(*self._all(), return_exceptions=True)

    @property
    def pending(self) -> bool:
        """Whether any log is still being copied."""
        return any(self._of_task.values())

    def _all(self) -> list[asyncio.Task[None]]:
        return [each for copies in self._of_task.values() for each in copies]

    async def _copy(
        self,
        source: AsyncIterator[bytes | Gap],
        before: asyncio.Task[None] | None,
        title: str,
        name: str,
        *,
        ran: bool,
    ) -> None:
        if before is not None:
            await asyncio.wait([before])
        lines = Prefixed(f"{title} | ".encode()) if self._prefix else None
        try:
            async for data in source:
                if isinstance(data, Gap):
                    self._report(f"{title}: its {name} is incomplete: {data.reason}")
                elif not await self._write(name, data if lines is None else lines.lines(data)):
                    return
                # Thousands of waiting logs must not each hold on to their last chunk.
                del data
        except Exception as error:
            # A task that never ran may have no sandbox.
            if ran or not isinstance(error, NotFound):
                why = str(error) if isinstance(error, MesosPyError) else repr(error)
                self._report(f"{title}: the rest of its {name} cannot be read: {why}")
        finally:
            if isinstance(source, AsyncGenerator):
                await source.aclose()
            if lines is not None and not self._cancelled:
                await self._write(name, lines.end())

    async def _write(self, name: str, data: bytes) -> bool:
        """Write to our own stream and return whether it still accepts data."""
        if data and name not in self._unwritable:
            try:
                await self._sink.write(name, data)
            except OSError as error:
                if name in self._unwritable:
                    return False
                self._unwritable.add(name)
                if isinstance(error, BrokenPipeError):
                    self._unread()
                else:
                    self._report(f"cannot write to {name}: {error.strerror}")
        return name not in self._unwritable

    def _report(self, text: str) -> None:
        self.incomplete = True
        self._say(text)
