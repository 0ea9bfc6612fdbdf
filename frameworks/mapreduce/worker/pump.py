"""Single-threaded multiplexing of a program's stdin, stdout and stderr."""

from __future__ import annotations

import os
import selectors
import time
from collections.abc import Callable, Generator, Iterator
from typing import Final, Protocol

from frameworks.mapreduce.worker.failures import AttemptFailed, program_failed
from frameworks.mapreduce.worker.programs import RunningProgram
from frameworks.mapreduce.worker.reports import Reports

CHUNK: Final = 1 << 20
MAX_LINE: Final = 1 << 30
_TICK_S: Final = 0.25
# After a program exits, its descendants may still hold stdout. Stop reading once they have been
# idle this long.
_ORPHAN_IDLE_S: Final = 5.0


class ActivityObserver(Protocol):
    """An observer of program activity, which may raise to time out the attempt."""

    def on_activity(self) -> None:
        """Record that data was read or written."""

    def tick(self) -> None:
        """Run periodic checks. Called several times per second and after each block."""


class Pump:
    """The I/O loop for one run of a program.

    `also` maps extra descriptors to callbacks, which are invoked when the descriptor is readable
    and return False at EOF.
    """

    def __init__(
        self,
        running: RunningProgram,
        reports: Reports,
        watch: ActivityObserver,
        also: dict[int, Callable[[], bool]] | None = None,
    ) -> None:
        self._running = running
        self._stderr = reports.program()
        self._watch = watch
        self._also = also or {}
        self._selector = selectors.DefaultSelector()
        self._rest: list[bytes] = []
        self._held = 0
        self._unwritten = memoryview(b"")
        self._ended = False
        # Time of the program's exit or of the latest output.
        self._last_activity_s = 0.0

    def run(self, blocks: Iterator[bytes] | None = None) -> Generator[bytes]:
        """Feed `blocks`, if given, to the program and yield its output in whole lines.

        A missing final newline is added. The program is killed if the generator exits early.
        """
        running = self._running
        try:
            self._register(running.stdout, selectors.EVENT_READ, "out")
            self._register(running.stderr, selectors.EVENT_READ, "err")
            self._register(running.child.pidfd, selectors.EVENT_READ, "end")
            for fd in self._also:
                self._register(fd, selectors.EVENT_READ, "also")
            if blocks is not None:
                self._next_block(blocks)
            while self._open("out") or self._open("err") or not self._ended:
                for key, _ in self._selector.select(_TICK_S):
                    if key.data == "in":
                        self._write(blocks)
                    elif key.data == "out":
                        yield from self._read(key.fd)
                    else:
                        self._other(key)
                self._watch.tick()
                if self._orphans_are_idle():
                    break
            if self._rest:
                yield b"".join((*self._rest, b"\n"))
                self._rest = []
            self._stderr.end()
        finally:
            self._selector.close()
            running.close()

    @property
    def code(self) -> int:
        """The exit code, negative for a signal as in `subprocess`."""
        return self._running.child.ended(wait=True) or 0

    @property
    def complete(self) -> bool:
        """Whether a function confirmed its completion. Always true for commands."""
        return self._running.complete

    # --- Stream handlers -------------------------------------------------------------------------

    def _register(self, fd: int, events: int, data: str) -> None:
        if fd >= 0:
            self._selector.register(fd, events, data)

    def _open(self, data: str) -> bool:
        return any(key.data == data for key in self._selector.get_map().values())

    def _read(self, fd: int) -> Iterator[bytes]:
        try:
            chunk = os.read(fd, CHUNK)
        except BlockingIOError:
            return
        if not chunk:
            self._selector.unregister(fd)
            return
        self._last_activity_s = time.monotonic()
        self._watch.on_activity()
        cut = chunk.rfind(b"\n") + 1
        if cut == 0:
            self._hold(chunk)
            return
        if self._rest:
            self._rest.append(chunk[:cut])
            block = b"".join(self._rest)
        else:
            block = chunk if cut == len(chunk) else chunk[:cut]
        self._rest = []
        self._held = 0
        if cut < len(chunk):
            self._hold(chunk[cut:])
        yield block
        # Time spent by the consumer must not count towards the timeout.
        self._watch.on_activity()

    def _hold(self, part: bytes) -> None:
        """Buffer a partial line, failing the attempt if it exceeds `MAX_LINE`."""
        self._rest.append(part)
        self._held += len(part)
        if self._held > MAX_LINE:
            raise AttemptFailed(
                "program", f"{self._running.what}: wrote {MAX_LINE} bytes without a newline"
            )

    def _other(self, key: selectors.SelectorKey) -> None:
        fd = key.fd
        if key.data == "err":
            try:
                chunk = os.read(fd, CHUNK)
            except BlockingIOError:
                return
            if chunk:
                self._last_activity_s = time.monotonic()
                self._watch.on_activity()
                self._stderr.feed(chunk)
            else:
                self._selector.unregister(fd)
        elif key.data == "end":
            self._selector.unregister(fd)
            self._running.child.ended(wait=True)
            self._ended = True
            self._last_activity_s = time.monotonic()
            self._stop_feeding()
        elif not self._also[fd]():
            self._selector.unregister(fd)

    def _write(self, blocks: Iterator[bytes] | None) -> None:
        if self._running.stdin < 0:
            return
        try:
            count = os.write(self._running.stdin, self._unwritten)
        except BlockingIOError:
            return
        except BrokenPipeError:
            # The program closed stdin. Its exit code decides whether that is a failure.
            self._stop_feeding()
            return
        self._watch.on_activity()
        self._unwritten = self._unwritten[count:]
        if not self._unwritten and blocks is not None:
            self._next_block(blocks)

    def _next_block(self, blocks: Iterator[bytes]) -> None:
        stdin = self._running.stdin
        for block in blocks:
            self._watch.on_activity()
            if block:
                self._unwritten = memoryview(block)
                if stdin not in self._selector.get_map():
                    self._register(stdin, selectors.EVENT_WRITE, "in")
                return
        self._watch.on_activity()
        self._stop_feeding()

    def _stop_feeding(self) -> None:
        stdin = self._running.stdin
        if stdin >= 0:
            if stdin in self._selector.get_map():
                self._selector.unregister(stdin)
            self._running.close_stdin()
        self._unwritten = memoryview(b"")

    def _orphans_are_idle(self) -> bool:
        if not self._ended:
            return False
        return time.monotonic() - self._last_activity_s > _ORPHAN_IDLE_S and self._has_no_output()

    def _has_no_output(self) -> bool:
        return not any(key.data in ("out", "err") for key, _ in self._selector.select(0))


def check_exit(pump: Pump, what: str, reports: Reports, own_files: set[str], strict: bool) -> None:
    """Raise AttemptFailed if the program was killed or a function exited prematurely.

    With `strict`, any non-zero exit code is also a failure.
    """
    code = pump.code
    if code == 0 and not pump.complete:
        raise AttemptFailed(
            "program",
            f"{what} exited with code 0 before finishing, so buffered output was lost: does it "
            "call os._exit?",
            reports.tail,
        )
    if code == 0 or (code > 0 and not strict):
        return
    raise program_failed(what, code, reports.tail, own_files)
