"""Choose agents for a gang whose members must or should share an attribute value, such as a rack.

An *area* is the set of agents that have the same value of that attribute.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from master.allocator.scheduler.model import Model
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.waits import Wait

# The maximum number of areas, such as racks, in which one scheduling pass tries to borrow, preempt
# or book for a gang.
MAX_AREAS: Final = 16


def within(model: Model, wait: Wait, pools: Sequence[Pool], agents: Mask) -> list[Pool]:
    """Return `pools` restricted to `agents`. Empty `pools` means all of the framework's pools."""
    chosen = pools or model.policy.pools_for(wait.contender)
    return [each._replace(agents=each.agents & agents) for each in chosen if each.agents & agents]


def last_value(model: Model, wait: Wait) -> str | None:
    """Return the attribute value shared by a gang's last booked agents, or None."""
    hosts = (model.site(each).agent.host for each in wait.agents if model.has_agent(each))
    values = list(dict.fromkeys(host.value_of(wait.need.same) for host in hosts))
    # `wait.agents` lists the booked agents first. The agents of victims can lie in other areas.
    is_confined = len(values) == 1 or (values and not wait.need.same_is_preferred)
    return values[0] if is_confined else None


def areas_with_room(model: Model, wait: Wait, seats: Counter[str | None]) -> list[Mask]:
    """Return the areas, such as racks, whose free resources fit the whole gang.

    The area of the gang's previous booking comes first, followed by the tightest fits.
    """
    areas, last = model.policy.reach.areas(wait.need.same), last_value(model, wait)
    values = (value for value in areas if seats[value] >= wait.together)
    return [areas[value] for value in sorted(values, key=lambda v: (v != last, seats[v]))]


def areas_to_free(model: Model, wait: Wait, seats: Counter[str | None], agents: Mask) -> list[Mask]:
    """Return the areas, such as racks, that could fit the whole gang if they were empty.

    The area of the gang's previous booking comes first. The others are sorted by `seats`, the
    number of tasks that fit now, highest first.
    """
    reach, last = model.policy.reach, last_value(model, wait)
    areas = reach.areas(wait.need.same)
    rooms = reach.rooms(wait.contender, wait.need, model.policy.agents_for(wait) & agents)
    large = sorted(
        (value for value in areas if rooms.get(value, 0) >= wait.together),
        key=lambda value: (value != last, -seats[value]),
    )
    return [areas[value] & agents for value in large[:MAX_AREAS]]
