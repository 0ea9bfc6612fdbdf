"""Streaming of task output to the local stdout and stderr.

The attempts of an instance are printed in order. Copying of an attempt starts only after the
previous attempt's output has been written or abandoned.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from functools import partial
from typing import NamedTuple, Protocol

from mesos_py.errors import MesosPyError, NotFound
from mesos_py.model.task_output import FILES
from mesos_py.output.lines import Prefixed, paced
from mesos_py.output.sink import Sink


class Gap(NamedTuple):
    """A marker for missing output at this point of a log."""

    reason: str


class Logs(Protocol):
    """A source of task logs. See `Multiplexer.read`."""

    def read(
        self, framework_id: str, task_id: str, path: str, *, known: bool
    ) -> AsyncIterator[bytes | Gap]: ...


class Copies:
    """The background jobs that copy task logs to a sink. Use from one event loop, then `close`.

    `say(text)` receives warnings, and `unread()` is called once per broken output pipe.
    `incomplete` is set if output is missing from a task that was not abandoned.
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
        self._warn = say
        self._on_broken_pipe = unread
        self._prefix = prefix
        self.incomplete = False
        # Unfinished copies.  A task keeps its entry, so that it is followed only once.
        self._by_task: dict[str, list[asyncio.Task[None]]] = {}
        self._cancelled = False
        self._excused: set[str] = set()
        self._unwritable: set[str] = set()
        # The latest copy for each (instance, file). The next attempt's copy waits for it.
        self._last: dict[tuple[int, str], asyncio.Task[None]] = {}

    def follow(
        self, framework_id: str, task_id: str, instance: int, title: str, *, ran: bool
    ) -> None:
        """Start copying a task's stdout and stderr. Repeated calls have no effect.

        `ran` means that the process is known to have started, so its log files must exist.
        """
        if task_id in self._by_task or self._cancelled:
            return
        self._by_task[task_id] = []
        for name in FILES:
            source = self._logs.read(framework_id, task_id, name, known=ran)
            before = self._last.get((instance, name))
            copy = asyncio.create_task(self._copy(source, before, task_id, title, name, ran=ran))
            self._last[instance, name] = copy
            self._by_task[task_id].append(copy)
            copy.add_done_callback(partial(self._forget, task_id, (instance, name)))

    def _forget(self, task_id: str, slot: tuple[int, str], copy: asyncio.Task[None]) -> None:
        self._by_task[task_id].remove(copy)
        if self._last.get(slot) is copy:
            del self._last[slot]

    def excuse(self, task_id: str) -> None:
        """Keep copying a task's output, but treat a failure to read it as a warning only."""
        self._excused.add(task_id)

    def give_up(self, task_id: str, title: str) -> None:
        """Abandon the remaining output of a task whose agent is lost."""
        unfinished = [each for each in self._by_task.get(task_id, ()) if not each.done()]
        for each in unfinished:
            each.cancel()
        if unfinished:
            self._warn(f"{title}: the rest of its output is lost")

    async def finish(self) -> None:
        """Wait until all followed output has been written or abandoned."""
        while pending := [each for each in self._all() if not each.done()]:
            await asyncio.wait(pending)

    def cancel(self) -> None:
        """Cancel all copies and ignore later calls to `follow`."""
        self._cancelled = True
        for each in self._all():
            each.cancel()

    async def close(self) -> None:
        self.cancel()
        await asyncio.gather(*self._all(), return_exceptions=True)

    @property
    def pending(self) -> bool:
        """Whether any log is still being copied."""
        return any(self._by_task.values())

    def _all(self) -> list[asyncio.Task[None]]:
        return [each for copies in self._by_task.values() for each in copies]

    async def _copy(
        self,
        source: AsyncIterator[bytes | Gap],
        before: asyncio.Task[None] | None,
        task_id: str,
        title: str,
        name: str,
        *,
        ran: bool,
    ) -> None:
        if before is not None:
            await asyncio.wait([before])
        lines = Prefixed(f"{title} | ".encode())
        items = paced(source, lines)
        try:
            async for data in items:
                if data is None:
                    await self._write(name, lines.progress())
                elif isinstance(data, Gap):
                    self._report(f"{title}: its {name} is incomplete: {data.reason}")
                elif not await self._write(name, lines.lines(data) if self._prefix else data):
                    return
                # Thousands of waiting logs must not each hold on to their last chunk.
                del data
        except Exception as error:
            # A task that never ran may have no sandbox.
            if ran or not isinstance(error, NotFound):
                why = str(error) if isinstance(error, MesosPyError) else repr(error)
                report = self._warn if task_id in self._excused else self._report
                report(f"{title}: the rest of its {name} cannot be read: {why}")
        finally:
            await items.aclose()
            if isinstance(source, AsyncGenerator):
                await source.aclose()
            if not self._cancelled:
                await self._write(name, lines.end())

    async def _write(self, name: str, data: bytes) -> bool:
        """Write to the local stdout or stderr and return whether it still accepts data."""
        if data and name not in self._unwritable:
            try:
                await self._sink.write(name, data)
            except OSError as error:
                if name in self._unwritable:
                    return False
                self._unwritable.add(name)
                if isinstance(error, BrokenPipeError):
                    self._on_broken_pipe()
                else:
                    self._report(f"cannot write to {name}: {error.strerror}")
        return name not in self._unwritable

    def _report(self, text: str) -> None:
        self.incomplete = True
        self._warn(text)
