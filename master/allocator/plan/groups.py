"""Assign agents to resource groups, and convert resources to the units of a plan."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple, TypeAlias

from master.allocator.plan.model import Group, Plan
from mesos_py.allocation import AgentRow
from mesos_py.base.local_hosts import agent_names
from mesos_py.resources.vector import MILLI

# One integer per dimension: whole slots, or thousandths of a resource.
Vector: TypeAlias = tuple[int, ...]

DEFAULT_SLOT: Final = {"cpus": MILLI}
MAX_SLOTS_PER_AGENT: Final = 1_000_000
# An agent's slots divide these evenly, unless the slot's size names them.
_ALWAYS_METERED: Final = ("cpus", "mem", "gpus")


class Size(NamedTuple):
    """What an agent adds to its group: the resources that the plan counts, and its slots."""

    scalars: Mapping[str, int]
    slots: int = 0


NO_SIZE: Final = Size({})


def matching_groups(plan: Plan, agent: AgentRow) -> Iterator[Group]:
    """Yield the groups that match an agent. It belongs to the first."""
    names = agent_names(agent.host.hostname.lower())
    for group in plan.groups:
        if group.hosts is not None:
            if not group.hosts.isdisjoint(names):
                yield group
        elif group.where is None or group.where.evaluate(_properties(agent)):
            yield group


def measure(plan: Plan, group: Group, agent: AgentRow) -> Size:
    """Return an agent's size. What is left beyond its whole slots does not count."""
    total = agent.total.plain.scalars
    if plan.rules.units == "resources":
        return Size({name: total[name] for name in plan.dimensions if name in total})
    size: dict[str, int] = {name: total[name] for name in _ALWAYS_METERED if name in total}
    if group.slots is None:
        slot = group.slot or DEFAULT_SLOT
        count = min(total.get(name, 0) // milli for name, milli in slot.items())
        size.update((name, count * milli) for name, milli in slot.items())
    else:
        value = group.slots.evaluate(_properties(agent))
        is_valid = size and isinstance(value, (int, float)) and value >= 1
        count = int(min(float(value), MAX_SLOTS_PER_AGENT, *size.values())) if is_valid else 0
    return Size(size, count) if count else NO_SIZE


def units_of(plan: Plan, size: Size) -> Vector:
    """Return a size in the units of the plan's amounts."""
    if plan.rules.units == "slots":
        return (size.slots,)
    return tuple([size.scalars.get(name, 0) for name in plan.dimensions])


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
