"""Helpers that place pending work on offers.

```python
placed, waiting = match_offers(offers, jobs, lambda job: Resources.of(cpus=1, mem=64))
for offer, chosen in placed:
    driver.launch_tasks(offer, [task_of(job, offer) for job in chosen])
```

Resources are matched by key. Reserved resources have their own keys (see `reserved_for`), and
persistent volumes match by id regardless of mount path. `Room.take_any` ignores reservations.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from decimal import Decimal

from mesos_py.errors import InsufficientResources
from mesos_py.resources import Resources
from mesos_py.resources.conversions import with_volumes_as
from mesos_py.resources.usable import take_any
from mesos_py.v1.types_pb2 import Offer


def resources_of(offer: Offer) -> Resources:
    """Return the contents of an offer as `Resources`."""
    return Resources.from_proto("offer.resources", offer.resources)


class Room:
    """The remaining capacity of an offer while tasks are being placed on it.

    Attributes:
        offer: The offer.
        left: Resources that have not been taken yet.
    """

    def __init__(self, offer: Offer) -> None:
        self.offer = offer
        self.left = resources_of(offer)

    def take(self, wanted: Resources) -> bool:
        """Subtract `wanted` and return True, or return False and take nothing if it does not
        fit.
        """
        wanted = with_volumes_as(self.left, wanted)
        if not self.left.contains(wanted):
            return False
        self.left = self.left - wanted
        return True

    def take_any(self, wanted: Resources) -> Resources | None:
        """Take the quantities in `wanted` from reserved and unreserved resources alike.

        The most refined reservations are used first and unreserved resources last. Persistent
        volumes are never taken. `wanted` itself must be unreserved.

        Returns:
            The exact resources for the task to request, or None (taking nothing) if too few are
                left.
        """
        taken = take_any(self.left, wanted.require_unreserved("wanted"))
        if taken is not None:
            self.left = self.left - taken
        return taken

    def take_some(self, *, ports: int = 0, **amounts: float | Decimal) -> Resources | None:
        """Take scalar quantities and a number of arbitrary ports.

        Returns the resources taken, or None if they do not fit. Use `taken.pick("ports", n)` to get
        the port numbers.
        """
        wanted = Resources.of(None, **amounts)
        if ports:
            try:
                numbers = self.left.pick("ports", ports)
            except InsufficientResources:
                return None
            wanted = wanted + Resources.of(ports=[(number, number) for number in numbers])
        return wanted if self.take(wanted) else None


def match_offers[T](
    offers: Iterable[Offer],
    waiting: Iterable[T],
    needs: Callable[[T], Resources],
    *,
    reserved: bool = False,
    avoid: Callable[[T], Collection[str]] | None = None,
) -> tuple[list[tuple[Offer, list[T]]], list[T]]:
    """Place pending items on offers in round-robin order.

    Offers with a `max_task_duration` are not used, because a task of unknown duration could be
    killed there before it finishes.

    Args:
        offers: Offers to fill.
        waiting: Items to place, in order of priority.
        needs: Function that returns the resources an item requires.
        reserved: Let reserved resources satisfy unreserved requirements. To get the exact resources
            of each task, create one `Room(offer)` and call `take_any` for each item in order.
        avoid: Function that returns the IDs of the agents an item must not use; see `Avoidance`.

    Returns:
        placed: Every offer, paired with its items. Launching an empty list declines the offer.
        waiting: The items that did not fit, in their original order.
    """
    rooms = [Room(offer) for offer in offers]
    chosen: list[list[T]] = [[] for _ in rooms]
    left: list[T] = []
    # Capacity only shrinks, so a size that failed once need not be tried again.
    unplaceable: set[tuple[Resources, frozenset[str]]] = set()
    start = 0
    for item in waiting:
        need = needs(item), frozenset(avoid(item) if avoid else ())
        index = None if need in unplaceable else _next_fit(rooms, *need, start, reserved)
        if index is None:
            unplaceable.add(need)
            left.append(item)
            continue
        chosen[index].append(item)
        start = index + 1
    return [(room.offer, items) for room, items in zip(rooms, chosen, strict=True)], left


def _next_fit(
    rooms: list[Room], need: Resources, avoided: frozenset[str], start: int, reserved: bool
) -> int | None:
    for step in range(len(rooms)):
        index = (start + step) % len(rooms)
        room = rooms[index]
        if room.offer.HasField("max_task_duration") or room.offer.agent_id.value in avoided:
            continue
        if room.take_any(need) is not None if reserved else room.take(need):
            return index
    return None


__all__ = ["Room", "match_offers", "resources_of"]
