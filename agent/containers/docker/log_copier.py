"""Continuous copying of a Docker container's output to its sandbox."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import time
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Final

from agent.containers.docker.engine import Engine, EngineError
from agent.containers.docker.logs import Entry, Frames, OutputFiles, Positions, TerminalFrames
from mesos_py.telemetry import logs

log = logs.get("agent.docker")

# Delay before reconnecting, and minimum interval between saves of the log position.
RETRY_S: Final = 1.0
SAVE_INTERVAL_S: Final = 1.0
# Timeouts after exit: for the followed stream to close, and for the final read.
DRAIN_TIMEOUT_S: Final = 5.0
FINAL_READ_TIMEOUT_S: Final = 60.0
TAIL: Final = 500
_TERMINAL_BYTES: Final = 256 * 1024
_LAST_TRIES: Final = 5


class LogCopier:
    """Copies one container's output.

    While the disk is full, the copying waits, unless `is_killed` says that the container must end.
    Other data that cannot be written is dropped and counted.
    """

    def __init__(
        self,
        engine: Engine,
        docker_id: str,
        files: OutputFiles,
        threads: Executor,
        is_killed: Callable[[], bool],
        *,
        tty: bool = False,
    ) -> None:
        self._parser = TerminalFrames if tty else Frames
        self._engine = engine
        self._docker_id = docker_id
        self._files = files
        self._threads = threads
        self._is_killed = is_killed
        self._positions = Positions()
        # The data for stdout and stderr that `_positions` has passed, but the files still lack.
        self._unwritten = [bytearray(), bytearray()]
        self._saved_s = 0.0
        self._following: asyncio.Task[None] | None = None
        self._ended = asyncio.Event()
        # The write in progress.
        self._writing: asyncio.Future[None] | None = None
        self._attached = False
        self.lost_bytes = 0

    async def start(self, *, resume: bool, terminal: asyncio.StreamReader | None = None) -> None:
        """Start copying. If `resume` is set, continue from the previous agent run's position.

        If `terminal` is given, output is read from it instead of Docker's log. The log is
        line-buffered and would hold back a shell prompt.
        """
        self._attached = terminal is not None
        await self._run(self._load_position if resume else self._init_position)
        self._following = asyncio.create_task(
            self._follow() if terminal is None else self._copy_terminal(terminal)
        )

    async def finish(self, *, removed: bool = False) -> None:
        """Copy an exited container's remaining output, unless dockerd has `removed` it."""
        self._ended.set()
        if self._following is not None:
            await self._wait_for_room()
            await asyncio.wait([self._following], timeout=0 if removed else DRAIN_TIMEOUT_S)
            await self.cancel()
        if not removed and not self._attached:
            await self._read_the_rest()
        await self._write_unwritten()
        await self._run(self._files.forget)

    async def _read_the_rest(self) -> None:
        """Read the log once more, because a followed stream can miss the last entries."""
        for _ in range(_LAST_TRIES):
            try:
                async with asyncio.timeout(FINAL_READ_TIMEOUT_S):
                    if not await self._copy_tail():
                        await self._copy(follow=False)
                break
            except (EngineError, ValueError, TimeoutError) as error:
                log.warning("failed to read final output", container=self._docker_id, error=error)
                await self.cancel()
                await self._write_unwritten()
                await asyncio.sleep(RETRY_S)

    async def cancel(self) -> None:
        """Stop following and wait for the write in progress."""
        if self._following is not None:
            self._following.cancel()
            await asyncio.wait([self._following])
            self._following = None
        if self._writing is not None:
            await asyncio.gather(self._writing, return_exceptions=True)

    async def _follow(self) -> None:
        while not self._ended.is_set():
            try:
                await self._copy(follow=True)
            except (EngineError, ValueError) as error:
                log.info("output interrupted", container=self._docker_id, error=error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S):
                    await self._ended.wait()

    async def _copy_terminal(self, terminal: asyncio.StreamReader) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await terminal.read(_TERMINAL_BYTES):
                await self._store(functools.partial(list, (data, b"")))

    async def _copy(self, *, follow: bool) -> None:
        """Copy the log from the current position until the stream closes."""
        frames = self._parser()
        self._positions.resume()
        since = self._positions.since()
        async with contextlib.aclosing(
            self._engine.logs(self._docker_id, since=since, follow=follow)
        ) as chunks:
            async for chunk in chunks:
                await self._process_entries(functools.partial(frames.feed, chunk))
        await self._process_entries(frames.flush)

    async def _copy_tail(self) -> bool:
        """Copy only the last TAIL entries. Return False if that could leave a gap."""
        frames = self._parser()
        async with contextlib.aclosing(self._engine.logs(self._docker_id, tail=TAIL)) as chunks:
            entries = [entry async for chunk in chunks for entry in frames.feed(chunk)]
        entries += frames.flush()
        if len(entries) >= TAIL and not self._positions.covers(entries[0]):
            return False
        self._positions.resume()
        await self._process_entries(lambda: entries)
        return True

    async def _process_entries(self, entries: Callable[[], list[Entry]]) -> None:
        await self._store(lambda: self._positions.take(entries()))

    async def _store(self, pieces: Callable[[], list[bytes]]) -> None:
        """Get and write output in a thread, so that heavy output does not block the event loop."""
        self._writing = self._run(lambda: self._write(pieces()))
        # An interrupted write would leave the position wrong.
        await asyncio.shield(self._writing)
        await self._write_unwritten()

    async def _write_unwritten(self) -> None:
        while any(self._unwritten):
            await asyncio.sleep(RETRY_S)
            self._writing = self._run(lambda: self._write([b"", b""]))
            await asyncio.shield(self._writing)

    async def _wait_for_room(self) -> None:
        """Wait while the following task retries a write, so that no timeout ends that task."""
        assert self._following is not None
        while any(self._unwritten) and not self._following.done():
            await asyncio.wait([self._following], timeout=RETRY_S)

    def _write(self, pieces: list[bytes]) -> None:
        """Append output and periodically save the position. Blocks; calls never overlap."""
        for unwritten, piece in zip(self._unwritten, pieces, strict=True):
            unwritten += piece
        if not any(self._unwritten):
            return
        try:
            sizes = self._files.append(self._unwritten)
            if time.monotonic() - self._saved_s > SAVE_INTERVAL_S:
                self._saved_s = time.monotonic()
                self._files.save_position(self._positions.to_text(sizes))
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT) and not self._is_killed():
                return
            lost, self._unwritten = sum(map(len, self._unwritten)), [bytearray(), bytearray()]
            self.lost_bytes += lost
            log.warning("output lost", container=self._docker_id, bytes=lost, error=error)

    def _init_position(self) -> None:
        """Save the initial position. Existing log content was written by the fetcher."""
        with contextlib.suppress(OSError):
            self._files.save_position(self._positions.to_text(self._files.append(self._unwritten)))

    def _load_position(self) -> None:
        try:
            sizes = self._files.append(self._unwritten)
        except OSError:
            return
        self._positions = Positions.resumed(self._files.load_position(), sizes)

    def _run(self, work: Callable[[], None]) -> asyncio.Future[None]:
        return asyncio.get_running_loop().run_in_executor(self._threads, work)
