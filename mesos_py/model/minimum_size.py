"""The minimum CPU and memory that an agent gives every container, even if it requests less."""

from __future__ import annotations

from typing import Final

from mesos_py.resources import Resources

MIN_CPUS: Final = 0.01
MIN_MEM_MB: Final = 32
MINIMUM: Final = Resources.of(cpus=MIN_CPUS, mem=MIN_MEM_MB)


def charged_size(asked: Resources) -> Resources:
    """Raise a task's CPUs and memory to the minimum that an agent gives every container.

    Quotas then count the resources that the task can really use. `asked` must be unreserved.
    """
    short = {name: milli - asked.scalars.get(name, 0) for name, milli in MINIMUM.scalars.items()}
    return asked + Resources({name: milli for name, milli in short.items() if milli > 0})


def rounding_notes(asked: Resources) -> list[str]:
    """Return a message for each resource whose amount is raised to the minimum."""
    return [
        f"{name}: {asked.scalar(name):g}: raised to {least}{unit}, the least that a task gets"
        for name, least, unit in (("cpus", MIN_CPUS, ""), ("mem", MIN_MEM_MB, " MB"))
        if asked.scalar(name) < least
    ]
