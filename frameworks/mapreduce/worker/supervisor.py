"""Starting, monitoring and killing attempt processes, for workers and local jobs."""

from __future__ import annotations

import contextlib
import selectors
import socket
import threading
import time
from collections import deque
from dataclasses import dataclass
from typing import Final

import msgspec

from frameworks.mapreduce.model import codec
from frameworks.mapreduce.model.messages import (
    AttemptReport,
    FetchFailed,
    GetMapOutputs,
    MapOutputs,
)
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone, Work
from frameworks.mapreduce.worker import failures
from frameworks.mapreduce.worker.channel import (
    Channel,
    Ended,
    FromAttempt,
    ProgressUpdate,
    for_worker,
)
from frameworks.mapreduce.worker.work_dir import AttemptDir, WorkDir
from frameworks.mapreduce.worker.zygote import Exited, Zygote
from mesos_py.errors import Unavailable
from mesos_py.pools import exit_status
from mesos_py.telemetry import logs

log = logs.get("mapreduce.worker")

# An attempt that blocks a send for this long is considered hung.
_SEND_TIMEOUT_S: Final = 10.0
# Attempts report every second, except while finishing a file, so this is generous.
HANG_TIMEOUT_S: Final = 3600.0

Outcome = MapDone | ReduceDone | Failure


@dataclass(frozen=True, slots=True)
class Reported:
    attempt: str
    running: AttemptReport


@dataclass(frozen=True, slots=True)
class Finished:
    """Event sent once all of an attempt's processes have exited. `outcome` is None if killed."""

    attempt: str
    outcome: Outcome | None


Event = Reported | GetMapOutputs | FetchFailed | Finished


@dataclass(slots=True)
class _Live:
    dirs: AttemptDir
    channel: Channel[FromAttempt]
    ended: Ended | None = None
    killed: bool = False
    last_message_s: float = 0.0
    # Why the attempt was killed as hung, or "".
    hang_reason: str = ""


class Supervisor:
    """A supervisor of concurrent attempts. Call all methods except `wake` from one thread."""

    def __init__(self, dirs: WorkDir, *, hang_timeout_s: float = HANG_TIMEOUT_S) -> None:
        """Start the zygote for an existing work directory. Raises OSError.

        An attempt that sends nothing for `hang_timeout_s` is killed.
        """
        self._hang_timeout_s = hang_timeout_s
        self.dirs = dirs
        self._zygote = Zygote()
        self._dead = False
        self._live: dict[str, _Live] = {}
        self._events: deque[Event] = deque()
        self._selector = selectors.DefaultSelector()
        self._waking, self._wake = socket.socketpair()
        self._waking.setblocking(False)
        self._wake.setblocking(False)
        self._closed = threading.Event()
        self._selector.register(self._zygote, selectors.EVENT_READ, "zygote")
        self._selector.register(self._waking, selectors.EVENT_READ, "wake")

    @property
    def running(self) -> set[str]:
        return set(self._live)

    def start(self, work: Work) -> None:
        """Start an attempt. A Finished event follows, even if setup fails.

        Raises InvalidValue for an invalid attempt id, or Unavailable if the zygote has died.
        """
        dirs = self.dirs.attempt(work.attempt)
        if work.attempt in self._live:
            log.warning("attempt is already running", attempt=work.attempt)
            return
        try:
            dirs.make(codec.encode(work))
        except OSError as error:
            failed = failures.classify(error, "place", "creating the attempt's directory")
            self._events.append(Finished(work.attempt, _failure(failed, dirs, work)))
            return
        try:
            link = self._zygote.start(self.dirs.root, self.dirs.files_url, work.attempt)
        except OSError as error:
            raise self._zygote_error() from error
        link.settimeout(_SEND_TIMEOUT_S)
        channel = for_worker(link)
        self._live[work.attempt] = _Live(dirs, channel, last_message_s=time.monotonic())
        self._selector.register(channel, selectors.EVENT_READ, work.attempt)

    def kill(self, attempt: str) -> None:
        """Kill a running attempt and its descendants. Finished follows. Raises Unavailable."""
        live = self._live.get(attempt)
        if live is None:
            return
        live.killed = True
        try:
            self._zygote.kill(attempt)
        except OSError as error:
            raise self._zygote_error() from error

    def send_outputs(self, attempt: str, maps: MapOutputs) -> None:
        """Send map output locations to a reduce. Best effort, since the reduce polls again."""
        live = self._live.get(attempt)
        if live is None:
            return
        try:
            live.channel.send(maps)
        except TimeoutError:
            self._kill_hung(attempt, live, f"read no message for {_SEND_TIMEOUT_S:g} s")
        except OSError:
            # The attempt is exiting.
            pass

    def poll(self, timeout_s: float | None) -> list[Event]:
        """Return pending events, waiting up to `timeout_s` for one.

        If the zygote has died, deliver the earlier events and then raise Unavailable.
        """
        if self._dead:
            raise self._zygote_error()
        wait = 0.0 if self._events else timeout_s
        for key, _ in self._selector.select(wait):
            if key.data == "wake":
                with contextlib.suppress(BlockingIOError):
                    self._waking.recv(1 << 12)
            elif key.data == "zygote":
                exited = self._zygote.next_exit()
                if exited is None:
                    self._dead = True
                else:
                    self._on_exit(exited)
            elif key.data in self._live:
                self._receive(key.data, self._live[key.data])
        self._check_hangs()
        if self._dead and not self._events:
            raise self._zygote_error()
        events = list(self._events)
        self._events.clear()
        return events

    def wake(self) -> None:
        """Interrupt `poll`. Safe from any thread, even after `close`."""
        with contextlib.suppress(OSError):
            self._wake.send(b"w")

    def forget(self, job_id: str) -> None:
        """Delete the files of a job whose attempts have all ended."""
        try:
            self.dirs.forget(job_id)
        except OSError as error:
            log.warning("failed to remove job files", job=job_id, error=str(error))

    def close(self) -> None:
        """Kill all attempts and remove their directories."""
        self._zygote.close()
        for live in self._live.values():
            live.channel.close()
            _clear(live.dirs, keep_output=False)
        self._live.clear()
        self._selector.close()
        self._waking.close()
        self._wake.close()

    def _zygote_error(self) -> Unavailable:
        """Reap the dead zygote, whose attempts died with it, and return the error to raise."""
        with contextlib.suppress(KeyError, ValueError):
            self._selector.unregister(self._zygote)
        code = self._zygote.exit_code()
        return Unavailable(
            f"the process that starts attempts (zygote) {exit_status.describe_exit(code)}"
            f"{exit_status.memory_hint(code)}"
        )

    def _check_hangs(self) -> None:
        now = time.monotonic()
        for attempt, live in self._live.items():
            if (
                now - live.last_message_s > self._hang_timeout_s
                and not live.hang_reason
                and not live.killed
            ):
                self._kill_hung(attempt, live, f"sent no report for {self._hang_timeout_s:g} s")

    def _kill_hung(self, attempt: str, live: _Live, why: str) -> None:
        log.warning("killing hung attempt", attempt=attempt, why=why)
        live.hang_reason = why
        with contextlib.suppress(OSError):
            self._zygote.kill(attempt)

    # --- Incoming messages -----------------------------------------------------------------------

    def _receive(self, attempt: str, live: _Live) -> bool:
        """Process an attempt's messages, returning False once its channel is closed."""
        try:
            received = live.channel.receive()
        except (msgspec.MsgspecError, TimeoutError) as error:
            log.error("invalid message from attempt", attempt=attempt, error=str(error))
            received = None
        if received is None:
            with contextlib.suppress(KeyError):
                self._selector.unregister(live.channel)
            return False
        live.last_message_s = time.monotonic()
        for record in received:
            if isinstance(record, Ended):
                live.ended = record
            elif isinstance(record, ProgressUpdate):
                self._events.append(Reported(attempt, record.running))
            else:
                self._events.append(record)
        return True

    def _on_exit(self, exited: Exited) -> None:
        live = self._live.get(exited.attempt)
        if live is None:
            return
        while self._receive(exited.attempt, live):
            # Drain the messages sent before it exited.
            pass
        del self._live[exited.attempt]
        live.channel.close()
        outcome: Outcome | None
        if live.ended is not None:
            outcome = live.ended.outcome
        elif live.killed:
            outcome = None
        else:
            outcome = _failure(_unreported_exit(exited, live.hang_reason), live.dirs, None)
        _clear(live.dirs, keep_output=isinstance(outcome, MapDone))
        self._events.append(Finished(exited.attempt, outcome))


def _unreported_exit(exited: Exited, hang_reason: str) -> failures.AttemptFailed:
    if hang_reason:
        return failures.AttemptFailed(
            "place", f"the attempt's process {hang_reason} and was killed"
        )
    how = exit_status.describe_exit(exited.code)
    hint = exit_status.memory_hint(exited.code)
    return failures.AttemptFailed("place", f"the attempt's process {how}{hint}")


def _failure(failed: failures.AttemptFailed, dirs: AttemptDir, work: Work | None) -> Failure:
    return failures.to_failure(
        failed,
        where=failures.describe_split(work.split if work is not None else None),
        log=dirs.worker.url(dirs.log),
        counters={},
    )


def _clear(dirs: AttemptDir, *, keep_output: bool) -> None:
    try:
        dirs.clear(keep_output=keep_output)
    except OSError as error:
        log.warning("failed to remove attempt files", attempt=str(dirs.name), error=str(error))
