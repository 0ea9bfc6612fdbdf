"""The records that make up a job's state.

Fields that are constructor arguments are stored in the registry, and their times are Unix seconds.
Fields with `init=False` are reset by a scheduler restart, and their times are monotonic.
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
from mesos_py.resources.gpus import count_gpus
from mesos_py.scheduler.avoidance import NO_AGENTS, Avoidance
from mesos_py.security.authorization.authorizer import Authorizer

ACTIVE_UPDATES: Final = ("waiting", "canary", "awaiting_promotion", "rolling", "rolling_back")


def short_name(name: str) -> str:
    """Return a job's name without the suffix "@OWNER"."""
    return name.partition("@")[0]


def task_prefix_of(name: str, job_id: str) -> str:
    """Return the prefix of a job's task IDs."""
    return f"{short_name(name).replace('/', '_')}.{job_id}."


class Account(NamedTuple):
    """The owner, role, user and GPU use that all jobs of one framework share."""

    owner: str | None
    role: str
    user: str
    # GPU jobs get a separate framework, because the GPU capability would let all tasks of a
    # framework fill GPU agents.
    gpus: bool


class Rank(NamedTuple):
    """A job's scheduling order among the jobs of its owner. A greater rank starts first."""

    priority: int
    is_service: bool


class Read(NamedTuple):
    """A template's reference to the endpoints of `job`.

    If `is_required` is true, the template needs at least one ready endpoint.
    """

    template: Template
    job: str
    is_required: bool


@dataclass(eq=False)
class Version:
    """One definition of a job.

    Every version has a new `number`. Versions that run identical tasks, such as before and after
    `job scale`, share a `revision`.
    """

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
    # Fields of a Marathon app that `document` cannot reproduce. They affect only the Marathon API.
    annotations: dict[str, Any] = field(default_factory=dict)
    # The dependencies in `after` that delay this job but never trigger a run. For a service, these
    # are batch jobs. For a batch job, these are services. The names are stored so that a deleted
    # service is not mistaken for a parent that triggers runs.
    gates: Sequence[str] = ()
    # For each template, the jobs that it reads, and whether each must have a ready endpoint.
    template_jobs: Sequence[dict[str, bool]] = ()
    # For each of the `secret_files` that is stored as a separate record, the record's key, by path.
    shared_files: dict[str, str] | None = None
    # The ACLs against which the owner's right to launch was last checked, and the error message if
    # the right was denied.
    checked_by: Authorizer | None = field(default=None, init=False)
    denial: str = field(default="", init=False)

    @cached_property
    def spec(self) -> JobSpec:
        """The parsed job definition."""
        return parse_job(self.document)

    @cached_property
    def account(self) -> Account:
        """The key of the framework that runs this version."""
        # A custom resource named like a MIG profile must not move an old job to another framework.
        has_gpus = bool(self.document.get("gpus") and count_gpus(self.spec.task.size.scalars))
        return Account(self.owner, self.role, self.user, has_gpus)

    @property
    def payer(self) -> str:
        """The owner or Unix user whose storage limit this version counts against."""
        return payer_of(self.owner, self.user)

    @property
    def parents(self) -> list[str]:
        """The names of the jobs whose successful runs trigger a run of this batch job."""
        return [name for name in self.spec.after if name not in self.gates]

    @property
    def has_trigger(self) -> bool:
        """Whether runs are started by a schedule or by parent jobs, rather than by `job apply`."""
        return bool(self.spec.schedule or self.parents)

    @cached_property
    def reads(self) -> list[Read]:
        """The references to jobs' endpoints in this version's templates."""
        pairs = zip(
            self.spec.task.templates if self.template_jobs else (), self.template_jobs, strict=True
        )
        return [Read(template, *each) for template, jobs in pairs for each in jobs.items()]

    @property
    def references(self) -> list[str]:
        """The job names in this version's `after` and templates."""
        after = self.spec.after if "after" in self.document else ()
        return [*after, *(name for each in self.template_jobs for name in each)]

    def runs_like(self, other: Version) -> bool:
        """Return whether the two versions run identical tasks."""
        return self.spec.task == other.spec.task and self.has_credentials_of(other)

    def has_credentials_of(self, other: Version) -> bool:
        """Return whether the two versions have the same account and secrets."""
        return (
            self.account == other.account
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
    """The progress of sending new endpoints to a running task, to re-render its templates.

    `digest` identifies the endpoints.
    """

    digest: str
    token: str
    problem: str
    # When to resend the endpoints, and the current backoff delay.
    due_s: float = -math.inf
    pause_s: float = 0.0


@dataclass(slots=True)
class Preparation:
    """The progress of a request that a running task's agent prepare the task's successor."""

    token: str
    update: Update | None
    problem: str = ""
    is_done: bool = False
    # When to resend the request, and the current backoff delay.
    due_s: float = -math.inf
    pause_s: float = 0.0

    @staticmethod
    def token_for(version: Version) -> str:
        """Return a token that survives a failover, so that the agent continues its downloads."""
        return f"revision {version.revision}"


class Drain(NamedTuple):
    """The Unix times of a drain's deadline, and of the point halfway to that deadline."""

    deadline_s: float
    halfway_s: float


@dataclass(eq=False, slots=True)
class Attempt:
    """One launch of a job's instance: a task that may exist on an agent."""

    # The prefix of `stopping` if the task left service discovery only because of a preemption
    # notice.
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
    # For a batch job, the number of earlier attempts at this index that were lost with their agent.
    losses: int = 0
    ports: list[int] = field(default_factory=list)
    # The agent's attributes that `max_per` uses. They are stored here because the cell state omits
    # unreachable agents.
    attributes: dict[str, str] | None = None
    ran: bool = False
    # The health check's verdict, or None before the first. Always True without a health check.
    healthy: bool | None = None
    was_ready: bool = False
    # Whether the task has been ready for the job's `stable_for` period.
    proven: bool = False
    # Why the scheduler is stopping the task, or "" if it is not.
    stopping: str = ""
    # Whether the agent has begun to kill the task.
    dying: bool = False
    lost_s: float = 0.0
    # The Unix time at which the task's `timeout` expires if the task never lends its CPUs.
    deadline_s: float | None = None
    # Whether the task must be replaced because the output of a template has changed.
    outdated: bool = False
    # The failure message and cause that were set through the submission's "note" action.
    # For a service, `note` says why the scheduler is killing an unhealthy instance.
    note: str = ""
    note_cause: str = ""
    # The time limit that replaces the job's `timeout` after an extension, or 0.
    extended_s: float = 0.0
    # Whether the task has moved to its revision in place, and may still lack the edited templates.
    is_reloading: bool = False
    # Whether the client of an attached run has sent the task all of its standard input.
    has_input: bool = False
    # The model of the agent's GPUs, if the task has any.
    gpu_model: str = ""
    has_reloaded: bool = field(default=False, init=False)
    preparation: Preparation | None = field(default=None, init=False)
    # Whether the run has counted this attempt as a success or a failure.
    is_counted: bool = field(default=False, init=False)
    # Whether the task is a lost member of a gang that could not run again without its agent.
    is_awaited: bool = field(default=False, init=False)
    rendering: Rendering | None = field(default=None, init=False)
    # Whether the task is lending its CPUs, the total length of its loans, and when that length
    # was reported. Reconciliation restores these fields.
    paused: bool = field(default=False, init=False)
    paused_s: float = field(default=0.0, init=False)
    pause_reported_s: float = field(default=0.0, init=False)
    message: str = field(default="", init=False)
    # The latest warning for the person who follows the task, such as a process that was OOM-killed.
    warning: str = field(default="", init=False)
    # What the task's launch is waiting for on the agent.
    wait_reason: str = field(default="", init=False)
    # Whether the task was launched, or reported by the master, during the current subscription.
    confirmed: bool = field(default=False, init=False)
    # The latest TaskState that the master or agent reported.
    reported: int | None = field(default=None, init=False)
    # The timestamp of the terminal status, which arrives much later after an outage.
    reported_end_s: float = field(default=0.0, init=False)
    # Since when the task has been ready without a sign of trouble (see `control.health`).
    ready_since_s: float = field(default=math.inf, init=False)
    # Since when the agent has kept the task running although it is unhealthy.
    unhealthy_since_s: float = field(default=math.inf, init=False)
    # The latest report of the sidecars' exits, and how many reports count against an update.
    sidecar_exits: str = field(default="", init=False)
    sidecar_failures: int = field(default=0, init=False)
    # The scheduling round in which the task left service discovery, and the time to kill the task.
    stopped_round: int = field(default=-1, init=False)
    kill_s: float | None = field(default=None, init=False)
    kill_sent: bool = field(default=False, init=False)
    # The maximum kill grace period, if a stop request has set one.
    max_grace_s: float = field(default=math.inf, init=False)
    revocation: Revocation | None = field(default=None, init=False)
    # A warning of a coming stop, for the owner, and the Unix time at which the warning lapses.
    notice: tuple[str, float] = field(default=("", 0.0), init=False)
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
    def is_drained(self) -> bool:
        """Whether the task's agent is being drained."""
        return self.drain is not None and self.drain.deadline_s < math.inf

    @property
    def is_up(self) -> bool:
        """Whether the task is running and not stopping, whatever its health."""
        return self.ran and not (self.stopping or self.dying or self.lost_s)

    @property
    def overdue_s(self) -> float:
        """When the task's `timeout` expires, or infinity if it has no timeout or is lending."""
        return math.inf if self.paused or not self.deadline_s else self.deadline_s + self.paused_s

    @property
    def counts(self) -> bool:
        """Whether the task is ready and stable, so that it can replace an older instance."""
        return self.proven and self.confirmed and self.ready

    def end_time_s(self, now_s: float) -> float:
        """Return when the task ended. A time that is impossible comes from a wrong clock."""
        return self.reported_end_s if self.start_s <= self.reported_end_s <= now_s else now_s


@dataclass(eq=False, slots=True)
class Retry:
    """An instance that is waiting to be launched again."""

    run: int
    revision: int
    index: int
    failures: int = 0
    not_before_s: float = 0.0
    delay_s: float = 0.0
    agent_id: str = ""
    message: str = ""
    losses: int = 0
    due_s: float = field(default=-math.inf, init=False)

    @property
    def slot(self) -> tuple[int, int, int]:
        """The key in `Job.retries`."""
        return self.run, self.revision, self.index


@dataclass(eq=False, slots=True)
class Trail:
    """Where the declared outputs of an index are, for its next attempt."""

    run: int
    index: int
    # The task ID, framework ID, agent ID and host of the latest attempt that ran, followed by those
    # of older attempts on other agents.
    sources: list[list[str]]
    # Whether the index waits for the newest outputs while their agent is away.
    is_awaited: bool = True
    # Whether the outputs of `--from` are lost, and the index continues with its own.
    skips_parent: bool = False


@dataclass(eq=False, slots=True)
class Run:
    """A run of a batch job.

    Each index awaits its first launch (see `fresh`), has an `Attempt`, has a `Retry`, or has ended.
    """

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
    # The number of missed or skipped scheduled times that this record represents. 0 for a real run.
    times: int = 0
    # For a gang: the `Verdict` to apply once all members have ended, and the index that caused it.
    verdict: str = ""
    culprit: int = 0
    # For a gang: the number of restarts, how many of them counted against `retries`, and when the
    # current backoff ends.
    restarts: int = 0
    failures: int = 0
    not_before_s: float = 0.0
    # Whether the run must wait until its parent jobs have succeeded, even though the parents did
    # not trigger the run. This can apply to a run from `job start`, for example.
    needs_parents: bool = False
    # Whether the run is for a different schedule period than the job's last result. Such a run may
    # overwrite that result.
    backfill: bool = False
    # Whether the run started while the clock was hours ahead. Its scheduled time may run again.
    premature: bool = False
    # The digest that the tasks are pinned to, and the state of `submissions.image_tags`.
    image_digest: str = ""
    is_resolving: bool = False
    image_warning: str = ""
    # Three packed `index_sets`. `selection` has the indices to run, or is None for all. `unlisted`
    # has the failed indices that `failed_indices` omits. `cancelled` has the indices that were
    # cancelled, or were unfinished when the run ended.
    selection: str | None = None
    unlisted: str = ""
    cancelled: str = ""
    # For a submitted gang: the `Result.usage` of the members that have ended since its last start.
    usage: Sequence[float] = ()
    gpu_usage: Sequence[float] = ()
    # Which outputs or results of the run were lost, and why.
    outputs_warning: str = ""
    # For each event, when the owner was last notified, and of which time limit.
    notified: dict[str, list[float]] | None = None
    # For an independent gang: the agent ID and host of each member's latest launch, and the value
    # of the attribute in `gang.same`.
    members: Sequence[Sequence[str]] = ()
    same_value: str | None = None
    # For a gang, the extra port of its leader's latest launch.
    leader_port: int = 0
    # The first versions that a task reported for its environment. See `control.pins`.
    python: str = ""
    packages: Sequence[str] = ()
    submission: Submission | None = field(default=None, init=False)
    # Whether a warning has been logged that the run's tasks use different image digests.
    is_mixed: bool = field(default=False, init=False)
    avoidance: Avoidance = field(default_factory=Avoidance, init=False)
    # When the run last made progress or was on hold, and whether it is on hold now. A run is on
    # hold while it waits for a parent job or an earlier run, for example.
    progress_s: float = field(default=-math.inf, init=False)
    held: bool = field(default=False, init=False)
    # Since when an index has waited for an absent agent that has its outputs.
    awaiting_s: float = field(default=math.inf, init=False)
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
        """Return a bit set of the indices from `start` on that await their first launch."""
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
    # The version with which the update began. Later versions changed only the instance count,
    # labels or policies.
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
    # The update's step in its Marathon deployment. Lower steps go first. Step -1 deletes the job.
    step: int = 0
    # The indices at which a Marathon app without a health check has exited with code 0.
    finished: set[int] = field(default_factory=set, init=False)
    # The highest number of stable new instances so far, and when the update last made progress.
    best: int = field(default=-1, init=False)
    progress_s: float = field(default=math.inf, init=False)
    # Whether old instances were shutting down in the latest scheduling round.
    awaits_exits: bool = field(default=False, init=False)
    # Whether the next scheduling round should reset the backoff by dropping the job's retries.
    resets_backoff: bool = field(default=False, init=False)

    @property
    def active(self) -> bool:
        """Whether the update has no outcome yet."""
        return self.state in ACTIVE_UPDATES

    def count_failure(self, message: str, limit: int) -> None:
        """Count a failure of the new version, of which `limit` fail the update."""
        self.failures += 1
        # During a rollback, keep the original failure's message unless the rollback fails too.
        if self.state != "rolling_back" or self.failures >= limit:
            self.message = message


@dataclass(slots=True)
class Unfit:
    """An agent that lacked the disk space or the account for a job; see `placement.unfit`."""

    cause: str
    since_s: float
    is_avoided: bool = True
    is_last_resort: bool = False


class Slot(NamedTuple):
    """An instance to place, with placement constraints in addition to the job's rules."""

    instance: int
    agent_id: str = ""
    avoid: frozenset[str] = NO_AGENTS
    # Only agents whose maintenance starts later than this are eligible.
    up_until_s: float = -math.inf
    # If the instance is being moved, the ID of its current agent, which placement must not choose.
    leaves: str = ""
    # For a member that rejoins its gang, the attribute in `gang.same` and the gang's value of it.
    same: tuple[str, str] | None = None


@dataclass(slots=True)
class Want:
    """A job's instances that are ready to be placed on agents.

    The instances in `slots` are placed first, and can have individual placement constraints. `more`
    holds the indices of the remaining instances.
    """

    version: Version
    run: Run | None
    slots: list[Slot]
    more: Sequence[int] = range(0)
    # The endpoints for the instances' templates, as in `TaskTemplates.endpoints`.
    endpoints: str = ""

    @property
    def is_gang(self) -> bool:
        """Whether the instances must start at once, or not at all."""
        return self.version.spec.starts_together(len(self))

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
    # The `cause` that the submissions API reports for these pending indices.
    cause: str = "held"


@dataclass(eq=False, slots=True)
class Job:
    """A job. Its versions, runs, attempts, retries and update are stored separately."""

    id: str
    name: str
    type: str
    stopped: bool = False
    deleting: bool = False
    # When the schedule was applied, and the time up to which scheduled runs have been handled.
    schedule_set_s: float = 0.0
    scheduled_until_s: float = 0.0
    last_success_s: float | None = None
    # The state of the latest run that succeeded or failed.
    last_result: str | None = None
    # Totals of failed attempts and of runs by outcome.
    totals: dict[str, int] = field(default_factory=dict)
    # Each parent's number of successful runs when this job last used the parents' results, by
    # parent ID. A parent with a higher total has a new result.
    seen: dict[str, int] = field(default_factory=dict)
    # The resulting version and run of each recent request, by request ID, to detect retries.
    requests: dict[str, list[Any]] = field(default_factory=dict)
    events: list[dict[str, Any]] = field(default_factory=list)
    ended: list[dict[str, Any]] = field(default_factory=list)
    # The service's most recent failed task.
    last_failure: dict[str, Any] | None = None
    # The owner of each deleted job that this job refers to, by name. See `naming.release`.
    bound_owners: dict[str, str] | None = None
    # As `Run.notified`, for a job that has no runs, and for events that concern all runs.
    notified: dict[str, list[float]] | None = None
    # Why the latest notification was not sent.
    undelivered: str = ""
    # How many candidates for the service's IP address belonged to other jobs.
    address_clashes: int = 0
    # Versions and runs are in ascending order.
    versions: dict[int, Version] = field(default_factory=dict, init=False)
    runs: dict[int, Run] = field(default_factory=dict, init=False)
    attempts: dict[str, Attempt] = field(default_factory=dict, init=False)
    retries: dict[tuple[int, int, int], Retry] = field(default_factory=dict, init=False)
    # By run and index.
    trails: dict[tuple[int, int], Trail] = field(default_factory=dict, init=False)
    # The lost attempts that the job takes back if they return unreplaced, and since when the job
    # has waited for their statuses because an agent has returned.
    abandoned: dict[str, Attempt] = field(default_factory=dict, init=False)
    expecting_s: float = field(default=math.inf, init=False)
    update: Update | None = field(default=None, init=False)
    submission: Submission | None = field(default=None, init=False)
    # The instances that may start and the instances that must wait, as of the latest scheduling
    # round.
    wants: list[Want] = field(default_factory=list, init=False)
    waits: list[Wait] = field(default_factory=list, init=False)
    matching_agents: int | None = field(default=None, init=False)
    # The next scheduled Unix time that the job waits for. A restart or a clock jump resets it.
    awaited_s: float | None = field(default=None, init=False)
    # The time since which the job has had instances to place without launching any.
    starved_s: float = field(default=math.inf, init=False)
    # The `Rank` that a batch job inherits from a service that is waiting for the job.
    inherited: Rank | None = field(default=None, init=False)
    # When a task of the job last ended.
    freed_s: float = field(default=-math.inf, init=False)
    # Whether some instance may have to leave its agent for a preemption, a drain or maintenance.
    vacating: bool = field(default=False, init=False)
    # The time of the latest failure on each agent, so that placement can prefer other agents.
    # Covers gang members, and service instances that failed before becoming stable.
    suspects: dict[str, float] = field(default_factory=dict, init=False)
    # By agent ID, with the latest failure last.
    unfit: dict[str, Unfit] = field(default_factory=dict, init=False)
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
        """The prefix of the job's task IDs."""
        return task_prefix_of(self.name, self.id)

    @property
    def is_over(self) -> bool:
        """Whether the job has ended, and only waits for its `delete_after`."""
        is_idle = self.runs and not (self.attempts or self.active_runs)
        return bool(is_idle) and "delete_after" in self.current.document

    @property
    def is_charged(self) -> bool:
        """Whether the job counts towards the regular storage limits for jobs.

        Separate limits apply to ended jobs that await deletion, and to submissions that have only
        their original version and run.
        """
        return not (self.is_as_submitted or self.is_over)

    @property
    def is_as_submitted(self) -> bool:
        """Whether the job is a submission that still has only its original version and run."""
        return self.submission is not None and len(self.versions) == len(self.runs) == 1

    @property
    def is_ended_submission(self) -> bool:
        """Whether the job is a submission that has ended, and has not been changed since."""
        has_ended = self.submission is not None and self.submission.end_s is not None
        return has_ended and not self.attempts and self.is_as_submitted

    def is_pausable(self, version: Version) -> bool:
        """Return whether a new task of a version may lend its CPUs."""
        given = self.spec.pausable
        return version.spec.pausable_by_default if given is None else given

    def has_tasks(self, run: Run) -> bool:
        """Return whether a task of the run may exist."""
        return any(each.run == run.number for each in self.attempts.values())

    def version_of(self, attempt: Attempt) -> Version:
        """Return the newest version that has the attempt's revision."""
        return next(v for v in reversed(self.versions.values()) if v.revision == attempt.revision)
