"""Let declared outputs follow a run from one attempt to the next, and to a run with `--from`.

The outputs stay on the agent that wrote them. For each unfinished index, a `Trail` remembers the
latest attempt that ran, and the next attempt's agent fetches the outputs from there.

If that agent is away, the index waits. Starting without the outputs could repeat a week of work,
whereas waiting only costs time, so a person decides that, as in `outages`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from frameworks.jobs.core.control import notification_texts as texts
from frameworks.jobs.core.control import notifications, outages
from frameworks.jobs.core.state.records import (
    Attempt,
    Job,
    Run,
    Trail,
    Wait,
    task_prefix_of,
)
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.task_states import TASK_ERROR, TASK_FINISHED
from mesos_py.v1.types_pb2 import OutputSource, TaskInfo, TaskStatus

_RECHECK_S: Final = 1.0
# The pause after a launch that could not get its outputs, which grows as the outage lasts.
_MIN_PAUSE_S: Final = 10.0
_MAX_PAUSE_S: Final = 600.0
# An agent that is away for less than this is probably restarting.
_NOTIFY_AFTER_S: Final = 300.0


def on_end(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> TaskStatus:
    """Update an index's trail when its attempt has ended. Return the status to go on with."""
    run = job.runs.get(attempt.run)
    if run is not None and status.missing_outputs.is_lost:
        return _on_lost(s, job, run, attempt, status)
    if task_id := status.missing_outputs.task_id:
        since_s, _ = s.unavailable_outputs.get(task_id, (s.now_s, 0.0))
        pause_s = min(max(s.now_s - since_s, _MIN_PAUSE_S), _MAX_PAUSE_S)
        s.unavailable_outputs[task_id] = since_s, s.now_s + pause_s
    if status.agent_unfit:
        return status  # The agent has emptied the sandbox.
    # A member that has succeeded runs again if its gang restarts.
    if status.state == TASK_FINISHED and not job.version_of(attempt).spec.task.gang:
        if (trail := job.trails.pop((attempt.run, attempt.index), None)) is not None:
            s.erase(job, trail)
    elif attempt.ran or status.HasField("exit_status") or status.state == TASK_FINISHED:
        s.extend_trail(job, attempt)
    return status


def _on_lost(s: State, job: Job, run: Run, attempt: Attempt, status: TaskStatus) -> TaskStatus:
    """Do without outputs that are gone, unless they were the point of the run."""
    missing = status.missing_outputs
    own = job.trails.get((run.number, attempt.index))
    if missing.task_id.startswith(job.task_prefix):
        for trail in filter(None, (own, job.trails.get((run.number, 0)))):
            if lost := [each for each in trail.sources if each[0] == missing.task_id]:
                trail.sources.remove(lost[0])
                trail.is_awaited = True
                s.save(job, trail)
                cause = f"are lost: {missing.reason}"
                _warn(s, job, run, trail, lost[0], cause, next(iter(trail.sources), None))
    elif own is not None and own.sources:
        own.skips_parent = True
        s.save(job, own)
        text = f"the outputs of --from are lost ({missing.reason}), so the run has only its own"
        notifications.on_lost_outputs(s, job, run, text)
    else:
        return TaskStatus(state=TASK_ERROR, message=status.message)
    return status


def _warn(
    s: State, job: Job, run: Run, trail: Trail, lost: list[str], cause: str, used: list[str] | None
) -> None:
    whose = f"index {trail.index}" if run.instances > 1 else "the run"
    instead = f"older ones from {agent_name(used[3])}" if used else "none"
    text = f"the outputs on {agent_name(lost[3])} {cause}; {whose} starts again with {instead}"
    notifications.on_lost_outputs(s, job, run, text)


def add_sources(s: State, job: Job, attempt: Attempt, info: TaskInfo) -> None:
    """Tell a new attempt's agent whose outputs to fetch."""
    if (run := job.runs.get(attempt.run)) is None or not (job.trails or run.submission):
        return
    own = job.trails.get((run.number, attempt.index))
    if parent := _parent_source(s, job, run, attempt.index):
        info.outputs_from.append(_message(parent))
    # Usually only a gang's leader saves the checkpoint, which all members load.
    is_gang = job.versions[run.version].spec.task.gang is not None
    if attempt.index and is_gang:
        leader = job.trails.get((run.number, 0))
        if leader is not None and (source := _choose(s, job, run, leader)):
            source.is_leader = True
            info.outputs_from.append(source)
    if own is not None and (source := _choose(s, job, run, own)):
        source.is_own, source.may_move = True, not is_gang
        info.outputs_from.append(source)


def _choose(s: State, job: Job, run: Run, trail: Trail) -> OutputSource | None:
    """Return the newest outputs, or the newest within reach if nobody waits for the others."""
    usable = (each for each in trail.sources if trail.is_awaited or not _is_away(s, each))
    chosen = next(usable, None)
    if trail.sources and chosen is not trail.sources[0]:
        _warn(s, job, run, trail, trail.sources[0], "are out of reach", chosen)
    return _message(chosen) if chosen else None


def _message(source: list[str]) -> OutputSource:
    return OutputSource(task_id=source[0], framework_id=source[1], agent_id=source[2])


def _parent_source(s: State, job: Job, run: Run, index: int) -> list[str] | None:
    """Return the task whose outputs `--from` gives to an index, as in `Trail.sources`."""
    own = job.trails.get((run.number, index))
    if run.submission is None or not run.submission.outputs_from or (own and own.skips_parent):
        return None
    number, chosen = run.submission.outputs_from
    if (parent := s.ledger.all.get(number)) is None:
        return None
    if chosen is None:
        chosen = index if parent.count > 1 else 0
    # The parent's last attempt may have been stopped before it had fetched its own outputs.
    parent_job = s.ledger.job_of(parent)
    if parent_job and (trail := parent_job.trails.get((RUN, chosen))) and trail.sources:
        return trail.sources[0]
    if (result := parent.results.get(chosen)) is None:
        return None
    task, agent_id = parent.leader or (result.task, result.agent_id)
    task_id = task_prefix_of(parent.job, parent.job_id) + task
    return [
        task_id,
        parent.framework_id,
        agent_id,
        parent.hosts[0] if parent.hosts else result.host,
    ]


def withhold(s: State, job: Job) -> None:
    """Keep the indices whose outputs are on an absent agent from starting."""
    has_sources = job.trails or (job.submission and job.submission.outputs_from)
    if not (has_sources and (s.absent_agents or s.unavailable_outputs)):
        return
    for want in list(job.wants):
        if (run := want.run) is None:
            continue
        reasons = {slot.instance: _obstacle(s, job, run, slot.instance) for slot in want.slots}
        if not (reason := next(filter(None, reasons.values()), "")):
            if not s.unavailable_outputs:
                run.awaiting_s = math.inf
            continue
        held = [(index, index) for index, text in reasons.items() if text]
        if want.is_gang or len(held) == len(reasons):
            held = want.indices
            job.wants.remove(want)
        else:
            want.slots = [slot for slot in want.slots if not reasons[slot.instance]]
        job.waits.append(Wait(run.number, held, reason, "unreachable"))
        run.awaiting_s = min(run.awaiting_s, s.now_s)
        if s.now_s - run.awaiting_s >= _NOTIFY_AFTER_S:
            notifications.on_awaited_outputs(s, job, run, reason)
        s.wake(job, s.now_s + _RECHECK_S)


def _obstacle(s: State, job: Job, run: Run, index: int) -> str:
    """Return why an index cannot get its outputs now, or ""."""
    trail = job.trails.get((run.number, index))
    if trail is not None and _is_awaited(s, trail) and _must_wait(s, trail.sources[0]):
        return (
            f"waits for {agent_name(trail.sources[0][3])}, which is out of contact and has the "
            f"run's outputs; to start without them, use "
            f"`{outages.owner_command(texts.handle(job, run))}`"
        )
    if (parent := _parent_source(s, job, run, index)) and _must_wait(s, parent):
        host = agent_name(parent[3])
        return f"waits for {host}, which is out of contact and has the outputs of --from"
    return ""


def awaited_agents(s: State, job: Job) -> Iterator[str]:
    """Yield the ID of the agent that has the outputs, for each index that `withhold` holds back."""
    runs = {each.number: each for each in job.active_runs}
    for wait in (each for each in job.waits if each.cause == "unreachable" and each.run in runs):
        for index in (n for low, high in wait.indices for n in range(low, high + 1)):
            trail = job.trails.get((wait.run, index))
            if trail is not None and _is_awaited(s, trail):
                yield trail.sources[0][2]
            elif (parent := _parent_source(s, job, runs[wait.run], index)) and _is_away(s, parent):
                yield parent[2]


def _is_awaited(s: State, trail: Trail) -> bool:
    return trail.is_awaited and bool(trail.sources) and _is_away(s, trail.sources[0])


def _is_away(s: State, source: list[str]) -> bool:
    return source[2] in s.absent_agents or source[0] in s.unavailable_outputs


def _must_wait(s: State, source: list[str]) -> bool:
    """Return whether it is pointless to launch a task that needs these outputs now."""
    _, retry_s = s.unavailable_outputs.get(source[0], (0.0, -math.inf))
    return source[2] in s.absent_agents or s.now_s < retry_s


def stop_waiting(s: State, job: Job) -> int:
    """Let indices start without outputs that are out of reach. Return how many had waited."""
    live = {(each.run, each.index) for each in job.attempts.values()}
    awaited = [each for key, each in job.trails.items() if key not in live and _is_awaited(s, each)]
    for each in awaited:
        each.is_awaited = False
        s.save(job, each)
        s.journal.seal()
    s.wake(job)
    return len(awaited)
