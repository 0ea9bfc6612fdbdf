"""The fast model of a cell: one byte per machine and one event per transaction."""

from __future__ import annotations

from collections.abc import Sequence

from master.simulator.cell import SimulatedCell
from master.simulator.events import EventLoop
from master.simulator.experiment import Experiment
from master.simulator.placement import Slots, with_room
from master.simulator.schedulers import Launch


class ModelCell(SimulatedCell):
    """A cell with the published rules for conflicts and offers."""

    def __init__(self, loop: EventLoop, experiment: Experiment, initial: Slots) -> None:
        super().__init__(loop, experiment, initial)
        self._free = initial.free[:]
        # The number of the last commit that claimed each machine. This avoids copying versions.
        self._claimed_by = [0] * len(self._free)
        self._commits = 0
        # Everything in `_free`, while that holds only what was released since the last offer.
        self._released: list[int] | None = None

    def sync(self, scheduler: str) -> Slots:
        return Slots(self._free[:], self._room, self._commits)

    def commit(
        self, scheduler: str, seen: Slots, launch: Launch, *, gang: bool, versions: bool
    ) -> tuple[int, int]:
        job, machines = launch
        free, claimed_by = self._free, self._claimed_by
        unchanged = [m for m in machines if claimed_by[m] <= seen.source] if versions else machines
        placed = []
        for machine in unchanged:
            if free[machine]:
                free[machine] -= 1
                placed.append(machine)
        conflicts = len(machines) - len(placed)
        if gang and conflicts:
            for machine in placed:
                free[machine] += 1
            return 0, conflicts
        if versions:
            self._commits += 1
            for machine in placed:
                claimed_by[machine] = self._commits
        self._run(scheduler, placed, job.duration_s)
        return len(placed), conflicts

    def _run(self, scheduler: str, machines: list[int], duration_s: float) -> None:
        self._launched(scheduler, len(machines), duration_s)
        self._loop.after(duration_s, self._release, (scheduler, machines))

    def _release(self, tasks: tuple[str, list[int]]) -> None:
        scheduler, machines = tasks
        free = self._free
        for machine in machines:
            free[machine] += 1
        if self._released is not None:
            self._released += machines
        self._ended(scheduler, len(machines))

    def _lock(self, schedulers: Sequence[str]) -> dict[str, Slots]:
        """Offer everything to the scheduler with the fewest running tasks."""
        offer = Slots(self._free, self._room)
        self._free, self._released = bytearray(len(offer.free)), []
        return {min(schedulers, key=self._running.__getitem__): offer}

    def _unlock(self, scheduler: str, offer: Slots, launches: Sequence[Launch]) -> None:
        if self._released is None:
            for machine in with_room(offer.free):
                self._free[machine] += offer.free[machine]
        else:
            # Usually far fewer than the offer has.
            for machine in self._released:
                offer.free[machine] += 1
            self._free, self._released = offer.free, None
        for job, machines in launches:
            self._run(scheduler, machines, job.duration_s)
