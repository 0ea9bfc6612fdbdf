"""Texts that job records store as markers keep their wording."""

from frameworks.jobs.core.state.records import Attempt
from frameworks.jobs.core.state.rewind import UNKNOWN_RESULT


def test_markers_in_stored_job_records_are_unchanged():
    assert (Attempt.REQUEUED, Attempt.REVOKED) == ("requeued", "Preempted: ")
    assert UNKNOWN_RESULT == "the result is unknown, because the registry was restored or accepted"
