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
from frameworks.mapreduce.model.messages import FetchFailed, Maps, Running, WantMaps
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone, Work
from frameworks.mapreduce.worker import failures
from frameworks.mapreduce.worker.channel import Channel, Ended, FromAttempt, Said, for_worker
from frameworks.mapreduce.worker.work_dir import AttemptPlace, Place
from frameworks.mapreduce.worker.zygote import Gone, Zygote
from frameworks.runtime import exit_status
from mesos_py.errors import Unavailable
from mesos_py.telemetry import logs

log = logs.get("mapreduce.worker")

# An attempt that blocks a send for this long is considered hung.
_TELL_S: Final = 10.0
# Attempts report every second, except while finishing a file, so this is generous.
SILENT_S: Final = 3600.0

Outcome = MapDone | ReduceDone | Failure


@dataclass(frozen=True, slots=True)
class Reported:
    attempt: str
    running: Running


@dataclass(frozen=True, slots=True)
class Finished:
    """Event sent once all of an attempt's processes have exited. `outcome` is None if killed."""

    attempt: str
    outcome: Outcome | None


Event = Reported | WantMaps | FetchFailed | Finished


@dataclass(slots=True)
class _Live:
    place: AttemptPlace
    channel: Channel[FromAttempt]
    ended: Ended | None = None
    killed: bool = False
    heard_s: float = 0.0
    # Why the attempt was killed as hung, or "".
    hangs: str = ""


class Host:
    """A supervisor of concurrent attempts. Call all methods except `wake` from one thread."""

    def __init__(self, place: Place, *, silent_s: float = SILENT_S) -> None:
        """Start the zygote for an existing work directory. Raises OSError.

        An attempt that sends nothing for `hang_timeout_s` is killed.
        """
        self._silent_s = silent_s
        self.place = place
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
        place = self.place.attempt(work.attempt)
        if work.attempt in self._live:
            log.warning("attempt is already running", attempt=work.attempt)
            return
        try:
            place.make(codec.encode(work))
        except OSError as error:
            failed = failures.of(error, "place", "creating the attempt's directory")
            self._events.append(Finished(work.attempt, _failure(failed, place, work)))
            return
        try:
            link = self._zygote.start(self.place.root, self.place.files_url, work.attempt)
        except OSError as error:
            raise self._gone() from error
        link.settimeout(_TELL_S)
        channel = for_worker(link)
        self._live[work.attempt] = _Live(place, channel, heard_s=time.monotonic())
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
            raise self._gone() from error

    def tell(self, attempt: str, maps: Maps) -> None:
        """Send map output locations to a reduce. Best effort, since the reduce polls again."""
        live = self._live.get(attempt)
        if live is None:
            return
        try:
            live.channel.send(maps)
        except TimeoutError:
            self._end_hanging(attempt, live, f"read no message for {_TELL_S:g} s")
        except OSError:
            # The attempt is exiting.
            pass

    def poll(self, timeout_s: float | None) -> list[Event]:
        """Return pending events, waiting up to `timeout_s` for one.

        If the zygote has died, deliver the earlier events and then raise Unavailable.
        """
        if self._dead:
            raise self._gone()
        wait = 0.0 if self._events else timeout_s
        for key, _ in self._selector.select(wait):
            if key.data == "wake":
                with contextlib.suppress(BlockingIOError):
                    self._waking.recv(1 << 12)
            elif key.data == "zygote":
                gone = self._zygote.gone()
                if gone is None:
                    self._dead = True
                else:
                    self._has_gone(gone)
            elif key.data in self._live:
                self._hear(key.data, self._live[key.data])
        self._look_for_silent()
        if self._dead and not self._events:
            raise self._gone()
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
            self.place.forget(job_id)
        except OSError as error:
            log.warning("failed to remove job files", job=job_id, error=str(error))

    def close(self) -> None:
        """Kill all attempts and remove their directories."""
        self._zygote.close()
        for live in self._live.values():
            live.channel.close()
            _clear(live.place, keep_output=False)
        self._live.clear()
        self._selector.close()
        self._waking.close()
        self._wake.close()

    def _gone(self) -> Unavailable:
        """Reap the dead zygote, whose attempts died with it, and return the error to raise."""
        with contextlib.suppress(KeyError, ValueError):
            self._selector.unregister(self._zygote)
        code = self._zygote.ended_how()
        return Unavailable(
            f"the process that starts attempts (zygote) {exit_status.exit_worded(code)}"
            f"{exit_status.memory_hint(code)}"
        )

    def _look_for_silent(self) -> None:
        now = time.monotonic()
        for attempt, live in self._live.items():
            if now - live.heard_s > self._silent_s and not live.hangs and not live.killed:
                self._end_hanging(attempt, live, f"sent no report for {self._silent_s:g} s")

    def _end_hanging(self, attempt: str, live: _Live, why: str) -> None:
        log.warning("killing hung attempt", attempt=attempt, why=why)
        live.hangs = why
        with contextlib.suppress(OSError):
            self._zygote.kill(attempt)

    # --- Incoming messages -----------------------------------------------------------------------

    def _hear(self, attempt: str, live: _Live) -> bool:
        """Process an attempt's messages, returning False once its channel is closed."""
        try:
            said = live.channel.receive()
        except (msgspec.MsgspecError, TimeoutError) as error:
            log.error("invalid message from attempt", attempt=attempt, error=str(error))
            said = None
        if said is None:
            with contextlib.suppress(KeyError):
                self._selector.unregister(live.channel)
            return False
        live.heard_s = time.monotonic()
        for record in said:
            if isinstance(record, Ended):
                live.ended = record
            elif isinstance(record, Said):
                self._events.append(Reported(attempt, record.running))
            else:
                self._events.append(record)
        return True

    def _has_gone(self, gone: Gone) -> None:
        live = self._live.get(gone.attempt)
        if live is None:
            return
        while self._hear(gone.attempt, live):
            # Drain the messages sent before it exited.
            pass
        del self._live[gone.attempt]
        live.channel.close()
        outcome: Outcome | None
        if live.ended is not None:
            outcome = live.ended.outcome
        elif live.killed:
            outcome = None
        else:
            outcome = _failure(_without_word(gone, live.hangs), live.place, None)
        _clear(live.place, keep_output=isinstance(outcome, MapDone))
        self._events.append(Finished(gone.attempt, outcome))


def _without_word(gone: Gone, hangs: str) -> failures.AttemptFailed:
    if hangs:
        return failures.AttemptFailed("place", f"the attempt's process {hangs} and was killed")
    how = exit_status.exit_worded(gone.code)
    hint = exit_status.memory_hint(gone.code)
    return failures.AttemptFailed("place", f"the attempt's process {how}{hint}")


def _failure(failed: failures.AttemptFailed, place: AttemptPlace, work: Work | None) -> Failure:
    return failures.finished(
        failed,
        where=failures.split_worded(work.split if work is not None else None),
        log=place.place.url(place.log),
        counters={},
    )


def _clear(place: AttemptPlace, *, keep_output: bool) -> None:
    try:
        place.clear(keep_output=keep_output)
    except OSError as error:
        log.warning("failed to remove attempt files", attempt=str(place.name), error=str(error))
