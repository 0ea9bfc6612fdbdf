"""Stop, abandon and retry the tasks (`Attempt` records) of any type of job."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any, Final

from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Attempt, Job, Retry
from frameworks.jobs.core.state.state import State
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.stopping import ordered_stop
from mesos_py.model.task_states import TASK_GONE_BY_OPERATOR, TASK_UNKNOWN
from mesos_py.scheduler.gang_verdict import Verdict
from mesos_py.v1.scheduler_pb2 import Call
from mesos_py.v1.types_pb2 import KillPolicy

MAX_ENDED: Final = 10
# How many abandoned ("stale") tasks each framework remembers, to kill them if they return. A task
# that returns after being forgotten is listed as an orphan.
MAX_STALE: Final = 10_000
# How long Marathon clients may take to attach their event streams to a restarted scheduler.
RECONNECT_S: Final = 20.0
# The shortest sleep while waiting for a wall-clock time, which prevents a busy loop.
_MIN_SLEEP_S: Final = 0.001


def is_due(s: State, job: Job, wall_s: float, max_sleep_s: float = math.inf) -> bool:
    """Return whether a wall-clock time has come. If not, set a timer to wake the job.

    `max_sleep_s` bounds how long it takes to notice that the clock was set forward.
    """
    if (left_s := wall_s - s.now.wall_s) <= 0:
        return True
    if left_s < math.inf:
        s.wake(job, s.now_s + min(max(left_s, _MIN_SLEEP_S), max_sleep_s))
    return False


def stop(s: State, job: Job, attempt: Attempt, reason: str) -> None:
    """Remove an attempt from service discovery. `tend` kills the task after its drain time."""
    if not attempt.stopping or attempt.is_revoked or attempt.is_requeued:
        attempt.stopping, attempt.stopped_round = reason, s.round
        s.save(job, attempt)
        s.journal.seal()
        s.wake(job)


def tend(s: State, job: Job, on_given_up: Callable[[State, Job, Attempt], None]) -> None:
    """Kill stopping attempts after their drain time, and give up on attempts lost for too long."""
    for attempt in [each for each in job.attempts.values() if each.lost_s or each.stopping]:
        if attempt.lost_s:
            if not attempt.is_awaited and may_give_up(s, job, attempt):
                give_up(s, job, attempt)
                on_given_up(s, job, attempt)
                s.journal.seal()
        elif attempt.stopped_round == s.round:
            # Wait one scheduling round, so that the removal from service discovery is stored and
            # visible to clients before the drain time starts.
            s.wake(job)
        elif attempt.is_revoked and (attempt.revocation or attempt.dying):
            continue  # Leave the kill to the master, which records it as a preemption.
        elif not attempt.kill_sent:
            _kill_when_drained(s, job, attempt)


def _kill_when_drained(s: State, job: Job, attempt: Attempt) -> None:
    spec = job.version_of(attempt).spec
    if attempt.kill_s is None:
        drain_s = spec.drain_s if attempt.was_ready else 0.0
        if drain_s and s.resumed and spec.task.compat_env == "marathon":
            drain_s += max(0.0, s.started_s + RECONNECT_S - s.now_s)
        attempt.kill_s = s.now_s + drain_s
    if s.now_s < attempt.kill_s:
        s.wake(job, attempt.kill_s)
    elif attempt.confirmed:
        send_kill(s, job, attempt)


def send_kill(s: State, job: Job, attempt: Attempt) -> None:
    """Kill a confirmed attempt with the job's stop signal and grace period."""
    attempt.kill_sent = True
    framework = s.frameworks[attempt.framework_id]
    grace_s = min(job.version_of(attempt).spec.kill_grace_s, attempt.max_grace_s)
    kill(framework, attempt.task_id, attempt.agent_id, grace_s, _stop_for(job, attempt))


def _stop_for(job: Job, attempt: Attempt) -> KillPolicy.Stop:
    """Choose the signals with which to kill an attempt. They override the task's kill policy."""
    spec, run = job.version_of(attempt).spec, job.runs.get(attempt.run)
    if run is None or run.end_s or not run.verdict or run.message == Attempt.REQUEUED:
        return ordered_stop(spec.kill_signal)
    if run.verdict == Verdict.RESTART:
        # The gang is restarting because another member was interrupted, so prefer the preemption
        # signal.
        return ordered_stop(spec.preemption_signal or spec.kill_signal)
    # What looks like a member's failure may be a preemption of the whole gang. Pass both signals
    # and let the agent choose, because the master tells the agent about preemptions.
    return ordered_stop(spec.kill_signal, preemption_signal=spec.preemption_signal)


def hurry(s: State, job: Job, grace_s: float, stopped: Iterable[Attempt]) -> None:
    """Kill stopping attempts now, skipping their drain time. Cap the grace period at `grace_s`."""
    for each in stopped:
        each.max_grace_s, each.kill_s, each.kill_sent = grace_s, s.now_s, False
    s.wake(job)


def kill(
    framework: Framework,
    task_id: str,
    agent_id: str,
    grace_s: float | None = None,
    stop: KillPolicy.Stop | None = None,
) -> None:
    """Queue a KILL call for a task. The framework must be subscribed.

    The signals in `stop` apply only if `grace_s` is given.
    """
    assert framework.link is not None
    call = Call.Kill()
    call.task_id.value, call.agent_id.value = task_id, agent_id
    if grace_s is not None:
        call.kill_policy.grace_period.nanoseconds = int(grace_s * 1e9)
        call.kill_policy.stop.CopyFrom(stop or ordered_stop())
    framework.link.session.kill(call)


def may_give_up(s: State, job: Job, attempt: Attempt) -> bool:
    """Return whether the scheduler can stop waiting for a lost task to come back."""
    run = job.runs.get(attempt.run)
    if job.deleting or _is_cancelled(job, attempt) or (run and run.state == "succeeded"):
        return True
    if (wait_s := job.spec.replace_after_s) == math.inf:
        # TASK_UNKNOWN means that the agent has left the registry, as when its machine has returned
        # under a new ID. Such an agent cannot be marked gone, so only a running service waits on.
        return attempt.reported == TASK_UNKNOWN and (job.stopped or job.type != "service")
    # Do not wait for a task that was being stopped anyway, unless its run is still active. An
    # active gang replaces its stopped members, so `replace_after` applies to those members.
    if attempt.stopping and (run is None or run.end_s is not None):
        return True
    return attempt.confirmed and is_due(s, job, attempt.lost_s + wait_s)


def _is_cancelled(job: Job, attempt: Attempt) -> bool:
    """Return whether an attempt belongs to a cancelled submission or a cancelled index."""
    run = job.runs.get(attempt.run)
    if run is None or run.submission is None or run.submission.cancel_s is None:
        return False
    return run.end_s is not None or index_sets.has(index_sets.unpack(run.cancelled), attempt.index)


def give_up(s: State, job: Job, attempt: Attempt) -> None:
    """Forget a lost attempt. Its task is killed if it returns, unless it is taken back."""
    framework = s.frameworks[attempt.framework_id]
    s.set_stale(framework, attempt.task_id, attempt.agent_id)
    if len(framework.stale) > MAX_STALE:
        s.set_stale(framework, next(iter(framework.stale)), None)
    attempt.message = f"{agent_name(attempt.host)} is unreachable"
    remove(s, job, attempt)
    if attempt.ran:
        # The next attempt still gets the outputs if the agent is back by then.
        s.extend_trail(job, attempt, is_awaited=False)
    record_end(s, job, attempt, "lost", None)


def remove(s: State, job: Job, attempt: Attempt) -> None:
    """Delete an attempt from its job, its framework and the registry."""
    framework = s.frameworks[attempt.framework_id]
    del job.attempts[attempt.task_id], framework.tasks[attempt.task_id]
    job.freed_s = s.now_s
    s.erase(job, attempt)
    s.demand_changed(framework)
    s.wake(job)


def describe(attempt: Attempt, state: str) -> dict[str, Any]:
    """Return the API fields that live and ended tasks have in common."""
    return {
        "task_id": attempt.task_id,
        "framework_id": attempt.framework_id,
        "agent_id": attempt.agent_id,
        "host": attempt.host,
        "index": attempt.index,
        "run": attempt.run or None,
        "version": attempt.version,
        "state": state,
        "start_time": attempt.start_s,
        "message": attempt.stopping or attempt.message,
    }


def record_end(s: State, job: Job, attempt: Attempt, state: str, code: int | None) -> None:
    """Add an attempt to the job's recently ended tasks."""
    end_s = attempt.end_time_s(s.now.wall_s)
    job.ended.append(describe(attempt, state) | {"end_time": end_s, "exit_code": code})
    del job.ended[:-MAX_ENDED]
    s.save(job)


def retry(s: State, job: Job, attempt: Attempt, failures: int, delay_s: float = 0.0) -> None:
    """Schedule a retry for the index of a removed attempt.

    A service restarts missing instances anyway, so it needs a `Retry` record only for the backoff
    after a failure.
    """
    if (attempt.stopping and not attempt.is_requeued) or not (attempt.run or failures):
        return
    record = Retry(
        attempt.run, attempt.revision, attempt.index, failures, agent_id=attempt.agent_id
    )
    # A lost task may still be running, so its replacement needs another MESOS_PY_ATTEMPT.
    is_lost = bool(attempt.lost_s) or attempt.reported == TASK_GONE_BY_OPERATOR
    record.losses = attempt.losses + bool(attempt.run and is_lost and failures == attempt.failures)
    if delay_s:
        record.not_before_s, record.due_s = s.now.wall_s + delay_s, s.now_s + delay_s
        record.delay_s, record.message = delay_s, attempt.message
    job.retries[record.slot] = record
    s.save(job, record)


def drop_retries(s: State, job: Job, retries: list[Retry]) -> None:
    """Delete retries that are no longer wanted."""
    for each in retries:
        s.erase(job, job.retries.pop(each.slot))
        s.journal.seal()
