"""The CPU time and memory that an agent grants every container, however little it asks for."""

from __future__ import annotations

from typing import Final

from mesos_py.resources import Resources

MIN_CPUS: Final = 0.01
MIN_MEM_MB: Final = 32
MINIMUM: Final = Resources.of(cpus=MIN_CPUS, mem=MIN_MEM_MB)


def charged_size(asked: Resources) -> Resources:
    """Raise a task's unreserved size to the minimum, so that quotas count what it may use."""
    short = {name: milli - asked.scalars.get(name, 0) for name, milli in MINIMUM.scalars.items()}
    return asked + Resources({name: milli for name, milli in short.items() if milli > 0})


def rounding_notes(asked: Resources) -> list[str]:
    """Describe each amount that `charged_size` raises, starting with the resource's name."""
    return [
        f"{name}: {asked.scalar(name):g}: raised to {least}{unit}, the least that a task gets"
        for name, least, unit in (("cpus", MIN_CPUS, ""), ("mem", MIN_MEM_MB, " MB"))
        if asked.scalar(name) < least
    ]
