"""I/O-free scheduling and retrying of a reduce's fetches. Times are monotonic seconds."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from dataclasses import dataclass, field
from random import Random
from typing import Final
from urllib.parse import urlsplit

from frameworks.mapreduce.model.messages import MapOutput, MapOutputs
from frameworks.runtime.fetching import FetchFault
from mesos_py.errors import InvalidValue

# Consecutive failures after which an output is reported as lost.
TRIES: Final = 4
RETRY_S: Final = 1.0
MAX_RETRY_S: Final = 30.0


@dataclass(slots=True)
class _Map:
    output: MapOutput | None = None
    fetching: bool = False
    done: bool = False
    tries: int = 0


@dataclass(slots=True)
class _Host:
    """The fetch state of one host.

    Attributes:
        waiting: Heap of (due time, random tiebreak, map, attempt). Entries may be stale.
        active: Number of fetches in progress.
        failures: Consecutive failures across all its outputs.
    """

    waiting: list[tuple[float, float, int, str]] = field(default_factory=list)
    active: int = 0
    failures: int = 0
    due_s: float = 0.0


class FetchScheduler:
    """A scheduler that decides which map output to fetch next.

    It picks the least busy host and randomizes the order, so that reduces do not all hit one host.
    A failing host gets exponential backoff with jitter, then one fetch at a time. An output
    reported as lost is retried until the tracker replaces it, in case only the network failed.
    """

    def __init__(self, maps: int, rng: Random, retry_s: float = RETRY_S) -> None:
        self._maps = [_Map() for _ in range(maps)]
        self._hosts: dict[str, _Host] = {}
        self._rng = rng
        self._retry_s = retry_s
        self._lost: set[int] = set()
        self._known = 0
        self.since = 0
        self.done_count = 0

    @property
    def complete(self) -> bool:
        return self.done_count == len(self._maps)

    @property
    def needs_locations(self) -> bool:
        """Whether any output location is unknown or lost, so the tracker must be polled."""
        return self._known < len(self._maps) or bool(self._lost)

    def add_locations(self, maps: MapOutputs, now_s: float) -> bool:
        """Add locations from the tracker and return whether any were new.

        Duplicate and out-of-order replies are ignored. Raises InvalidValue for unknown maps.
        """
        if maps.since > self.since:
            return False
        fresh = maps.outputs[self.since - maps.since :]
        for output in fresh:
            if not 0 <= output.map < len(self._maps):
                reason = f"the job has {len(self._maps)} maps"
                raise InvalidValue("Maps.outputs.map", output.map, reason)
        self.since += len(fresh)
        return sum([self._add_location(output, now_s) for output in fresh]) > 0

    def rewind(self) -> None:
        """Restart from the first entry, since a new tracker may number entries differently."""
        self.since = 0

    def _add_location(self, output: MapOutput, now_s: float) -> bool:
        entry = self._maps[output.map]
        if entry.done or (entry.output and entry.output.attempt == output.attempt):
            return False
        self._known += entry.output is None
        entry.output = output
        entry.tries = 0
        self._lost.discard(output.map)
        if not entry.fetching:
            self._wait(entry, output, now_s)
        return True

    def _finish(self, entry: _Map) -> None:
        if not entry.done:
            entry.done = True
            self.done_count += 1

    def _wait(self, entry: _Map, output: MapOutput, due_s: float) -> None:
        if not output.segment.length:
            self._finish(entry)
            return
        waiting = (due_s, self._rng.random(), output.map, output.attempt)
        heapq.heappush(self._host(output).waiting, waiting)

    def _host(self, output: MapOutput) -> _Host:
        return self._hosts.setdefault(urlsplit(output.url).netloc, _Host())

    def take(self, now_s: float) -> MapOutput | None:
        """Claim an output that is due, if any. The caller must then call `done` or `failed`."""
        best: _Host | None = None
        for host in self._hosts.values():
            due_s = self._due(host)
            if due_s is not None and due_s <= now_s and (not best or host.active < best.active):
                best = host
        if best is None:
            return None
        number = heapq.heappop(best.waiting)[2]
        entry = self._maps[number]
        entry.fetching = True
        best.active += 1
        return entry.output

    def next_due_s(self) -> float | None:
        """Return when the next fetch is due, or None if none is scheduled."""
        due = [self._due(host) for host in self._hosts.values()]
        return min((due_s for due_s in due if due_s is not None), default=None)

    def _due(self, host: _Host) -> float | None:
        while host.waiting and self._is_stale(host.waiting[0]):
            heapq.heappop(host.waiting)
        if not host.waiting or (host.failures and host.active):
            return None
        return max(host.due_s, host.waiting[0][0])

    def _is_stale(self, waiting: tuple[float, float, int, str]) -> bool:
        entry = self._maps[waiting[2]]
        current = entry.output is not None and entry.output.attempt == waiting[3]
        return entry.done or entry.fetching or not current

    def done(self, output: MapOutput) -> None:
        """Record a successful fetch."""
        host = self._host(output)
        host.active -= 1
        host.failures = 0
        host.due_s = 0.0
        self._maps[output.map].fetching = False
        self._lost.discard(output.map)
        self._finish(self._maps[output.map])

    def failed(self, output: MapOutput, blame: FetchFault, now_s: float) -> tuple[str, ...]:
        """Record a failed fetch and return the map attempts to report as lost."""
        host = self._host(output)
        host.active -= 1
        if blame is not FetchFault.HOST:
            host.failures = 0
        elif now_s >= host.due_s:
            # Count concurrent failures only once.
            host.failures += 1
            host.due_s = now_s + self._backoff_s(host.failures)
        entry = self._maps[output.map]
        entry.fetching = False
        if entry.done or entry.output is None:
            return ()
        if entry.output.attempt != output.attempt:
            self._wait(entry, entry.output, now_s)
            return ()
        entry.tries += 1
        self._wait(entry, output, now_s + self._backoff_s(entry.tries))
        lost = {output.map} if blame is FetchFault.GONE or entry.tries >= TRIES else set()
        if host.failures >= TRIES:
            lost |= {each[2] for each in host.waiting if not self._is_stale(each)}
        self._lost |= lost
        return tuple(self._attempts(sorted(lost)))

    def _attempts(self, maps: Iterable[int]) -> Iterable[str]:
        for number in maps:
            output = self._maps[number].output
            if output is not None:
                yield output.attempt

    def _backoff_s(self, failures: int) -> float:
        doubled = self._retry_s * 2.0 ** min(failures - 1, 30)
        return min(doubled, MAX_RETRY_S) * (0.5 + self._rng.random())
