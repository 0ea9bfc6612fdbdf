"""Measure idle GPUs and the start delays of advance reservations in a replay."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from master.simulator.metrics import Json
from master.simulator.replay.outcome import Outcome, Start
from master.simulator.replay.scenario import multiple
from master.simulator.replay.windows import Window
from mesos_py.policy import ancestors
from mesos_py.resources import Resources

# Shorter waits are ignored, because starting a job takes a moment even on an idle cluster.
_MIN_WAIT_S: Final = 5.0
# Kills up to this long before a reservation starts are attributed to the reservation, because
# preempted tasks are notified in advance and may exit early.
_NOTICE_S: Final = 60.0


def idle_gpu_fraction(
    outcome: Outcome, total: Resources, until_s: float = math.inf
) -> float | None:
    """Return the mean fraction of GPUs that are idle while GPU jobs wait.

    Returns None if no GPU job waited.
    """
    changes: list[tuple[float, int, int]] = []
    for start in outcome.starts:
        if gpus := start.count * start.job.each.scalars.get("gpus", 0):
            changes += [(start.start_s, gpus, 0), (start.end_s, -gpus, 0)]
            if start.wait_s > _MIN_WAIT_S:
                changes += [(start.job.submit_s, 0, 1), (start.start_s, 0, -1)]
    for kill in outcome.kills:
        if gpus := kill.count * kill.job.each.scalars.get("gpus", 0):
            changes += [(kill.at_s - kill.lost_s, gpus, 0), (kill.at_s, -gpus, 0)]
    held = waiting = 0
    last_s = waited_s = used = 0.0
    for at_s, gpus, waits in sorted((min(each[0], until_s), *each[1:]) for each in changes):
        if waiting:
            waited_s, used = waited_s + at_s - last_s, used + held * (at_s - last_s)
        last_s, held, waiting = at_s, held + gpus, waiting + waits
    return 1 - used / (waited_s * total.scalars["gpus"]) if waited_s else None


def reservation_result(window: Window, agent: Resources, outcome: Outcome) -> Json:
    """Return how long a role waited for its reservation, and how many preemptions were needed."""
    booked = multiple(agent, len(window.hosts)) + multiple(window.bundle, window.count)
    own = [
        start
        for start in outcome.starts
        if window.role in ancestors(start.job.role)
        and start.job.submit_s < window.end_s
        and start.end_s > window.start_s
    ]
    result = {"role": window.role, "start_s": window.start_s, "end_s": window.end_s}
    if not own:
        return result | {"delay_s": None, "kills": 0}
    due_s = max(window.start_s, min(start.job.submit_s for start in own))
    times = sorted({due_s, *(start.start_s for start in own if start.start_s > due_s)})
    served_s = next(at_s for at_s in times if _is_served(own, booked, at_s))
    kills = sum(
        due_s - _NOTICE_S <= kill.at_s <= served_s and window.role not in ancestors(kill.job.role)
        for kill in outcome.kills
    )
    return result | {"delay_s": served_s - due_s, "kills": kills}


def _is_served(starts: Sequence[Start], booked: Resources, at_s: float) -> bool:
    """Return whether an advance reservation is used as fully as possible at the time `at_s`.

    That is true if no waiting task or gang fits in the unused part of the `booked` resources.
    """
    left = dict(booked.scalars)
    for start in starts:
        if start.start_s <= at_s < start.end_s:
            for name in left:
                left[name] -= start.count * start.job.each.scalars.get(name, 0)
    units = {
        multiple(start.job.each, start.count if start.job.gang else 1)
        for start in starts
        if start.job.submit_s <= at_s < start.start_s
    }
    return not any(all(unit.scalars.get(n, 0) <= left[n] for n in left) for unit in units)
