"""Track each need that has waiting units. These records are all that passes remember."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeAlias

from master.allocator.needs import Rank, allocated, unmet
from master.allocator.quantities import Quantities
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure
from mesos_py.allocation import ClusterView, Need
from mesos_py.resources import Resources

# How long a need is ignored after its framework has left a ready booking unused.
LAPSE_S: Final = 300.0

# The framework and role, the need's name and size, and its position among needs that share those.
_Key: TypeAlias = tuple[Contender, str, Resources, int]


class Guess(NamedTuple):
    """Demand that a plan infers: the units to reclaim next, and the tasks launched so far."""

    need: Need
    launched: int


@dataclass(slots=True, eq=False)
class Wait:
    """A need with waiting units.

    Attributes:
        count: The waiting units.
        covered: The units that run.
        is_guess: Whether the need is a `Guess`.
        has_grown: Whether more units wait than at the last pass, which outdates earlier declines.
        since_s: When the master first saw the need wait.
        entitled_s: Since when the need has been blocked although it is within its share.
        paid: The units for which tasks were preempted, and which have not started yet.
        deficit: What guarantees lacked before that preemption. The paid units need not repay it.
        keeps_booking: Whether the need has booked a start, which it keeps until a unit starts.
        ready_s: Since when booked resources have been ready for the framework to use.
        lapsed_until_s: Until when the need is ignored, because a ready booking went unused.
        agents: The agents of its last bookings. Passes try them first, so that bookings stay put.
    """

    contender: Contender
    need: Need
    count: int
    covered: int
    since_s: float
    is_guess: bool = False
    has_grown: bool = True
    entitled_s: float = math.inf
    paid: int = 0
    deficit: Quantities = field(default_factory=dict)
    keeps_booking: bool = False
    ready_s: float = math.inf
    lapsed_until_s: float = -math.inf
    agents: Collection[str] = ()

    @property
    def size(self) -> Quantities:
        """The scalars of one task."""
        return self.need.resources.scalars

    @property
    def together(self) -> int:
        """The number of tasks that must start at once."""
        return self.count if self.need.gang else 1

    @property
    def rank(self) -> Rank:
        return self.need.priority, self.need.service

    def update(self, need: Need, count: int, covered: int) -> None:
        """Take the current counts, and settle the bookings of the units that have started."""
        started = max(covered - self.covered, 0 if self.is_guess else self.count - count, 0)
        if started and not need.gang:
            self.paid = max(0, self.paid - started)
            self.keeps_booking, self.ready_s = False, math.inf
        if started or (need.count != self.need.count and not self.is_guess):
            self.lapsed_until_s = -math.inf
        self.has_grown |= count > self.count and not self.is_guess
        self.need, self.count, self.covered = need, count, covered
        self.paid = min(self.paid, count)

    def lapse(self, now_s: float) -> None:
        """Give up the bookings, and ignore the need for a while."""
        self.lapsed_until_s = now_s + LAPSE_S
        self.paid, self.keeps_booking, self.agents = 0, False, ()
        self.ready_s = self.entitled_s = math.inf


class Waits:
    """The waits of all frameworks that can receive resources."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._waits: dict[_Key, Wait] = {}
        # The frameworks that have declined an offer since the last refresh.
        self.declined: set[Contender] = set()

    def __iter__(self) -> Iterator[Wait]:
        return iter(self._waits.values())

    def __bool__(self) -> bool:
        return bool(self._waits)

    def refresh(
        self,
        view: ClusterView,
        now_s: float,
        guesses: Mapping[Contender, Guess],
        on_failure: OnFailure,
    ) -> bool:
        """Compare the needs with the holdings. Return whether any declared need has changed."""
        before, self._waits, changed = self._waits, {}, False
        for contender in self._roster.with_needs:
            if not (contender.contending or contender.watching):
                continue
            try:
                held = allocated(view, contender.framework_id, contender.role)
            except Exception as error:
                on_failure(contender.framework_id, error)
                continue
            counts = unmet(contender.needs, held, contender.launched)
            for need, count in zip(contender.needs, counts, strict=True):
                if not count:
                    continue
                key = self._key(contender, need)
                wait = before.pop(key, None)
                changed = changed or wait is None or count != wait.count
                wait = self._waits[key] = wait or Wait(contender, need, count, 0, now_s)
                wait.update(need, count, need.count - count)
                wait.has_grown &= contender not in self.declined
        for contender, (need, launched) in guesses.items():
            key = self._key(contender, need)
            wait = before.pop(key, None) or Wait(contender, need, 0, launched, now_s, True, False)
            wait.update(need, need.count, launched)
            self._waits[key] = wait
        self.declined.clear()
        return changed or any(not wait.is_guess for wait in before.values())

    def _key(self, contender: Contender, need: Need) -> _Key:
        position = 0
        while (key := (contender, need.name, need.resources, position)) in self._waits:
            position += 1
        return key
