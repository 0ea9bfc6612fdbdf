"""Present submissions as Slurm jobs, and filter those jobs."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import ceil

from frameworks.jobs.client import Listing, Record, RunState, Submission
from frameworks.slurm.core import file_names, job_ids, ranges
from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.nodes import DEFAULT_PARTITION
from frameworks.slurm.core.options import Options, items

# How long `squeue -t all` lists a job after its end.
MIN_JOB_AGE_S = 300
CODES = {
    "PENDING": "PD",
    "RUNNING": "R",
    "COMPLETING": "CG",
    "COMPLETED": "CD",
    "FAILED": "F",
    "CANCELLED": "CA",
    "TIMEOUT": "TO",
    "OUT_OF_MEMORY": "OOM",
    "NODE_FAIL": "NF",
    "PREEMPTED": "PR",
    # Jobs never have these states here, but state filters must accept them.
    "SUSPENDED": "S",
    "CONFIGURING": "CF",
    "BOOT_FAIL": "BF",
    "DEADLINE": "DL",
    "STOPPED": "ST",
    "REQUEUED": "RQ",
    "RESIZING": "RS",
    "REVOKED": "RV",
    "SPECIAL_EXIT": "SE",
}
ACTIVE = frozenset(("PENDING", "RUNNING", "COMPLETING"))
# By the `state` of a record, which the server derives from its `run_state`. Slurm has no state for
# work that is out of contact, so such work keeps its last known state, with the reason NodeDown.
_STATES = {
    "pending": "PENDING",
    "running": "RUNNING",
    "stopping": "COMPLETING",
    "succeeded": "COMPLETED",
    "cancelled": "CANCELLED",
}
_FAILURES = {
    "timeout": "TIMEOUT",
    "memory": "OUT_OF_MEMORY",
    "lost": "NODE_FAIL",
    "preempted": "PREEMPTED",
    "killed": "CANCELLED",
}
_WAITS = {
    "dependency": "Dependency",
    "queue": "Priority",
    "resources": "Resources",
    "limit": "JobArrayTaskLimit",
    "backoff": "BeginTime",
    "held": "JobHeldUser",
    "hold": "JobHeldUser",
    "deferred": "BeginTime",
}
# Use only reasons that the PSI/J client library knows. An unknown reason makes PSI/J stop polling
# all jobs.
_END_REASONS = {
    "FAILED": "NonZeroExitCode",
    "OUT_OF_MEMORY": "NonZeroExitCode",
    "TIMEOUT": "TimeLimit",
    "NODE_FAIL": "NodeDown",
    "PREEMPTED": "Resources",
}


class Job:
    """One line of a listing: a job, an array element, or the pending elements of an array.

    Attributes:
        tasks: The array task IDs. Empty if the job is not an array.
        step: `.batch` in the extra line that sacct prints for the script.
    """

    __slots__ = ("is_folded", "now_s", "record", "state", "step", "submission", "tasks")

    def __init__(self, of: Submission, record: Record, tasks: list[int], now_s: float) -> None:
        self.submission, self.record, self.tasks, self.now_s = of, record, tasks, now_s
        self.state = _STATES.get(record.state) or _FAILURES.get(record.cause or "", "FAILED")
        self.is_folded, self.step = False, ""

    def detail(self, name: str, missing: str = "") -> str:
        """Return a value that sbatch stored in the submission's details, or `missing`."""
        return self.submission.details.get(name) or missing

    def amount(self, resource: str) -> int:
        """Return the amount of a resource on each node."""
        return ceil(self.submission.resources.get(resource, 0))

    @property
    def number(self) -> int:
        return self.submission.number + self.record.index

    @property
    def array_number(self) -> int:
        return job_ids.array_number(self.submission)

    @property
    def task_text(self) -> str:
        limit = "".join(self.detail("array").partition("%")[1:]) if self.is_folded else ""
        return ranges.ids_text(self.tasks) + limit

    @property
    def id(self) -> str:
        if not self.tasks:
            return str(self.submission.number)
        tasks = f"[{self.task_text}]" if self.is_folded else self.tasks[0]
        return f"{self.array_number}_{tasks}"

    @property
    def partition(self) -> str:
        return self.submission.details.get("partition") or DEFAULT_PARTITION

    @property
    def hosts(self) -> str:
        return "" if self.state == "PENDING" else ",".join(self.record.hosts)

    @property
    def cpus(self) -> int:
        return self.amount("cpus") * self.submission.members

    @property
    def start_s(self) -> float | None:
        return None if self.state == "PENDING" else self.record.start_time

    @property
    def expected_start_s(self) -> float | None:
        planned_s = self.submission.start_at or 0
        return planned_s if self.state == "PENDING" and planned_s >= self.now_s else self.start_s

    @property
    def step_name(self) -> str:
        """The name of the one step that stands for all processes of the job."""
        return "0" if self.detail("holder") else "batch"

    @property
    def elapsed_s(self) -> int:
        start_s = self.start_s
        return 0 if start_s is None else max(0, int((self.record.end_time or self.now_s) - start_s))

    @property
    def limit_s(self) -> float | None:
        return self.record.timeout or self.submission.timeout

    @property
    def left_s(self) -> float | None:
        limit_s = self.limit_s
        return None if limit_s is None else max(0, limit_s - self.elapsed_s)

    @property
    def expected_end_s(self) -> float | None:
        start_s, limit_s = self.start_s, self.limit_s
        return self.record.end_time or (start_s + limit_s if start_s and limit_s else None)

    @property
    def reason(self) -> str:
        """Slurm's reason code for why the job is pending or has ended."""
        cause = self.record.cause or ""
        if self.record.run_state == RunState.OUT_OF_CONTACT:
            return "NodeDown"
        if self.state == "PENDING":
            if cause == "dependency" and self.detail("array-job") and not self.submission.after:
                cause = "limit"
            if cause == "hold" and self.submission.held_by:
                return "JobHeldAdmin"
            return _WAITS.get(cause, "None")
        if cause == "dependency":
            return "DependencyNeverSatisfied"
        if self.state == "FAILED" and cause == "error":
            return "JobLaunchFailure"
        return _END_REASONS.get(self.state, "None")

    @property
    def full_reason(self) -> str:
        """The reason code, followed by the error message if the launch failed."""
        reason = self.reason
        return f"{reason}: {self.record.message}" if reason == "JobLaunchFailure" else reason

    @property
    def exit_status(self) -> tuple[int, int]:
        """The script's exit code and signal."""
        if self.state == "OUT_OF_MEMORY":
            return 0, 125
        if self.record.signal:
            return 0, self.record.signal
        return self.record.exit_code or int(self.state == "FAILED"), 0

    def stream_path(self, stream: int) -> str:
        """Return the path of stdout (0) or stderr (1), or "" if the job is not from sbatch."""
        if not (directory := self.detail("chdir")) or self.detail("holder"):
            return ""
        variables = {
            "SLURM_JOB_ID": str(self.number),
            "SLURM_ARRAY_JOB_ID": str(self.array_number),
            "SLURM_JOB_NAME": self.submission.name,
            "SLURM_JOB_USER": self.submission.user,
        }
        if self.tasks and not self.is_folded:
            variables["SLURM_ARRAY_TASK_ID"] = str(self.tasks[0])
        if self.hosts:
            variables["SLURMD_NODENAME"] = self.record.hosts[0]
        pattern = file_names.patterns(dict(self.submission.details))[stream]
        return file_names.path_of(pattern, variables, directory)


def of_listing(listing: Listing, ids: list[job_ids.JobId] | None = None) -> list[Job]:
    """Return a Slurm `Job` for each index of the listed submissions, filtered by `ids` if given."""
    jobs = []
    for submission in listing.submissions:
        tasks = job_ids.task_ids(submission)
        for record in submission.records:
            jobs.append(
                Job(submission, record, [tasks[record.index]] if tasks else [], listing.time)
            )
    if ids is None:
        return jobs
    named = numbers(ids, listing)
    return [job for job in jobs if job.number in named]


def numbers(ids: Iterable[job_ids.JobId], listing: Listing) -> set[int]:
    """Return the job numbers of all jobs and array elements that `ids` refer to."""
    found = (pair for each in ids for pair in job_ids.resolve(each, listing.submissions))
    return {submission.number + index for submission, indices in found for index in indices}


def fold(jobs: list[Job]) -> list[Job]:
    """Merge the pending elements of each array into one line of the listing."""
    kept = []
    first: dict[object, Job] = {}
    for job in jobs:
        if job.tasks and job.state == "PENDING" and not job.record.restarts:
            job.is_folded = True
            if (head := first.setdefault((job.submission.user, job.array_number), job)) is not job:
                head.tasks += job.tasks
                head.record.cause = job.record.cause
                continue
        kept.append(job)
    return kept


def states(text: str) -> set[str]:
    """Parse a comma-separated list of job states, given as names or short codes such as PD."""
    found: set[str] = set()
    for word in items(text):
        named = {name for name, code in CODES.items() if word.upper() in (name, code, "ALL")}
        if not named:
            raise invalid("state", word, f"must be all, or one of {', '.join(CODES)}")
        found |= named
    return found


# For each filter option, a function that parses the option's value, and a function that returns the
# job's values to compare.
_FILTERS: dict[str, tuple[Callable[[str], Iterable[str]], Callable[[Job], Iterable[str]]]] = {
    "state": (states, lambda job: (job.state,)),
    "user": (items, lambda job: (job.submission.user,)),
    "name": (lambda text: [text, *items(text)], lambda job: (job.submission.name,)),
    "account": (items, lambda job: (job.submission.role,)),
    "partition": (items, lambda job: job.partition.split(",")),
    "nodelist": (ranges.parse_hosts, lambda job: job.hosts.split(",")),
}
FILTERS = frozenset(_FILTERS)


def matching(jobs: list[Job], options: Options) -> list[Job]:
    """Return the jobs that match all filters in `options`."""
    for name, (read, values_of) in _FILTERS.items():
        if name in options:
            wanted = set(read(options[name]))
            jobs = [job for job in jobs if not wanted.isdisjoint(values_of(job))]
    return jobs
