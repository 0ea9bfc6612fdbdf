"""Record how the attempts of a submission end."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest
from typing import Final

from frameworks.jobs.core.state.records import Attempt, Job, Run, task_prefix_of
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Ending, Result, Submission
from mesos_py.base.consumption import utilization
from mesos_py.base.human_units import format_size
from mesos_py.base.local_hosts import agent_name
from mesos_py.config.types import duration_text
from mesos_py.errors import shortened
from mesos_py.model import task_states
from mesos_py.scheduler import outcomes
from mesos_py.scheduler.gang_verdict import Verdict
from mesos_py.v1.types_pb2 import TaskStatus

REMOVED: Final = "results were removed early"
# How many earlier attempts the result of an index lists. Each host of a gang counts as one.
MAX_EARLIER: Final = 100
_MAX_NAME: Final = 60
_MAX_NAMES: Final = 5


def record(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    """Store the result of a submission's ended attempt.

    Call this after deciding whether to retry the attempt's index.
    """
    if (run := job.runs.get(attempt.run)) is None or run.submission is None:
        return
    if run.submission.is_attached and not outcomes.never_arrived(status, ran=attempt.ran):
        s.ledger.add_ending(run.submission, _ending_of(s, job, run, attempt, status))
    if job.version_of(attempt).spec.task.gang:
        # Record a gang's result here only if its run was stopped. `record_verdict` handles the
        # other cases.
        if attempt.index == 0 and run.state == "stopped":
            _store(s, job, attempt, status, "cancelled", "cancelled")
    elif (attempt.run, attempt.revision, attempt.index) in job.retries and run.end_s is None:
        cause = "requeued" if attempt.is_requeued else _cause_of(status)
        _store(s, job, attempt, status, "pending", cause)
    elif attempt.stopping or (run.state == "stopped" and not attempt.is_counted):
        _store(s, job, attempt, status, "cancelled", "cancelled")
    else:
        state = "succeeded" if status.state == task_states.TASK_FINISHED else "failed"
        _store(s, job, attempt, status, state, _cause_of(status))


def _ending_of(s: State, job: Job, run: Run, attempt: Attempt, status: TaskStatus) -> Ending:
    task = attempt.task_id.removeprefix(job.task_prefix)
    ending = Ending(task, attempt.index, attempt.agent_id, attempt.host)
    ending.launch, ending.warning = run.restarts, attempt.warning
    if status.state != task_states.TASK_FINISHED:
        ending.state = task_states.short_name(status.state)
        ending.ran = attempt.ran or status.HasField("exit_status")
        ending.kind = _kind_of(attempt, status)
        ending.message = _message_for(job, run, attempt, status, ending.kind)
    if run.end_s is not None:
        return ending
    if run.verdict in (Verdict.RETRY, Verdict.RESTART):
        ending.delay_s = max(0.0, round(run.not_before_s - s.now.wall_s, 3))
    elif retry := job.retries.get((attempt.run, attempt.revision, attempt.index)):
        ending.delay_s = retry.delay_s
    return ending


def _message_for(job: Job, run: Run, attempt: Attempt, status: TaskStatus, kind: str) -> str:
    if kind == "stopped":
        return run.message if run.verdict else attempt.stopping
    message = attempt.message
    if kind == "timeout" and (limit_s := attempt.extended_s or job.spec.timeout_s):
        limit = duration_text(limit_s)
        message = f"killed at its --time-limit of {limit} (on {agent_name(attempt.host)})"
    elif status.reason == TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY:
        message += " (out of memory; raise --mem)"
    return message if status.signalled in message else f"{message}; {status.signalled}"


def _kind_of(attempt: Attempt, status: TaskStatus) -> str:
    if status.state in outcomes.AGENT_LOST:
        return "lost"
    if attempt.stopping:
        return "stopped"
    if outcomes.is_overdue(status):
        return "timeout"
    if outcomes.is_maintenance(status):
        return "maintenance"
    has_exited = status.exit_status.HasField("exit_code") and _cause_of(status) == "exit"
    return "exit" if has_exited else "other"


def record_usage(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    """Add an attempt's usage to the job's last ended task and to the result from `record`."""
    if not status.HasField("total_usage"):
        return
    used = status.total_usage
    usage = _sum((used.peak_memory_bytes, used.user_seconds, used.system_seconds))
    gpus = used.peak_gpu_memory_bytes, used.gpu_measured_seconds, used.gpu_busy_seconds
    gpu_usage = _sum(gpus) if any(gpus) else ()
    job.ended[-1] |= usage_view(usage, gpu_usage)
    s.save(job)
    if (run := job.runs.get(attempt.run)) is None or run.submission is None:
        return
    index = attempt.index
    if job.version_of(attempt).spec.task.gang:
        # Members end both before and after the member that decides the gang's result.
        usage, gpu_usage = _sum(run.usage, usage), _sum(run.gpu_usage, gpu_usage)
        run.usage, run.gpu_usage, index = usage, gpu_usage, 0
        s.save(job, run)
    if (result := run.submission.results.get(index)) is not None:
        result.usage, result.gpu_usage = usage, gpu_usage
        s.ledger.save(run.submission, index)


def record_files(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    """Store what a submission's task has left in its sandbox."""
    run, left = job.runs.get(attempt.run), status.results
    if run is None or (submission := run.submission) is None or not left.files:
        return
    # One task stands for all, so that a sweep does not store its record after every task.
    is_news = not submission.left or left.has_undeclared > submission.has_undeclared
    # A later attempt of that task's index replaces it.
    is_news |= submission.left_by.startswith(f"{attempt.run}.{attempt.index}.")
    if run.instances > 1 and not is_news:
        return
    names = ", ".join(shortened(each, _MAX_NAME) for each in left.names[:_MAX_NAMES])
    submission.left = (
        f"{f'index {attempt.index} ' * (run.instances > 1)}left {'over ' * left.is_partial}"
        f"{left.files:,} file{'s' * (left.files > 1)} ({format_size(left.bytes)}): "
        f"{names}{', and more' * left.has_more_names}"
    )
    submission.has_undeclared, submission.framework_id = left.has_undeclared, attempt.framework_id
    submission.left_by = attempt.task_id.removeprefix(job.task_prefix) * (submission.members == 1)
    submission.has_outputs = bool(job.version_of(attempt).spec.task.outputs)
    s.ledger.save(submission)


def describe_files(submission: Submission) -> str:
    """Say what a submission has left, and how to fetch it. Empty if it has left nothing."""
    # Without a path, `cp` takes only the declared outputs, if there are any.
    path = ":." * (submission.has_outputs and submission.has_undeclared)
    name, task = str(submission.number), submission.left_by
    if task and (last := submission.results.get(int(task.split(".")[1]))) and last.task != task:
        # The number means the last attempt, which has left nothing.
        name = task_prefix_of(submission.job, submission.job_id) + task
    if not submission.left or REMOVED in submission.outputs_warning:
        return ""
    return f"{submission.left}; fetch with `mesos-py cp {name}{path} DEST`"


def _sum(*usages: Sequence[float]) -> Sequence[float]:
    """Combine usages, each of which is empty or has a peak and two times."""
    if not any(usages):
        return ()
    peaks, *times = zip(*filter(None, usages), strict=True)
    return [max(peaks), *(round(sum(each), 3) for each in times)]


def usage_view(usage: Sequence[float], gpu_usage: Sequence[float]) -> dict[str, float]:
    """Return the API fields for a `Result`'s usage, without the unknown ones."""
    if not usage:
        return {}
    (peak, user_s, system_s), (gpu_peak, measured_s, busy_s) = usage, gpu_usage or (0, 0, 0)
    view = {
        "cpu_time": round(user_s + system_s, 3),
        "system_cpu_time": system_s,
        "peak_memory": peak or None,
        "gpu_utilization": utilization(busy_s, measured_s),
        "peak_gpu_memory": gpu_peak or None,
    }
    return {name: value for name, value in view.items() if value is not None}


def retract(s: State, run: Run, index: int) -> None:
    """Undo the record of a lost attempt that has returned, so that it counts as no restart."""
    if run.submission is not None and (result := run.submission.results.pop(index, None)):
        if result.restarts:
            result.restarts -= 1
            run.submission.results[index] = result
        s.ledger.save(run.submission, index)


def record_verdict(s: State, job: Job, run: Run, attempt: Attempt, status: TaskStatus) -> None:
    """Store a gang's result, taken from the member whose exit decided the gang's outcome."""
    if run.submission is not None:
        is_final = run.verdict in (Verdict.SUCCEEDED, Verdict.FAILED)
        _store(s, job, attempt, status, run.verdict if is_final else "pending", _cause_of(status))


def _store(
    s: State, job: Job, attempt: Attempt, status: TaskStatus, state: str, cause: str
) -> None:
    run, ended = job.runs[attempt.run], status.exit_status
    assert run.submission is not None
    if state == "pending" and outcomes.never_arrived(status, ran=attempt.ran):
        return
    is_gang = job.version_of(attempt).spec.task.gang is not None
    index = 0 if is_gang else attempt.index
    if state != "succeeded" and cause == "exit":
        cause = attempt.note_cause or cause
    task = attempt.task_id.removeprefix(job.task_prefix)
    end_s = round(attempt.end_time_s(s.now.wall_s), 3)
    result = Result(task, attempt.host, attempt.start_s, end_s, state, cause)
    result.usage, result.gpu_usage = run.usage, run.gpu_usage
    result.agent_id = attempt.agent_id if status.results.files else ""
    result.restarts = run.restarts if is_gang else run.submission.restarts(index)
    if state != "succeeded":
        result.exit_code = ended.exit_code if ended.HasField("exit_code") else None
        result.signal = ended.signal if ended.HasField("signal") else None
        result.message = (cause == "cancelled" and attempt.stopping) or attempt.message
    places = places_of(run.submission, attempt)
    result.places = () if places == [[attempt.host, ""]] else places
    if (previous := run.submission.results.get(index)) is not None:
        # A lost task that returns, and a second member of a gang, are not further attempts.
        is_same = previous.task == task or previous.restarts == result.restarts
        earlier = previous.earlier if is_same else [*previous.earlier, previous.summary]
        result.earlier = earlier[-max(1, MAX_EARLIER // len(places)) :]
    run.submission.results[index] = result
    s.ledger.save(run.submission, index)
    s.dirty.update(s.ledger.waiters.pop((run.submission.number, index), {}))


def places_of(submission: Submission, attempt: Attempt) -> list[list[str]]:
    """Return the host and the GPU model of an attempt, or the distinct ones of its whole gang."""
    members = zip_longest(submission.hosts, submission.gpu_models, fillvalue="")
    return [list(each) for each in dict.fromkeys(members)] or [[attempt.host, attempt.gpu_model]]


def _cause_of(status: TaskStatus) -> str:
    if status.state == task_states.TASK_FINISHED:
        return "exit"
    if outcomes.is_overdue(status):
        return "timeout"
    if status.reason == TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY:
        return "memory"
    if task_states.is_preempted(status):
        return "preempted"
    if not outcomes.is_fault(status):
        return "lost"
    if status.state == task_states.TASK_KILLED:
        # The master gives this reason when it reclaims idle GPUs for other work.
        return "preempted" if status.reason == TaskStatus.REASON_CONTAINER_LIMITATION else "killed"
    return "exit" if status.HasField("exit_status") else "error"
