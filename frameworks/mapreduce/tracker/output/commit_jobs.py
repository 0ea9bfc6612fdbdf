"""Background execution of task commits and job commits."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.core.scheduler import SchedulerCore
from frameworks.mapreduce.core.state.effects import Commit, FinishJob
from frameworks.mapreduce.core.views import Trouble
from frameworks.mapreduce.tracker.io_pool import IoPool
from frameworks.mapreduce.tracker.output.committer import OutputCommitter
from frameworks.mapreduce.tracker.state.job_index import JobIndex
from mesos_py.errors import Conflict
from mesos_py.telemetry import logs

log = logs.get("mapreduce.output")

# How long to retry removing the output of an unsuccessful job.
REMOVE_S: Final = 30.0


class CommitRunner:
    """A runner of Commit and FinishJob effects that reports the results to the core.

    Use only on the engine thread. `later` schedules a call in a future round.
    """

    def __init__(
        self,
        core: SchedulerCore,
        index: JobIndex,
        io_pool: IoPool,
        later: Callable[[Callable[[], object]], None],
        now: Callable[[], float],
    ) -> None:
        self._core = core
        self._index = index
        self._io_pool = io_pool
        self._later = later
        self._now = now
        # Jobs being committed or aborted, which accept no more parts.
        self._closed: set[str] = set()

    def commit(self, effect: Commit) -> None:
        spec = self._index.specs[effect.job_id]
        job_id = effect.job_id
        job = (job_id, effect.kind, effect.task)
        what = f"committing {effect.attempt}"

        def move() -> None:
            if job_id in self._closed:
                raise Conflict(f"job {job_id} has ended", job_id=job_id)
            OutputCommitter(spec).commit(effect.part_url)

        def failed(why: str, given_up: Trouble | None) -> None:
            if given_up is None:
                self._ended(job_id, what, lambda: self._core.commit_failed(*job, why, self._now()))
            else:
                self._give_up(job_id, given_up)

        self._io_pool.attempt(
            what,
            move,
            lambda: self._ended(job_id, what, lambda: self._core.committed(*job, self._now())),
            failed,
            timeout_s=properties.OUTPUT_TIMEOUT_S.of(spec.conf),
            trouble=lambda found: self._troubled(job_id, what, found),
        )

    def finish(self, effect: FinishJob) -> None:
        spec = self._index.specs[effect.job_id]
        job_id = effect.job_id
        what = "committing the job" if effect.outcome == "succeeded" else "removing partial output"
        log.info("finishing job", job=job_id, outcome=effect.outcome)
        self._closed.add(job_id)
        timeout_s = properties.OUTPUT_TIMEOUT_S.of(spec.conf)

        def finish() -> None:
            output = OutputCommitter(spec)
            if effect.outcome == "succeeded":
                output.succeed()
            else:
                output.fail()

        def failed(why: str, given_up: Trouble | None) -> None:
            self._give_up(job_id, given_up or Trouble(what=what, why=why, tries=1))

        self._io_pool.attempt(
            what,
            finish,
            lambda: self._ended(job_id, what, lambda: self._core.finished(job_id, self._now())),
            failed,
            timeout_s=timeout_s if effect.outcome == "succeeded" else min(timeout_s, REMOVE_S),
            trouble=lambda found: self._troubled(job_id, what, found),
        )

    def drop(self, job_id: str) -> None:
        """Discard the state of a finalized job."""
        self._closed.discard(job_id)

    # --- Called on I/O pool threads --------------------------------------------------------------

    def _ended(self, job_id: str, what: str, tell: Callable[[], object]) -> None:
        def end() -> None:
            self._core.set_trouble(job_id, what, None)
            tell()

        self._later(end)

    def _troubled(self, job_id: str, what: str, found: Trouble) -> None:
        self._later(lambda: self._core.set_trouble(job_id, what, found))

    def _give_up(self, job_id: str, trouble: Trouble) -> None:
        log.error(
            "giving up on job output",
            job=job_id,
            what=trouble.what,
            tries=trouble.tries,
            error=trouble.why,
        )
        self._later(lambda: self._core.output_failed(job_id, trouble, self._now()))
