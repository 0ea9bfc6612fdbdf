"""Compute the one state of each task, index and run. Every listing gets its states from here.

An index with a task is starting, running or stopping, or out of contact while the master has no
connection to the task's agent. An unfinished index without a task is held if it could not start
even on an idle cluster until a person acts or a start time comes. That covers a hold, a start time
and a run that a registry restore has suspended. Every other obstacle clears by itself, so an index
that needs resources, a dependency or the end of a backoff is waiting.

A run has the first state of `PRECEDENCE` that one of its indices has. Out of contact comes first,
because it is the only state that may need a person's attention while the other indices run on. A
sweep that has no task at the moment is therefore waiting or held, however many of its indices have
ended. Once all indices have ended, the run has the outcome that `control.runs` gave it. A gang is
one index. It has the state of its lowest-ranked live member, unless any member is out of contact.

The states follow from stored records and from the master's list of absent agents, and never from
`Job.wants` or `Job.waits`. They are therefore right before a job has had its turn in a round.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Attempt, Job, Run
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from mesos_py.model import run_states
from mesos_py.model.run_states import PRECEDENCE, RunState
from mesos_py.scheduler.gang_verdict import Verdict

ENDED: Final = run_states.ENDED
# The outcomes that `Run`, `Submission` and `Result` store. An index that has a "pending" result,
# but is no longer queued, was cancelled before it ran again.
_OUTCOMES: Final = {
    "succeeded": RunState.SUCCEEDED,
    "failed": RunState.FAILED,
    "cancelled": RunState.CANCELLED,
    "stopped": RunState.CANCELLED,
    "pending": RunState.CANCELLED,
}


def is_out_of_contact(s: State, attempt: Attempt) -> bool:
    """Return whether the master has no current report of a task."""
    return bool(attempt.lost_s) or attempt.agent_id in s.absent_agents


def last_known_state(job: Job, attempt: Attempt) -> RunState:
    """Return the state that a live task has if its agent is in contact."""
    run = job.runs.get(attempt.run)
    if attempt.stopping or attempt.dying or (run is not None and run.end_s is not None):
        return RunState.STOPPING
    return RunState.RUNNING if attempt.ran else RunState.STARTING


def task_state(s: State, job: Job, attempt: Attempt) -> RunState:
    """Return the state of a live task."""
    if is_out_of_contact(s, attempt):
        return RunState.OUT_OF_CONTACT
    return last_known_state(job, attempt)


def result_state(submission: Submission, index: int, task: str) -> RunState | None:
    """Return the outcome of an index if it came from `task`, the end of a task's ID."""
    result = submission.results.get(index)
    if result is None or result.task != task or result.state == "pending":
        return None
    return _OUTCOMES[result.state]


def ended_task_state(job: Job, task_id: str, number: int, index: int, ending: str) -> RunState:
    """Return the state of an ended task of run `number`. `ending` is as in `Job.ended`."""
    run = job.runs.get(number)
    submission = run.submission if run is not None else None
    task = task_id.removeprefix(job.task_prefix)
    if submission is not None and (state := result_state(submission, index, task)):
        return state
    if ending == "finished":
        return RunState.SUCCEEDED
    if ending != "killed":
        return RunState.FAILED
    # A kill that the scheduler did not order, such as `mesos-py kill`, fails the index.
    has_failed = run is not None and any(low <= index <= high for low, high in run.failed_indices)
    return RunState.FAILED if has_failed else RunState.CANCELLED


def foremost(states: Iterable[RunState]) -> RunState:
    """Return the state of unfinished work whose parts have the given states."""
    return min(states, key=PRECEDENCE.index)


def hold_of(s: State, job: Job, run: Run) -> str:
    """Return why a run's queued indices are held, as the API's `cause`, or "" if they wait."""
    if (submission := job.submission) is not None:
        # An operator's hold also covers the later runs of the submission's job.
        if submission.held_by or (submission.is_held and run.number == RUN):
            return "hold"
        if run.number == RUN and submission.start_at_s > s.now.wall_s:
            return "deferred"
    return "held" if s.rewind.id and s.rewind.holds(job.id, run.number) else ""


class RunProgress:
    """A snapshot of one run of a batch job. The run must be neither missed nor skipped.

    Attributes:
        tasks: The run's live attempts.
        hold: See `hold_of`.
        queued_state: The state of the unfinished indices that have no task.
    """

    __slots__ = ("_s", "hold", "is_gang", "job", "queued_state", "run", "tasks")

    def __init__(self, s: State, job: Job, run: Run, tasks: Sequence[Attempt]) -> None:
        self._s, self.job, self.run, self.tasks = s, job, run, tasks
        self.hold = hold_of(s, job, run)
        self.queued_state = RunState.HELD if self.hold else RunState.WAITING
        if run.submission is not None:
            self.is_gang = _is_gang(run.submission)
        else:
            version = job.versions.get(run.version)
            self.is_gang = version is not None and version.spec.task.gang is not None

    @property
    def state(self) -> RunState:
        """The state of the whole run."""
        if self.tasks and any(is_out_of_contact(self._s, each) for each in self.tasks):
            return RunState.OUT_OF_CONTACT
        return self.last_known_state

    @property
    def last_known_state(self) -> RunState:
        """The state that the run has if all its agents are in contact."""
        run, tasks = self.run, self.tasks
        if tasks:
            deciding = [min(tasks, key=lambda each: each.index)] if self.is_gang else tasks
            return foremost({last_known_state(self.job, each) for each in deciding})
        if run.end_s is None:
            return self.queued_state
        # A submission ends in the next round, which stores its end time with its outcome.
        is_settled = run.submission is None or run.submission.end_s is not None
        return _OUTCOMES[run.state] if is_settled else RunState.STOPPING

    @property
    def queued(self) -> int:
        """The number of tasks that the run has yet to launch."""
        run, retries = self.run, self.job.retries
        if run.end_s is not None:
            return 0
        if self.is_gang:
            return 0 if self.tasks else run.instances
        retrying = sum(each.run == run.number for each in retries.values()) if retries else 0
        return len(run.fresh) + retrying

    def tasks_by_state(self) -> dict[RunState, list[Attempt]]:
        """Group the live tasks by the state of their index. A gang's members share one state."""
        if self.is_gang and self.tasks:
            return {self.state: list(self.tasks)}
        groups = defaultdict(list)
        for each in self.tasks:
            groups[task_state(self._s, self.job, each)].append(each)
        return groups


class JobProgress:
    """A snapshot of the runs of one batch job.

    Attributes:
        unfinished: The runs that are active, or whose end is not complete.
    """

    __slots__ = ("_job", "_s", "_tasks", "unfinished")

    def __init__(self, s: State, job: Job) -> None:
        self._s, self._job = s, job
        self._tasks: dict[int, list[Attempt]] = {}
        for each in job.attempts.values() if job.runs else ():
            self._tasks.setdefault(each.run, []).append(each)
        self.unfinished = [
            self.of(run)
            for run in job.runs.values()
            if run.end_s is None
            or run.number in self._tasks
            or (run.submission is not None and run.submission.end_s is None)
        ]

    def of(self, run: Run) -> RunProgress:
        """Return the snapshot of a run that is neither missed nor skipped."""
        return RunProgress(self._s, self._job, run, self._tasks.get(run.number, ()))

    @property
    def state(self) -> RunState | None:
        """The state of the unfinished runs together, or None if all runs have ended."""
        return foremost(each.state for each in self.unfinished) if self.unfinished else None

    def counts(self) -> dict[RunState, int]:
        """Return how many live or queued tasks of the unfinished runs are in each state."""
        found = Counter[RunState]()
        for each in self.unfinished:
            found.update({state: len(tasks) for state, tasks in each.tasks_by_state().items()})
            found[each.queued_state] += each.queued
        return +found


def _is_gang(submission: Submission) -> bool:
    return bool(submission.hosts) or submission.members > 1


class Progress:
    """A snapshot of one submission, with the state of each index.

    Attributes:
        job: The submission's job, or None once the submission has ended.
        run: The job's active run, or None.
        live: The attempts by index. A gang is represented by its lowest-ranked live member.
        absent: The attempts that are out of contact, by index. Any such member represents its gang.
    """

    __slots__ = ("_retrying", "_whole", "absent", "is_gang", "job", "live", "run", "submission")

    def __init__(self, s: State, submission: Submission) -> None:
        self.submission, self.is_gang = submission, _is_gang(submission)
        self.job = job = s.ledger.job_of(submission) if submission.end_s is None else None
        run = job.runs.get(RUN) if job is not None else None
        self.run = run if run is not None and run.end_s is None else None
        self.live: dict[int, Attempt] = {}
        self.absent: dict[int, Attempt] = {}
        self._retrying: set[int] = set()
        self._whole: RunProgress | None = None
        if job is None or run is None:
            return
        tasks = [each for each in job.attempts.values() if each.run == RUN]
        self._whole = RunProgress(s, job, run, tasks)
        if job.retries:
            self._retrying = {each.index for each in job.retries.values() if each.run == RUN}
        if tasks:
            self.live = {each.index: each for each in tasks}
            # An unreachable member goes last, so that it represents its gang.
            absent = sorted((a for a in tasks if is_out_of_contact(s, a)), key=lambda a: a.lost_s)
            self.absent = {0 if self.is_gang else each.index: each for each in absent}
            if self.is_gang:
                self.live = {0: self.live[min(self.live)]}

    @property
    def state(self) -> RunState:
        """The state of the whole submission."""
        return RunState.OUT_OF_CONTACT if self.absent else self.last_known_state

    @property
    def last_known_state(self) -> RunState:
        """The state that the submission has if all its agents are in contact."""
        if self._whole is not None:
            return self._whole.last_known_state
        return _OUTCOMES.get(self.submission.state, RunState.STOPPING)

    def state_of(self, index: int) -> RunState:
        """Return the state of an index."""
        return RunState.OUT_OF_CONTACT if index in self.absent else self.last_known_state_of(index)

    def last_known_state_of(self, index: int) -> RunState:
        """Return the state that an index has if its agents are in contact."""
        if (whole := self._whole) is not None:
            if (attempt := self.live.get(index)) is not None:
                return last_known_state(whole.job, attempt)
            if self._is_queued(index):
                return whole.queued_state
        result = self.submission.results.get(index)
        return RunState.CANCELLED if result is None else _OUTCOMES[result.state]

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

    def counts(self) -> tuple[dict[RunState, int], dict[RunState, int]]:
        """Count the indices by state, and by last known state, omitting empty states."""
        known = Counter(map(self.last_known_state_of, range(self.submission.count)))
        if not self.absent:
            return known, known
        current = known - Counter(map(self.last_known_state_of, self.absent))
        current[RunState.OUT_OF_CONTACT] = len(self.absent)
        return current, known
