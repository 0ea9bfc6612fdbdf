"""Assign agents to resource groups and owners, and convert resources to the units of a plan."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from master.allocator.plan.model import Group, Plan
from mesos_py.allocation import AgentRow
from mesos_py.base.local_hosts import agent_names
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI

# One integer per dimension: whole slots, or thousandths of a resource.
type Vector = tuple[int, ...]

DEFAULT_SLOT: Final = {"cpus": MILLI}
MAX_SLOTS_PER_AGENT: Final = 1_000_000
# These resources are split evenly among an agent's slots, unless the slot size specifies them.
_ALWAYS_METERED: Final = ("cpus", "mem", "gpus")


@dataclass(frozen=True, slots=True, eq=False)
class Size:
    """The capacity that an agent contributes to its group, in resources and in slots."""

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


class HostOwners:
    """The consumers that own specific hosts during one time interval of a resource plan."""

    def __init__(self, plan: Plan, interval: str) -> None:
        self.hosts = plan.owned_hosts(interval)

    def matching(self, agent: AgentRow) -> Iterator[str]:
        """Yield the consumers whose `owned_hosts` match an agent. The first one owns the agent.

        Matches by host name come before matches by condition.
        """
        if not self.hosts:
            return
        names = agent_names(agent.host.hostname.lower())
        yield from (path for path, each in self.hosts.items() if not each.names.isdisjoint(names))
        properties = _properties(agent)
        for path, each in self.hosts.items():
            if each.where is not None and each.where.evaluate(properties):
                yield path

    def of(self, agent: AgentRow) -> str:
        """Return the path of the consumer that owns an agent, or ""."""
        return next(self.matching(agent), "")

    def missing(self, agents: Collection[AgentRow]) -> Iterator[tuple[str, list[str]]]:
        """Yield each owner whose hosts are missing from `agents`, with the missing host names.

        The list is empty if the owner has a condition that none of the agents meets.
        """
        if not self.hosts:
            return
        known = {name for each in agents for name in agent_names(each.host.hostname.lower())}
        for path, hosts in self.hosts.items():
            if (where := hosts.where) is None:
                if unknown := hosts.names - known:
                    yield path, sorted(unknown)
            elif not any(where.evaluate(_properties(each)) for each in agents):
                yield path, []


class Meter:
    """A cache of the sizes of a group's agents. Equal agents share one `Size` object.

    Attributes:
        names: The resources that the plan counts on the agents measured so far.
    """

    def __init__(self, plan: Plan, group: Group) -> None:
        self._group = group
        self._in_slots = plan.rules.units == "slots"
        self.names = tuple(group.slot or DEFAULT_SLOT) if self._in_slots else plan.dimensions
        self._sizes: dict[tuple[Resources, float], Size] = {}

    def measure(self, agent: AgentRow) -> Size:
        """Return an agent's size, excluding any remainder that does not fill a whole slot."""
        value = self._group.slots.evaluate(_properties(agent)) if self._group.slots else 0
        key = agent.total.plain, value if isinstance(value, (int, float)) and value >= 1 else 0
        size = self._sizes.get(key)
        if size is None:
            size = self._sizes[key] = self._size_of(key[0].scalars, key[1])
        return size

    def _size_of(self, total: Mapping[str, int], slots: float) -> Size:
        if not self._in_slots:
            return Size({name: total[name] for name in self.names if name in total})
        size: dict[str, int] = {name: total[name] for name in _ALWAYS_METERED if name in total}
        if new := [name for name in size if name not in self.names]:
            self.names = (*self.names, *new)
        if self._group.slots is None:
            slot = self._group.slot or DEFAULT_SLOT
            count = min(total.get(name, 0) // milli for name, milli in slot.items())
            size.update((name, count * milli) for name, milli in slot.items())
        else:
            count = int(min(slots, MAX_SLOTS_PER_AGENT, min(size.values(), default=0)))
        return Size(size, count) if count else NO_SIZE


def units_of(plan: Plan, size: Size) -> Vector:
    """Convert an agent's size to the units that the plan counts: slots or resource amounts."""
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
