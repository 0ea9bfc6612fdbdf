"""The records of a submission, which outlive its job.

A submission is the first run of a batch job. As in `records`, constructor arguments are stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

RUN: Final = 1


def payer_of(owner: str | None, user: str) -> str:
    """Name the party whose budget a job uses. Without security, that is the Unix user."""
    return f"user {user!r}" if owner is None else repr(owner)


@dataclass(slots=True)
class Result:
    """How the latest attempt at an index ended. A gang has one result, at index 0."""

    # The part of the task's ID that follows the job's prefix.
    task: str
    host: str
    start_s: float
    end_s: float
    # "succeeded", "failed" or "cancelled", or "pending" if another attempt was to follow.
    state: str = "succeeded"
    cause: str = "exit"
    exit_code: int | None = 0
    signal: int | None = None
    # The number of earlier attempts that ran.
    restarts: int = 0
    message: str = ""


@dataclass(eq=False, slots=True)
class Submission:
    """A numbered one-off job. Its index N has the number `number + N`."""

    number: int
    name: str
    job: str
    job_id: str
    role: str
    user: str
    submit_s: float
    # The resources of each task.
    resources: dict[str, float]
    owner: str | None = None
    # The number of indices, and of tasks for each index. Only a gang has several members.
    count: int = 1
    members: int = 1
    timeout_s: float | None = None
    details: dict[str, str] | None = None
    request_id: str = ""
    # A checksum of the definition, to detect a request ID that is reused for a different job.
    checksum: int = 0
    # Whether the client chose the job's name, so that `GET /jobs` always lists the job.
    is_named: bool = False
    # The dependencies, as (submission number, index or None, outcome). Cleared once all are met.
    after: Sequence[Sequence[Any]] = ()
    # The credential for the submission's tasks: None if they get none, and "" after the end.
    token: str | None = field(default=None, repr=False)
    # The hosts of a gang's latest launch, by rank.
    hosts: Sequence[str] = ()
    # The latest cancellation, which explains the indices that ended without a task.
    cancel_s: float | None = None
    cancel_cause: str = "cancelled"
    cancel_message: str = ""
    # Set when the submission's last task has ended.
    end_s: float | None = None
    state: str = ""
    message: str = ""
    results: dict[int, Result] = field(default_factory=dict, init=False)
    # The approximate size of the submission's record in bytes, without its results.
    size: int = field(default=0, init=False)
    # The value of the ledger's change counter when this submission last changed.
    stamp: int = field(default=0, init=False)

    @property
    def payer(self) -> str:
        """The party whose budget the submission uses."""
        return payer_of(self.owner, self.user)

    def restarts(self, index: int) -> int:
        """Return how many attempts at an index have run and ended."""
        result = self.results.get(index)
        return 0 if result is None else result.restarts + 1
