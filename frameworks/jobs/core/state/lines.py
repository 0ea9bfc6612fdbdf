"""Sorted queues ("lines") of waiting jobs. The first few jobs of a queue are its "front"."""

from __future__ import annotations

import bisect
from collections import Counter
from collections.abc import Callable, Hashable
from typing import NamedTuple

from frameworks.jobs.core.state.records import Job


class Place(NamedTuple):
    """A job's queue entry: the queue's key, the job's sort key, and its number of waiting tasks."""

    line: Hashable
    order: tuple[float, ...]
    tasks: int


class Lines:
    """Sorted queues of jobs. The first `width` jobs of a queue are its front.

    `wake` is called for a job that moves into or out of the front because another job left or
    entered.
    """

    def __init__(self, width: int, wake: Callable[[Job], None]) -> None:
        self.width, self._wake = width, wake
        self._lines: dict[Hashable, list[Job]] = {}
        self._places: dict[Job, Place] = {}
        self._tasks: Counter[Hashable] = Counter()

    def _position(self, place: Place) -> int:
        line = self._lines[place.line]
        return bisect.bisect_left(line, place.order, key=lambda job: self._places[job].order)

    def enter(self, job: Job, place: Place) -> bool:
        """Add a job to a queue or reposition it. Return whether it is among the first `width`."""
        if (old := self._places.get(job)) is not None and old[:2] != place[:2]:
            self.leave(job)
            old = None
        line = self._lines.setdefault(place.line, [])
        position = self._position(place)
        self._places[job] = place = place._replace(tasks=0) if position < self.width else place
        self._tasks[place.line] += place.tasks - (old.tasks if old else 0)
        if old is None:
            line.insert(position, job)
            if position < self.width < len(line):
                self._wake(line[self.width])
        return position < self.width

    def leave(self, job: Job) -> None:
        """Remove a job from its queue, if the job is queued."""
        if (place := self._places.get(job)) is None:
            return
        line, position = self._lines[place.line], self._position(place)
        del line[position], self._places[job]
        self._tasks[place.line] -= place.tasks
        if not line:
            del self._lines[place.line], self._tasks[place.line]
        elif position < self.width <= len(line):
            self._wake(line[self.width - 1])

    def of(self, job: Job) -> Hashable | None:
        """Return the key of a job's queue, or None."""
        return self._places[job].line if job in self._places else None

    def front(self, line: Hashable) -> list[Job]:
        """Return the first `width` jobs of a queue."""
        return self._lines.get(line, [])[: self.width]

    def first_of_backlog(self, line: Hashable) -> Job:
        """Return the job that enters the front next, or the last job if all are in the front."""
        return self._lines[line][: self.width + 1][-1]

    def backlog(self, line: Hashable) -> int:
        """Return the number of waiting tasks in a queue, excluding the first `width` jobs."""
        return self._tasks[line]
