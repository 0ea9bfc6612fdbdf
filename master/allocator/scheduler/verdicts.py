"""The outcome of a scheduling pass for each waiting request."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from master.allocator.scheduler.calendar import Booking
from master.allocator.scheduler.model import Site
from master.allocator.scheduler.prices import Choice


@dataclass(slots=True)
class Verdict:
    """The outcome of a scheduling pass for the tasks of one `Wait`.

    Attributes:
        left: The number of waiting tasks that have not been placed.
        obstacle: The skip code that says why the next task is blocked, or "".
        obstacle_at: An agent with enough free resources, where a rule, a booking or a declined
            offer blocked the task.
        declined: By agent, how many tasks would fit on resources that the framework has declined.
        is_entitled: Whether the blocked task or gang is within its fair share or guarantee.
        is_guaranteed: Whether a guarantee covers the whole task or gang.
        has_searched: Whether the search for victims is exhausted.
        refusals: Why running tasks were not preempted. See `Claim.obstacles`.
        could_borrow: Whether the task could borrow CPUs now, if it had a short time limit.
        future: One of the per-agent bookings for a future start, if a start was booked.
        turn: The position of `future` among the future bookings of the pass.
        is_small: Whether no running or waiting task is smaller than the booked task.
        is_near: Whether `future` is near enough to keep resources idle.
        is_promised: Whether time limits guarantee `future`, and nothing may overtake it.
        lends_s: The new value of `Wait.lends_s`.
        is_exposed: Whether the work may not book, because it would be preempted once it started.
        ahead: Another request's future booking, on agents that these tasks could use.
    """

    left: int
    obstacle: str = ""
    obstacle_at: Site | None = None
    declined: dict[Site, int] = field(default_factory=dict)
    is_entitled: bool = False
    is_guaranteed: bool = False
    has_searched: bool = False
    refusals: set[str] = field(default_factory=set)
    could_borrow: bool = False
    victims: list[Choice] = field(default_factory=list)
    future: Booking | None = None
    turn: int = 0
    keeps_booking: bool = False
    is_small: bool = False
    is_near: bool = False
    is_promised: bool = False
    lends_s: float = math.inf
    is_exposed: bool = False
    ahead: Booking | None = None

    def block_like(self, same: Verdict) -> None:
        """Copy the reasons for waiting from the verdict of an equivalent blocked request."""
        self.obstacle, self.obstacle_at = same.obstacle, same.obstacle_at
        self.is_entitled, self.refusals = same.is_entitled, same.refusals
        self.could_borrow, self.is_exposed = same.could_borrow, same.is_exposed
        self.ahead = same.future or same.ahead
