"""A framework that fills every offer from a queue of commands."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Sequence
from typing import Final

from mesos_py import SchedulerDriver
from mesos_py.builders.tasks import Command
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import Offer, TaskStatus
from tests.kit.framework import Framework, offer_resources
from tests.kit.recorder import TIMEOUT_S

MEM: Final = 1


class Jobs(Framework):
    """A framework that runs each command once, and suppresses offers when none is queued.

    A launch on an offer that is no longer valid is queued again.
    """

    def __init__(
        self, master: str, commands: Iterable[Command], *, name: str = "jobs", cpus: float = 0.1
    ) -> None:
        super().__init__(master, name)
        self._cpus = cpus
        self._waiting = deque(enumerate(commands))
        self._commands = dict(self._waiting)
        # The number of terminal updates by task and by state.
        self.ends: Counter[str] = Counter()
        self.states_at_end: Counter[str] = Counter()
        self.late = 0

    def wait_for_all(self, limit_s: float = TIMEOUT_S) -> None:
        """Wait until every job has ended."""
        self.wait_for_ends(len(self._commands), limit_s)

    def wait_for_ends(self, count: int, limit_s: float = TIMEOUT_S) -> None:
        """Wait until `count` jobs have ended."""
        self.seen.wait(
            lambda _: True if len(self.ends) >= count else None, f"{count} ends", limit_s
        )

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            room = self._room(offer_resources(offer))
            chosen = [self._waiting.popleft() for _ in range(min(room, len(self._waiting)))]
            tasks = [
                self.task(command, offer, task_id=str(number), cpus=self._cpus, mem=MEM)
                for number, command in chosen
            ]
            driver.launch_tasks(offer, tasks)
        if not self._waiting:
            driver.set_needs_offers(False)

    def _room(self, there: Resources) -> int:
        """Return how many jobs fit in these resources."""
        each = Resources.of(cpus=self._cpus, mem=MEM)
        count = 0
        while there.contains(each):
            there = there - each
            count += 1
        return count

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        if status.reason == TaskStatus.REASON_INVALID_OFFERS:
            self.late += 1
            number = int(status.task_id.value)
            self._waiting.append((number, self._commands[number]))
            driver.set_needs_offers(True)
        elif is_terminal(status.state):
            self.ends[status.task_id.value] += 1
            self.states_at_end[short_name(status.state)] += 1
        super().status_update(driver, status)
