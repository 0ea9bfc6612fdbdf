"""The packing rule that the master and the bundled schedulers share."""

from __future__ import annotations

from mesos_py.resources import Resources


def joins_long_tasks(size: Resources, limit_s: float | None) -> bool:
    """Return whether a task should join the oldest GPU task that has no time limit.

    A task that has run for long will probably keep its agent busy for long. Any new task without a
    limit may turn out long too, and one such task on each agent blocks all jobs for a whole agent.
    """
    return limit_s is None and "gpus" in size.scalars
