"""Parse the --reservation and --maintenance options of a replay."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from master.simulator.replay.trace import MAX_LIMIT_S
from mesos_py.config.types import duration_s
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY

_HOST: Final = re.compile(r"machine-(0|[1-9][0-9]{0,5})")
_BUNDLES: Final = re.compile(r"(?:([1-9][0-9]{0,5}) *x *)?(.*:.*)")


def hostname(number: int) -> str:
    """Return the name of a simulated agent."""
    return f"machine-{number}"


@dataclass(frozen=True, slots=True)
class Window:
    """The period and resources of an advance reservation or of maintenance.

    A window covers whole `hosts`, or else `count` bundles of resources.

    Attributes:
        role: The role that holds the reservation. Empty for maintenance.
        hosts: The numbers of the simulated agents.
    """

    role: str
    start_s: float
    end_s: float
    hosts: tuple[int, ...] = ()
    bundle: Resources = EMPTY
    count: int = 0


def parse_reservations(
    items: Sequence[tuple[str, str, str, str]], roles: Collection[str], agents: int
) -> tuple[Window, ...]:
    """Parse the values of --reservation. Raises InvalidValue."""
    option, windows = "--reservation", []
    for role, what, start, duration in items:
        if role not in roles:
            names = ", ".join(sorted(roles)[:20])
            raise InvalidValue(option, role, f"must be a role of the trace: {names}")
        period = _period(option, start, duration)
        if match := _BUNDLES.fullmatch(what):
            bundle = Resources.parse(match[2], option)
            windows.append(Window(role, *period, bundle=bundle, count=int(match[1] or 1)))
        else:
            windows.append(Window(role, *period, _hosts(option, what, agents)))
    return tuple(windows)


def parse_maintenance(items: Sequence[tuple[str, str, str]], agents: int) -> tuple[Window, ...]:
    """Parse the values of --maintenance. Raises InvalidValue."""
    option, windows, seen = "--maintenance", [], set[int]()
    for hosts, start, duration in items:
        window = Window("", *_period(option, start, duration), _hosts(option, hosts, agents))
        if repeated := seen.intersection(window.hosts):
            raise InvalidValue(option, hostname(min(repeated)), "is in more than one window")
        seen.update(window.hosts)
        windows.append(window)
    return tuple(windows)


def _period(option: str, start: str, duration: str) -> tuple[float, float]:
    start_s, length_s = _seconds(option, start), _seconds(option, duration)
    if not length_s:
        raise InvalidValue(option, duration, "must be a positive duration")
    return start_s, start_s + length_s


def _seconds(option: str, text: str) -> float:
    seconds = duration_s.read_field(option, text)
    if seconds > MAX_LIMIT_S:
        raise InvalidValue(option, text, "must be at most 10 years")
    return seconds


def _hosts(option: str, text: str, agents: int) -> tuple[int, ...]:
    numbers = set()
    for name in text.split(","):
        match = _HOST.fullmatch(name.strip())
        if not match or int(match[1]) >= agents:
            reason = f"must be an agent from {hostname(0)} to {hostname(agents - 1)}"
            raise InvalidValue(option, name, reason)
        numbers.add(int(match[1]))
    return tuple(sorted(numbers))
