"""A leader term: the tracker's work from becoming active until it is replaced."""

from __future__ import annotations

import functools
import secrets
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from frameworks.mapreduce.core.scheduler import SchedulerCore
from frameworks.mapreduce.core.state.effects import (
    AttemptOutcome,
    Effect,
    Failed,
    Journal,
    Launch,
    Lost,
)
from frameworks.mapreduce.core.state.journal import JobEnded, Record, WorkerGone
from frameworks.mapreduce.core.state.options import Options
from frameworks.mapreduce.core.views import JobView
from frameworks.mapreduce.data.parts import output_codec
from frameworks.mapreduce.model.codec import encode, from_worker
from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.model.job import JobSpec, Split
from frameworks.mapreduce.model.messages import JobPurged, PurgeJob
from frameworks.mapreduce.model.work import Failure
from frameworks.mapreduce.tracker.capacity import CapacityWatch
from frameworks.mapreduce.tracker.cleanup.finalize import JobFinalizer
from frameworks.mapreduce.tracker.cleanup.plan import (
    TASK_PREFIX,
    CleanupPlan,
    CleanupResult,
    WorkerKey,
)
from frameworks.mapreduce.tracker.cleanup.worker_shutdown import WorkerShutdowns
from frameworks.mapreduce.tracker.effect_runner import EffectRunner
from frameworks.mapreduce.tracker.io_pool import IoPool
from frameworks.mapreduce.tracker.metrics import TrackerMetrics
from frameworks.mapreduce.tracker.offers import convert_offer
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.output.commit_jobs import CommitRunner
from frameworks.mapreduce.tracker.state import journal as journals
from frameworks.mapreduce.tracker.state.job_index import build_index
from frameworks.mapreduce.tracker.state.store import (
    NO_JOB,
    Cleaned,
    Store,
    TrackerRecord,
    WorkerKept,
    decode_entries,
    encode_entries,
    live_records,
)
from frameworks.mapreduce.tracker.statuses import attempt_outcome, lacks_result
from frameworks.mapreduce.tracker.workers import Workers, prefix, worker_config
from mesos_py import (
    TASK_FINISHED,
    TASK_RUNNING,
    InverseOffer,
    Offer,
    SchedulerDriver,
    TaskStatus,
    asked_back,
    is_terminal,
    short_name,
)
from mesos_py.errors import InvalidValue
from mesos_py.pools.core.demand import DemandReporter
from mesos_py.pools.task_secrets import is_secure
from mesos_py.telemetry import logs

log = logs.get("mapreduce.tracker")

# How long to wait for the final status updates of an exited worker's attempts, which explain why
# they ended.
FINAL_STATUS_WAIT_S: Final = 5.0
# Filter duration for offers with invalid resources.
INVALID_OFFER_REFUSE_S: Final = 60.0
RESEND_MARGIN_S: Final = 20.0
MAX_RESULT_WAIT_S: Final = 700.0
DEMAND_REPORT_S: Final = 1.0
MAX_DEMANDS: Final = 200

_HOST: Final = socket.gethostname()


class LeaderTerm:
    """The state and event handlers of an active tracker.

    Use only on the engine thread, and call `settle` after each round. `later` schedules a call in a
    future round.
    """

    def __init__(
        self,
        options: TrackerOptions,
        store: Store,
        driver: SchedulerDriver,
        later: Callable[[Callable[[], object]], None],
        metrics: TrackerMetrics,
    ) -> None:
        """Take over the journal and replay it. Blocks, and propagates journal errors."""
        self._options = options
        self._store = store
        self._driver = driver
        self._post = later
        self._metrics = metrics
        self._closed = False
        self._clock = _Clock()
        token = store.shuffle_token() if is_secure(options.identity) else ""
        writer = f"{_HOST}-{secrets.token_hex(8)}"
        self._journal, entries = journals.Journal.take_over(store.directory, writer)
        found = decode_entries(entries)
        lines = live_records(found)
        self._released_workers = {
            (o.agent_id, o.worker_id) for o in found if isinstance(o, WorkerGone)
        }
        self._index = build_index(lines)
        self._core = self._new_core()
        records = [one for one in lines if not isinstance(one, (Cleaned, WorkerKept))]
        self._core.restore(records, self._now())
        self._journal.begin(encode_entries(lines))
        # Workers with a WorkerKept record, which outlasts their jobs' records.
        self._journaled_workers = {
            (one.agent_id, one.worker_id) for one in lines if isinstance(one, WorkerKept)
        }
        start = worker_config(options)
        store.add_tracker(TrackerRecord(self.epoch, writer, _HOST, self._now(), start))
        self._cleanup = CleanupPlan(self._is_running, str(self.epoch), options.cleanup_s)
        self._io_pool = IoPool()
        self._outputs = CommitRunner(self._core, self._index, self._io_pool, self._later, self._now)
        self._finalizer = JobFinalizer(
            self._core,
            self._index,
            self._cleanup,
            self._io_pool,
            store,
            self._later,
            self._on_finalized,
        )
        self._workers = Workers(start, self.epoch, store, token)
        self._runner = EffectRunner(
            driver,
            self._workers,
            self._index,
            self._cleanup,
            commit=self._outputs.commit,
            finish=self._outputs.finish,
            refused=self._launch_refused,
            released=lambda worker_key: self._shutdowns.request(worker_key, self._now(), sent=True),
        )
        self._shutdowns = WorkerShutdowns()
        self._finalized: list[str] = []
        self._acknowledged: list[TaskStatus] = []
        # Exited worker -> (deadline for its final status updates, exit reason).
        self._exited_workers: dict[WorkerKey, tuple[float, str]] = {}
        # Offers from those workers' agents, deferred until then.
        self._held: list[Offer] = []
        # Attempt reported as ended by reconciliation -> deadline for the agent to resend its
        # result.
        self._awaiting_result: dict[str, float] = {}
        self._report_waiting_s = 0.0
        self._demand = DemandReporter(driver.request_resources)
        self._capacity = CapacityWatch(driver, self._core)
        self._begin()

    def _new_core(self) -> SchedulerCore:
        options = self._options
        return SchedulerCore(
            Options(
                worker_needs=options.worker_needs,
                extension=_extension,
                worker_prefix=prefix(self.epoch),
                order=options.order,
                max_workers=options.max_workers,
                min_slots=options.min_slots,
                idle_s=options.idle_s,
            )
        )

    def _begin(self) -> None:
        """Resume the cleanup and worker shutdowns left by the previous tracker."""
        jobs = self._core.views()
        log.info(
            "tracker is active", epoch=self.epoch, jobs=len(jobs), state=self._store.directory.url
        )
        for view in jobs:
            if view.state in ("succeeded", "failed", "killed"):
                self._finalizer.begin(view.job_id, self._now())
        known = {(one.agent_id, one.worker_id) for one in self._core.agents() if one.worker_id}
        # The previous tracker's shutdown requests may not have arrived.
        for worker_key in (self._index.workers - known) | self._released_workers:
            self._shutdowns.request(worker_key, self._now(), sent=False)
        self._index.workers &= known
        self._workers.keep_only({worker_id for _, worker_id in known})
        self.connected()

    @property
    def epoch(self) -> int:
        return self._journal.epoch

    @property
    def idle(self) -> bool:
        """Whether all jobs have finished and been finalized."""
        return not self._index.specs

    def is_superseded(self) -> bool:
        """Return whether another tracker has taken over."""
        return self._journal.is_superseded()

    def close(self) -> None:
        """End the term, stopping background I/O and deferred calls."""
        self._closed = True
        self._io_pool.close()

    # --- Cluster events --------------------------------------------------------------------------

    def connected(self) -> None:
        """Handle a subscription or resubscription by reconciling all attempts."""
        self._core.link(True, self._now())
        self._held.clear()
        self._shutdowns.connected(self._now())
        self._driver.reconcile_tasks()
        self._driver.reconcile_tasks(self._core.attempts(), until_answered=True)

    def disconnected(self) -> None:
        self._held.clear()
        self._core.link(False, self._now())

    def offers(self, offers: Sequence[Offer]) -> None:
        now_s = self._now()
        usable = []
        dying = {agent_id for agent_id, _ in self._exited_workers}
        for offer in offers:
            if self._runner.clean(offer):
                continue
            converted = convert_offer(offer, self._options.rack_attribute, now_s)
            if converted is None:
                self._runner.decline([offer.id.value], INVALID_OFFER_REFUSE_S)
            elif converted.agent_id in dying:
                self._held.append(offer)
            else:
                usable.append(converted)
        if usable:
            self._core.offers(usable, now_s)

    def asked_back(self, offers: Sequence[InverseOffer]) -> None:
        """Accept revocations, and decline requests to leave for maintenance.

        Each attempt that finishes on the agent frees its resources. The master kills attempts only
        if too few resources have been freed by the deadline.
        """
        for offer in offers:
            if asked_back(offer) is None:
                self._driver.decline_inverse_offers(offer)
            else:
                self._driver.accept_inverse_offers(offer)

    def status(self, status: TaskStatus) -> None:
        task_id = status.task_id.value
        log.debug("status", task=task_id, state=short_name(status.state), why=status.message)
        self._acknowledged.append(status)
        name = parse_attempt(task_id)
        if name is None:
            self._status_of_other(status)
            return
        if lacks_result(status):
            self._awaiting_result.setdefault(task_id, self._result_deadline_s(task_id))
            return
        self._awaiting_result.pop(task_id, None)
        end = attempt_outcome(name, status)
        if end is not None:
            self._ended(task_id, end)
        elif status.state == TASK_RUNNING:
            self._core.started(task_id, self._now())

    def _status_of_other(self, status: TaskStatus) -> None:
        task_id = status.task_id.value
        if not task_id.startswith(TASK_PREFIX):
            log.warning("status update for unknown task", task=task_id)
        elif is_terminal(status.state):
            failed = (
                "" if status.state == TASK_FINISHED else status.message or "the cleanup task failed"
            )
            self._cleanup.task_ended(task_id, failed)

    def message(self, agent_id: str, worker_id: str, data: bytes) -> None:
        try:
            message = from_worker(data)
        except InvalidValue as error:
            log.warning("invalid worker message", agent=agent_id, error=error.message)
            return
        if (agent_id, worker_id) not in self._index.workers:
            self._shutdowns.seen((agent_id, worker_id), self._now())
        if isinstance(message, JobPurged):
            self._cleanup.purged((agent_id, worker_id), message.job_id)
        self._core.on_message(agent_id, message, self._now())

    def agent_lost(self, agent_id: str) -> None:
        for worker_key in [each for each in self._exited_workers if each[0] == agent_id]:
            self._settled(worker_key)
        workers = self._index.agent_lost(agent_id)
        self._core.agent_lost(agent_id, self._now())
        self._shutdowns.unreachable(workers, self._now())
        self._cleanup.agent_lost(agent_id)

    def cell_refused(self, why: str) -> None:
        self._capacity.refused(why)

    def worker_lost(self, agent_id: str, worker_id: str, why: str) -> None:
        self._shutdowns.ended((agent_id, worker_id))
        if (agent_id, worker_id) in self._index.workers:
            self._exited_workers[agent_id, worker_id] = (self._now() + FINAL_STATUS_WAIT_S, why)

    # --- Clients ---------------------------------------------------------------------------------

    @property
    def core(self) -> SchedulerCore:
        """The scheduler core, for read-only queries."""
        return self._core

    def submit(self, spec: JobSpec, splits: Sequence[Split]) -> None:
        """Submit a job to the core. See `SchedulerCore.submit`."""
        self._core.submit(spec, splits, self._now())

    def spec(self, job_id: str) -> JobSpec | None:
        """Return a job's specification, or None if it is unknown or finalized."""
        return self._index.specs.get(job_id)

    def kill(self, job_id: str, why: str) -> JobView:
        self._core.kill(job_id, why, self._now())
        return self._core.view(job_id)

    # --- End of a round --------------------------------------------------------------------------

    def settle(self) -> float | None:
        """Write the journal, acknowledge status updates and execute effects, in that order.

        Return the seconds until the next required round. Journal errors propagate.
        """
        now_s = self._now()
        self._expire_exited_workers(now_s)
        self._capacity.poll(now_s)
        next_s = self._core.tick(now_s)
        effects = self._core.take_effects()
        self._write(effects)
        if self._acknowledged:
            self._driver.acknowledge(self._acknowledged)
            self._acknowledged = []
        for agent_id, worker_id in self._shutdowns.due(now_s):
            self._driver.shutdown_executor(worker_id, agent_id)
        self._expire_missing_results(now_s)
        self._clean(now_s)
        self._runner.execute(effects)
        if self._finalized:
            self._drop()
        self._report_waiting(now_s)
        declare_s = self._demand.update(self._core.needs, now_s)
        if self._journal.needs_compaction:
            owners = {NO_JOB, *self._index.specs}
            self._journal.compact(lambda owner: owner in owners)
        times = [next_s, declare_s, self._cleanup.next_s(), self._shutdowns.next_s()]
        times += [
            *self._awaiting_result.values(),
            *(at_s for at_s, _ in self._exited_workers.values()),
        ]
        times += [self._report_waiting_s, self._capacity.next_s]
        return max(0.0, min(at_s for at_s in times if at_s is not None) - self._now())

    def _write(self, effects: Sequence[Effect]) -> None:
        records: list[Record] = [
            record for effect in effects if isinstance(effect, Journal) for record in effect.records
        ]
        if not records:
            return
        self._journal.append(encode_entries(records))
        self._metrics.observe(records, lambda job_id: self._core.view(job_id).state)
        for record in records:
            self._index.note(record)
            if isinstance(record, JobEnded):
                self._finalizer.begin(record.job_id, self._now())

    def _expire_exited_workers(self, now_s: float) -> None:
        for worker_key, (until_s, why) in list(self._exited_workers.items()):
            if now_s >= until_s or not self._index.on_worker(worker_key):
                self._settled(worker_key)
                self._core.worker_lost(*worker_key, why, now_s)
                self._index.workers.discard(worker_key)
                self._workers.gone(worker_key[1])

    def _settled(self, worker_key: WorkerKey) -> None:
        del self._exited_workers[worker_key]
        mine = [offer for offer in self._held if offer.agent_id.value == worker_key[0]]
        if mine:
            self._held = [offer for offer in self._held if offer.agent_id.value != worker_key[0]]
            self._later(lambda: self.offers(mine))

    def _clean(self, now_s: float) -> None:
        for effect in self._cleanup.due(now_s):
            if isinstance(effect, CleanupResult):
                self._finalizer.cleaned(effect)
                self._metrics.cleaned(effect)
            else:
                message = encode(PurgeJob(effect.job_id))
                self._driver.send_framework_message(effect.worker_id, effect.agent_id, message)

    def _result_deadline_s(self, attempt: str) -> float:
        """Return the deadline for an agent to resend an attempt's final status update.

        Its retry delay doubles from 10 seconds to 10 minutes, so the resend comes within about the
        attempt's age. Rerunning the attempt would take as long.
        """
        live = self._index.live.get(attempt)
        now_s = self._now()
        age_s = 0.0 if live is None else now_s - live.launched_s
        return now_s + min(age_s + RESEND_MARGIN_S, MAX_RESULT_WAIT_S)

    def _expire_missing_results(self, now_s: float) -> None:
        for attempt in [each for each, at_s in self._awaiting_result.items() if now_s >= at_s]:
            del self._awaiting_result[attempt]
            self._later(
                functools.partial(self._ended, attempt, Lost("its result was not received"))
            )

    def _report_waiting(self, now_s: float) -> None:
        if now_s >= self._report_waiting_s:
            self._report_waiting_s = now_s + DEMAND_REPORT_S
            waiting = self._core.waiting()[:MAX_DEMANDS]
            self._driver.state_waiting(
                (f"{one.job_id} {one.kind}", one.resources, one.count) for one in waiting
            )

    def _launch_refused(self, launch: Launch, why: str) -> None:
        end = Failed(Failure(blame="job", message=f"cannot be launched: {why}"))
        for start in launch.starts:
            self._later(functools.partial(self._ended, start.attempt, end))

    def _ended(self, attempt: str, end: AttemptOutcome) -> None:
        self._core.ended(attempt, end, self._now())

    def _on_finalized(self, job_id: str) -> None:
        """Queue a finalized job to be dropped at the end of the round."""
        self._finalized.append(job_id)

    def _drop(self) -> None:
        kept = self._index.workers - self._journaled_workers
        self._journaled_workers |= kept
        jobs = [Cleaned(job_id) for job_id in self._finalized]
        self._journal.append(
            encode_entries([*(WorkerKept(*worker_key) for worker_key in kept), *jobs])
        )
        for job_id in self._finalized:
            self._core.drop(job_id)
            self._outputs.drop(job_id)
            self._index.drop(job_id)
        self._finalized.clear()

    # --- Internals -------------------------------------------------------------------------------

    def _later(self, call: Callable[[], object]) -> None:
        self._post(lambda: None if self._closed else call())

    def _is_running(self, worker_key: WorkerKey) -> bool:
        return worker_key in self._index.workers

    def _now(self) -> float:
        return self._clock.now_s()


class _Clock:
    """A monotonic clock anchored to the Unix time at its creation."""

    def __init__(self) -> None:
        self._ahead_s = time.time() - time.monotonic()

    def now_s(self) -> float:
        return time.monotonic() + self._ahead_s


def _extension(conf: Mapping[str, str]) -> str:
    codec = output_codec(conf)
    return "" if codec is None else codec.extension
