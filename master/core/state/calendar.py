"""The master's in-memory records of advance reservations. Times are on the wall clock.

A reservation of whole hosts stores host names, so it also covers an agent that returns with a new
ID. A reservation of resources is bound to agent IDs, and moves if one of its agents is lost.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from master.core.state.records import Agent
from mesos_py.base.ids import check_role
from mesos_py.base.local_hosts import agent_names
from mesos_py.constraints import Where
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import calendar_pb2 as cal

DEFAULT_LEAD_S: Final = 7 * 86400
MAX_RESERVATIONS: Final = 256
# These limits apply to each advance reservation.
MAX_HOSTS: Final = 2000
MAX_BUNDLES: Final = 100_000
MAX_ATTRIBUTES: Final = 32
_MAX_TEXT_CHARS: Final = 255
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")


@dataclass(frozen=True, slots=True)
class Reservation:
    """A validated advance reservation.

    Attributes:
        message: The stored form, which must not be modified.
        end_s: The end, or infinity if the reservation lasts until it is deleted.
        bundle: The size of one bundle, or EMPTY if whole hosts are booked.
        where: The hosts that are booked, or the agents that bundles may use.
        placed: The number of bundles by agent ID.
    """

    message: cal.Reservation
    name: str
    role: str
    start_s: float
    end_s: float
    closed_s: float
    bundle: Resources
    where: Where
    placed: Mapping[str, int]

    @property
    def count(self) -> int:
        """The number of bundles or hosts."""
        return self.message.count if self.bundle else len(self.where.hosts)

    def overlaps(self, start_s: float, end_s: float) -> bool:
        return self.start_s < end_s and start_s < self.end_s


class Booked(NamedTuple):
    """A reservation's resources on one agent. `resources` is EMPTY for the whole agent."""

    reservation: Reservation
    resources: Resources


def times(bundle: Resources, count: int) -> Resources:
    """Multiply the scalars of a bundle."""
    return Resources({name: milli * count for name, milli in bundle.scalars.items() if count})


def parse(given: cal.Reservation) -> Reservation:
    """Validate a reservation and fill in its defaults. Raises InvalidValue."""
    message = cal.Reservation()
    message.CopyFrom(given)
    if not _NAME.fullmatch(message.name):
        reason = "must be 1 to 63 letters, digits, '.', '_' or '-', starting with a letter or digit"
        raise InvalidValue("name", message.name, reason)
    check_role("role", message.role)
    start_s, end_s, lead_s = _parse_times(message)
    bundle = _parse_bundle(message)
    where = _parse_where(message)
    placed = {each.agent_id: each.count for each in message.placements if each.count}
    return Reservation(
        message, message.name, message.role, start_s, end_s, start_s - lead_s, bundle, where, placed
    )


def _parse_times(message: cal.Reservation) -> tuple[float, float, float]:
    if not message.HasField("start"):
        raise InvalidValue("start", "", "is missing")
    if not message.HasField("lead"):
        message.lead.nanoseconds = DEFAULT_LEAD_S * 10**9
    start_s = message.start.nanoseconds / 1e9
    end_s = message.end.nanoseconds / 1e9 if message.HasField("end") else math.inf
    if start_s < 0:
        raise InvalidValue("start", start_s, "must not be before 1970")
    if end_s <= start_s:
        raise InvalidValue("end", end_s, "must be after the start")
    if message.lead.nanoseconds < 0:
        raise InvalidValue("lead", message.lead.nanoseconds, "must not be negative")
    return start_s, end_s, message.lead.nanoseconds / 1e9


def _parse_bundle(message: cal.Reservation) -> Resources:
    if not message.resources:
        if not message.hosts:
            raise InvalidValue("hosts", "[]", "a reservation needs hosts or resources")
        if message.count:
            raise InvalidValue("count", message.count, "applies only with resources")
        if message.attributes:
            raise InvalidValue("attributes", min(message.attributes), "apply only with resources")
        return EMPTY
    bundle = Resources.from_proto("resources", message.resources).require_unreserved("resources")
    if bundle.ranges or bundle.sets or not bundle:
        raise InvalidValue("resources", str(bundle), "must be scalars above zero, such as cpus:8")
    message.count = message.count or 1
    if message.count > MAX_BUNDLES:
        raise InvalidValue("count", message.count, f"must be at most {MAX_BUNDLES}")
    return bundle


def _parse_where(message: cal.Reservation) -> Where:
    if len(message.hosts) > MAX_HOSTS:
        raise InvalidValue("hosts", len(message.hosts), f"must be at most {MAX_HOSTS} names")
    if len(message.attributes) > MAX_ATTRIBUTES:
        reason = f"must be at most {MAX_ATTRIBUTES} names"
        raise InvalidValue("attributes", len(message.attributes), reason)
    named = [("hosts", each) for each in message.hosts]
    named += [("attributes", text) for pair in message.attributes.items() for text in pair]
    for field, text in named:
        if not (0 < len(text) <= _MAX_TEXT_CHARS and text.isprintable()):
            raise InvalidValue(field, text, f"must be 1 to {_MAX_TEXT_CHARS} printable characters")
    seen: set[str] = set()
    for host in message.hosts:
        if not seen.isdisjoint(agent_names(host)):
            raise InvalidValue("hosts", host, "is named twice")
        seen.update(agent_names(host))
    return Where(frozenset(message.hosts), tuple(sorted(message.attributes.items())))


class Calendar:
    """An immutable set of reservations, indexed by agent."""

    def __init__(self, reservations: Mapping[str, Reservation] | None = None) -> None:
        self.by_name = reservations or {}
        self._by_host: dict[str, list[Booked]] = {}
        self._by_agent: dict[str, list[Booked]] = {}
        for each in self:
            for host in () if each.bundle else each.where.hosts:
                self._by_host.setdefault(host, []).append(Booked(each, EMPTY))
            for agent_id, count in each.placed.items():
                booked = Booked(each, times(each.bundle, count))
                self._by_agent.setdefault(agent_id, []).append(booked)

    def __bool__(self) -> bool:
        return bool(self.by_name)

    def __iter__(self) -> Iterator[Reservation]:
        """Iterate over the reservations, earliest first."""
        return iter(sorted(self.by_name.values(), key=lambda each: (each.start_s, each.name)))

    def changed(self, name: str, reservation: Reservation | None) -> Calendar:
        """Return a calendar in which one reservation is added, replaced or, if None, removed."""
        rest = {key: each for key, each in self.by_name.items() if key != name}
        return Calendar(rest if reservation is None else {**rest, name: reservation})

    def on_host(self, hostname: str) -> list[Booked]:
        """Return the reservations that book a whole host."""
        return [each for name in agent_names(hostname) for each in self._by_host.get(name, ())]

    def on(self, agent: Agent) -> list[Booked]:
        """Return all advance reservations on an agent, both of the whole host and of resources."""
        if not self.by_name:
            return []
        return [*self.on_host(agent.host.hostname), *self._by_agent.get(agent.agent_id, ())]
