"""Output commit coordination: at most one attempt of each task commits its result.

`choose` selects an attempt, `confirm` records that its output is in place, and `void` undoes either
step. This filters out speculative duplicates, lost attempts that finish late and repeated status
updates. The caller journals the decisions and replays them in order after a restart.
"""

from __future__ import annotations

from mesos_py.errors import InternalError


class Commits:
    __slots__ = ("_chosen", "_confirmed")

    def __init__(self) -> None:
        self._chosen: dict[int, int] = {}
        self._confirmed: set[int] = set()

    def choose(self, task: int, attempt: int) -> bool:
        """Return whether this attempt may commit; the first attempt to ask wins."""
        return self._chosen.setdefault(task, attempt) == attempt

    def confirm(self, task: int, attempt: int) -> bool:
        """Record that the attempt's output is in place; return False if already recorded.

        Raises InternalError if the attempt is not the chosen one.
        """
        if self._chosen.get(task) != attempt:
            raise InternalError("not the chosen attempt", task=task, attempt=attempt)
        if task in self._confirmed:
            return False
        self._confirmed.add(task)
        return True

    def void(self, task: int, attempt: int) -> bool:
        """Discard the chosen attempt, whose output is missing, so that another can commit.

        Returns False and changes nothing if the attempt is not the chosen one.
        """
        if self._chosen.get(task) != attempt:
            return False
        del self._chosen[task]
        self._confirmed.discard(task)
        return True

    def chosen(self, task: int) -> int | None:
        return self._chosen.get(task)

    def confirmed(self, task: int) -> bool:
        return task in self._confirmed

    @property
    def chosen_count(self) -> int:
        """The number of tasks with a chosen attempt, confirmed or not."""
        return len(self._chosen)

    @property
    def confirmed_count(self) -> int:
        return len(self._confirmed)

    def unconfirmed(self) -> list[tuple[int, int]]:
        """Return the chosen but unconfirmed (task, attempt) pairs in task order."""
        return sorted(pair for pair in self._chosen.items() if pair[0] not in self._confirmed)
