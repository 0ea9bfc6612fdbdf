"""Scale a service down without stopping instances that it needs to stay ready.

Suppose that a service goes from 2 instances to 1 while index 0 keeps crashing. A Marathon app has
no use for indices, so its two instances trade them, and the one that serves remains. Any other
instance may have taken its identity from its index. Index 1 therefore keeps running as a stand-in
until index 0 is ready.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from frameworks.jobs.core.control import attempts
from frameworks.jobs.core.spec import JobSpec
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State


def has_fixed_indices(spec: JobSpec) -> bool:
    """Return whether a running instance must keep its index."""
    return bool(spec.task.volume) or spec.task.compat_env != "marathon"


def stop_surplus(s: State, job: Job) -> None:
    """Stop the instances beyond the job's count, or less healthy ones in their place."""
    count = job.spec.instances
    if all(each.index < count or each.stopping for each in job.attempts.values()):
        kept: list[int] = []
    elif has_fixed_indices(job.spec):
        kept = stand_ins(job, job.spec)
    else:
        kept, best = [], set(_by_health(job, count)[:count])
        weak = sorted(set(range(count)) - best)
        swap_indices(s, job, dict(zip(sorted(i for i in best if i >= count), weak, strict=True)))
    for attempt in job.attempts.values():
        if attempt.index >= count and not (attempt.index in kept and attempt.ready):
            attempts.stop(s, job, attempt, "scaled down")


def stand_ins(job: Job, spec: JobSpec) -> list[int]:
    """Return the indices beyond a definition's count that must keep serving for now."""
    count, live = spec.instances, job.attempts.values()
    placed = {each.index for each in live} | {each.index for each in job.retries.values()}
    # A stand-in may occupy the only room for a missing index, so it yields within `unavailable`.
    missing = sum(index not in placed for index in range(count))
    needed = max(min(1, count), count - min(missing, spec.update.unavailable))
    ready = {each.index for each in live if each.ready}
    best = [index for index in _by_health(job, count) if index in ready][:needed]
    return sorted(index for index in best if index >= count)


def describe_stand_ins(job: Job, spec: JobSpec) -> str:
    """Return a warning if scaling down to a definition leaves higher indices running, or ""."""
    if not (has_fixed_indices(spec) and (kept := stand_ins(job, spec))):
        return ""
    which = f"index {kept[0]} keeps" if len(kept) == 1 else f"{len(kept)} higher indices keep"
    return f"{which} running until the indices below {spec.instances} are ready"


def _by_health(job: Job, count: int) -> list[int]:
    """Sort the wanted and the running indices: stable ones first, then ready ones, then lowest."""
    health = dict.fromkeys(range(count), 0)
    for each in job.attempts.values():
        if not (each.stopping or each.dying or each.lost_s):
            score = 1 + each.ready + (each.ready and each.proven)
            health[each.index] = max(health.get(each.index, 0), score)
    return sorted(health, key=lambda index: (-health[index], index))


def swap_indices(s: State, job: Job, pairs: Mapping[int, int]) -> None:
    """Exchange the attempts of each high index with those of a low one, which loses its backoff."""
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
