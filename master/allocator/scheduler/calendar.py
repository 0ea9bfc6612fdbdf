"""Bookings, which set resources on an agent aside for one waiting need.

Offers, transactions and backfilling all go through `Calendar.available`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import TypeAlias

from master.allocator.quantities import Quantities, add, least, subtract, withhold
from master.allocator.roles import Contender
from master.allocator.scheduler.waits import Wait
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
    # Left to ordinary offers, which may first go to a framework that has no waiting need.
    OPEN = auto()


@dataclass(slots=True, eq=False)
class Booking:
    """Room for some units of a need on one agent.

    Attributes:
        kept: What is withheld from the agent's free resources. Ending tasks supply the rest.
        charged: What counts against limits and guarantees as if the framework held it.
        start_s: When a future booking starts. Tasks that end by then may use the kept resources.
        is_certain: Whether time limits guarantee `start_s`, which is otherwise an estimate.
        slack: What the agent will have left over at `start_s`.
        is_firm: Whether tasks were preempted or resources were collected for the booking.
        is_backfill: Whether the tasks use a future booking's resources and must end in time.
            The same holds for the resources of a window, and for borrowed CPUs.
        is_borrowing: Whether the tasks use the CPUs of paused tasks.
        is_offerable: Whether the booking is ready, and no other framework has offers in its way.
        closed_to: For an open booking, the frameworks whose needs the pass has put in order.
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
    is_offerable: bool = False
    closed_to: Collection[Contender] = ()

    @property
    def owner(self) -> Contender:
        return self.wait.contender

    def is_for(self, contender: Contender, need_name: str = "") -> bool:
        """Return whether the booking belongs to the framework and, if given, the named need."""
        return self.wait.contender is contender and need_name in ("", self.wait.need.name)

    def is_left_to(self, contender: Contender) -> bool:
        """Return whether the booking is open, and the contender took no part in the pass."""
        return self.state is State.OPEN and contender not in self.closed_to


# Whether a request may use the resources of a booking.
IsOpen: TypeAlias = Callable[[Booking], bool]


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
        """Return a copy that one cycle or transaction can use up."""
        return Calendar(replace(b, kept=dict(b.kept), charged=dict(b.charged)) for b in self)

    def available(
        self, agent_id: str, free: Resources, is_open: IsOpen, held: Quantities | None = None
    ) -> Resources:
        """Return the part of `free` that a request may take, or EMPTY if no scalar remains.

        `held` is the amount that `Holds` withholds from the request. A pass has already applied the
        holds to the request's ready bookings, so `held` is deducted only from the other resources.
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
        """Deduct `taken` from the bookings on an agent that the request may use."""
        for booking in filter(is_open, self.on(agent_id)):
            booking.kept, taken = subtract(booking.kept, taken), subtract(taken, booking.kept)

    def differences(self, other: Calendar) -> list[str]:
        """Return the agents on which the two calendars withhold different resources."""

        def summary(bookings: Sequence[Booking]) -> list[object]:
            return [(each.wait, each.state, each.kept) for each in bookings if each.kept]

        agent_ids = {**self._by_agent, **other._by_agent}
        return [each for each in agent_ids if summary(self.on(each)) != summary(other.on(each))]
