"""The dry runs of the actions on a submission."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from frameworks.jobs.core.api.previews import followers, texts
from frameworks.jobs.core.control.nights import time_text
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Attempt
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from frameworks.jobs.core.submissions.progress import Progress
from mesos_py.base.human_units import counted
from mesos_py.model.run_states import RunState
from mesos_py.security.caller import Caller


def nothing(submission: Submission, verb: str) -> list[str]:
    return [f"submission {texts.title(submission)} has nothing to {verb}"]


def cancel(
    s: State, caller: Caller, submission: Submission, active: list[int], tasks: Sequence[Attempt]
) -> list[str]:
    return [
        f"this would cancel {texts.part(submission, active)}",
        *texts.stopped_tasks(s, tasks),
        *followers.describe(s, caller, {submission: index_sets.of(active)}),
    ]


def requeue(
    s: State, progress: Progress, indices: Collection[int], tasks: Sequence[Attempt]
) -> list[str]:
    submission = progress.submission
    if not indices:
        return nothing(submission, "requeue")
    lines = [f"this would run {texts.part(submission, indices)} again, under the same number"]
    if done := sum(progress.state_of(each) is RunState.SUCCEEDED for each in indices):
        lines.append(f"it would replace {counted(done, 'successful result')}")
    lost = [each for each in tasks if each.lost_s]
    lines += texts.stopped_tasks(s, (each for each in tasks if not each.lost_s))
    lines += texts.abandoned_tasks(lost)
    if submission.has_outputs:
        lines.append(
            "each task would start with the declared outputs of its last attempt, if stored"
        )
    return lines


def hold(progress: Progress, waiting: int) -> list[str]:
    return _keeping(progress, waiting, "until it is released")


def defer(s: State, progress: Progress, waiting: int, start_at_s: float) -> list[str]:
    lines = _keeping(progress, waiting, f"until {time_text(start_at_s)}")
    return lines + _lifted(s, progress.submission)


def _keeping(progress: Progress, waiting: int, until: str) -> list[str]:
    what = f"{counted(waiting, 'waiting task')} of submission {texts.title(progress.submission)}"
    lines = [f"this would keep {what} from starting {until}"]
    return lines + ["its running tasks would continue"] * bool(progress.live)


def release(s: State, submission: Submission) -> list[str]:
    if not (lifted := _lifted(s, submission)):
        return [f"submission {texts.title(submission)} has neither a hold nor a start time"]
    return [f"this would let submission {texts.title(submission)} start at its turn", *lifted]


def _lifted(s: State, submission: Submission) -> list[str]:
    lines = []
    if submission.is_held:
        holder = f" of {submission.held_by}" if submission.held_by else ""
        lines.append(f"it would remove the hold{holder}")
    if submission.start_at_s > s.now.wall_s:
        lines.append(f"it would drop the start time, {time_text(submission.start_at_s)}")
    return lines


def front(submission: Submission) -> list[str]:
    what = f"submission {texts.title(submission)}"
    return [f"this would put {what} before its owner's other waiting work, and stop nothing"]


def rerun(earlier: Submission, index: int | None, name: str) -> list[str]:
    what = texts.part(earlier, range(earlier.count) if index is None else [index])
    return [
        f"this would submit {name!r}, with the code, parameters and versions of {what}",
        "the new submission would get its own number, and start without the earlier outputs",
    ]
