"""Finalization of finished jobs, which leaves only their history."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

import msgspec

from frameworks.mapreduce.core.scheduler import SchedulerCore
from frameworks.mapreduce.core.views import TaskView
from frameworks.mapreduce.model.job import JobSpec, Program
from frameworks.mapreduce.tracker.cleanup.plan import CleanupPlan, CleanupResult
from frameworks.mapreduce.tracker.io_pool import IoPool
from frameworks.mapreduce.tracker.output.committer import OutputCommitter
from frameworks.mapreduce.tracker.state.job_index import JobIndex
from frameworks.mapreduce.tracker.state.store import Store, Summary
from mesos_py.telemetry import logs

log = logs.get("mapreduce.endings")

# Tasks collected for a job's history per round.
TASKS_PER_ROUND: Final = 2000
# How long to retry removing temporary files from the output.
TIDY_S: Final = 30.0


@dataclass(slots=True)
class _Finalization:
    tasks: list[TaskView] = field(default_factory=list)
    history_written: bool = False
    cleaned: CleanupResult | None = None


class JobFinalizer:
    """A coordinator that writes each finished job's history and cleans up its files.

    All steps repeat after a failover. Use only on the engine thread. `later` schedules a call in a
    future round, and `on_finalized` receives the id of each job that can be dropped.
    """

    def __init__(
        self,
        core: SchedulerCore,
        index: JobIndex,
        cleanup: CleanupPlan,
        io_pool: IoPool,
        store: Store,
        later: Callable[[Callable[[], object]], None],
        on_finalized: Callable[[str], None],
    ) -> None:
        self._core = core
        self._index = index
        self._cleanup = cleanup
        self._io_pool = io_pool
        self._store = store
        self._later = later
        self._on_finalized = on_finalized
        self._finalizing: dict[str, _Finalization] = {}

    @property
    def busy(self) -> bool:
        return bool(self._finalizing)

    def begin(self, job_id: str, now_s: float) -> None:
        """Start finalizing a finished job. Idempotent."""
        if job_id in self._finalizing:
            return
        self._finalizing[job_id] = _Finalization()
        self._cleanup.begin(job_id, self._index.workers_of(job_id), now_s)
        self._gather(job_id)

    def cleaned(self, done: CleanupResult) -> None:
        """Record that cleanup on agents has completed or timed out."""
        ending = self._finalizing.get(done.job_id)
        if ending is None:
            return
        ending.cleaned = done
        log.info(
            "removed job files from agents",
            job=done.job_id,
            workers=done.cleaned,
            left=dict(done.left),
        )
        self._advance(done.job_id)

    # --- Internals -------------------------------------------------------------------------------

    def _gather(self, job_id: str) -> None:
        """Collect tasks in batches, to keep rounds short, and then write the history."""
        tasks = self._finalizing[job_id].tasks
        more = self._core.tasks(job_id, since=len(tasks), limit=TASKS_PER_ROUND)
        tasks.extend(more)
        if len(more) == TASKS_PER_ROUND:
            self._later(lambda: self._gather(job_id))
            return
        summary = self._summary(job_id, {})
        self._io_pool.begin(
            f"history of {job_id}",
            lambda: self._store.put_history(summary, tasks),
            lambda: self._later(lambda: self._history_written(job_id)),
        )

    def _summary(self, job_id: str, left: Mapping[str, str]) -> Summary:
        spec = without_functions(self._index.specs[job_id])
        return Summary(view=self._core.view(job_id), spec=spec, agents_left=left)

    def _history_written(self, job_id: str) -> None:
        self._finalizing[job_id].history_written = True
        self._finalizing[job_id].tasks.clear()
        self._advance(job_id)

    def _advance(self, job_id: str) -> None:
        ending = self._finalizing[job_id]
        if not ending.history_written or ending.cleaned is None:
            return
        summary = self._summary(job_id, ending.cleaned.left)

        def last() -> None:
            if summary.agents_left:
                self._store.put_summary(summary)
            self._store.remove_job(job_id)

        def remove(why: str = "", given_up: object = None) -> None:
            if why:
                log.warning("failed to remove temporary output", job=job_id, error=why)
            self._io_pool.begin(
                f"removing the state of {job_id}",
                last,
                lambda: self._later(lambda: self._forget(job_id)),
            )

        # An unreachable output directory must not block finalization.
        self._io_pool.attempt(
            f"removing temporary output of {job_id}",
            lambda: OutputCommitter(summary.spec).tidy(),
            remove,
            remove,
            timeout_s=TIDY_S,
        )

    def _forget(self, job_id: str) -> None:
        del self._finalizing[job_id]
        self._on_finalized(job_id)


def without_functions(spec: JobSpec) -> JobSpec:
    """Return the spec without pickled functions, which are large and useless in history."""

    def bare(program: Program | None) -> Program | None:
        return None if program is None else Program(command=program.command)

    return msgspec.structs.replace(
        spec,
        mapper=Program(command=spec.mapper.command),
        combiner=bare(spec.combiner),
        reducer=bare(spec.reducer),
    )
