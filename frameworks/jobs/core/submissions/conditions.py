"""Hold a submission until its dependencies have ended with the required outcomes."""

from __future__ import annotations

from itertools import islice
from typing import Final

from frameworks.jobs.core.control import runs
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from frameworks.jobs.core.submissions import cancelling
from frameworks.jobs.core.submissions.progress import ENDED, Progress

# For each outcome that a dependency can require, the final states that satisfy it.
OUTCOMES: Final = {"success": ("succeeded",), "failure": ("failed", "cancelled"), "any": ENDED}
_VERBS: Final = {"success": "succeed", "failure": "fail", "any": "end"}


def withhold(s: State, job: Job) -> None:
    """Check a submission's dependencies, and hold, release or cancel the submission accordingly."""
    submission, run = job.submission, job.runs.get(RUN)
    if submission is None or not submission.after:
        return
    if run is None or run.end_s is not None:
        stop_waiting(s, job)
        return
    unmet = []
    for number, index, outcome in submission.after:
        # Treat a dependency that was pruned from the history as met. If the dependency had ended
        # with the wrong outcome, this submission would have been cancelled at that time.
        if (parent := s.ledger.all.get(number)) is None:
            continue
        state = parent.state if index is None else Progress(s, parent).state_of(index)
        if state not in ENDED:
            s.ledger.waiters.setdefault((number, index), {})[job] = None
            unmet.append((number, index, outcome))
        elif state not in OUTCOMES[outcome]:
            fact = f"it {'was ' * (state == 'cancelled')}{state}"
            reason = f"needs {_describe(number, index, outcome)}, but {fact}"
            cancelling.cancel_all(s, job, reason, "dependency")
            runs.withhold(job, run, reason)
            stop_waiting(s, job)
            return
    if unmet:
        others = f", and for {len(unmet) - 1} more" * (len(unmet) > 1)
        job.waits = []
        runs.withhold(job, run, f"waits for {_describe(*unmet[0])}{others}")
    else:
        submission.after = ()
        s.ledger.save(submission)


def wait_for_namesakes(s: State, job: Job) -> None:
    """Hold a submission while `name_limit` of its owner's earlier ones with its name are active."""
    submission, run = job.submission, job.runs.get(RUN)
    if submission is None or not submission.name_limit or run is None or run.end_s is not None:
        return
    namesakes = (
        each.number
        for each in s.ledger.before(submission.number, submission.name_limit_from)
        if each.end_s is None and each.name == submission.name and each.payer == submission.payer
    )
    if len(active := list(islice(namesakes, submission.name_limit))) < submission.name_limit:
        submission.name_limit = submission.name_limit_from = 0
        s.ledger.save(submission)
        return
    for number in active:
        s.ledger.waiters.setdefault((number, None), {})[job] = None
    runs.withhold(job, run, f"waits for submission {active[0]}, which has the same name")


def _describe(number: int, index: int | None, outcome: str) -> str:
    part = "" if index is None else f"index {index} of "
    return f"{part}submission {number} to {_VERBS[outcome]}"


def stop_waiting(s: State, job: Job) -> None:
    """Stop waking a job for its dependencies."""
    assert job.submission is not None
    for number, index, _ in job.submission.after:
        s.ledger.waiters.get((number, index), {}).pop(job, None)
