"""Describe the work that asks for resources."""

from __future__ import annotations

import math
from typing import Final, Literal, NamedTuple

from master.allocator.quantities import Quantities
from master.allocator.roles import Contender
from master.allocator.scheduler.calendar import IsOpen
from mesos_py.allocation import AllocatorOptions, Need
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.victims import OFF

# An agent's free resources are offered in stages, in this order:
# - "booked": bookings that are ready.
# - "backfill": ready bookings whose tasks must end within a time limit.
# - "owed": unmet role guarantees.
# - "poll" and "target": used only under a resource plan. See `plan.headroom`.
# - "long": resources for tasks of any duration.
# - "short": the short-task share.
# The other stages make no offer:
# - "claim": a task of a transaction.
# - "pass": a placement that a scheduling pass tries.
# - "interest": whether a framework could use resources that are on offer to another one.
type Stage = Literal[
    "booked", "backfill", "owed", "poll", "target", "long", "short", "claim", "pass", "interest"
]
BOOKED_STAGES: Final = ("booked", "backfill")
ORDINARY_STAGES: Final = ("owed", "poll", "target", "long", "short")


class Work(NamedTuple):
    """The tasks for which a framework would take resources.

    Attributes:
        ends_s: When the tasks reach their time limit.
        wanted: The unreserved scalars that the tasks need. An ordinary offer has no fixed size.
        may_use: Tests whether a booking is open to the tasks. None for an ordinary offer.
        task: For a claim, all resources of the task, including reserved ones.
        need_name: For a claim, the `Need` that the task serves, if any.
        taken: For an offer, the framework's earlier grants on the agent in this cycle.
        is_enough_free: For an offer, whether the agent's free resources reach `min_offer_share`.
        is_guest: Whether the tasks may use whatever is idle. See `is_guest`.
    """

    contender: Contender
    stage: Stage
    ends_s: float = math.inf
    wanted: Quantities = EMPTY.scalars
    may_use: IsOpen | None = None
    task: Resources = EMPTY
    need_name: str = ""
    taken: Resources = EMPTY
    is_enough_free: bool = True
    is_guest: bool = False


def is_guest(need: Need, options: AllocatorOptions) -> bool:
    """Return whether the tasks of a `Need` may use idle resources that are kept for other work.

    Preemptible tasks may, because the master takes the resources back within seconds. That costs
    the work that they are kept for nothing, and the tasks' owner has accepted the loss.
    """
    return need.preemptible and options.victims != OFF
