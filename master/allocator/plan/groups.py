"""Assign agents to resource groups, and convert resources to the units of a plan."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Final, Protocol, TypeAlias

from master.allocator.plan.model import Group, Plan
from mesos_py.allocation import AgentRow
from mesos_py.base.local_hosts import agent_names
from mesos_py.resources.vector import MILLI

# One integer per dimension of the plan. Accounts count thousandths of a slot or resource.
Vector: TypeAlias = tuple[int, ...]

DEFAULT_SLOT: Final = {"cpus": MILLI}
MAX_SLOTS_PER_AGENT: Final = 1_000_000
# An agent's slots divide these evenly, unless the slot's size names them.
_ALWAYS_METERED: Final = ("cpus", "mem", "gpus")


class Meter(Protocol):
    """The conversion between the resources of an agent and plan units."""

    def cost(self, scalars: Mapping[str, int]) -> Vector:
        """Return the units that one framework pays for holding these resources."""
        ...

    def amounts(self, units: Vector) -> dict[str, int]:
        """Return the most of each metered resource that the units pay for."""
        ...


class SlotMeter:
    """A meter that charges the dominant share, where `count` units consist of `size`."""

    __slots__ = ("_count", "_size")

    def __init__(self, size: Mapping[str, int], count: int = 1) -> None:
        self._size = tuple(size.items())
        self._count = count

    def cost(self, scalars: Mapping[str, int]) -> Vector:
        slots = 0
        for name, milli in self._size:
            needed = -(-scalars.get(name, 0) * self._count // milli)
            if needed > slots:  # noqa: PLR1730 (faster than max)
                slots = needed
        return (slots,)

    def amounts(self, units: Vector) -> dict[str, int]:
        return {name: milli * units[0] // self._count for name, milli in self._size}


class ResourceMeter:
    """A meter that counts each resource separately."""

    __slots__ = ("_names",)

    def __init__(self, names: tuple[str, ...]) -> None:
        self._names = names

    def cost(self, scalars: Mapping[str, int]) -> Vector:
        return tuple([scalars.get(name, 0) for name in self._names])

    def amounts(self, units: Vector) -> dict[str, int]:
        return dict(zip(self._names, units, strict=True))


def matching_groups(plan: Plan, agent: AgentRow) -> Iterator[Group]:
    """Yield the groups that match an agent. It belongs to the first."""
    names = agent_names(agent.host.hostname.lower())
    for group in plan.groups:
        if group.hosts is not None:
            if not group.hosts.isdisjoint(names):
                yield group
        elif group.where is None or group.where.evaluate(_properties(agent)):
            yield group


def scale_of(plan: Plan) -> int:
    """Return how many accounting units make up one unit of a plan's amounts."""
    return MILLI if plan.rules.units == "slots" else 1


def group_meter(plan: Plan, group: Group) -> Meter:
    """Return the meter of the resources that a group's definition names."""
    if plan.rules.units == "resources":
        return _resource_meter(plan.dimensions)
    return SlotMeter(group.slot or DEFAULT_SLOT, MILLI)


def measure(plan: Plan, group: Group, agent: AgentRow) -> tuple[Meter, Vector]:
    """Return an agent's meter and its capacity in accounting units."""
    total = agent.total.plain.scalars
    if plan.rules.units == "resources":
        meter = group_meter(plan, group)
        return meter, meter.cost(total)
    size: dict[str, int] = {name: total[name] for name in _ALWAYS_METERED if name in total}
    if group.slots is None:
        slot = group.slot or DEFAULT_SLOT
        count = min(total.get(name, 0) // milli for name, milli in slot.items())
        size.update((name, count * milli) for name, milli in slot.items())
    else:
        value = group.slots.evaluate(_properties(agent))
        is_valid = size and isinstance(value, (int, float)) and value >= 1
        count = int(min(float(value), MAX_SLOTS_PER_AGENT, *size.values())) if is_valid else 0
    if not count:
        return group_meter(plan, group), (0,)
    return _slot_meter(tuple(size.items()), count * MILLI), (count * MILLI,)


# Equal agents share a meter, so that meters can be compared by identity.
@lru_cache(maxsize=4096)
def _slot_meter(size: tuple[tuple[str, int], ...], count: int) -> Meter:
    return SlotMeter(dict(size), count)


_resource_meter: Final = lru_cache(maxsize=16)(ResourceMeter)


def _properties(agent: AgentRow) -> dict[str, str | float]:
    host = agent.host
    found: dict[str, str | float] = dict.fromkeys(("cpus", "mem", "disk", "gpus"), 0.0)
    found.update(host.texts)
    found.update(host.numbers)
    found.update((name, milli / MILLI) for name, milli in agent.total.plain.scalars.items())
    found["hostname"] = host.hostname
    found.update(
        (key, text) for key, text in (("region", host.region), ("zone", host.zone)) if text
    )
    return found
