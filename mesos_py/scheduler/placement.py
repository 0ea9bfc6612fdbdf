"""Rank agents and attribute values, so that all bundled schedulers pack in the same way.

Two agents have 4 GPUs each, and one of them runs a task with 1 GPU. A second such task goes to the
same agent, so that the other agent stays free for a task with 4 GPUs.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from mesos_py.resources import Resources


def best_fit(free: Resources) -> tuple[int, int]:
    """Return a sort key that orders agents by fewest free GPUs, and then by fewest free CPUs."""
    scalars = free.plain.scalars
    return scalars.get("gpus", 0), scalars.get("cpus", 0)


def gang_order[T](
    agents: Iterable[T],
    members: int,
    *,
    tier: Callable[[T], tuple[float, ...]],
    slots: Callable[[T], int],
    fit: Callable[[T], tuple[int, int]],
) -> list[T]:
    """Sort agents so that filling them in order puts a gang on as few agents as possible.

    For a gang of 10, agents with room for 8, 4 and 2 members are sorted as 8, 2, 4.

    Args:
        agents: The candidates.
        members: The size of the gang.
        tier: A key for preferences that matter more than packing. Lower tiers are filled first.
        slots: The number of members that fit on an agent.
        fit: The agent's `best_fit`.
    """
    order = sorted(agents, key=lambda agent: (tier(agent), -slots(agent), fit(agent)))
    for position, agent in enumerate(order):
        if slots(agent) >= members:
            rest = range(position, len(order))
            equal = (
                i for i in rest if tier(order[i]) == tier(agent) and slots(order[i]) >= members
            )
            order.insert(position, order.pop(min(equal, key=lambda i: fit(order[i]))))
            break
        members -= slots(agent)
    return order


def divide_gang[T](
    room: Mapping[T, int],
    members: int,
    *,
    spread_by: Callable[[T], tuple[int, ...]] | None = None,
    placed: Iterable[T] = (),
) -> Counter[T]:
    """Return how many members of a gang each agent gets. The total is less if not all fit.

    Args:
        room: The number of members that fit on each agent, in the order of `gang_order`.
        members: The size of the gang.
        spread_by: If set, spread the members evenly within each tier that this function returns.
            Otherwise, fill each agent before the next.
        placed: The agent of each member that has one already.
    """
    counts = Counter(placed)

    def rank(agent: T) -> tuple[int, ...]:
        return (*spread_by(agent), counts[agent]) if spread_by else ()

    heap = sorted((rank(agent), position, agent) for position, agent in enumerate(room))
    missing = members - counts.total()
    while heap and missing:
        _, position, agent = heapq.heappop(heap)
        if counts[agent] < room[agent]:
            counts[agent] += 1
            missing -= 1
            heapq.heappush(heap, (rank(agent), position, agent))
    return counts


def tightest_groups[T](agents: Iterable[tuple[T, str | None, int]], members: int) -> list[list[T]]:
    """Group agents by their value of an attribute, and return the groups that can hold a gang.

    The group with the least spare room comes first, which keeps large groups for large gangs.

    Args:
        agents: Tuples of an agent, its attribute value or None, and how many members fit on it.
        members: The size of the gang.
    """
    groups: dict[str, list[T]] = {}
    room: dict[str, int] = {}
    for agent, value, slots in agents:
        if value is not None and slots:
            groups.setdefault(value, []).append(agent)
            room[value] = room.get(value, 0) + slots
    ranked = sorted((slots, value) for value, slots in room.items() if slots >= members)
    return [groups[value] for _, value in ranked]


def most_in_one_group(agents: Iterable[tuple[object, str | None, int]]) -> int:
    """Return the size of the largest gang that fits on agents that share one attribute value."""
    room: dict[str, int] = {}
    for _, value, slots in agents:
        if value is not None:
            room[value] = room.get(value, 0) + slots
    return max(room.values(), default=0)
