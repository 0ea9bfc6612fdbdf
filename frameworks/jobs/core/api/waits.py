"""Say why a job's instances wait."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final

from frameworks.jobs.core.control import outages, stuck, triggers
from frameworks.jobs.core.placement import gangs, ranks
from frameworks.jobs.core.placement.placer import Placer
from frameworks.jobs.core.spec.job import BATCH, SYSTEM
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Wait, Want
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.submissions.progress import is_out_of_contact
from mesos_py.base.local_hosts import agent_name
from mesos_py.config.types import duration_text
from mesos_py.model.task_states import TASK_UNKNOWN
from mesos_py.resources import ranges

MAX_WAITS: Final = 50
_HINT_S: Final = 10.0
_BLOCKED: Final = "the master keeps the free resources for other work, or a limit is reached"
_OTHER: Final = "further reasons are not shown"


def indices_text(pairs: Iterable[Iterable[int]]) -> str:
    """Format inclusive ranges as `2-5,9`."""
    return ",".join(str(low) if low == high else f"{low}-{high}" for low, high in pairs)


def count(s: State, job: Job) -> int:
    """Return the number of instances that wait to start."""
    held = sum(high - low + 1 for wait in job.waits for low, high in wait.indices)
    return held + sum(map(len, job.wants)) + sum(r.due_s > s.now_s for r in job.retries.values())


def cause(job: Job) -> tuple[str, str]:
    """Return why a job's queued tasks have not launched, as the API's `cause` and a message.

    The cause is the obstacle that the job's latest round found. For "resources", `describe` has
    the message.
    """
    if job.wants:
        return "resources", ""
    if job.waits:
        return job.waits[-1].cause, job.waits[-1].reason
    if job.submission is not None and job.submission.after:
        # `job.waits` is empty because the scheduler has not processed this job since starting up.
        return "dependency", ""
    return "backoff" if job.retries else "queue", ""


def is_blocked(s: State, job: Job) -> bool:
    """Return whether the master reports that some of the job's instances cannot start yet."""
    rooms = (each.room for want in job.wants if (each := s.find_framework(want.version)))
    return any(room is not None and job.name in room.view.outlook.blocked for room in rooms)


def describe(s: State, job: Job) -> list[dict[str, Any]]:
    """Group the waiting instances by reason."""
    unplaced = (wait for want in job.wants for wait in _unplaced(s, job, want))
    groups: dict[tuple[int, str], list[tuple[int, int]]] = {}
    held = [Wait(0, [], s.rewind.hold)] if s.rewind.hold else []
    for run, indices, reason, _ in (
        *held,
        *unplaced,
        *job.waits,
        *_others(s, job),
        *_launched(s, job),
        *stuck.advice(job),
    ):
        fits = len(groups) < MAX_WAITS or (run, reason) in groups
        groups.setdefault((run, reason if fits else _OTHER), []).extend(indices)
    merged = {key: ranges.normalised(pairs) for key, pairs in groups.items()}
    return [
        {
            "run": run or None,
            "count": ranges.count(own),
            "indices": indices_text(own),
            "reason": why,
        }
        for (run, why), own in merged.items()
    ]


def _unplaced(s: State, job: Job, want: Want) -> Iterator[Wait]:
    kinds: dict[Slot, list[tuple[int, int]]] = {}
    for slot in want.slots:
        kind = slot if want.version.spec.task.is_pinned else slot._replace(instance=0)
        kinds.setdefault(kind, []).append((slot.instance, slot.instance))
    if want.more:
        kinds.setdefault(Slot(want.more[0]), []).extend(index_sets.ranges_in(want.more))
    framework = s.find_framework(want.version)
    if want.version.denial:
        reasons = dict.fromkeys(kinds, want.version.denial)
    elif framework is None or framework.room is None:
        reasons = dict.fromkeys(kinds, (framework and framework.problem) or "being placed")
    else:
        placer = Placer(s, job, want.version, framework.room)
        refused = next((each.message for each in reversed(job.pace.refusals.values())), "")
        state = _BLOCKED if framework.is_blocked(job) else "being placed"
        otherwise = job.pace.limit or refused or state
        if want.is_gang:
            obstacle = gangs.plan(s, job, want.version, framework.room).obstacle
            reasons = dict.fromkeys(kinds, obstacle or otherwise)
        else:
            reasons = {kind: placer.explain(kind) or otherwise for kind in islice(kinds, MAX_WAITS)}
    for kind, indices in kinds.items():
        yield Wait(want.run.number if want.run else 0, indices, reasons.get(kind, _OTHER))


def _others(s: State, job: Job) -> Iterator[Wait]:
    framework = s.find_framework(job.current)
    if problem := job.current.denial or (framework and framework.problem):
        yield Wait(0, [], problem)
    if job.spec.schedule and not (job.stopped or job.spec.paused or triggers.next_time_s(job)):
        yield Wait(0, [], "all times of the schedule have passed")
    if s.now_s > job.starved_s + _HINT_S and not job.spec.update.unavailable:
        filled = {each.index for each in job.attempts.values() if each.ready and not each.run}
        if any(slot.instance in filled for want in job.wants for slot in want.slots):
            hint = "set update.unavailable = 1 and no canary to replace instances in place"
            yield Wait(0, [], f"there is no room for an additional instance; {hint}")
    is_starved = job.wants and s.now_s > job.starved_s + _HINT_S
    if is_starved and (split := ranks.describe_split(s, job.current, job.inherited)):
        yield Wait(0, [], split)
    if job.type == SYSTEM and job.matching_agents == 0 and not job.stopped:
        runtime = job.spec.task.runtime
        having = f" with {runtime.description}" if runtime else ""
        yield Wait(0, [], f"no active agent{having} matches the job's role, require and avoid")
    for retry in job.retries.values():
        if retry.due_s > s.now_s:
            delay = f"backoff of {duration_text(retry.delay_s)} after failure {retry.failures}"
            yield Wait(retry.run, [(retry.index, retry.index)], f"{delay}: {retry.message}")


def _launched(s: State, job: Job) -> Iterator[Wait]:
    for attempt in job.attempts.values():
        if attempt.wait_reason and not attempt.stopping:
            reason = f"starting on {agent_name(attempt.host)}: {attempt.wait_reason}"
            yield Wait(attempt.run, [(attempt.index, attempt.index)], reason)
        if is_out_of_contact(s, attempt):
            yield Wait(attempt.run, [(attempt.index, attempt.index)], absence(job, attempt))


def absence(job: Job, attempt: Attempt) -> str:
    """Name the agent of a task that is out of contact, and say what happens next."""
    host, wait_s = agent_name(attempt.host), job.spec.replace_after_s
    if not attempt.lost_s:
        return f"{host} is disconnected"
    if attempt.is_awaited:
        return f"{host} is unreachable, and the gang does not fit on the other agents"
    if wait_s < math.inf:
        return f"{host} is unreachable, and replace_after is {duration_text(wait_s)}"
    if job.type == BATCH:
        return outages.reason(job, attempt)
    if attempt.reported == TASK_UNKNOWN:
        return f"the master does not know {host}; stop and start the job to give its task up"
    return f"{host} is unreachable; waits for its return or for `mesos-py gone`"
