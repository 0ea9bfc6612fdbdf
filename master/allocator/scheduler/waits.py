"""Track each `Need` that has waiting tasks, and keep its state between scheduling passes."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from master.allocator.needs import RUNNING, Rank, allocated, unmet
from master.allocator.quantities import Quantities, add, covers, dominant
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure
from mesos_py.allocation import ClusterView, Need, Place, Tenant
from mesos_py.model.task_units import MAX_SHORT_LIMIT_S
from mesos_py.resources import Resources

# How long the allocator ignores a `Need` after its framework has left booked resources unused.
LAPSE_S: Final = 300.0

# If a framework has many waiting `Need` entries that differ only by name, a scheduling pass
# examines only this many. Later entries move up as earlier ones start.
_MAX_ALIKE: Final = 100

# Identifies a `Wait`: the framework and role, the `Need`'s name and task size, and an index that
# distinguishes duplicates.
type _Key = tuple[Contender, str, Resources, int]


class Guess(NamedTuple):
    """The demand that a resource plan infers for a framework that declares none.

    Attributes:
        need: The tasks for which to reclaim resources next.
        launched: The number of tasks that the framework has launched so far.
    """

    need: Need
    launched: int


@dataclass(slots=True, eq=False)
class Wait:
    """A queue entry: a framework's `Need` for which some tasks have not started yet.

    Attributes:
        count: The number of waiting tasks.
        covered: The number of running tasks.
        is_guess: Whether the demand was inferred instead of declared. See `Guess`.
        has_grown: Whether more tasks wait than at the last scheduling pass. If so, the framework's
            earlier declines are ignored.
        since_s: When the master first saw the tasks waiting.
        started_s: When one of the tasks last started.
        entitled_s: Since when the tasks have been blocked despite being within their fair share.
        paid: The number of waiting tasks for which other tasks were preempted.
        preempted_s: When the last victim got a preemption notice, or infinity if none was needed.
        preempted_turn: The entry's position in that pass, which breaks ties in `preempted_s`.
        freeing: The number of `paid` tasks whose victims have not exited yet.
        borrowing: The number of tasks that the last pass placed on borrowed CPUs.
        deficit: How far the free resources fell short of the unmet guarantees before the
            preemption or loan. The `paid` or borrowing tasks may start despite this shortfall.
        booked_s: When a future start was booked. The value is kept until a task starts.
        is_small: Whether no running task was smaller than the booked task. See `future`.
        is_near: Whether the booked start is near enough to keep resources idle. See `future`.
        is_promised: Whether time limits guarantee the booked start, and nothing may overtake it.
        lends_s: Preemptible tasks that start after this time yield to the booked task.
        ready_s: Since when booked resources have been ready for the framework to use.
        lapsed_until_s: Until when this entry is ignored, because a ready booking went unused.
        away_s: Since when the framework has been disconnected or has suppressed its offers.
        agents: The agents of the last bookings. They are tried first, to keep bookings stable.
        placed_on: The part of `agents` on which tasks were placed, as opposed to victims' agents.
        gpu_agents: The agents on which the `paid` tasks replace GPU tasks.
        total: The waiting tasks of all of the framework's needs with this name and task size.
        behind: The names of equivalent needs that are queued behind this one and not examined.
    """

    contender: Contender
    need: Need
    count: int
    covered: int
    since_s: float
    is_guess: bool = False
    has_grown: bool = True
    started_s: float = -math.inf
    entitled_s: float = math.inf
    paid: int = 0
    preempted_s: float = math.inf
    preempted_turn: int = 0
    freeing: int = 0
    borrowing: int = 0
    deficit: Quantities = field(default_factory=dict)
    booked_s: float = math.inf
    is_small: bool = False
    is_near: bool = False
    is_promised: bool = False
    lends_s: float = math.inf
    ready_s: float = math.inf
    lapsed_until_s: float = -math.inf
    away_s: float = math.inf
    agents: Collection[str] = ()
    placed_on: Collection[str] = ()
    gpu_agents: Collection[str] = ()
    total: int = 0
    behind: Sequence[str] = ()

    @property
    def size(self) -> Quantities:
        """The scalar resources of one task."""
        return self.need.resources.scalars

    @property
    def together(self) -> int:
        """The number of tasks that must start at once."""
        return self.count if self.need.gang else 1

    @property
    def is_short(self) -> bool:
        """Whether the tasks' time limit is short enough to borrow the CPUs of other tasks."""
        return (self.need.max_task_s or math.inf) <= MAX_SHORT_LIMIT_S

    @property
    def is_about_to_launch(self) -> bool:
        """Whether resources are ready for the tasks, and no task has started on them yet."""
        return self.started_s < self.ready_s < math.inf

    @property
    def keeps_booking(self) -> bool:
        return self.booked_s < math.inf

    @property
    def keeps_place(self) -> bool:
        """Whether the tasks have booked a later start, and give way to no other user."""
        return self.keeps_booking and (self.is_promised or not self.is_small)

    @property
    def rank(self) -> Rank:
        return self.need.priority, self.need.service

    @property
    def importance(self) -> Rank:
        """The key that orders one user's waiting work, highest first."""
        return self.need.priority, self.need.service or self.need.interactive

    @property
    def queued_s(self) -> float:
        """The time that orders one user's equally important work."""
        return self.submitted_s if self.need.queued_s is None else self.need.queued_s

    @property
    def submitted_s(self) -> float:
        """When the tasks were submitted. Unlike `since_s`, this survives a restart."""
        declared_s = self.need.submitted_s
        return self.since_s if declared_s is None else min(declared_s, self.since_s)

    @property
    def waiting_s(self) -> float:
        """Since when the next task has been the first of its `Need` to wait."""
        return max(self.submitted_s, self.started_s)

    def main_resource(self, total: Quantities) -> str:
        """Return "gpus" if a task needs any, and otherwise its dominant resource."""
        return max(self.size, key=lambda n: (n == "gpus", dominant({n: self.size[n]}, total)))

    @property
    def kind(self) -> Hashable:
        """A key shared by interchangeable requests. If one is blocked, the others are skipped."""
        return self.contender, _kind_of(self.need, self.count)

    def serves(self, task: Tenant) -> bool:
        """Return whether a running task appears to belong to this entry's `Need`."""
        is_own = (task.framework_id, task.role) == self.contender.pair
        return is_own and task.unit.need in ("", self.need.name)

    def update(self, need: Need, count: int, covered: int, total: int, now_s: float) -> None:
        """Update the task counts, and clear the booking state of the tasks that have started."""
        # A framework may move tasks to a second `Need` of the same name while it tries to launch
        # them. Those tasks still wait, and must not lose their place.
        gone = 0 if self.is_guess else min(self.count - count, self.total - total)
        started = max(covered - self.covered, gone, 0)
        if gone > 0:
            self.started_s = now_s
        if started and not need.gang:
            self.paid = max(self.freeing, self.paid - started)
            self.ready_s = math.inf
            self.give_up_place()
        if started or (need.count != self.need.count and not self.is_guess):
            self.lapsed_until_s = -math.inf
        self.has_grown |= count > self.count and not self.is_guess
        self.need, self.count, self.covered, self.total = need, count, covered, total
        self.paid = min(self.paid, count)

    def lapse(self, now_s: float) -> None:
        """Give up the bookings, and exclude these tasks from scheduling for LAPSE_S."""
        self.lapsed_until_s = now_s + LAPSE_S
        self.paid, self.freeing, self.agents = 0, 0, ()
        self.ready_s = self.entitled_s = math.inf
        self.give_up_place()

    def give_up_place(self) -> None:
        self.booked_s = self.lends_s = math.inf
        self.is_near = self.is_promised = False


class _Unmet(NamedTuple):
    """A cached result of `_first_waiting` for one framework, with the inputs that produced it."""

    inputs: tuple[Sequence[Need], Quantities, Mapping[str, int]]
    waiting: list[tuple[Need, int, list[str]]]
    totals: Counter[tuple[str, Resources]]


class Waits:
    """The queue of waiting tasks, as `Wait` entries, of all frameworks that can get resources."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._waits: dict[_Key, Wait] = {}
        self._unmet: dict[Contender, _Unmet] = {}
        # The resources that each framework should hold if none of its tasks has exited since the
        # last `refresh`.
        self._expected: dict[Contender, dict[str, int]] = {}
        # The frameworks that have declined an offer since the last refresh.
        self.declined: set[Contender] = set()
        # The places that the next refresh gives back to their work.
        self.restored: list[Place] = []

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
        """Recompute which tasks are waiting. Return whether any declared `Need` has changed."""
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
                # A task has exited, and there is no record of which `Need` it served. The per-need
                # launch counts may now be too high, so discard them.
                contender.launched.clear()
            self._expected[contender] = dict(held)
            inputs = contender.needs, dict(held), dict(contender.launched)
            found = known.get(contender)
            if found is None or found.inputs != inputs:
                waiting = _first_waiting(contender.needs, held, _named(contender, view))
                found = _Unmet(inputs, waiting, Counter())
                for need, count, _ in waiting:
                    found.totals[need.name, need.resources] += count
            self._unmet[contender] = found
            is_away = not (contender.contending or contender.watching)
            for need, count, behind in found.waiting:
                key = self._key(contender, need)
                wait = before.pop(key, None)
                if wait is None or now_s > wait.away_s + LAPSE_S:
                    wait, changed = Wait(contender, need, count, 0, now_s), True
                changed = changed or count != wait.count or is_away != (wait.away_s < math.inf)
                total = found.totals[need.name, need.resources]
                wait.update(need, count, need.count - count, total, now_s)
                wait.behind = behind
                wait.away_s = min(wait.away_s, now_s) if is_away else math.inf
                wait.has_grown &= contender not in self.declined
                self._waits[key] = wait
        for contender, (need, launched) in guesses.items():
            key = self._key(contender, need)
            wait = before.pop(key, None) or Wait(contender, need, 0, launched, now_s, True, False)
            wait.update(need, need.count, launched, need.count, now_s)
            self._waits[key] = wait
        self.declined.clear()
        while self.restored:
            self._restore(self.restored.pop())
            changed = True
        return changed or any(not wait.is_guess for wait in before.values())

    def _restore(self, place: Place) -> None:
        owner = place.framework_id, place.role, place.need
        for wait in self:
            if (*wait.contender.pair, wait.need.name) == owner:
                wait.booked_s, wait.is_promised = place.booked_s, place.is_promised
                wait.agents, wait.is_near = place.agent_ids, True
                wait.is_small, wait.lends_s = False, place.lends_s
                return

    def claimed(self, contender: Contender, need_name: str, amounts: Quantities) -> None:
        """Record that a transaction has launched a task for the `Need` named `need_name`."""
        if contender.needs and need_name:
            contender.launched[need_name] = contender.launched.get(need_name, 0) + 1
            add(self._expected.setdefault(contender, {}), amounts)

    def _key(self, contender: Contender, need: Need) -> _Key:
        position = 0
        while (key := (contender, need.name, need.resources, position)) in self._waits:
            position += 1
        return key


def _named(contender: Contender, view: ClusterView) -> Mapping[str, int]:
    """Count a framework's tasks by the name of the `Need` that their labels give.

    If the framework lists its earlier tasks separately, only the tasks launched since then count.
    """
    names = {need.name for need in contender.needs}
    if len(names) < 2 or RUNNING in names:
        return contender.launched
    tasks = (t for t in view.tenants_of(contender.framework_id) if t.role == contender.role)
    return Counter(t.unit.need for t in tasks if t.unit.need) | Counter(contender.launched)


def _first_waiting(
    needs: Sequence[Need], held: Quantities, launched: Mapping[str, int]
) -> list[tuple[Need, int, list[str]]]:
    """Return each `Need` with waiting tasks that a scheduling pass should examine.

    Each entry has the need, its number of waiting tasks, and the names of equivalent needs that are
    queued behind it because of `_MAX_ALIKE`.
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
    """Return a key that is equal for a framework's interchangeable `Need` declarations."""
    size = need.resources, count if need.gang else 1, need.max_task_s
    where = need.agent_id, need.where, need.per_agent, need.same, need.same_is_preferred
    return (
        (size, need.gpu_model),
        where,
        need.priority,
        need.service,
        need.preemptible,
        need.interactive,
    )
