"""Prometheus metrics of the tracker."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from frameworks.mapreduce.core.state import journal as records
from frameworks.mapreduce.core.views import JobView
from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.tracker.cleanup.plan import CleanupResult
from mesos_py.telemetry.metrics import Metrics

_STATES: Final = ("waiting", "running", "stopping", "finishing")


class TrackerMetrics:
    """Metrics that persist across leader terms. Update them only on the engine thread."""

    def __init__(self) -> None:
        self._metrics = Metrics(prefix="mesos_py_mapreduce_")
        metrics = self._metrics
        metrics.report_version()
        self._submitted = metrics.counter("jobs_submitted_total", "Jobs accepted")
        self._ended = metrics.counter("jobs_ended_total", "Jobs finished", ("outcome",))
        self._launched = metrics.counter(
            "attempts_launched_total", "Attempts launched", ("kind", "level", "twin")
        )
        self._attempts = metrics.counter(
            "attempts_ended_total",
            "Attempts that failed or were lost, preempted or killed",
            ("how",),
        )
        self._lost = metrics.counter("outputs_lost_total", "Map outputs lost")
        self._committed = metrics.counter("parts_committed_total", "Part files committed")
        self._cleaned = metrics.counter(
            "workers_cleaned_total", "Job cleanups on workers", ("done",)
        )
        self._jobs = metrics.gauge("jobs", "Unfinished jobs", ("state",))
        self._tasks = metrics.gauge("tasks", "Tasks of current jobs", ("kind", "state"))
        self._active = metrics.gauge("active", "Whether this tracker is the active one")

    def observe(self, lines: Iterable[records.Record], outcome_of: Callable[[str], str]) -> None:
        """Update counters from journaled records. `outcome_of` maps a job id to its outcome."""
        for line in lines:
            if isinstance(line, records.Submitted):
                self._submitted.inc()
            elif isinstance(line, records.Launched):
                name = parse_attempt(line.attempt)
                kind = name.kind if name else ""
                self._launched.labels(kind, line.level, str(line.twin).lower()).inc()
            elif isinstance(line, records.AttemptEnded):
                self._attempts.labels(line.how).inc()
            elif isinstance(line, records.OutputsLost):
                self._lost.inc(len(line.attempts))
            elif isinstance(line, records.Committed):
                self._committed.inc()
            elif isinstance(line, records.JobEnded):
                # Count at JobEnded, because the output commit can still fail after Stopping.
                self._ended.labels(outcome_of(line.job_id)).inc()

    def cleaned(self, done: CleanupResult) -> None:
        self._cleaned.labels("true").inc(done.cleaned)
        self._cleaned.labels("false").inc(len(done.left))

    def render(self, views: Iterable[JobView] | None) -> bytes:
        """Render the Prometheus text format. `views` is None on an inactive tracker."""
        self._active.set(views is not None)
        found = list(views or ())
        states = Counter(view.state for view in found)
        for state in _STATES:
            self._jobs.labels(state).set(states[state])
        for kind in ("map", "reduce"):
            phases = [view.maps if kind == "map" else view.reduces for view in found]
            for state in ("waiting", "running", "done"):
                count = sum(getattr(phase, state) for phase in phases)
                self._tasks.labels(kind, state).set(count)
        return self._metrics.render()
