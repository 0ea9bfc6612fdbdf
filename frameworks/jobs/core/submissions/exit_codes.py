"""The exit code of an ended submission, which `mesos-py run` exits with."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.state.submission import Result, Submission
from mesos_py.base.exit_codes import Exit, of_signal

_SIGTERM: Final = 15


def of_submission(submission: Submission) -> int:
    """Return the code of the lowest index that failed, or else of the lowest that was cancelled."""
    if submission.state == "succeeded":
        return Exit.OK
    if submission.cancel_cause == "timeout":
        return Exit.TIMED_OUT
    results = [result for _, result in sorted(submission.results.items())]
    for state in ("failed", "cancelled"):
        if result := next((each for each in results if each.state == state), None):
            return _of_result(result)
    return Exit.NOT_RUN


def _of_result(result: Result) -> int:
    if result.cause == "timeout":
        return Exit.TIMED_OUT
    if result.signal is not None:
        return of_signal(result.signal)
    if result.exit_code is None:
        return Exit.NEGATIVE if result.cause == "memory" else Exit.NOT_RUN
    # A task that exits with 0 when it is asked to stop has not finished its work.
    return result.exit_code or (Exit.NEGATIVE if result.cause == "exit" else of_signal(_SIGTERM))
