"""Track each need that has waiting units, with the state that carries over between passes."""

from __future__ import annotations

import math
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeAlias

from master.allocator.needs import Rank, allocated, unmet
from master.allocator.quantities import Quantities, add, covers
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure
from mesos_py.allocation import ClusterView, Need
from mesos_py.model.task_units import MAX_PAUSING_LIMIT_S
from mesos_py.resources import Resources

# How long a need is ignored after its framework has left a ready booking unused.
LAPSE_S: Final = 300.0

# A pass examines at most this many of a framework's waiting needs that differ only by name. The
# remaining needs move up as earlier needs start.
_MAX_ALIKE: Final = 100

# The contender, the need's name and size, and an index that distinguishes otherwise equal keys.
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
        served_s: When a pass last found room for the same user's work during this wait.
        entitled_s: Since when the need has been blocked although it is within its share.
        paid: The units for which tasks were preempted, and which have not started yet.
        preempted_s: When the last victim got notice, or infinity if no notice was needed.
        freeing: The paid units whose victims have not exited yet.
        deficit: What guarantees lacked before that preemption. The paid units need not repay it.
        booked_s: When the need booked a start, which it keeps until a unit starts.
        turn: The position of that booking in the last pass, which orders equal `booked_s`.
        start_s: The booked start, if time limits make it certain.
        ready_s: Since when booked resources have been ready for the framework to use.
        lapsed_until_s: Until when the need is ignored, because a ready booking went unused.
        away_s: Since when the framework has been disconnected or has suppressed its offers.
        agents: The agents of its last bookings. Passes try them first, so that bookings stay put.
        behind: The names of the later needs of its kind that are not examined.
    """

    contender: Contender
    need: Need
    count: int
    covered: int
    since_s: float
    is_guess: bool = False
    has_grown: bool = True
    served_s: float = -math.inf
    entitled_s: float = math.inf
    paid: int = 0
    preempted_s: float = math.inf
    freeing: int = 0
    deficit: Quantities = field(default_factory=dict)
    booked_s: float = math.inf
    turn: int = 0
    start_s: float = -math.inf
    ready_s: float = math.inf
    lapsed_until_s: float = -math.inf
    away_s: float = math.inf
    agents: Collection[str] = ()
    behind: Sequence[str] = ()

    @property
    def size(self) -> Quantities:
        """The scalars of one task."""
        return self.need.resources.scalars

    @property
    def together(self) -> int:
        """The number of tasks that must start at once."""
        return self.count if self.need.gang else 1

    @property
    def is_short(self) -> bool:
        """Whether the need's time limit is short enough to pause other work."""
        return (self.need.max_task_s or math.inf) <= MAX_PAUSING_LIMIT_S

    @property
    def keeps_booking(self) -> bool:
        return self.booked_s < math.inf

    @property
    def rank(self) -> Rank:
        return self.need.priority, self.need.service

    @property
    def kind(self) -> Hashable:
        """A key shared by interchangeable needs. A pass skips the rest once one is blocked."""
        return self.contender, _kind_of(self.need, self.count)

    def update(self, need: Need, count: int, covered: int) -> None:
        """Take the current counts, and settle the bookings of the units that have started."""
        started = max(covered - self.covered, 0 if self.is_guess else self.count - count, 0)
        if started and not need.gang:
            self.paid = max(self.freeing, self.paid - started)
            self.booked_s = self.ready_s = math.inf
        if started or (need.count != self.need.count and not self.is_guess):
            self.lapsed_until_s = -math.inf
        self.has_grown |= count > self.count and not self.is_guess
        self.need, self.count, self.covered = need, count, covered
        self.paid = min(self.paid, count)

    def lapse(self, now_s: float) -> None:
        """Give up the bookings, and ignore the need for a while."""
        self.lapsed_until_s = now_s + LAPSE_S
        self.paid, self.freeing, self.agents = 0, 0, ()
        self.booked_s = self.ready_s = self.entitled_s = math.inf


class _Unmet(NamedTuple):
    """A framework's waiting needs with their counts, and what they were computed from."""

    inputs: tuple[Sequence[Need], Quantities, Mapping[str, int]]
    waiting: list[tuple[Need, int, list[str]]]


class Waits:
    """The waits of all frameworks that can receive resources."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._waits: dict[_Key, Wait] = {}
        self._unmet: dict[Contender, _Unmet] = {}
        # Each framework's expected holdings. Lower actual holdings mean that a task has exited
        # since the last refresh.
        self._expected: dict[Contender, dict[str, int]] = {}
        # The frameworks that have declined an offer since the last refresh.
        self.declined: set[Contender] = set()

    def __iter__(self) -> Iterator[Wait]:
        return iter(self._waits.values())

    def __len__(self) -> int:
        return len(self._waits)

    def refresh(
        self,
        view: ClusterView,
        now_s: float,
        guesses: Mapping[Contender, Guess],
        on_failure: OnFailure,
    ) -> bool:
        """Compare the needs with the holdings. Return whether any declared need has changed."""
        before, self._waits, changed = self._waits, {}, False
        known, self._unmet = self._unmet, {}
        expected, self._expected = self._expected, {}
        for contender in self._roster.with_needs:
            try:
                held = allocated(view, contender.framework_id, contender.role)
            except Exception as error:
                on_failure(contender.framework_id, error)
                continue
            if not covers(held, expected.get(contender, {})):
                # A task has exited and its need is unknown, so the launch counts are no longer
                # valid.
                contender.launched.clear()
            self._expected[contender] = dict(held)
            inputs = contender.needs, dict(held), dict(contender.launched)
            found = known.get(contender)
            if found is None or found.inputs != inputs:
                found = _Unmet(inputs, _first_waiting(*inputs))
            self._unmet[contender] = found
            is_away = not (contender.contending or contender.watching)
            for need, count, behind in found.waiting:
                key = self._key(contender, need)
                wait = before.pop(key, None)
                if wait is None or now_s > wait.away_s + LAPSE_S:
                    wait, changed = Wait(contender, need, count, 0, now_s), True
                changed = changed or count != wait.count or is_away != (wait.away_s < math.inf)
                wait.update(need, count, need.count - count)
                wait.behind = behind
                wait.away_s = min(wait.away_s, now_s) if is_away else math.inf
                wait.has_grown &= contender not in self.declined
                self._waits[key] = wait
        for contender, (need, launched) in guesses.items():
            key = self._key(contender, need)
            wait = before.pop(key, None) or Wait(contender, need, 0, launched, now_s, True, False)
            wait.update(need, need.count, launched)
            self._waits[key] = wait
        self.declined.clear()
        return changed or any(not wait.is_guess for wait in before.values())

    def claimed(self, contender: Contender, need_name: str, amounts: Quantities) -> None:
        """Record that a transaction has launched a task for a need."""
        if contender.needs and need_name:
            contender.launched[need_name] = contender.launched.get(need_name, 0) + 1
            add(self._expected.setdefault(contender, {}), amounts)

    def _key(self, contender: Contender, need: Need) -> _Key:
        position = 0
        while (key := (contender, need.name, need.resources, position)) in self._waits:
            position += 1
        return key


def _first_waiting(
    needs: Sequence[Need], held: Quantities, launched: Mapping[str, int]
) -> list[tuple[Need, int, list[str]]]:
    """Return the waiting needs that a pass should examine.

    Each entry has the need, its number of waiting units, and the names of the similar needs that
    are queued behind it and not examined.
    """
    found: list[tuple[Need, int, list[str]]] = []
    alike: dict[Hashable, list[list[str]]] = {}
    for need, count in zip(needs, unmet(needs, held, launched), strict=True):
        if not count:
            continue
        queue = alike.setdefault(_kind_of(need, count), []) if len(needs) > _MAX_ALIKE else []
        if len(queue) < _MAX_ALIKE:
            queue.append([])
            found.append((need, count, queue[-1]))
        else:
            queue[-1].append(need.name)
    return found


def _kind_of(need: Need, count: int) -> Hashable:
    """Return what makes two needs of a framework interchangeable."""
    size = need.resources, count if need.gang else 1, need.max_task_s
    where = need.agent_id, need.where, need.per_agent, need.same, need.same_is_preferred
    return size, where, need.priority, need.service, need.preemptible, need.surge
