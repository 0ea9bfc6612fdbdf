"""Job monitoring: show progress until a job finishes, and kill it on a signal."""

from __future__ import annotations

import signal
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, Final, Protocol

from frameworks.mapreduce.client.base import has_ended
from frameworks.mapreduce.core.views import JobView, TaskView
from mesos_py.errors import MesosPyError, Unavailable

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_POLL_S: Final = (0.05, 0.5)
# How long to wait for a killed job to stop.
_KILL_S: Final = 30.0


class JobHandle(Protocol):
    """The subset of `api.Job` that `watch` uses."""

    @property
    def job_id(self) -> str: ...

    def status(self) -> JobView: ...

    def tasks(self) -> Sequence[TaskView]: ...

    def kill(self, why: str) -> None: ...


class Display(ABC):
    """Interface for showing job progress. Methods are called from a single thread."""

    @abstractmethod
    def begin(self, job_id: str) -> None:
        """Report that the job was accepted."""

    @abstractmethod
    def update(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        """Show the current status. `tasks` is empty unless more attempts have failed."""

    @abstractmethod
    def note(self, text: str) -> None:
        """Show an informational message."""

    @abstractmethod
    def end(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        """Show the job's final status."""


class Interrupts:
    """A record of the termination signals received."""

    def __init__(self) -> None:
        self.numbers: list[int] = []
        self._wakeup = threading.Event()

    def handle(self, number: int, frame: FrameType | None) -> None:
        """Record a signal and wake up `wait`."""
        self.numbers.append(number)
        self._wakeup.set()

    def wait(self, seconds: float) -> None:
        """Sleep for `seconds` or until a signal arrives."""
        self._wakeup.wait(seconds)
        self._wakeup.clear()


@contextmanager
def interrupts() -> Iterator[Interrupts]:
    """Record SIGINT, SIGTERM and SIGHUP instead of exiting while the context is active."""
    found = Interrupts()
    before: dict[int, Any] = {}
    try:
        for number in map(int, SIGNALS):
            # Keep ignoring signals that were ignored at start-up, as under nohup.
            if signal.getsignal(number) is not signal.SIG_IGN:
                before[number] = signal.signal(number, found.handle)
        yield found
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def watch(job: JobHandle, display: Display, signals: Interrupts) -> JobView | None:
    """Show progress until the job finishes and return its final status.

    The first signal kills the job. A second one stops waiting and returns None. Display errors,
    such as a closed terminal, do not affect the job.
    """
    watcher = _Watcher(job, _SafeDisplay(display))
    pause = _POLL_S[0]
    while True:
        view = watcher.poll()
        if view is not None and has_ended(view):
            watcher.end(view)
            return view
        if signals.numbers and not watcher.handle_interrupt(signals.numbers):
            return None
        signals.wait(pause)
        pause = min(pause * 1.3, _POLL_S[1])


class _SafeDisplay(Display):
    """A display wrapper that ignores write errors."""

    def __init__(self, display: Display) -> None:
        self._display = display

    def begin(self, job_id: str) -> None:
        with suppress(OSError):
            self._display.begin(job_id)

    def update(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        with suppress(OSError):
            self._display.update(view, tasks)

    def note(self, text: str) -> None:
        with suppress(OSError):
            self._display.note(text)

    def end(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        with suppress(OSError):
            self._display.end(view, tasks)


class _Watcher:
    def __init__(self, job: JobHandle, display: Display) -> None:
        self._job = job
        self._display = display
        display.begin(job.job_id)
        self._failures = 0
        self._unavailable = False
        self._killed_at: float | None = None
        self._kill_sent = False

    def poll(self) -> JobView | None:
        """Fetch and show the job's status. Return None if the tracker is unavailable."""
        try:
            view = self._job.status()
            failures = view.maps.attempts_failed + view.reduces.attempts_failed
            tasks = self._job.tasks() if failures > self._failures else ()
        except Unavailable as error:
            if not self._unavailable:
                self._display.note(f"the tracker is unavailable, retrying: {error.message}")
            self._unavailable = True
            return None
        if self._unavailable:
            self._display.note("the tracker is available again")
        self._unavailable = False
        self._failures = failures
        self._display.update(view, tasks)
        return view

    def end(self, view: JobView) -> None:
        self._display.end(view, self._job.tasks())

    def handle_interrupt(self, numbers: Sequence[int]) -> bool:
        """Kill the job after a signal and return whether to keep waiting for it."""
        name = signal.Signals(numbers[0]).name
        if self._killed_at is None:
            self._killed_at = time.monotonic()
            self._display.note(
                f"{name}: killing {self._job.job_id}; repeat to exit without waiting"
            )
        elif len(numbers) > 1:
            self._display.note(f"not waiting for {self._job.job_id} to stop")
            return False
        if not self._kill_sent:
            try:
                self._job.kill(f"interrupted by the user ({name})")
                self._kill_sent = True
            except MesosPyError as error:
                self._display.note(f"cannot kill the job: {error.message}")
        if time.monotonic() - self._killed_at > _KILL_S:
            self._display.note(f"{self._job.job_id} did not stop within {_KILL_S:.0f} s")
            return False
        return True
