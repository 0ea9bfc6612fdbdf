"""Derive the state of a submission's indices from its run, attempts and results."""

from __future__ import annotations

from collections import Counter
from typing import Final

from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Attempt
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from mesos_py.scheduler.gang_verdict import Verdict

ENDED: Final = ("succeeded", "failed", "cancelled")


class Progress:
    """A snapshot of one submission.

    Attributes:
        job: The submission's job, or None once the submission has ended.
        run: The job's active run, or None.
        live: The attempts by index. A gang is represented by its lowest-ranked live member.
        lost: The attempts on unreachable agents, by index. Any lost member represents its gang.
    """

    __slots__ = ("_retrying", "is_gang", "job", "live", "lost", "run", "submission")

    def __init__(self, s: State, submission: Submission) -> None:
        self.submission = submission
        self.job = job = s.ledger.job_of(submission) if submission.end_s is None else None
        run = job.runs.get(RUN) if job is not None else None
        self.run = run if run is not None and run.end_s is None else None
        self.is_gang = bool(submission.hosts) or submission.members > 1
        self.live: dict[int, Attempt] = {}
        self.lost: dict[int, Attempt] = {}
        self._retrying: set[int] = set()
        if job is not None and (job.attempts or job.retries):
            self.live = {each.index: each for each in job.attempts.values() if each.run == RUN}
            self._retrying = {each.index for each in job.retries.values() if each.run == RUN}
            self.lost = {0 if self.is_gang else i: a for i, a in self.live.items() if a.lost_s}
            if self.is_gang and self.live:
                self.live = {0: self.live[min(self.live)]}

    @property
    def state(self) -> str:
        """The state of the whole submission."""
        if self.submission.state or self.run is None:
            return self.submission.state or "stopping"
        states = set(map(self.state_of, self.live))
        return (
            "running" if "running" in states else "stopping" if "stopping" in states else "pending"
        )

    def state_of(self, index: int) -> str:
        """Return the state of an index."""
        if (attempt := self.live.get(index)) is not None:
            if attempt.stopping or attempt.dying or self.run is None:
                return "stopping"
            return "running" if attempt.ran else "pending"
        if self._is_queued(index):
            return "pending"
        result = self.submission.results.get(index)
        return "cancelled" if result is None or result.state == "pending" else result.state

    def is_cancelled(self, index: int) -> bool:
        """Return whether a live index was cancelled, alone or with its whole run."""
        if self.job is None or (run := self.job.runs.get(RUN)) is None:
            return False
        return run.state == "stopped" or index_sets.has(index_sets.unpack(run.cancelled), index)

    def _is_queued(self, index: int) -> bool:
        if (run := self.run) is None:
            return False
        if self.is_gang:
            return run.verdict not in (Verdict.SUCCEEDED, Verdict.FAILED)
        return index in self._retrying or run.is_fresh(index)

    def counts(self) -> dict[str, int]:
        """Return the number of indices in each state, omitting states without indices."""
        return Counter(map(self.state_of, range(self.submission.count)))
