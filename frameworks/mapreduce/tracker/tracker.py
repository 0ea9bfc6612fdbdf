"""The `Tracker` class, which runs jobs on a cluster."""

from __future__ import annotations

import secrets
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, TypeVar

import msgspec

from frameworks.mapreduce.core.views import JobView, TaskState, TaskView
from frameworks.mapreduce.data import files
from frameworks.mapreduce.data.input.splits import plan
from frameworks.mapreduce.model.codec import encode_versioned
from frameworks.mapreduce.model.ids import Kind, checked_job_id
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker.metrics import TrackerMetrics
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.output.abandoned import is_abandoned
from frameworks.mapreduce.tracker.output.committer import OutputCommitter, Owner
from frameworks.mapreduce.tracker.scheduler import TrackerScheduler
from frameworks.mapreduce.tracker.state.directory import StateDirectory
from frameworks.mapreduce.tracker.state.store import Store, Summary
from frameworks.mapreduce.tracker.term import LeaderTerm
from frameworks.mapreduce.tracker.wire import TrackerInfo
from mesos_py import FrameworkID, FrameworkInfo, SchedulerDriver, __version__
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import (
    AlreadyExists,
    Conflict,
    InvalidValue,
    MesosPyError,
    NotFound,
    Refused,
    Superseded,
    Unavailable,
)
from mesos_py.pools.core_thread import CoreThread
from mesos_py.scheduler.outcomes import is_framework_removed
from mesos_py.telemetry import logs

log = logs.get("mapreduce.tracker")

T = TypeVar("T")

_POLL_S: Final = 0.05
_LOCKS: Final = 64


class Tracker:
    """A job tracker. Call its methods from any thread except its engine thread.

    ```python tracker = Tracker(TrackerOptions(master="127.0.0.1:5060", state="/shared/mapreduce"))
    tracker.start() tracker.submit(spec) ... tracker.stop(end=True) ```

    The tracker resumes any unfinished jobs in its state directory. Job methods raise Unavailable
    while the tracker is not active.
    """

    def __init__(self, options: TrackerOptions) -> None:
        """Create a stopped tracker. Raises InvalidValue for an invalid state URL."""
        self.options = options
        self.store = Store(options.state, options.user)
        self._metrics = TrackerMetrics()
        self._engine = CoreThread(self._settle, self._failed, "tracker")
        self._scheduler = TrackerScheduler(self)
        self._term: LeaderTerm | None = None
        self._driver: SchedulerDriver | None = None
        self._framework_id = ""
        # Whether the current driver has ever subscribed.
        self._subscribed = False
        self._failure: BaseException | None = None
        self._stopping = False
        self._ended = threading.Event()
        self._active = threading.Event()
        self._thread = threading.Thread(target=self._drive, name="mapreduce driver", daemon=True)
        self._lock = threading.Lock()
        # Ids of jobs whose submission is in progress.
        self._submitting: set[str] = set()
        self._accepting = tuple(threading.Lock() for _ in range(_LOCKS))

    # --- Lifecycle -------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the tracker's threads without waiting. State directory errors propagate."""
        self._framework_id = self.store.framework_id()
        self.store.protect()
        self._driver = self._new_driver()
        self._engine.start()
        self._thread.start()

    def wait_active(self, timeout_s: float | None = None) -> bool:
        """Wait until the tracker is active and has replayed the journal.

        Return False on timeout or stop. Re-raises the tracker's fatal error.
        """
        end_s = None if timeout_s is None else time.monotonic() + timeout_s
        while not self._active.wait(_POLL_S):
            self._raise_failure()
            if self._ended.is_set() or (end_s is not None and time.monotonic() >= end_s):
                return False
        return True

    def stop(self, *, end: bool, rest_s: float = 0.0) -> None:
        """Stop the tracker and wait for its threads.

        Args:
            end: Tear down the framework, killing its tasks and workers. Otherwise they keep
                running. Either way, a later tracker can resume unfinished jobs.
            rest_s: How long to wait first for jobs to be finalized.
        """
        deadline_s = time.monotonic() + rest_s
        while not self._has_no_jobs() and time.monotonic() < deadline_s:
            time.sleep(_POLL_S)
        self._stopping = True
        self._engine.stop()
        self._engine.join()
        was_active = self._term is not None
        self._end_term()
        if self._driver is not None and self._thread.is_alive():
            self._driver.stop(failover=not end)
            self._thread.join()
        if end and was_active and self._failure is None:
            self.store.forget_framework()
        self._ended.set()

    def join(self, timeout_s: float | None = None) -> bool:
        """Wait for the tracker to stop, returning False on timeout. Re-raises its fatal error."""
        if not self._ended.wait(timeout_s):
            return False
        self._raise_failure()
        return True

    @property
    def is_idle(self) -> bool:
        """Whether the tracker is active and has no jobs. Always false once it has stopped."""
        if self._term is None:
            return False
        try:
            return self._call(lambda term: term.idle)
        except Unavailable:
            return False

    @property
    def info(self) -> TrackerInfo:
        term = self._term
        return TrackerInfo(
            framework_id=self._framework_id,
            state=self.store.directory.url,
            active=term is not None,
            epoch=term.epoch if term else 0,
            hostname=socket.gethostname(),
            version=__version__,
        )

    # --- Jobs ------------------------------------------------------------------------------------

    def staging(self, job_id: str) -> str:
        """Return the URL of the directory for a job's shipped files."""
        return self.store.staging(job_id)

    def submit(self, spec: JobSpec) -> None:
        """Compute a job's splits and durably accept it. Idempotent, and may be slow.

        Raises:
            InvalidValue: The job is invalid.
            NotFound: An input does not exist.
            AlreadyExists: The output exists, or a different job has this id.
            Unavailable: The outcome is unknown; submit again.
        """
        checked_job_id("job_id", spec.job_id)
        if not spec.staging:
            spec = msgspec.structs.replace(spec, staging=self.store.staging(spec.job_id))
        # Serialize concurrent submissions of the same job.
        with self._accepting[hash(spec.job_id) % len(self._accepting)]:
            self._submitting.add(spec.job_id)
            try:
                if not self._is_known(spec):
                    self._accept(spec)
            finally:
                self._submitting.discard(spec.job_id)

    def view(self, job_id: str) -> JobView:
        """Return the status of a current or finished job. Raises NotFound."""
        try:
            return self._call(lambda term: term.core.view(job_id))
        except NotFound:
            return self.store.summary(job_id).view

    def views(self, ended: int = 100) -> list[JobView]:
        """Return all current jobs and the newest `ended` finished ones, sorted by id."""
        found = {each.view.job_id: each.view for each in self.store.summaries(ended)}
        for view in self._call(lambda term: term.core.views()):
            found[view.job_id] = view
        return [found[job_id] for job_id in sorted(found)]

    def summaries(self, limit: int = 100) -> list[Summary]:
        """Return summaries of the most recent finished jobs."""
        return self.store.summaries(limit)

    def tasks(
        self,
        job_id: str,
        kind: Kind | None = None,
        state: TaskState | None = None,
        since: int = 0,
        limit: int = 1000,
    ) -> list[TaskView]:
        """Return up to `limit` matching tasks from offset `since`. Raises NotFound."""
        try:
            return self._call(lambda term: term.core.tasks(job_id, kind, state, since, limit))
        except NotFound:
            found = [
                task
                for task in self.store.tasks(job_id)
                if kind in (None, task.kind) and state in (None, task.state)
            ]
            return found[since : since + limit]

    def kill(self, job_id: str, why: str) -> None:
        """Kill a job unless it has finished. Raises NotFound."""
        try:
            self._call(lambda term: term.kill(job_id, why))
        except NotFound:
            self.store.summary(job_id)

    def metrics(self) -> bytes:
        """Return the metrics in Prometheus text format."""
        term = self._term
        if term is None:
            return self._metrics.render(None)
        return self._call(lambda term: self._metrics.render(term.core.views()))

    # --- Submission ------------------------------------------------------------------------------

    def _is_known(self, spec: JobSpec) -> bool:
        known = self._call(lambda term: term.spec(spec.job_id))
        if known is not None and known != spec:
            raise AlreadyExists(f"job {spec.job_id}: another job has this id", job_id=spec.job_id)
        if known is None:
            try:
                self.store.summary(spec.job_id)
            except NotFound:
                return False
        return True

    def _accept(self, spec: JobSpec) -> None:
        again = self.store.put_job(spec)
        output = OutputCommitter(spec)
        try:
            if spec.staging.rstrip("/") != self.store.staging(spec.job_id):
                StateDirectory(spec.staging).replace("job.json", encode_versioned(spec))
            splits = plan(spec)
            output.prepare(again, self.store.directory.url, self._is_abandoned)
            self._call(lambda term: term.submit(spec, splits))
        except InvalidValue, NotFound, Conflict:
            self._withdraw(spec, output)
            raise
        except OSError as error:
            self._withdraw(spec, output)
            raise InvalidValue("output", spec.output, files.describe_error(error)) from error
        log.info("job accepted", job=spec.job_id, name=spec.name, maps=len(splits))

    def _is_abandoned(self, owner: Owner) -> bool:
        def is_ours(job_id: str) -> bool:
            if job_id in self._submitting:
                return True
            return self._call(lambda term: term.spec(job_id)) is not None

        return is_abandoned(owner, self.store.directory.url, is_ours, secrets.token_hex(8))

    def _withdraw(self, spec: JobSpec, output: OutputCommitter) -> None:
        with suppress(OSError):
            output.undo()
            self.store.withdraw_job(spec.job_id)

    # --- Leadership ------------------------------------------------------------------------------

    def activated(self, driver: SchedulerDriver) -> None:
        self._subscribed = True
        self._engine.post(lambda: self._activate(driver))

    def became_standby(self, ahead: int) -> None:
        self._subscribed = True
        log.info("standing by", ahead=ahead)
        self._engine.post(self._end_term)

    def while_active(self, work: Callable[[LeaderTerm], object]) -> None:
        def do() -> None:
            if self._term is not None:
                work(self._term)

        self._engine.post(do)

    def _activate(self, driver: SchedulerDriver) -> None:
        if self._term is not None and not self._term.is_superseded():
            self._term.connected()
            return
        self._end_term()
        try:
            self._term = LeaderTerm(
                self.options, self.store, driver, self._engine.post, self._metrics
            )
        except Superseded as error:
            self._superseded(error)
        else:
            self._active.set()

    def _end_term(self) -> None:
        if self._term is not None:
            self._term.close()
            self._term = None
            self._active.clear()

    # --- Internals -------------------------------------------------------------------------------

    def _call(self, work: Callable[[LeaderTerm], T]) -> T:
        return self._engine.call(lambda: work(self._active_term()))

    def _active_term(self) -> LeaderTerm:
        if self._term is None:
            raise Unavailable("this tracker is not active: retry, or use another tracker")
        return self._term

    def _has_no_jobs(self) -> bool:
        if self._term is None:
            # The engine thread may not be running yet.
            return True
        try:
            return self._call(lambda term: term.idle)
        except Unavailable:
            return True

    def _settle(self) -> float | None:
        if self._term is None:
            return None
        try:
            return self._term.settle()
        except Superseded as error:
            self._superseded(error)
            return None

    def _superseded(self, error: Superseded) -> None:
        """Handle being fenced by another tracker: stand by if configured to, otherwise fail."""
        if not self.options.standby:
            raise error
        log.warning("another tracker is active", error=error.message)
        self._end_term()

    def _new_driver(self) -> SchedulerDriver:
        options = self.options
        framework = FrameworkInfo(
            id=FrameworkID(value=self._framework_id),
            name=options.name,
            roles=[options.role],
            failover_timeout=options.failover_s,
            checkpoint=True,
            capabilities=[FrameworkInfo.Capability(type=FrameworkInfo.Capability.PARTITION_AWARE)],
        )
        if options.user:
            framework.user = options.user
        self._subscribed = False
        return SchedulerDriver(
            self._scheduler,
            framework,
            options.master,
            implicit_acknowledgements=False,
            standby=options.standby,
            connect_timeout_s=options.connect_s,
            election_timeout_s=ELECTION_TIMEOUT_S,
            identity=options.identity,
        )

    def _drive(self) -> None:
        """Run the driver until it stops, switching to a new framework id if the old was removed."""
        while True:
            assert self._driver is not None
            try:
                self._driver.run()
                return
            except Refused as error:
                if self._subscribed or self._stopping or not is_framework_removed(error):
                    self._failed(error)
                    return
                log.warning("previous framework was removed", framework=self._framework_id)
                self.store.forget_framework()
                self._framework_id = self.store.framework_id()
                self._driver = self._new_driver()
            except BaseException as error:
                self._failed(error)
                return

    def _failed(self, error: BaseException) -> None:
        """Stop both the engine and the driver when either fails, keeping the first error."""
        with self._lock:
            first, self._failure = self._failure is None, self._failure or error
        if not first or self._stopping:
            return
        log.error("tracker failed", error=_text(error))
        self._engine.stop()
        self._engine.join()
        self._end_term()
        if self._driver is not None:
            self._driver.abort()
        self._ended.set()

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise self._failure


def _text(error: BaseException) -> str:
    return error.message if isinstance(error, MesosPyError) else repr(error)


def history(state: str, limit: int = 100) -> Sequence[Summary]:
    """Read recent job summaries directly from a state directory. Raises InvalidValue."""
    return Store(state).summaries(limit)
