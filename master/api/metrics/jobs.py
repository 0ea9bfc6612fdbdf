"""Prometheus metrics of jobs, from the job scheduler's summaries."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import Any, Final

from prometheus_client.metrics_core import Metric

from master.api.metrics import catalog
from master.api.metrics.visibility import metrics_reader
from master.jobs.host import JobHost
from mesos_py.errors import MesosPyError
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller

TIMEOUT_S: Final = 1.0

type _Json = Mapping[str, Any]
# A metric's name, label values and value.
type _Sample = tuple[str, tuple[str, ...], float]


class JobMetrics:
    """Job metrics from the job scheduler's last listing.

    The listing is cached, so that alerts on jobs keep firing while the job scheduler restarts.
    """

    def __init__(self) -> None:
        self._host: JobHost | None = None
        self._listing: _Json | None = None
        self._has_answered = False

    async def refresh(self, host: JobHost | None) -> None:
        """Fetch the list of jobs if the job scheduler is running. Never start the scheduler."""
        if host is not self._host:
            self._host, self._listing, self._has_answered = host, None, False
        listing = await _list_jobs(host) if host is not None and host.is_up else None
        if host is self._host:
            self._has_answered = listing is not None
            self._listing = listing or self._listing

    def families(self, caller: Caller) -> list[Metric]:
        """Collect the metrics of the scheduler, and of the jobs that `caller` may view."""
        samples = defaultdict(list)
        for name, labels, value in self._samples(metrics_reader(caller)):
            samples[name].append((labels, value))
        names = (key.partition("{")[0] for key in catalog.JOBS)
        return [catalog.family(name, samples[name]) for name in names]

    def _samples(self, caller: Caller) -> Iterator[_Sample]:
        if self._host is None or not self._host.is_started:
            return
        yield "job_scheduler_up", (), self._has_answered
        yield "job_scheduler_restarts_total", (), self._host.restarts
        if (listing := self._listing) is None:
            return
        yield "job_orphans", (), len(listing["orphans"])
        yield "job_storage_bytes", (), listing["storage"]["bytes"]
        yield "job_storage_limit_bytes", (), listing["storage"]["limit"]
        jobs = [each for each in listing["jobs"] if _is_visible(caller, each)]
        states: Counter[tuple[str, str]] = Counter()
        for each in jobs:
            states[each["type"], each["state"]] += each.get("count", 1)
        for labels, count in states.items():
            yield "jobs", labels, count
        # Every submission has a new name, so series per submission would pile up in Prometheus.
        waiting: Counter[str] = Counter()
        for each in jobs:
            if each.get("submission") and not (each["schedule"] or each["after"]):
                waiting[each["role"]] += each["waiting"]
            else:
                yield from _job_samples(each)
        for role, count in waiting.items():
            yield "job_waiting_instances", ("", role), count


async def _list_jobs(host: JobHost) -> _Json | None:
    try:
        async with asyncio.timeout(TIMEOUT_S):
            listing: _Json = await host.request(UNRESTRICTED, "GET", "/jobs:metrics", {}, None)
    except TimeoutError, MesosPyError:
        return None
    return listing


def _is_visible(caller: Caller, job: _Json) -> bool:
    user = job["user"]
    return caller.may(Action.VIEW_FRAMEWORKS, user) and caller.may(Action.VIEW_TASKS, user)


def _job_samples(job: _Json) -> Iterator[_Sample]:
    labels = (job["name"], job["role"])
    # Report a stopped job as inactive, so that its alerts resolve.
    is_active = job["state"] not in ("stopping", "stopped", "deleting")
    yield "job_waiting_instances", labels, job["waiting"]
    yield "job_failures_total", (*labels, job["type"]), job["failures"]
    if job["type"] != "batch":
        yield "job_wanted_instances", labels, job["instances"] if is_active else 0
        yield "job_ready_instances", labels, job["ready"]
        if is_active and job["update"]:
            yield "job_update", (*labels, job["update"]["state"]), 1
        return
    for key in ("failed_runs", "missed_runs", "skipped_runs"):
        yield f"job_{key}_total", labels, job[key]
    if job["last_success_time"]:
        yield "job_last_success_time_seconds", labels, job["last_success_time"]
    if is_active:
        recurring = "true" if job["schedule"] or job["after"] else "false"
        yield "job_last_run_failed", (*labels, recurring), job["last_result"] == "failed"
