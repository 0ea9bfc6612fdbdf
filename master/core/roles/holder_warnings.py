"""Tell a user once that their work has long kept another user waiting. See `blocking`.

The warning travels as a status update of one task, and the job scheduler turns it into a
notification. Nothing is persisted here: a new leader warns again, and the job scheduler recognizes
the repetition by the time at which the wait began.
"""

from __future__ import annotations

import math
from typing import Final

from master.core.roles import blocking
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from master.core.tasks import reconcile
from mesos_py.base.clock import Now
from mesos_py.base.human_units import format_duration
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.resources.wording import scalars_in_words

REVIEW_S: Final = 1800.0
_TIMER: Final = ("holders", "")


def schedule_review(c: Cluster, now: Now) -> None:
    """Set the timer for the next review, if any work waits."""
    if c.timers.at_s(_TIMER) is None and c.allocator.waiting_since_s() < math.inf:
        c.timers.set(_TIMER, now.monotonic_s + REVIEW_S)


def review(c: Cluster, _: str, now: Now) -> None:
    """Warn the holders who have begun to block another user since the last review."""
    queue = c.allocator.queue(c.ledger, now.monotonic_s)
    found = blocking.find(c, queue, now)
    holders = {c.user_of(each.holding): each for each in reversed(found)}
    for framework in c.frameworks.values():
        framework.warned_as_holder &= c.user_of(framework) in holders
    for user, each in holders.items():
        own = [framework for framework in c.frameworks.values() if c.user_of(framework) == user]
        if not any(framework.warned_as_holder for framework in own) and _warn(c, each, own, now):
            for framework in own:
                framework.warned_as_holder = True
    if queue:
        c.timers.set(_TIMER, now.monotonic_s + REVIEW_S)


def _warn(c: Cluster, found: blocking.Blocking, own: list[Framework], now: Now) -> bool:
    held, share = (scalars_in_words({found.resource: n}) for n in (found.held, found.share))
    # The text does not name the waiting user, whose work the holder may not be allowed to see.
    text = (
        f"Another user holds nothing and has waited for "
        f"{format_duration(round(now.wall_s - found.since_wall_s))}, while you hold {held} with a "
        f"fair share of {share}. Nothing is stopped, but please free what you can spare"
    )
    # Prefer the job scheduler, which can reach the owner by mail or chat.
    own = sorted(own, key=lambda each: not JOB_FRAMEWORK_ID.fullmatch(each.framework_id))
    tasks = (
        t
        for each in own
        for t in each.tasks.values()
        if found.resource in t.resources.plain.scalars
    )
    return any(
        reconcile.send_warning(c, task, text, now, blocking_since_s=found.since_wall_s)
        for task in tasks
    )
