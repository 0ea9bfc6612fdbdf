"""What a pass has decided for each need."""

from __future__ import annotations

from dataclasses import dataclass, field

from master.allocator.scheduler.calendar import Booking
from master.allocator.scheduler.model import Site
from master.allocator.scheduler.victims import Choice


@dataclass(slots=True)
class Verdict:
    """The decision on one need.

    Attributes:
        left: The waiting tasks that have no place.
        obstacle: The skip code of what blocks the next of them, or "" if nothing does.
        obstacle_at: An agent with room, on which a rule, a booking or a decline was the obstacle.
        declined: By agent, how many tasks would fit into room that the framework has declined.
        is_entitled: Whether the blocked unit is within its share or guarantee.
        is_guaranteed: Whether a guarantee covers all of that unit.
        has_searched: Whether a search for victims has found all that it can.
        refusals: Why tasks were not preempted. See `Claim.obstacles`.
        limit_to_borrow_s: A time limit that would start the unit, if `explain` has found one.
        future: One part of the need's future booking, if it has one.
        turn: The position of that booking among those of the pass.
        ahead: The future booking of another need, on agents that this need could use.
    """

    left: int
    obstacle: str = ""
    obstacle_at: Site | None = None
    declined: dict[Site, int] = field(default_factory=dict)
    is_entitled: bool = False
    is_guaranteed: bool = False
    has_searched: bool = False
    refusals: set[str] = field(default_factory=set)
    limit_to_borrow_s: float = 0.0
    victims: list[Choice] = field(default_factory=list)
    future: Booking | None = None
    turn: int = 0
    keeps_booking: bool = False
    ahead: Booking | None = None

    def block_like(self, same: Verdict) -> None:
        """Copy the reasons of an earlier, blocked need of the same kind."""
        self.obstacle, self.obstacle_at = same.obstacle, same.obstacle_at
        self.is_entitled, self.refusals = same.is_entitled, same.refusals
        self.limit_to_borrow_s = same.limit_to_borrow_s
        self.ahead = same.future or same.ahead
