"""The records of a job.

Constructor arguments are stored, and their times are Unix seconds. Fields with `init=False` start
afresh after a restart, and their times are monotonic.
"""

from __future__ import annotations

import bisect
import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, ClassVar, Final, NamedTuple

from frameworks.jobs.core.spec import JobSpec, parse_job
from frameworks.jobs.core.spec.templates import Template
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.pace import Pace
from frameworks.jobs.core.state.submission import Submission, payer_of
from mesos_py.scheduler.avoidance import NO_AGENTS, Avoidance
from mesos_py.security.authorization.authorizer import Authorizer

ACTIVE_UPDATES: Final = ("waiting", "canary", "awaiting_promotion", "rolling", "rolling_back")
# The metadata of a stored field that format 5 added. The field needs a plain `default`, which is
# not written.
FORMAT_5: Final = {"format": 5}


def task_prefix_of(name: str, job_id: str) -> str:
    """Return the start of a job's task IDs."""
    return f"{name.replace('/', '_')}.{job_id}."


class Account(NamedTuple):
    """The owner, role, user and GPU use that all jobs of one framework share."""

    owner: str | None
    role: str
    user: str
    # The GPU capability applies to a whole framework, and lets all its tasks fill GPU agents.
    gpus: bool


class Rank(NamedTuple):
    """The precedence of a job among its owner's work. A greater rank goes first."""

    priority: int
    is_service: bool
    # Whether the service lacks ready instances. An update alone does not justify preempting a long
    # batch task.
    is_urgent: bool = True


class Read(NamedTuple):
    """A template's use of a job's endpoints. If `is_required`, an endpoint must be ready."""

    template: Template
    job: str
    is_required: bool


@dataclass(eq=False)
class Version:
    """One definition of a job. Versions that run the same task share a `revision`."""

    number: int
    revision: int
    document: dict[str, Any]
    owner: str | None
    role: str
    user: str
    secret_env: dict[str, str] = field(default_factory=dict, repr=False)
    # The base64-encoded contents of each secret file, by path.
    secret_files: dict[str, str] = field(default_factory=dict, repr=False)
    # The text of a Docker config.json.
    registry_config: str = field(default="", repr=False)
    uploads: list[str] = field(default_factory=list)
    time_s: float = 0.0
    author: str | None = None
    cause: str = ""
    stable: bool = False
    # The service port of each entry in `ports`, either from the definition or assigned.
    service_ports: list[int] = field(default_factory=list)
    # Fields of a Marathon app that `document` cannot reproduce. They affect only /v2.
    annotations: dict[str, Any] = field(default_factory=dict)
    # The names in `after` that are batch jobs for a service, or services for a batch job. They are
    # stored, so that deleting a service does not change what starts the runs of a batch job.
    gates: Sequence[str] = field(default=(), metadata=FORMAT_5)
    # For each template, the jobs that it reads, and whether each must have a ready endpoint.
    template_jobs: Sequence[dict[str, bool]] = field(default=(), metadata=FORMAT_5)
    # The keys of the `secret_files` that have records of their own, by path.
    shared_files: dict[str, str] | None = field(default=None, metadata=FORMAT_5)
    # The ACLs against which the owner's rights were last checked, and what they denied.
    checked_by: Authorizer | None = field(default=None, init=False)
    denial: str = field(default="", init=False)

    @cached_property
    def spec(self) -> JobSpec:
        """The parsed document."""
        return parse_job(self.document)

    @cached_property
    def account(self) -> Account:
        """The key of the framework that runs this version."""
        return Account(self.owner, self.role, self.user, "gpus" in self.spec.task.size.scalars)

    @property
    def payer(self) -> str:
        """The party whose storage budget this version uses."""
        return payer_of(self.owner, self.user)

    @property
    def parents(self) -> list[str]:
        """The names in `after` whose results start the runs of a batch job."""
        return [name for name in self.spec.after if name not in self.gates]

    @property
    def has_trigger(self) -> bool:
        """Whether a schedule or parents start the runs of a batch job, and not `job apply`."""
        return bool(self.spec.schedule or self.parents)

    @cached_property
    def reads(self) -> list[Read]:
        """Each use of a job's endpoints by a template."""
        pairs = zip(
            self.spec.task.templates if self.template_jobs else (), self.template_jobs, strict=True
        )
        return [Read(template, *each) for template, jobs in pairs for each in jobs.items()]

    def runs_like(self, other: Version) -> bool:
        """Return whether the two versions run identical tasks."""
        return (
            (self.spec.task, self.account) == (other.spec.task, other.account)
            and self.secret_env == other.secret_env
            and self.secret_files == other.secret_files
            and self.registry_config == other.registry_config
        )


@dataclass(slots=True)
class Revocation:
    """The master's notice that it will kill an attempt at the Unix time `deadline_s`."""

    offer_id: str
    deadline_s: float
    reason: str
    # The monotonic time from which the notice counts as withdrawn.
    called_off_s: float = math.inf


@dataclass(slots=True)
class Rendering:
    """The state of sending new endpoints, identified by `digest`, to an attempt's templates."""

    digest: str
    token: str
    problem: str
    # When to send the endpoints again, and the pause that led to that time.
    due_s: float = -math.inf
    pause_s: float = 0.0


class Drain(NamedTuple):
    """The Unix times of a drain's deadline, and of the point halfway to that deadline."""

    deadline_s: float
    halfway_s: float


@dataclass(eq=False, slots=True)
class Attempt:
    """A task that may exist on an agent."""

    # The prefix of `stopping` if the attempt was withdrawn only because of a revocation.
    REVOKED: ClassVar[str] = "Preempted: "
    # The value of `stopping` if the attempt's index is to run again.
    REQUEUED: ClassVar[str] = "requeued"

    task_id: str
    framework_id: str
    agent_id: str
    host: str
    version: int
    revision: int
    start_s: float
    run: int = 0
    index: int = 0
    # The number of earlier attempts at this index that failed.
    failures: int = 0
    ports: list[int] = field(default_factory=list)
    # The agent's attributes that `max_per` uses. They are stored here because the cell state omits
    # unreachable agents.
    attributes: dict[str, str] | None = None
    ran: bool = False
    # The latest health check result, or None before the first. Always True without a health check.
    healthy: bool | None = None
    was_ready: bool = False
    # Whether the task has been ready for `stable_for`.
    proven: bool = False
    # Why the scheduler is stopping the task, or "" if it is not.
    stopping: str = ""
    # Whether the agent has begun to kill the task.
    dying: bool = False
    lost_s: float = 0.0
    # The service for which release 0.3.0 was killing this batch task at the time of an upgrade.
    evicted: str = ""
    # When the task's `timeout` would end without pauses.
    deadline_s: float | None = None
    # Whether the task must be replaced because the output of a template has changed.
    outdated: bool = field(default=False, metadata=FORMAT_5)
    # What the task has given as the reason for its failure.
    note: str = field(default="", metadata=FORMAT_5)
    # Whether the run has counted this attempt as a success or a failure.
    is_counted: bool = field(default=False, init=False)
    rendering: Rendering | None = field(default=None, init=False)
    # Whether the master has paused the task, the total length of its pauses, and when that length
    # was reported. Reconciliation restores these fields.
    paused: bool = field(default=False, init=False)
    paused_s: float = field(default=0.0, init=False)
    pause_reported_s: float = field(default=0.0, init=False)
    message: str = field(default="", init=False)
    # What the task's launch is waiting for on the agent.
    wait_reason: str = field(default="", init=False)
    # Whether the task was launched, or reported by the master, during the current subscription.
    confirmed: bool = field(default=False, init=False)
    # The latest TaskState that the master or agent reported.
    reported: int | None = field(default=None, init=False)
    ready_since_s: float = field(default=math.inf, init=False)
    # The round in which the task was removed from discovery, and the end of its drain time.
    stopped_round: int = field(default=-1, init=False)
    kill_s: float | None = field(default=None, init=False)
    kill_sent: bool = field(default=False, init=False)
    # The limit on the task's grace period that a stop request has set.
    max_grace_s: float = field(default=math.inf, init=False)
    revocation: Revocation | None = field(default=None, init=False)
    # The drain of the task's agent, and whether half of the time to its deadline has passed.
    drain: Drain | None = field(default=None, init=False)
    is_late: bool = field(default=False, init=False)

    @property
    def is_revoked(self) -> bool:
        """Whether the task is stopping for a revocation that the master may still cancel."""
        return self.stopping.startswith(self.REVOKED) and not self.kill_sent

    @property
    def is_requeued(self) -> bool:
        """Whether the task is being stopped so that its index runs again."""
        return self.stopping == self.REQUEUED

    @property
    def ready(self) -> bool:
        """Whether the task is running, healthy and not stopping, so that discovery lists it."""
        return self.ran and bool(self.healthy) and not (self.stopping or self.dying or self.lost_s)

    @property
    def overdue_s(self) -> float:
        """When the task's `timeout` expires, or infinity if it has no timeout or is paused."""
        return math.inf if self.paused or not self.deadline_s else self.deadline_s + self.paused_s

    @property
    def counts(self) -> bool:
        """Whether the task is ready and stable, so that it can replace an older instance."""
        return self.proven and self.confirmed and self.ready


@dataclass(eq=False, slots=True)
class Retry:
    """An index that waits for another attempt."""

    run: int
    revision: int
    index: int
    failures: int = 0
    not_before_s: float = 0.0
    delay_s: float = 0.0
    agent_id: str = ""
    message: str = ""
    due_s: float = field(default=-math.inf, init=False)

    @property
    def slot(self) -> tuple[int, int, int]:
        """The key in `Job.retries`."""
        return self.run, self.revision, self.index


@dataclass(eq=False, slots=True)
class Run:
    """A run of a batch job. An index that is not `fresh` and has no attempt or retry has ended."""

    number: int
    version: int
    state: str
    cause: str
    start_s: float
    instances: int = 0
    scheduled_s: float | None = None
    end_s: float | None = None
    env: dict[str, str] = field(default_factory=dict)
    next_index: int = 0
    succeeded: int = 0
    failed: int = 0
    # The failed indices as inclusive ranges. If there are too many, the rest are in `unlisted`.
    failed_indices: list[list[int]] = field(default_factory=list)
    message: str = ""
    # The number of missed or skipped times that this record stands for.
    times: int = 0
    # For a gang: the `Verdict` to apply once all members have ended, and the index that caused it.
    verdict: str = ""
    culprit: int = 0
    # The gang's earlier attempts, how many of them used a retry, and the end of its backoff.
    restarts: int = 0
    failures: int = 0
    not_before_s: float = 0.0
    # Whether the run waits for its parents to succeed, although `after` did not trigger the run.
    needs_parents: bool = field(default=False, metadata=FORMAT_5)
    # Whether the run is for a different night than the job's last result, which it may overwrite.
    backfill: bool = field(default=False, metadata=FORMAT_5)
    # Whether the run started while the clock was hours ahead. Its scheduled time may run again.
    premature: bool = field(default=False, metadata=FORMAT_5)
    # The first image digest that a task of the run reported, to which later tasks are pinned.
    image_digest: str = field(default="", metadata=FORMAT_5)
    # Three packed `index_sets`. `selection` has the indices to run, or is None for all. `unlisted`
    # has the failed indices that `failed_indices` omits. `cancelled` has the indices that were
    # cancelled, or were unfinished when the run ended.
    selection: str | None = field(default=None, metadata=FORMAT_5)
    unlisted: str = field(default="", metadata=FORMAT_5)
    cancelled: str = field(default="", metadata=FORMAT_5)
    submission: Submission | None = field(default=None, init=False)
    # Whether a warning has been logged that the run's tasks use different image digests.
    is_mixed: bool = field(default=False, init=False)
    avoidance: Avoidance = field(default_factory=Avoidance, init=False)
    # When the run last made progress or was held, and whether it is held now, for example by a
    # parent or an earlier run.
    progress_s: float = field(default=-math.inf, init=False)
    held: bool = field(default=False, init=False)
    # If this run replaced a stuck run, the Unix time at which the stuck run was queued.
    queued_s: float | None = field(default=None, init=False)

    @property
    def has_begun(self) -> bool:
        """Whether the run has launched a task."""
        return bool(self.next_index or self.verdict or self.restarts)

    @property
    def fresh(self) -> Sequence[int]:
        """The indices that are still waiting for their first launch, in ascending order."""
        if self.selection is None:
            return range(self.next_index, self.instances)
        selected = index_sets.members(self.selection)
        return selected[bisect.bisect_left(selected, self.next_index) :]

    def fresh_set(self, start: int = 0) -> int:
        """Return the fresh indices from `start` on, as an index set."""
        ahead = index_sets.span(max(start, self.next_index), self.instances)
        return ahead if self.selection is None else ahead & index_sets.unpack(self.selection)

    def selects(self, index: int) -> bool:
        """Return whether an index is among the indices selected to run."""
        return self.selection is None or index_sets.has(index_sets.unpack(self.selection), index)

    def is_fresh(self, index: int) -> bool:
        """Return whether an index is still waiting for its first launch."""
        return index >= self.next_index and self.selects(index)

    @property
    def ended_count(self) -> int:
        """The number of indices that succeeded, failed or were cancelled."""
        return self.succeeded + self.failed + index_sets.unpack(self.cancelled).bit_count()


@dataclass(eq=False, slots=True)
class Update:
    """The progress of a service towards its newest version."""

    version: int
    state: str
    start_s: float
    end_s: float | None = None
    # Whether the job was new, stopped or scaled to zero, so that no earlier version should run.
    fresh: bool = False
    # The version with which the update began. Later versions changed only the count, labels or
    # policies.
    first_version: int = 0
    # Whether the new version may replace old instances.
    promoted: bool = False
    is_rollback: bool = False
    failures: int = 0
    message: str = ""
    # The Marathon deployment ID, which all updates of one /v2 request share. `origin` is the job's
    # version before that request, or 0 if the request created the job.
    deployment: str = ""
    origin: int = 0
    # The update waits for the lower steps of its deployment. Step -1 deletes the job.
    step: int = field(default=0, metadata=FORMAT_5)
    # The indices at which a Marathon app without a health check has exited with code 0.
    finished: set[int] = field(default_factory=set, init=False)
    # The highest number of stable new instances so far, and when the update last made progress.
    best: int = field(default=-1, init=False)
    progress_s: float = field(default=math.inf, init=False)
    # Whether old instances were shutting down in the latest round.
    awaits_exits: bool = field(default=False, init=False)
    # Whether the next round should drop the job's retries.
    resets_backoff: bool = field(default=False, init=False)

    @property
    def active(self) -> bool:
        """Whether the update has no outcome yet."""
        return self.state in ACTIVE_UPDATES


class Slot(NamedTuple):
    """An instance to place, with placement constraints in addition to the job's rules."""

    instance: int
    agent_id: str = ""
    avoid: frozenset[str] = NO_AGENTS
    # Only agents whose maintenance starts later than this are eligible.
    up_until_s: float = -math.inf
    # The agent that the instance has to leave.
    leaves: str = ""


@dataclass(slots=True)
class Want:
    """Instances that may start now: `slots`, and then the indices in `more`."""

    version: Version
    run: Run | None
    slots: list[Slot]
    more: Sequence[int] = range(0)
    # The endpoints for the instances' templates, as in `TaskTemplates.endpoints`.
    endpoints: str = ""

    @property
    def indices(self) -> list[tuple[int, int]]:
        """All indices, as inclusive ranges."""
        more = index_sets.ranges_in(self.more)
        return [(slot.instance, slot.instance) for slot in self.slots] + more

    def __len__(self) -> int:
        return len(self.slots) + len(self.more)


class Wait(NamedTuple):
    """Instances that may not start yet, as inclusive ranges of indices."""

    run: int
    indices: Sequence[tuple[int, int]]
    reason: str
    # The `cause` that a submission's pending index shows.
    cause: str = "held"


@dataclass(eq=False, slots=True)
class Job:
    """A job. Its versions, runs, attempts, retries and update are stored separately."""

    id: str
    name: str
    type: str
    stopped: bool = False
    deleting: bool = False
    # When the schedule was set, and up to when its times have been handled.
    schedule_set_s: float = 0.0
    scheduled_until_s: float = 0.0
    last_success_s: float | None = None
    # The state of the latest run that succeeded or failed.
    last_result: str | None = None
    # Totals of failed attempts and of runs by outcome.
    totals: dict[str, int] = field(default_factory=dict)
    # Each parent's number of successful runs when this job's last run started, by parent ID.
    seen: dict[str, int] = field(default_factory=dict)
    # The resulting version and run of each recent request, by request ID, to detect retries.
    requests: dict[str, list[Any]] = field(default_factory=dict)
    events: list[dict[str, Any]] = field(default_factory=list)
    ended: list[dict[str, Any]] = field(default_factory=list)
    # The latest of a service's ended tasks that counted as a failure.
    last_failure: dict[str, Any] | None = None
    # Versions and runs are in ascending order.
    versions: dict[int, Version] = field(default_factory=dict, init=False)
    runs: dict[int, Run] = field(default_factory=dict, init=False)
    attempts: dict[str, Attempt] = field(default_factory=dict, init=False)
    retries: dict[tuple[int, int, int], Retry] = field(default_factory=dict, init=False)
    update: Update | None = field(default=None, init=False)
    submission: Submission | None = field(default=None, init=False)
    # The instances that may start and the instances that must wait, as of the latest round.
    wants: list[Want] = field(default_factory=list, init=False)
    waits: list[Wait] = field(default_factory=list, init=False)
    matching_agents: int | None = field(default=None, init=False)
    # The next scheduled Unix time that the job waits for. A restart or a clock jump resets it.
    awaited_s: float | None = field(default=None, init=False)
    # The time since which the job has had instances to place without launching any.
    starved_s: float = field(default=math.inf, init=False)
    # The rank that a batch job has while a service waits for it.
    inherited: Rank | None = field(default=None, init=False)
    # When a task of the job last ended.
    freed_s: float = field(default=-math.inf, init=False)
    # Whether an instance may be revoked, or on an agent with a drain or scheduled maintenance.
    vacating: bool = field(default=False, init=False)
    # When a service's instance last failed early, or a gang's member failed, on each agent.
    suspects: dict[str, float] = field(default_factory=dict, init=False)
    pace: Pace = field(default_factory=Pace, init=False)
    pins: frozenset[str] = field(default=frozenset(), init=False)
    # The cached digest and list of endpoints.
    endpoints: tuple[bytes, list[dict[str, Any]]] | None = field(default=None, init=False)

    @property
    def current(self) -> Version:
        """The newest version."""
        return next(reversed(self.versions.values()))

    @property
    def spec(self) -> JobSpec:
        """The newest definition."""
        return self.current.spec

    @property
    def stable(self) -> Version | None:
        """The newest version whose update completed."""
        return next((each for each in reversed(self.versions.values()) if each.stable), None)

    @property
    def instances(self) -> int:
        """The number of instances that the job should have."""
        if self.type != "system":
            return self.spec.instances
        return len(self.attempts) if self.matching_agents is None else self.matching_agents

    @property
    def active_runs(self) -> list[Run]:
        """The runs that have not ended."""
        return [run for run in self.runs.values() if run.end_s is None]

    @property
    def last_run(self) -> Run | None:
        """The latest run that was neither missed nor skipped."""
        return next((run for run in reversed(self.runs.values()) if not run.times), None)

    @property
    def task_prefix(self) -> str:
        """The start of the job's task IDs."""
        return task_prefix_of(self.name, self.id)

    @property
    def is_over(self) -> bool:
        """Whether the job has ended, and only waits for its `delete_after`."""
        is_idle = self.runs and not (self.attempts or self.active_runs)
        return bool(is_idle) and "delete_after" in self.current.document

    @property
    def is_charged(self) -> bool:
        """Whether the job counts towards the limits of the job store.

        Ended jobs and unchanged submissions have budgets of their own.
        """
        return not (self.is_as_submitted or self.is_over)

    @property
    def is_as_submitted(self) -> bool:
        """Whether the job is a submission that has no further version or run."""
        return self.submission is not None and len(self.versions) == len(self.runs) == 1

    def is_pausable(self, version: Version) -> bool:
        """Return whether the master may pause a new task of a version."""
        given = self.spec.pausable
        return version.spec.pausable_by_default if given is None else given

    def has_tasks(self, run: Run) -> bool:
        """Return whether a task of the run may exist."""
        return any(each.run == run.number for each in self.attempts.values())

    def version_of(self, attempt: Attempt) -> Version:
        """Return the newest version that describes an attempt."""
        return next(v for v in reversed(self.versions.values()) if v.revision == attempt.revision)
