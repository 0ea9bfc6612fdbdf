"""The typed client for jobs and submissions."""

from frameworks.jobs.client.submission_types import Dependency, Listing, Receipt, Record, Submission
from frameworks.jobs.client.submissions import SubmissionCalls


class JobClient(SubmissionCalls):
    """A client that follows the leading master. Not thread-safe; use it as a context manager."""


__all__ = ["Dependency", "JobClient", "Listing", "Receipt", "Record", "Submission"]
