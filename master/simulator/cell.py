"""The behaviour that the fast model and the real core share: usage counts and offer rounds."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Sequence
from typing import Final

from master.simulator.events import EventLoop
from master.simulator.experiment import TASK_CPUS, Experiment
from master.simulator.placement import Slots
from master.simulator.schedulers import Launch, OfferScheduler

# The published allocator batches requests, and waits until this many cores are free.
BATCH_S: Final = 1.0
MIN_OFFER_CPUS: Final = 100
OFFER_LATENCY_S: Final = 0.001


class SimulatedCell(ABC):
    """A cell that serves both as a `SharedCell` and as an `OfferSource`."""

    def __init__(self, loop: EventLoop, experiment: Experiment, initial: Slots) -> None:
        self._loop = loop
        self._stretch = experiment.stretch
        self._min_offer = min(
            math.ceil(MIN_OFFER_CPUS / TASK_CPUS / experiment.scale), initial.room
        )
        # Slots that are neither in use nor on offer.
        self._room = initial.room
        self._running: Counter[str] = Counter()
        self._requests: dict[str, OfferScheduler] = {}
        self._round_scheduled = False
        self._end_s = experiment.days * 86_400
        # The slot-seconds of the tasks launched so far, up to the end of the run.
        self.used_s = 0.0

    @abstractmethod
    def sync(self, scheduler: str) -> Slots:
        """See `SharedCell`."""

    @abstractmethod
    def commit(
        self, scheduler: str, seen: Slots, launch: Launch, *, gang: bool, versions: bool
    ) -> tuple[int, int]:
        """See `SharedCell`."""

    @abstractmethod
    def _lock(self, schedulers: Sequence[str]) -> dict[str, Slots]:
        """Make offers to some of the schedulers."""

    @abstractmethod
    def _unlock(self, scheduler: str, offer: Slots, launches: Sequence[Launch]) -> None:
        """Launch the tasks and free the rest of the offer."""

    def _launched(self, scheduler: str, count: int, duration_s: float) -> None:
        self._room -= count
        self._running[scheduler] += count
        self.used_s += count * min(duration_s, self._end_s - self._loop.now_s)

    def _ended(self, scheduler: str, count: int) -> None:
        self._room += count
        self._running[scheduler] -= count
        if self._requests:
            self._schedule_round()

    def request(self, scheduler: OfferScheduler) -> None:
        """See `OfferSource`."""
        self._requests[scheduler.name] = scheduler
        self._schedule_round()

    def respond(self, scheduler: str, offer: Slots, launches: Sequence[Launch]) -> None:
        """See `OfferSource`."""
        self._room += offer.room + sum(len(machines) for _, machines in launches)
        self._unlock(scheduler, offer, launches)
        if self._requests:
            self._schedule_round()

    def _schedule_round(self) -> None:
        if not self._round_scheduled:
            self._round_scheduled = True
            self._loop.after(BATCH_S * self._stretch, self._round, None)

    def _round(self, _: None) -> None:
        self._round_scheduled = False
        if not self._requests or self._room < max(1, self._min_offer):
            return
        for name, offer in self._lock(list(self._requests)).items():
            self._room -= offer.room
            delay_s = OFFER_LATENCY_S * self._stretch
            self._loop.after(delay_s, self._requests.pop(name).offered, offer)
