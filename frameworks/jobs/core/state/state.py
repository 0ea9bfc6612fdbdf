"""The job scheduler's in-memory state: jobs, frameworks, pending registry writes and timers."""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final

from frameworks.jobs.core.spec.files import DIGEST_FIELD
from frameworks.jobs.core.state import migrate, store
from frameworks.jobs.core.state.addresses import Addresses
from frameworks.jobs.core.state.budget import Budget
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.ledger import Ledger
from frameworks.jobs.core.state.lines import Lines
from frameworks.jobs.core.state.outbox import Outbox
from frameworks.jobs.core.state.records import Account, Attempt, Job, Trail, Version, short_name
from frameworks.jobs.core.state.rewind import Rewind
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.shared_files import SharedFiles
from frameworks.jobs.core.state.tag_search import TagSearch
from frameworks.jobs.core.state.volumes import Locations
from mesos_py.base.clock import Now
from mesos_py.base.timers import Timers
from mesos_py.errors import shortened
from mesos_py.resources import ranges
from mesos_py.resources.default_size import Bound
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.v1.types_pb2 import TimeLimits

MAX_EVENTS: Final = 20
MAX_MESSAGE: Final = 400
# How long a framework keeps watching the cell state after a job last needed that state.
WATCH_LINGER_S: Final = 10.0
SWEEP_S: Final = 10.0
# How many waiting submissions may compete for resources at once: among submissions with the same
# requirements (a "shape"), and in a whole framework.
SHAPE_WIDTH: Final = 16
FRAMEWORK_WIDTH: Final = 400
# The number of agents on which an index remembers its outputs.
_MAX_SOURCES: Final = 3


def _turn_after_restart(job: Job) -> tuple[float, ...]:
    """Return the sort key for processing jobs after a scheduler restart.

    Named jobs and running submissions come first, then queued submissions in queue order, and then
    ended jobs.
    """
    if job.is_over:
        return 2, max(run.end_s or 0.0 for run in job.runs.values())
    if job.submission is None or job.attempts:
        return (0,)
    given = job.current.document
    return 1, *job.submission.order(given.get("priority", 0), given.get("interactive", False))


def _keeps_uploads(job: Job, version: Version) -> bool:
    """Return whether to keep a version's uploaded files.

    Uploads count against the user's quota, so they are kept only if the version is likely to run
    again.
    """
    if job.active_runs or "delete_after" not in job.current.document:
        return True
    has_files, run = DIGEST_FIELD in version.document, job.last_run
    if job.submission is None or run is None:
        return has_files
    # Keep the uploads of an unsuccessful submission that the user is likely to requeue. A requeue
    # is especially useful if some indices succeeded, because a new submission would repeat them.
    return run.state != "succeeded" and (has_files or run.succeeded > 0)


def _may_continue(job: Job, run: int) -> bool:
    """Return whether a run may need its outputs again. A rerun after a success starts afresh."""
    return run in job.runs and job.runs[run].state != "succeeded"


class State:
    """The job scheduler's in-memory state.

    Attributes:
        jobs: The jobs by name.
        ended: The storage used by ended jobs that await their `delete_after`.
        shape_lines, framework_lines: The queues of submissions; see `submissions.admission`.
        frameworks: The frameworks by ID.
        absent_agents: The IDs of the agents that the master has no connection to.
        dirty: The jobs to reconcile in the next rounds, in order. A job maps to a framework if the
            job was woken only because that framework saw free resources.
        referrers: For each short name, the jobs that have used it in `after` or in a template.
        dependents: For each job name, the jobs to wake when the named job changes.
        readers: For each job name, the endpoints that templates last read, and the jobs that have
            those templates.
        gated: The services and system jobs whose updates wait for the jobs in `after`.
        boosted: The batch jobs that have inherited the `Rank` of a job in `gated`.
        tag_searches: The submissions whose image tags are being resolved.
        time_limits: The time limits that role policies set, by role.
        size_bounds: The agents and role policies that limit the default size of a task.
        round: The number of completed scheduling rounds, whose writes are all durable.
        clock_set_s: The monotonic time of the last clock reading before the wall clock last jumped.
        resumed: Whether the scheduler started with stored jobs.
        on_change: Called for each record that is saved or erased. The record may still change
            before it is written.
    """

    def __init__(
        self,
        records: Mapping[str, bytes],
        policy: Policy,
        new_id: Callable[[], str],
        now: Now,
        copy_id: str = "",
    ) -> None:
        self.policy, self.new_id, self.now = policy, new_id, now
        self.journal = store.Journal(records)
        converted = migrate.changes(records)
        for key, record in converted.items():
            self.journal.write(key, record)
        records = {**records, **converted}
        self.jobs = {job.name: job for job in store.load_jobs(records)}
        self.ledger = Ledger(records, self.journal, self.jobs)
        self.files = SharedFiles(records, self.journal, self.ledger.active, self.jobs.values())
        self.outbox = Outbox(records, self.journal)
        self.ended: Budget[Job] = Budget()
        self.shape_lines = Lines(SHAPE_WIDTH, self.wake)
        self.framework_lines = Lines(FRAMEWORK_WIDTH, self.wake)
        self.volumes = Locations(records)
        self.addresses = Addresses(copy_id, self.save)
        self.rewind = Rewind(records)
        self.frameworks: dict[str, Framework] = {}
        self.absent_agents: set[str] = set()
        # For each task whose outputs an agent could not fetch: since when, and when to try again.
        self.unavailable_outputs: dict[str, tuple[float, float]] = {}
        self.tag_searches: dict[Job, TagSearch] = {}
        self.is_disk_full = False
        # The names of the master's uploads, if the master has listed them for this round.
        self.stored_uploads: set[str] | None = None
        # The job of each task in `Job.abandoned`, or None if the job no longer exists.
        self.abandoned: dict[str, Job | None] = {}
        self.timers: Timers[tuple[str, str]] = Timers()
        in_turn = sorted(self.jobs.values(), key=_turn_after_restart)
        self.dirty: dict[Job, Framework | None] = dict.fromkeys(in_turn)
        self.referrers: dict[str, dict[Job, None]] = {}
        self.dependents: dict[str, dict[Job, None]] = {}
        self.readers: dict[str, tuple[str, dict[Job, None]]] = {}
        self.gated: list[Job] = []
        self.boosted: list[Job] = []
        self.round = 0
        self.time_limits: dict[str, TimeLimits] = {}
        self.size_bounds: list[Bound] = []
        self.on_change: Callable[[Job, store.Part | None], None] = lambda job, part: None
        # Called with each event of a job's history, and with each failed instance of a service.
        self.on_event: Callable[[Job, str], None] = lambda job, message: None
        self.on_crash: Callable[[Job, Attempt], None] = lambda job, attempt: None
        self.started_s, self.resumed = now.monotonic_s, bool(self.jobs)
        self.clock_set_s = now.monotonic_s
        self._of_account: dict[Account, Framework] = {}
        self._fixed_ports: ranges.Ranges | None = None
        self._pins: Counter[str] = Counter()
        # Task IDs include this random nonce, so that they differ from the task IDs of every other
        # scheduler process, even after a registry restore.
        self.nonce, self._launches = new_id(), 0
        self._restore(records)

    def _restore(self, records: Mapping[str, bytes]) -> None:
        by_id = {job.id: job for job in self.jobs.values()}
        for key in sorted(records):
            if key.startswith(store.FRAMEWORK):
                framework_id, values = key.removeprefix(store.FRAMEWORK), json.loads(records[key])
                retired = values.pop("retired", False)
                self._add_framework(Framework(framework_id, Account(**values), retired))
            elif key.startswith(store.STALE):
                framework_id, task_id = key.removeprefix(store.STALE).split("/")
                self.frameworks[framework_id].stale[task_id] = json.loads(records[key])
                if saved := records.get(store.ABANDONED + task_id):
                    owner = self.abandoned[task_id] = by_id.get(task_id.split(".")[-4])
                    if owner is not None:
                        owner.abandoned[task_id] = Attempt(**json.loads(saved))
        for job in self.jobs.values():
            for attempt in job.attempts.values():
                self.frameworks[attempt.framework_id].tasks[attempt.task_id] = job
            for retry in job.retries.values():
                retry.due_s = self.now_s + min(retry.delay_s, retry.not_before_s - self.now.wall_s)
            self.addresses.touch(job)
            self.pin_uploads(job)
            for version in job.versions.values():
                self.index_references(job, version)
        for key in records:
            if key.startswith(store.UPLOAD) and key not in self._pins:
                self.journal.put(key, None)
                self.journal.seal()

    @property
    def now_s(self) -> float:
        """The monotonic time."""
        return self.now.monotonic_s

    def save(self, job: Job, part: store.Part | None = None) -> None:
        """Store `part`, such as a version or run, or the job's own record if `part` is None."""
        self.journal.put(store.key_of(job, part), part or job)
        self._on_record_change(job, part)

    def erase(self, job: Job, part: store.Part | None = None) -> None:
        """Delete `part`, such as a version or run, or the job's own record if `part` is None."""
        self.journal.put(store.key_of(job, part), None)
        self._on_record_change(job, part)

    def extend_trail(self, job: Job, attempt: Attempt, *, is_awaited: bool = True) -> None:
        """Record that an attempt that ran has its index's latest outputs, if it declares any."""
        if not (job.version_of(attempt).spec.task.outputs and _may_continue(job, attempt.run)):
            return
        key = attempt.run, attempt.index
        trail = job.trails.setdefault(key, Trail(*key, []))
        older = [each for each in trail.sources if each[2] != attempt.agent_id]
        newest = [attempt.task_id, attempt.framework_id, attempt.agent_id, attempt.host]
        trail.sources, trail.is_awaited = [newest, *older][:_MAX_SOURCES], is_awaited
        self.save(job, trail)

    def prune_trails(self, job: Job) -> None:
        """Delete the trails of runs that have succeeded or are gone, in several atomic writes."""
        for key in [key for key in job.trails if not _may_continue(job, key[0])]:
            self.erase(job, job.trails.pop(key))
            self.journal.seal()

    def _on_record_change(self, job: Job, part: store.Part | None) -> None:
        job.endpoints = None
        self.addresses.touch(job)
        if job.submission is not None:
            self.ledger.touch(job.submission)
        if isinstance(part, Version) and part.spec.task.fixed_ports:
            self._fixed_ports = None
        self.on_change(job, part)

    def index_references(self, job: Job, version: Version) -> None:
        """Add a job to `referrers`, for each name that one of its versions refers to."""
        for name in version.references:
            self.referrers.setdefault(short_name(name), {})[job] = None

    def stored_bytes(self) -> int:
        """Return the size of the records that count towards the limit of the job store."""
        exempt = (job for job in self.jobs.values() if not job.is_charged)
        return self.journal.total_bytes - sum(self.journal.job_bytes[job.id] for job in exempt)

    def fixed_ports(self) -> ranges.Ranges:
        """Return the fixed host ports of all jobs. The cached result may include outdated ports."""
        if self._fixed_ports is None:
            served = (job for job in self.jobs.values() if "ports" in job.current.document)
            named = (port for job in served for port in job.spec.task.fixed_ports)
            self._fixed_ports = ranges.normalised((port, port) for port in named)
        return self._fixed_ports

    def log(self, job: Job, message: str) -> None:
        """Add an event to a job's history, and store the job."""
        job.events.append({"time": self.now.wall_s, "message": shortened(message, MAX_MESSAGE)})
        del job.events[:-MAX_EVENTS]
        self.on_event(job, job.events[-1]["message"])
        self.save(job)

    def count(self, job: Job, total: str, by: int = 1) -> None:
        """Increase the counter named `total` in `job.totals`, and store the job."""
        job.totals[total] = job.totals.get(total, 0) + by
        self.save(job)

    def wake(self, job: Job, at_s: float | None = None) -> None:
        """Schedule a job for reconciliation: in the next round, or by `at_s` if that is given."""
        if at_s is None:
            self.dirty[job] = None
        else:
            self.remind("job", job.name, at_s)

    def remind(self, kind: str, name: str, at_s: float) -> None:
        """Set a timer, unless it is already set to an earlier time."""
        current_s = self.timers.at_s((kind, name))
        if at_s < (math.inf if current_s is None else current_s):
            self.timers.set((kind, name), at_s)

    def new_task_id(self, job: Job, run: int, index: int) -> str:
        """Return a new, unique task ID."""
        self._launches += 1
        return f"{job.task_prefix}{run}.{index}.{self.nonce}{self._launches:x}"

    def owner_of(self, version: Version) -> Caller:
        """Return a `Caller` with the current permissions of a version's owner."""
        return Caller(self.policy, Login(version.owner), "jobs")

    def find_framework(self, version: Version) -> Framework | None:
        """Return the framework that runs a version, if it exists."""
        return self._of_account.get(version.account)

    def framework_for(self, version: Version) -> Framework:
        """Return the framework that runs a version, and create it if necessary."""
        if (found := self.find_framework(version)) is None:
            found = Framework(f"jobs-{self.new_id()}{self.new_id()}", version.account)
            self._add_framework(found)
            self.journal.put(store.FRAMEWORK + found.id, version.account._asdict())
        return found

    def adopt_framework(self, framework_id: str, account: Account) -> Framework:
        """Add a framework whose registry record was lost.

        If `account` already has a framework, the added framework takes no new jobs.
        """
        found = Framework(framework_id, account, retired=account in self._of_account)
        self._add_framework(found)
        self.journal.put(store.FRAMEWORK + found.id, account._asdict() | {"retired": found.retired})
        self.journal.seal()
        return found

    def _add_framework(self, framework: Framework) -> None:
        self.frameworks[framework.id] = framework
        if not framework.retired:
            self._of_account[framework.account] = framework
        self.remind("connect", framework.id, self.now_s)

    def retire_framework(self, framework: Framework) -> None:
        """Stop assigning jobs to a framework. Later jobs of its `Account` get a new framework."""
        if not framework.retired:
            framework.retired = True
            del self._of_account[framework.account]
            record = framework.account._asdict() | {"retired": True}
            self.journal.put(store.FRAMEWORK + framework.id, record)
            self.journal.seal()

    def remove_framework(self, framework: Framework) -> None:
        """Forget a framework that has no attempts."""
        self.retire_framework(framework)
        for task_id in list(framework.stale):
            self.set_stale(framework, task_id, None)
            self.journal.seal()
        del self.frameworks[framework.id]
        self.journal.put(store.FRAMEWORK + framework.id, None)
        self.journal.seal()

    def set_stale(self, framework: Framework, task_id: str, agent_id: str | None) -> None:
        """Record that an abandoned task must be killed if it reappears.

        If `agent_id` is None, delete the record.
        """
        if agent_id is None:
            del framework.stale[task_id]
            if task_id in self.abandoned:
                self.journal.put(store.ABANDONED + task_id, None)
                if (job := self.abandoned.pop(task_id)) is not None:
                    del job.abandoned[task_id]
        else:
            framework.stale[task_id] = agent_id
        self.journal.put(f"{store.STALE}{framework.id}/{task_id}", agent_id)

    def watch(self, version: Version, job: Job | None, *, always: bool = False) -> Room | None:
        """Return the agents' free resources, or None if unknown, and wake `job` when they change.

        Unless `always` is set, the job is woken only if its waiting instances may now fit.
        """
        framework = self.framework_for(version)
        framework.watch_until_s = self.now_s + WATCH_LINGER_S
        self.sweep_soon(framework)
        if job is not None:
            always = always or framework.room is None or framework.watchers.get(job, False)
            framework.watchers[job] = always
        if framework.room is None and not framework.problem:
            self.remind("watch", framework.id, self.now_s)
        return framework.room

    def demand_changed(self, framework: Framework) -> None:
        """Schedule an update of the resource demand that a framework declares to the master."""
        self.remind("declare", framework.id, max(self.now_s, framework.declare_s))
        self.sweep_soon(framework)

    def sweep_soon(self, framework: Framework) -> None:
        """Schedule a check of a framework's lost and unstarted tasks within SWEEP_S.

        The check also removes the framework if it is no longer used.
        """
        self.remind("sweep", framework.id, self.now_s + SWEEP_S)

    def sweep_frameworks_of(self, job: Job) -> None:
        """Check soon whether the frameworks of a job's versions are still used."""
        for version in job.versions.values():
            if (framework := self.find_framework(version)) is not None:
                self.sweep_soon(framework)

    def pin_uploads(self, job: Job) -> None:
        """Update the registry records that stop the master from deleting the job's uploads."""
        stored = () if job.deleting else job.versions.values()
        versions = (each for each in stored if _keeps_uploads(job, each))
        pins = frozenset(f"{store.UPLOAD}{each}/{v.user}" for v in versions for each in v.uploads)
        for key in sorted(pins ^ job.pins):
            self._pins[key] += 1 if key in pins else -1
            self.journal.put(key, b"" if self._pins[key] else None)
            self.journal.seal()
            if not self._pins[key]:
                del self._pins[key]
        job.pins = pins
