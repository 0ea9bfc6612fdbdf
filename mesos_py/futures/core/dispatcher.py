"""Assign function calls to workers of one size, and retry or fail the calls of lost workers.

A worker runs one call at a time. If a function's earlier calls were short, its calls are sent in
batches. If a call in a batch runs long, the worker hands the unstarted calls back.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

# The target run time of a batch of calls, and the maximum number of calls in a batch.
BATCH_S: Final = 0.01
MAX_BATCH: Final = 128
# A call fails after losing this many workers, so that it cannot crash every machine in turn.
MAX_LOSSES: Final = 3
# How long to wait, after a worker disconnects, for the status update that gives the cause.
STATUS_WAIT_S: Final = 5.0
_MAX_FUNCTIONS: Final = 1000


class Loss(Enum):
    """Why a worker ended."""

    PREEMPTED = auto()
    UNREACHABLE = auto()
    CRASHED = auto()


@dataclass(slots=True)
class Call:
    """A submitted function call that is queued or running.

    Attributes:
        id: Increases in the order of submission.
        function: A key for the called function, used to estimate the call's duration.
        alone: Whether the call must not be part of a batch.
        started: Whether the call may have run on a worker that was lost since.
    """

    id: int
    function: Hashable
    rerun: bool = True
    alone: bool = False
    started: bool = False
    losses: int = 0
    cancelled: bool = False


@dataclass(slots=True)
class _Worker:
    # When the worker became idle, or began its current call.
    since_s: float
    calls: dict[int, Call] = field(default_factory=dict)
    leaving: bool = False
    disconnected_s: float | None = None


class Dispatcher:
    """A queue that assigns function calls to workers.

    Events about unknown calls and workers are ignored.
    """

    def __init__(self) -> None:
        self._waiting: dict[int, Call] = {}
        # A heap of the waiting IDs. Cancelled calls are skipped when they reach the top.
        self._order: list[int] = []
        self._workers: dict[str, _Worker] = {}
        self._durations_s: dict[Hashable, float] = {}

    @property
    def demand(self) -> int:
        """The number of workers that could be busy now."""
        return len(self._waiting) + sum(bool(each.calls) for each in self._workers.values())

    @property
    def starved(self) -> bool:
        """Whether calls are queued and there are no workers."""
        return bool(self._waiting) and not self._workers

    def running_s(self, now_s: float) -> dict[str, float]:
        """Return how long each busy worker has been running its current call."""
        return {name: now_s - each.since_s for name, each in self._workers.items() if each.calls}

    def submit(self, call: Call) -> None:
        if not call.cancelled:
            self._waiting[call.id] = call
            heapq.heappush(self._order, call.id)

    def cancel(self, call_id: int) -> str | None:
        """Make sure that a call is not assigned again. Return the worker that has it, if any."""
        if self._waiting.pop(call_id, None) is None:
            for name, worker in self._workers.items():
                if call := worker.calls.get(call_id):
                    call.cancelled = True
                    return name
        return None

    def calls_of(self, name: str) -> list[int]:
        return list(self._workers[name].calls) if name in self._workers else []

    def take_waiting(self) -> list[Call]:
        """Remove and return the calls that are not assigned to a worker."""
        calls = list(self._waiting.values())
        self._waiting.clear()
        self._order.clear()
        return calls

    def joined(self, name: str, now_s: float) -> None:
        self._workers.setdefault(name, _Worker(now_s))

    def drain(self, name: str) -> None:
        """Give a worker no further calls."""
        if worker := self._workers.get(name):
            worker.leaving = True

    def disconnected(self, name: str, now_s: float) -> None:
        """Mark a worker as disconnected. Its calls stay assigned to it until `lost` is called."""
        if worker := self._workers.get(name):
            worker.leaving, worker.disconnected_s = True, now_s

    def finished(self, name: str, call_id: int, took_s: float, now_s: float) -> bool:
        """Record the end of a call. Return False if the call is not assigned to this worker."""
        if (call := self._take(name, call_id, now_s)) is None:
            return False
        if len(self._durations_s) > _MAX_FUNCTIONS:
            self._durations_s.clear()
        # The estimated duration rises at once, but falls by at most half per call, so that the
        # batch size at most doubles.
        before_s = self._durations_s.get(call.function, 4 * BATCH_S)
        self._durations_s[call.function] = max(min(took_s, 4 * BATCH_S), before_s / 2)
        return True

    def returned(self, name: str, call_id: int, now_s: float) -> bool:
        """Requeue a call that a worker handed back unstarted.

        Returns True if the call has certainly never started on any worker.
        """
        if (call := self._take(name, call_id, now_s)) is None:
            return False
        self._durations_s.pop(call.function, None)
        self.submit(call)
        return not call.started

    def lost(self, name: str, loss: Loss) -> list[Call]:
        """Remove a lost worker and requeue its retryable calls. Return the calls that must fail."""
        if (worker := self._workers.pop(name, None)) is None:
            return []
        failed = []
        for call in worker.calls.values():
            call.started = True
            if loss != Loss.PREEMPTED:
                # Any call in the batch may have killed the worker. Rerun each call alone to find
                # the culprit.
                call.alone = True
                call.losses += 1
            is_cause = loss == Loss.CRASHED and len(worker.calls) == 1
            if is_cause or not call.rerun or call.losses >= MAX_LOSSES:
                failed.append(call)
            else:
                self.submit(call)
        return failed

    def assign(self, claim: Callable[[int], bool], now_s: float) -> dict[str, list[int]]:
        """Return a batch of call IDs for each idle worker.

        `claim` is called with each ID, and returns False if that call was cancelled.
        """
        batches = {}
        share = min(MAX_BATCH, max(1, len(self._waiting) // max(1, len(self._workers))))
        # Use the oldest workers first, so that surplus workers reach their idle timeout and exit.
        for name, worker in self._workers.items():
            if not self._waiting:
                break
            if not worker.calls and not worker.leaving:
                self._fill(worker, share, claim)
                if worker.calls:
                    batches[name], worker.since_s = list(worker.calls), now_s
        return batches

    def retire(self, idle_s: float, now_s: float) -> list[str]:
        """Remove and return the workers that are drained, or were idle for `idle_s`."""
        names = [
            name
            for name, each in self._workers.items()
            if not each.calls and (each.leaving or now_s >= each.since_s + idle_s)
        ]
        for name in names:
            del self._workers[name]
        return names

    def unexplained(self, now_s: float) -> list[str]:
        """Return the disconnected workers whose status update is overdue."""
        return [
            name
            for name, each in self._workers.items()
            if each.disconnected_s is not None and now_s >= each.disconnected_s + STATUS_WAIT_S
        ]

    def _fill(self, worker: _Worker, limit: int, claim: Callable[[int], bool]) -> None:
        work_s = 0.0
        while self._order and len(worker.calls) < limit:
            if (call := self._waiting.get(self._order[0])) is not None:
                cost_s = self._durations_s.get(call.function, 2 * BATCH_S)
                # Do not batch a call that must not rerun. If the worker were lost, there would be
                # no way to tell whether the call had started.
                if call.alone or not call.rerun:
                    cost_s = 2 * BATCH_S
                if worker.calls and work_s + cost_s > BATCH_S:
                    return
                del self._waiting[call.id]
                if claim(call.id):
                    worker.calls[call.id] = call
                    work_s += cost_s
            heapq.heappop(self._order)

    def _take(self, name: str, call_id: int, now_s: float) -> Call | None:
        if (worker := self._workers.get(name)) is None:
            return None
        worker.since_s = now_s
        return worker.calls.pop(call_id, None)
