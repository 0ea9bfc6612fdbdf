"""The ports for tasks that accept any port."""

from __future__ import annotations

from typing import Final

from mesos_py.resources import ranges

# What an agent offers by default. It is outside the kernel's default ephemeral range, 32768-60999.
DEFAULT_PORTS: Final = ((31000, 32000),)
FIRST_UNPRIVILEGED: Final = 1024


def preferred(free: ranges.Ranges, count: int = 1) -> ranges.Ranges:
    """Leave out the ports on which only root can listen, if `count` other ports are free."""
    others = ranges.difference(free, ((0, FIRST_UNPRIVILEGED - 1),))
    return others if ranges.count(others) >= count else free
