"""The JSON views of submissions. Keys without a value are left out, because lists are long."""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from frameworks.jobs.core.api import coarse_states, waits
from frameworks.jobs.core.api.views import Json, origin_of
from frameworks.jobs.core.spec.grid import parameters_of
from frameworks.jobs.core.state.records import Attempt, Job, task_prefix_of
from frameworks.jobs.core.state.results import describe_files, usage_view
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from frameworks.jobs.core.submissions import image_tags
from frameworks.jobs.core.submissions.progress import ENDED, Progress
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.run_states import QUEUED, RunState

# A reply explains why at most this many submissions are waiting, because each explanation scans all
# agents.
_MAX_EXPLAINED: Final = 20
_LINE_FIELDS: Final = attrgetter(
    "owner",
    "role",
    "user",
    "members",
    "resources",
    "timeout_s",
    "start_at_s",
    "is_held",
    "held_by",
    "nice",
    "outputs_from",
    "grid",
    "git",
    "rerun_of",
)


def _present(view: Json) -> Json:
    return {key: value for key, value in view.items() if value is not None}


class Viewer:
    """A builder of the submission rows in one API reply."""

    def __init__(self, s: State) -> None:
        self._s, self._explained = s, 0

    def submission(self, submission: Submission, indices: range | None) -> Json:
        """Return a submission's row, with a record for each index in `indices`.

        If `indices` is None, the row has the number of indices in each state instead.
        """
        progress = Progress(self._s, submission)
        view = header(submission)
        view["run_state"] = progress.state
        view["state"] = coarse_states.OF_SUBMISSION[progress.last_known_state]
        cause, view["message"] = "", submission.message
        if progress.job is not None and progress.run is not None:
            cause, view["message"] = self._wait(progress.job)
        if progress.job is not None and progress.absent:
            first = max(progress.absent.values(), key=lambda each: each.lost_s)
            view["message"] = waits.absence(progress.job, first)
        job = self._s.ledger.job_of(submission)
        undelivered = job.undelivered if job else ""
        if any(warnings := (submission.outputs_warning, undelivered, image_tags.warning(job))):
            view["warning"] = "; ".join(filter(None, warnings))
        if submission.left and submission.end_s is not None:
            view["results"] = describe_files(submission)
        if indices is None:
            view["run_counts"], last_known = progress.counts()
            view["counts"] = coarse_states.of_counts(last_known)
        else:
            wall_s = self._s.now.wall_s
            view["records"] = [_record(progress, index, cause, wall_s) for index in indices]
        return view

    def records(self, progress: Progress, indices: Iterable[int]) -> list[Json]:
        """Return the records of some indices."""
        cause = waits.cause(progress.job)[0] if progress.job is not None else ""
        return [_record(progress, index, cause, self._s.now.wall_s) for index in indices]

    def _wait(self, job: Job) -> tuple[str, str]:
        """Return why the queued indices have not started, as a cause code and a message."""
        if (found := waits.cause(job))[0] != "resources":
            return found
        self._explained += 1
        described = waits.describe(self._s, job) if self._explained <= _MAX_EXPLAINED else None
        return "resources", described[0]["reason"] if described else "waits for resources"


class DeltaViewer(Viewer):
    """A `Viewer` that delta-encodes rows: each row has only its changes from the previous row."""

    def __init__(self, s: State) -> None:
        super().__init__(s)
        self._before: Json = {}
        self._line: object = None

    def submission(self, submission: Submission, indices: range | None) -> Json:
        """Return the keys that differ from the previous row. A removed key has the value None."""
        before, line = self._before, self._line_of(submission)
        if line is not None and line == self._line:
            # Fast path for similar queued submissions, which make up most of a long listing.
            # Building their full rows would triple the cost.
            row: Json = {"number": submission.number, "job": submission.job}
            row["submit_time"] = submission.submit_s
            if submission.name != before["name"] or submission.details != before.get("details"):
                row |= {"name": submission.name, "details": submission.details}
            if (command := submission.command or None) != before.get("command"):
                row["command"] = command
        else:
            whole = dict.fromkeys(before) | super().submission(submission, indices)
            row = {key: value for key, value in whole.items() if before.get(key) != value}
        before |= row
        self._line = line
        return row

    def _line_of(self, submission: Submission) -> object:
        """Return a key that is equal for queued submissions with nearly identical rows.

        Such rows differ only in number, job, submit time, name, command and details. Return None
        for an array, and for a submission that has dependencies, has run, or is not waiting.
        """
        if submission.count > 1 or submission.hosts or submission.results or submission.after:
            return None
        job = self._s.ledger.job_of(submission)
        if job is None or job.attempts or job.wants or not job.waits or job.runs[RUN].end_s:
            return None
        return job.waits[-1][2:], job.undelivered, image_tags.warning(job), _LINE_FIELDS(submission)


def header(submission: Submission) -> Json:
    """Return the keys of a submission's row that do not depend on its tasks."""
    view = {
        "number": submission.number,
        "name": submission.name,
        "job": submission.job,
        "role": submission.role,
        "user": submission.user,
        "count": submission.count,
        "resources": submission.resources,
        "submit_time": submission.submit_s,
    }
    if submission.owner is not None:
        view["owner"] = submission.owner
    if submission.members > 1:
        view["members"] = submission.members
    if submission.timeout_s is not None:
        view["timeout"] = submission.timeout_s
    if submission.end_s is not None:
        view["end_time"] = submission.end_s
    if submission.start_at_s:
        view["start_at"] = submission.start_at_s
    if submission.held_by:
        view["held_by"] = submission.held_by
    if submission.nice:
        view["nice"] = submission.nice
    if submission.outputs_from:
        view["outputs_from"] = "_".join(str(e) for e in submission.outputs_from if e is not None)
    view |= origin_of(submission)
    if submission.details:
        view["details"] = submission.details
    if submission.after:
        view["after"] = [{"number": n, "index": i, "outcome": o} for n, i, o in submission.after]
    return view


def _record(progress: Progress, index: int, wait_cause: str, wall_s: float) -> Json:
    submission, state = progress.submission, progress.last_known_state_of(index)
    view: Json = {"index": index, "run_state": state, "state": coarse_states.OF_SUBMISSION[state]}
    if submission.grid:
        view["parameters"] = parameters_of(submission.grid, index)
    result, restarts = submission.results.get(index), submission.restarts(index)
    if progress.is_gang and progress.run is not None:
        restarts = progress.run.restarts
    if (attempt := progress.live.get(index)) is not None:
        view |= _live(submission, attempt)
        notice, until_s = attempt.notice
        if wall_s < until_s and attempt.is_up:
            view["message"] = notice
        if absent := progress.absent.get(index):
            view["run_state"] = progress.state_of(index)
            how = "unreachable" if absent.lost_s else "disconnected"
            view["message"] = f"{agent_name(absent.host)} is {how}"
            if absent.lost_s:
                view["cause"] = "unreachable"
        if state is RunState.STOPPING:
            view["cancelling"] = progress.is_cancelled(index)
    elif state in QUEUED:
        view["cause"] = wait_cause
    elif result is None or result.state == "pending":
        view |= _without_task(submission)
    else:
        restarts = result.restarts
        view |= _present({"exit_code": result.exit_code, "signal": result.signal}) | {
            "cause": result.cause,
            "hosts": list(submission.hosts or [result.host]),
            "task_id": task_prefix_of(submission.job, submission.job_id) + result.task,
            "start_time": result.start_s,
            "end_time": result.end_s,
            "message": result.message,
            **usage_view(result.usage, result.gpu_usage),
        }
    if restarts:
        view["restarts"] = restarts
        if result is not None and result.message and state not in ENDED:
            view["previous_message"] = "requeued" if result.cause == "requeued" else result.message
    return view


def _live(submission: Submission, attempt: Attempt) -> Json:
    cause, message = None, attempt.stopping or attempt.message
    if attempt.paused or not attempt.ran:
        cause = "paused" if attempt.paused else "starting"
    return _present({"cause": cause, "timeout": attempt.extended_s or None}) | {
        "hosts": list(submission.hosts or [attempt.host]),
        "task_id": attempt.task_id,
        "start_time": attempt.start_s,
        "message": message,
    }


def _without_task(submission: Submission) -> Json:
    """Describe an index that was cancelled while it waited."""
    return _present({"end_time": submission.cancel_s or submission.end_s}) | {
        "cause": submission.cancel_cause,
        "message": submission.cancel_message or submission.message,
    }
