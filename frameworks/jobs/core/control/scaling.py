"""Scale a service down without stopping instances that it needs to stay ready.

Suppose that a service goes from 2 instances to 1 while index 0 keeps crashing. A Marathon app does
not depend on its indices, so the two instances swap indices, and the healthy instance remains. In
any other job, an instance may derive its identity from its index. Index 1 therefore keeps running
as a stand-in until index 0 is ready.

Suppose instead that one file lowers the count from 6 to 2 and also changes the command. If that
command is broken, the rollback needs all 6 instances again. Indices 2 to 5 therefore keep running
as *reserves* until the new version is stable, or until the new version needs their resources.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Final

from frameworks.jobs.core.control import attempts, rollbacks
from frameworks.jobs.core.spec import JobSpec
from frameworks.jobs.core.state.records import Attempt, Job, Version, Want
from frameworks.jobs.core.state.room import drain_deadline_s
from frameworks.jobs.core.state.state import State

# A function that returns which of the given attempts to stop first to free resources for a waiting
# instance.
type FindBlocker = Callable[[State, Job, Want, list[Attempt]], Attempt | None]

# How long a new instance waits for resources before the scheduler stops a surplus old instance to
# free some. The delay lets recently freed resources appear in the cell state.
_ROOM_WAIT_S: Final = 3.0


def has_fixed_indices(spec: JobSpec) -> bool:
    """Return whether a running instance must keep its index."""
    return spec.task.is_pinned or spec.task.compat_env != "marathon"


def stop_surplus(s: State, job: Job, find_blocker: FindBlocker) -> None:
    """Scale a service down to its instance count, keeping the healthiest instances if possible."""
    count = job.spec.instances
    if all(each.index < count or each.stopping for each in job.attempts.values()):
        return
    kept: set[int] = set()
    if reserves := _reserves(job):
        kept = {each.index for each in _staying(s, job, reserves, find_blocker)}
    if kept or has_fixed_indices(job.spec):
        # Some surplus instances may have to keep serving until the lower indices are ready. The
        # instances that are already kept for a rollback count towards that number.
        needed = stand_ins(job, job.spec)
        kept.update([i for i in needed if i not in kept][: max(0, len(needed) - len(kept))])
    else:
        best = set(_by_health(job, count)[:count])
        weak = sorted(set(range(count)) - best)
        swap_indices(s, job, dict(zip(sorted(i for i in best if i >= count), weak, strict=True)))
    for attempt in job.attempts.values():
        if attempt.index >= count and not (attempt.index in kept and attempt.ready):
            attempts.stop(s, job, attempt, "scaled down")


def _reserves(job: Job) -> list[Attempt]:
    """Return the surplus old instances that a rollback of the current update would need again."""
    update, stable = job.update, job.stable
    if stable is None or update is None or not (update.active or update.state == "failed"):
        return []
    return _stable_surplus(job, job.current, rollbacks.count_after(job, stable))


def _stable_surplus(job: Job, new: Version, limit: int) -> list[Attempt]:
    """Return the ready instances of the stable version that `new` would scale away.

    Only indices below `limit` are included, and the highest index comes first.
    """
    # A version with zero instances never becomes stable, so old instances that wait for it would
    # never stop.
    if (stable := job.stable) is None or stable.revision == new.revision or not new.spec.instances:
        return []
    ready = (a for a in job.attempts.values() if a.ready and a.revision == stable.revision)
    found = (each for each in ready if new.spec.instances <= each.index < limit)
    return sorted(found, key=lambda each: -each.index)


def _staying(
    s: State, job: Job, reserves: list[Attempt], find_blocker: FindBlocker
) -> list[Attempt]:
    """Return which of `reserves`, the old instances kept for a rollback, may keep running.

    An instance must stop if it is drained or preempted, or if a new instance needs its resources.
    """
    if job.vacating:
        room = s.watch(job.version_of(reserves[0]), job, always=True)
        agents = {} if room is None else room.view.agents
        reserves = [
            each
            for each in reserves
            if each.revocation is None and drain_deadline_s(agents.get(each.agent_id)) == math.inf
        ]
    # `job.wants` still holds the instances that the previous scheduling round could not place.
    if not (reserves and job.wants) or job.wants[0].version.denial:
        return reserves
    if any(each.stopping and not each.lost_s for each in job.attempts.values()):
        return reserves
    # Wait before stopping an old instance, because a task that just ended may have freed enough
    # resources.
    if s.now_s < (due_s := max(job.starved_s, job.freed_s) + _ROOM_WAIT_S):
        s.wake(job, due_s)
        return reserves
    blocker = find_blocker(s, job, job.wants[0], reserves)
    return [each for each in reserves if each is not blocker]


def stand_ins(job: Job, spec: JobSpec) -> list[int]:
    """Return the indices beyond `spec.instances` that must run until lower indices are ready."""
    count, live = spec.instances, job.attempts.values()
    placed = {each.index for each in live} | {each.index for each in job.retries.values()}
    # A surplus instance may hold the resources that a missing index needs in order to start. To
    # free those resources, require one ready instance fewer per missing index, up to the update
    # policy's `unavailable`.
    missing = sum(index not in placed for index in range(count))
    needed = max(min(1, count), count - min(missing, spec.update.unavailable))
    ready = {each.index for each in live if each.ready}
    is_replacing = job.update is not None and job.update.active and job.update.promoted
    if is_replacing and spec.update.unavailable >= count:
        # Do not count on the old instances at the lower indices, because the update policy allows
        # stopping all of them at once.
        ready -= {a.index for a in live if a.index < count and a.revision != job.current.revision}
    best = [index for index in _by_health(job, count) if index in ready][:needed]
    return sorted(index for index in best if index >= count)


def describe_kept(job: Job, new: Version) -> str:
    """Return a warning if a version with a lower count leaves higher indices running, or ""."""
    spec = new.spec
    # Surplus instances are kept for a rollback only if the new version also replaces the tasks.
    is_release = new.revision != job.current.revision
    if is_release and (count := len(_stable_surplus(job, new, job.spec.instances))):
        which = "1 surplus instance keeps" if count == 1 else f"{count} surplus instances keep"
        return f"{which} running until the new version is stable or needs the room"
    if not (has_fixed_indices(spec) and (kept := stand_ins(job, spec))):
        return ""
    which = f"index {kept[0]} keeps" if len(kept) == 1 else f"{len(kept)} higher indices keep"
    return f"{which} running until the indices below {spec.instances} are ready"


def _by_health(job: Job, count: int) -> list[int]:
    """Sort the desired and running indices by health: stable first, then ready.

    Among equally healthy indices, the lowest comes first.
    """
    health = dict.fromkeys(range(count), 0)
    for each in job.attempts.values():
        if not (each.stopping or each.dying or each.lost_s):
            score = 1 + each.ready + (each.ready and each.proven)
            health[each.index] = max(health.get(each.index, 0), score)
    return sorted(health, key=lambda index: (-health[index], index))


def swap_indices(s: State, job: Job, pairs: Mapping[int, int]) -> None:
    """Swap the indices of instances. `pairs` maps each high index to a low index.

    The restart backoff of each low index is cleared, because that index now has a different task.
    """
    groups = defaultdict(list)
    for attempt in job.attempts.values():
        groups[attempt.index].append(attempt)
    for high, low in pairs.items():
        for attempt in groups[high] + groups[low]:
            attempt.index = low if attempt.index == high else high
            s.save(job, attempt)
        s.journal.seal()
    filled = set(pairs.values())
    attempts.drop_retries(s, job, [each for each in job.retries.values() if each.index in filled])
