"""The submission whose outputs another one gets with `--from`."""

from __future__ import annotations

from frameworks.jobs.core.control import runs
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from frameworks.jobs.core.submissions import cancelling


def problem(parent: Submission | None, index: int | None) -> str:
    """Return why an ended submission, or its one `index`, has no outputs to give, or ""."""
    if parent is None:
        return "is no longer stored"
    if index is not None:
        return "" if index in parent.results else f"never ran index {index}"
    if len(parent.results) < parent.count:
        return "never ran" + " some of its indices" * bool(parent.results)
    return ""


def cancel_if_orphaned(s: State, job: Job) -> None:
    """Cancel a submission that is ready to start, but cannot get the outputs that it asked for."""
    submission, run = job.submission, job.runs.get(RUN)
    if submission is None or not submission.outputs_from or run is None or not job.wants:
        return
    number, index = submission.outputs_from
    if found := problem(s.ledger.all.get(number), index):
        reason = f"needs the outputs of submission {number}, which {found}"
        cancelling.cancel_all(s, job, reason, "dependency")
        runs.withhold(job, run, reason)
