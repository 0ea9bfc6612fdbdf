"""The minimum demand that a tracker declares to the master."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from frameworks.mapreduce.core.state import State
from mesos_py.resources import Resources


def minimum_demand(state: State) -> list[tuple[Resources, int]]:
    """Return the sizes and counts of up to `min_slots` tasks, running ones first."""
    left = state.options.min_slots
    found: Counter[Resources] = Counter()
    for size, count in _tasks(state):
        if not left:
            break
        if taken := min(count, left):
            found[size] += taken
            left -= taken
    return list(found.items())


def _tasks(state: State) -> Iterator[tuple[Resources, int]]:
    jobs = [job for job in state.current.values() if job.active]
    for job in jobs:
        for phase in job.phases():
            yield phase.rules.needs, len(phase.live)
    for job in jobs:
        # Early reduces would only wait for maps, which does not justify killing other tasks.
        phase = job.reduces if job.maps.settled else job.maps
        count = phase.waiting.count
        if job.slots:
            count = min(count, max(0, job.slots - len(job.maps.live) - len(job.reduces.live)))
        # The master may free the resources on an agent that has no worker yet.
        yield phase.rules.needs + state.options.worker_needs, count
