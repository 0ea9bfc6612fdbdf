"""Track bookings, which set aside resources on an agent for a framework's waiting tasks.

Offers, transactions and backfilling all go through `Calendar.available`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from master.allocator.quantities import Quantities, add, least, subtract, withhold
from master.allocator.roles import Contender
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Tenant
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


class State(Enum):
    """The state of a booking's resources."""

    # The framework can use the resources now.
    READY = auto()
    # Waiting for preempted tasks to exit, on this agent or on another agent of the gang.
    FREEING = auto()
    # Waiting for running tasks to finish without being preempted.
    FUTURE = auto()
    # The resources go through ordinary offers, so a framework that has declared no waiting tasks
    # may get them first.
    OPEN = auto()


@dataclass(slots=True, eq=False)
class Booking:
    """Resources set aside on one agent for some of a framework's waiting tasks.

    Attributes:
        kept: The free resources that are withheld. Tasks that exit will supply the remainder.
        charged: The amount that counts against limits and guarantees as if the framework held it.
        start_s: When a future booking starts. Tasks that end by then may use `kept`.
        is_certain: Whether time limits guarantee `start_s`, which is otherwise an estimate.
        slack: The resources that the agent will have left over at `start_s`.
        is_firm: Whether tasks were preempted or resources were collected for the booking.
        is_backfill: Whether the tasks must end in time, because their resources are needed later
            for a future booking, an advance reservation, maintenance or a lending task.
        is_borrowing: Whether the tasks use the CPUs of lending tasks.
        is_guest: Whether preemptible tasks may be using resources that are kept for other work.
        is_lent: Whether preemptible tasks may use the resources of a future booking.
        is_offerable: Whether the booking is ready, and none of it is offered to another framework.
        closed_to: The frameworks that may not take an `OPEN` booking, because the scheduling pass
            has already considered their waiting tasks.
        waits_for: The tasks that must end before a future start. Only its first booking lists them.
        returning: The framework and task IDs of the tasks that a future booking expects to end at
            once: its guests, and tasks that have been killed.
        replaces: The instances on draining agents whose quota the booked tasks take over.
    """

    wait: Wait
    agent_id: str
    state: State
    count: int = 0
    kept: dict[str, int] = field(default_factory=dict)
    charged: dict[str, int] = field(default_factory=dict)
    start_s: float = -math.inf
    is_certain: bool = False
    slack: dict[str, int] = field(default_factory=dict)
    is_firm: bool = False
    is_backfill: bool = False
    is_borrowing: bool = False
    is_guest: bool = False
    is_lent: bool = False
    is_offerable: bool = False
    closed_to: Collection[Contender] = ()
    waits_for: Sequence[Tenant] = ()
    returning: Collection[tuple[str, str]] = ()
    replaces: Sequence[Tenant] = ()

    @property
    def owner(self) -> Contender:
        return self.wait.contender

    def is_for(self, contender: Contender, need_name: str = "") -> bool:
        """Return whether the booking is for the framework and, if given, for the named `Need`."""
        return self.wait.contender is contender and need_name in ("", self.wait.need.name)

    def counts_on(self, task: Tenant) -> bool:
        """Return whether the booking already counts the resources of a running task as its own."""
        return (task.framework_id, task.task_id) in self.returning

    def is_left_to(self, contender: Contender) -> bool:
        """Return whether the booking is `OPEN` and the framework may take its resources."""
        return self.state is State.OPEN and contender not in self.closed_to


# A predicate that tests whether the current offer or transaction may use a booking's resources.
type IsOpen = Callable[[Booking], bool]


class Calendar:
    """Bookings by agent, in the order in which they were made."""

    def __init__(self, bookings: Iterable[Booking] = ()) -> None:
        self._by_agent: dict[str, list[Booking]] = {}
        for booking in bookings:
            self._by_agent.setdefault(booking.agent_id, []).append(booking)

    def __bool__(self) -> bool:
        return bool(self._by_agent)

    def __iter__(self) -> Iterator[Booking]:
        return (booking for bookings in self._by_agent.values() for booking in bookings)

    def on(self, agent_id: str) -> Sequence[Booking]:
        return self._by_agent.get(agent_id, ())

    def copy(self) -> Calendar:
        """Return a copy from which one allocation cycle or transaction can deduct its grants."""
        return Calendar(replace(b, kept=dict(b.kept), charged=dict(b.charged)) for b in self)

    def available(
        self, agent_id: str, free: Resources, is_open: IsOpen, held: Quantities | None = None
    ) -> Resources:
        """Return the part of `free` that an offer or transaction may take, or EMPTY.

        Args:
            is_open: Tests whether the requester may use a booking. Other bookings are withheld.
            held: A further amount to withhold, from `Holds`. It never reduces a ready booking that
                the requester may use, because the scheduling pass has already allowed for it.
        """
        left, withheld, unplaced = free.scalars, dict[str, int](), dict[str, int]()
        for booking in self.on(agent_id):
            part = least(booking.kept, left)
            left = subtract(left, part)
            if not is_open(booking):
                add(withheld, part)
            elif held and booking.state is not State.READY:
                add(unplaced, part)
        if held:
            add(unplaced, left)
            add(withheld, least(held, unplaced))
        rest = withhold(free, withheld)
        return rest if rest is free or rest.scalars else EMPTY

    def use(self, agent_id: str, taken: Quantities, is_open: IsOpen) -> None:
        """Deduct `taken` from those bookings on an agent for which `is_open` is true."""
        usable = filter(is_open, self.on(agent_id))
        for booking in sorted(usable, key=lambda each: each.state is not State.READY):
            booking.kept, taken = subtract(booking.kept, taken), subtract(taken, booking.kept)

    def differences(self, other: Calendar) -> list[str]:
        """Return the agents on which the two calendars withhold different resources."""

        def summary(bookings: Sequence[Booking]) -> list[object]:
            return [(each.wait, each.state, each.kept) for each in bookings if each.kept]

        agent_ids = {**self._by_agent, **other._by_agent}
        return [each for each in agent_ids if summary(self.on(each)) != summary(other.on(each))]
