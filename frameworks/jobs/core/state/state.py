"""All jobs and frameworks, with the journal and timers that every part of the core uses."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final

from frameworks.jobs.core.state import store
from frameworks.jobs.core.state.budget import Budget
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.ledger import Ledger
from frameworks.jobs.core.state.lines import Lines
from frameworks.jobs.core.state.records import Account, Job, Version
from frameworks.jobs.core.state.rewind import Rewind
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.shared_files import SharedFiles
from frameworks.jobs.core.state.volumes import Locations
from mesos_py.base.clock import Now
from mesos_py.base.timers import Timers
from mesos_py.errors import shortened
from mesos_py.resources import ranges
from mesos_py.security.caller import Caller, Login, Policy

MAX_EVENTS: Final = 20
MAX_MESSAGE: Final = 400
# How long the cell stays watched after its last use.
WATCH_LINGER_S: Final = 10.0
SWEEP_S: Final = 10.0
# The most submissions that compete for resources at one time, per shape and per framework.
SHAPE_WIDTH: Final = 16
FRAMEWORK_WIDTH: Final = 400


def _turn_after_restart(job: Job) -> tuple[float, ...]:
    """Sort services first, then submissions in the order of their queue, and then ended jobs."""
    if job.is_over:
        return 2, max(run.end_s or 0.0 for run in job.runs.values())
    if job.submission is None or job.attempts:
        return (0,)
    return 1, -job.current.document.get("priority", 0), job.submission.number


def _keeps_uploads(job: Job, version: Version) -> bool:
    """Return whether a version may run again, so that its uploads are worth the user's quota."""
    if job.active_runs or "delete_after" not in job.current.document:
        return True
    has_files, run = bool(version.document.get("files")), job.last_run
    if job.submission is None or run is None:
        return has_files
    # Keep the uploads for a requeue, which unlike a new submission skips successful indices.
    return run.state != "succeeded" and (has_files or run.succeeded > 0)


class State:
    """The scheduler's state.

    Attributes:
        jobs: The jobs by name.
        ended: The charges for the jobs that are over.
        shape_lines, framework_lines: The waiting submissions; see `submissions.admission`.
        frameworks: The frameworks by ID.
        dirty: The jobs to look at in the next rounds, in order. One with a framework was woken
            only because that framework saw free room.
        dependents: The jobs that wait for a change of each job, by its name.
        readers: The endpoints that templates have read of each job, and the jobs that read them.
        gated: The services and system jobs whose updates wait for the jobs in `after`.
        boosted: The batch jobs that have inherited the rank of a gated job.
        round: The number of completed rounds, whose writes are all durable.
        clock_set_s: The earliest monotonic time at which the wall clock's last jump can have been.
        resumed: Whether it started with stored jobs.
        on_change: Receives each record that is saved or erased, possibly before it is final.
    """

    def __init__(
        self, records: Mapping[str, bytes], policy: Policy, new_id: Callable[[], str], now: Now
    ) -> None:
        self.policy, self.new_id, self.now = policy, new_id, now
        self.jobs = {job.name: job for job in store.load_jobs(records)}
        self.journal = store.Journal(records)
        self.ledger = Ledger(records, self.journal, self.jobs)
        self.files = SharedFiles(records, self.journal, self.ledger.active, self.jobs.values())
        self.ended: Budget[Job] = Budget()
        self.shape_lines = Lines(SHAPE_WIDTH, self.wake)
        self.framework_lines = Lines(FRAMEWORK_WIDTH, self.wake)
        self.volumes = Locations(records)
        self.rewind = Rewind(records)
        self.frameworks: dict[str, Framework] = {}
        self.timers: Timers[tuple[str, str]] = Timers()
        in_turn = sorted(self.jobs.values(), key=_turn_after_restart)
        self.dirty: dict[Job, Framework | None] = dict.fromkeys(in_turn)
        self.dependents: dict[str, dict[Job, None]] = {}
        self.readers: dict[str, tuple[str, dict[Job, None]]] = {}
        self.gated: list[Job] = []
        self.boosted: list[Job] = []
        self.round = 0
        self.on_change: Callable[[Job, store.Part | None], None] = lambda job, part: None
        self.started_s, self.resumed = now.monotonic_s, bool(self.jobs)
        self.clock_set_s = now.monotonic_s
        self._of_account: dict[Account, Framework] = {}
        self._fixed_ports: ranges.Ranges | None = None
        self._pins: Counter[str] = Counter()
        # Distinguishes task IDs from those of any other process, even after a restore.
        self.nonce, self._launches = new_id(), 0
        self._restore(records)

    def _restore(self, records: Mapping[str, bytes]) -> None:
        for key in sorted(records):
            if key.startswith(store.FRAMEWORK):
                framework_id, values = key.removeprefix(store.FRAMEWORK), json.loads(records[key])
                retired = values.pop("retired", False)
                self._add_framework(Framework(framework_id, Account(**values), retired))
            elif key.startswith(store.STALE):
                framework_id, task_id = key.removeprefix(store.STALE).split("/")
                self.frameworks[framework_id].stale[task_id] = json.loads(records[key])
        for job in self.jobs.values():
            for attempt in job.attempts.values():
                self.frameworks[attempt.framework_id].tasks[attempt.task_id] = job
            for retry in job.retries.values():
                retry.due_s = self.now_s + min(retry.delay_s, retry.not_before_s - self.now.wall_s)
            self.pin_uploads(job)
        for key in records:
            if key.startswith(store.UPLOAD) and key not in self._pins:
                self.journal.put(key, None)
                self.journal.seal()

    @property
    def now_s(self) -> float:
        """The monotonic time."""
        return self.now.monotonic_s

    def save(self, job: Job, part: store.Part | None = None) -> None:
        """Store a job's own record, or one of its parts."""
        self.journal.put(store.key_of(job, part), part or job)
        self._on_record_change(job, part)

    def erase(self, job: Job, part: store.Part | None = None) -> None:
        """Delete a job's own record, or one of its parts."""
        self.journal.put(store.key_of(job, part), None)
        self._on_record_change(job, part)

    def _on_record_change(self, job: Job, part: store.Part | None) -> None:
        job.endpoints = None
        if job.submission is not None:
            self.ledger.touch(job.submission)
        if isinstance(part, Version) and part.spec.task.fixed_ports:
            self._fixed_ports = None
        self.on_change(job, part)

    def stored_bytes(self) -> int:
        """Return the size of the records that count towards the limit of the job store."""
        exempt = (job for job in self.jobs.values() if not job.is_charged)
        return self.journal.total_bytes - sum(self.journal.job_bytes[job.id] for job in exempt)

    def fixed_ports(self) -> ranges.Ranges:
        """Return the host ports that any job names. Some may be from a replaced version."""
        if self._fixed_ports is None:
            served = (job for job in self.jobs.values() if "ports" in job.current.document)
            named = (port for job in served for port in job.spec.task.fixed_ports)
            self._fixed_ports = ranges.normalised((port, port) for port in named)
        return self._fixed_ports

    def log(self, job: Job, message: str) -> None:
        """Add an event to a job's history, and store the job."""
        job.events.append({"time": self.now.wall_s, "message": shortened(message, MAX_MESSAGE)})
        del job.events[:-MAX_EVENTS]
        self.save(job)

    def count(self, job: Job, total: str, by: int = 1) -> None:
        """Add to one of a job's totals, and store the job."""
        job.totals[total] = job.totals.get(total, 0) + by
        self.save(job)

    def wake(self, job: Job, at_s: float | None = None) -> None:
        """Reconcile a job in the next round, or no later than `at_s`."""
        if at_s is None:
            self.dirty[job] = None
        else:
            self.remind("job", job.name, at_s)

    def remind(self, kind: str, name: str, at_s: float) -> None:
        """Set a timer, unless it is already set to an earlier time."""
        current_s = self.timers.at_s((kind, name))
        if current_s is None or at_s < current_s:
            self.timers.set((kind, name), at_s)

    def new_task_id(self, job: Job, run: int, index: int) -> str:
        """Return an ID that no task has had."""
        self._launches += 1
        return f"{job.task_prefix}{run}.{index}.{self.nonce}{self._launches:x}"

    def owner_of(self, version: Version) -> Caller:
        """Return the owner's current rights."""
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
        """Add a framework whose record was lost. It takes no jobs if the account has another."""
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
        """Make the account's later jobs use a new framework."""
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
        """Record that a task must be killed if it returns.

        If `agent_id` is None, delete the record.
        """
        if agent_id is None:
            del framework.stale[task_id]
        else:
            framework.stale[task_id] = agent_id
        self.journal.put(f"{store.STALE}{framework.id}/{task_id}", agent_id)

    def watch(self, version: Version, job: Job | None, *, always: bool = False) -> Room | None:
        """Return the state of the agents if it is known, and wake `job` when it changes.

        Without `always`, only changes that may leave room for the job's wants count.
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
        """Declare a framework's needs again soon."""
        self.remind("declare", framework.id, max(self.now_s, framework.declare_s))
        self.sweep_soon(framework)

    def sweep_soon(self, framework: Framework) -> None:
        """Check a framework's doubtful tasks, and whether it is still used, within SWEEP_S."""
        self.remind("sweep", framework.id, self.now_s + SWEEP_S)

    def sweep_frameworks_of(self, job: Job) -> None:
        """Check soon whether the frameworks of a job's versions are still used."""
        for version in job.versions.values():
            if (framework := self.find_framework(version)) is not None:
                self.sweep_soon(framework)

    def pin_uploads(self, job: Job) -> None:
        """Keep the records that stop the master from deleting the job's uploads."""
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
