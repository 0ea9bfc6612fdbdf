"""Order the frameworks of each leaf consumer by DRF, and report the order of the consumers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator

from master.allocator.plan.book import Key
from master.allocator.plan.state import PlanState
from master.allocator.roles import Contender
from master.allocator.sorter import Positions, Sorter
from mesos_py.model.messages import Message, consumer_name
from mesos_py.policy import ancestors
from mesos_py.resources import Resources


class LeafSorter:
    """A sorter that builds a `DrfSorter` lazily, for consumers that have several frameworks."""

    def __init__(self, state: PlanState, make_sorter: Callable[[], Sorter]) -> None:
        self._state = state
        self._make_sorter = make_sorter
        self._sorter: Sorter | None = None
        self._charges: list[tuple[Contender, Resources]] = []

    def _drf(self) -> Sorter:
        self._sorter = self._sorter or self._make_sorter()
        for contender, granted in self._charges:
            self._sorter.charge(contender, granted)
        self._charges.clear()
        return self._sorter

    def walk(
        self, only: Collection[Contender] | None = None, agent_id: str = ""
    ) -> Iterator[Contender]:
        return self._drf().walk(only, agent_id)

    def charge(self, contender: Contender, granted: Resources) -> None:
        self._charges.append((contender, granted))

    def explain_rank(self, contender: Contender, winner: Contender) -> str:
        mine, theirs = (self._state.plan.leaf_of(each.role) for each in (contender, winner))
        if mine == theirs:
            return self._drf().explain_rank(contender, winner)
        return Message("the plan puts consumer ", consumer_name(theirs), f" before {mine}")

    def positions(self) -> Positions:
        """Rank each role among its siblings by its first leaf in the default group's order."""
        found = dict(self._drf().positions())
        first: dict[str, Key] = {}
        for key in self._state.default_book.order():
            contending = (each for each in self._state.members[key[-1]] if each.contending)
            for role in {role for each in contending for role in ancestors(each.role)}:
                if (role, "") in found:
                    first.setdefault(role, key)
        ranked: Counter[str] = Counter()
        for role in sorted(first, key=lambda role: (first[role], found[role, ""])):
            parent, siblings = role.rpartition("/")[0], found[role, ""][1]
            ranked[parent] += 1
            found[role, ""] = ranked[parent], siblings
        return found
