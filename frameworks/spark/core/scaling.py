"""The number of workers that a Spark master's applications need."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from frameworks.spark.core.replies import Application, Request, Worker

# When a worker leaves, drivers discard the shuffle output of its whole host. So an idle worker
# stays this long while others on its host are busy, but can be revoked in the meantime.
SHARED_HOST_IDLE_S: Final = 300.0
# The master uses a free worker at once. If an application leaves one free, its executors don't fit.
UNFIT_AFTER_S: Final = 10.0
SHORT_AFTER_S: Final = 15.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The bounds on the number of workers, and how long an idle one stays."""

    min_workers: int = 0
    max_workers: int
    idle_s: float = 10.0


@dataclass(frozen=True, slots=True)
class Decision:
    """What the pool should do.

    Attributes:
        count: Workers to keep running.
        needed: Those of them that are in use or requested.
        retire: Idle workers to stop.
        heap_mb: Executor heap that new workers must allow.
        unfit: Why an application can get no executor, by application ID.
    """

    count: int
    needed: int
    retire: list[str]
    heap_mb: int
    unfit: dict[str, str] = field(default_factory=dict)


class Scaler:
    """An autoscaler that decides on workers from the state of the Spark master.

    Args:
        cores: The number of cores per worker.
        heap_mb: The executor heap size per worker.
        grow: Whether worker memory grows to what the applications request.
        default_cores: The core limit for applications that set none, or 0 for no limit.
    """

    def __init__(
        self, limits: Limits, cores: int, heap_mb: int, *, grow: bool, default_cores: int = 0
    ) -> None:
        self._default_cores = default_cores
        self._limits = limits
        self._cores = cores
        self._heap_mb = heap_mb
        self._grow = grow
        self._idle_since_s: dict[str, float] = {}
        # Application ID -> its executor count, and since when it has left a worker unused.
        self._declining: dict[str, tuple[int, float]] = {}
        # The executor count by application ID, and the number of needed workers, at the last poll.
        self._executors: dict[str, int] = {}
        self._needed = 0

    def decide(
        self, workers: Sequence[Worker], requests: Mapping[Application, Request], now_s: float
    ) -> Decision:
        """Decide for the workers that are not retiring and the running applications."""
        heap_mb = self._heap_mb
        if self._grow:
            heap_mb = max((app.heap_mb for app in requests), default=heap_mb)
        idle = [each for each in workers if not each.busy]
        usable = [each for each in idle if each.memory_mb >= heap_mb]
        missing, unfit = self._demand(requests, bool(usable), heap_mb, now_s)
        limits = self._limits
        needed = len(workers) - len(idle) + missing
        needed = max(limits.min_workers, min(needed, limits.max_workers))
        # `workers` is read before `requests`, so the worker of a new executor may still be absent
        # or look idle. Do not scale down until the next poll.
        before = self._executors
        self._executors = {app.id: each.executors for app, each in requests.items()}
        may_be_stale = any(count > before.get(key, 0) for key, count in self._executors.items())
        self._needed = needed = max(needed, self._needed) if may_be_stale else needed

        self._idle_since_s = {each.name: self._idle_since_s.get(each.name, now_s) for each in idle}
        busy_hosts = {each.host for each in workers if each.busy}
        shared_idle_s = max(limits.idle_s, SHARED_HOST_IDLE_S)
        expired = [
            each.name
            for each in usable
            if now_s - self._idle_since_s[each.name]
            >= (shared_idle_s if each.host in busy_hosts else limits.idle_s)
        ]
        retire = [each.name for each in idle if each.memory_mb < heap_mb]
        if not may_be_stale:
            retire += expired[: max(0, len(workers) - len(retire) - needed)]
        return Decision(max(needed, len(workers) - len(retire)), needed, retire, heap_mb, unfit)

    def _demand(
        self, requests: Mapping[Application, Request], has_free: bool, heap_mb: int, now_s: float
    ) -> tuple[int, dict[str, str]]:
        """Return how many more workers the applications can use, and which ones fit on none."""
        total, unfit = 0, {}
        before, self._declining = self._declining, {}
        for app, request in requests.items():
            if app.heap_mb > heap_mb:
                unfit[app.id] = (
                    f"its executors need {app.heap_mb} MB, but workers allow {heap_mb} MB "
                    "(--executor-memory)"
                )
                continue
            if not (missing := self._missing(app, request)):
                continue
            executors, since_s = before.get(app.id, (request.executors, now_s))
            if executors != request.executors:
                since_s = now_s
            gave_up = now_s - since_s >= UNFIT_AFTER_S
            if has_free or gave_up:
                self._declining[app.id] = (request.executors, since_s)
            if not gave_up:
                total += missing
            elif not request.executors:
                unfit[app.id] = (
                    f"its executors do not fit on a worker with {self._cores} cores "
                    "(--executor-cores), or need other resources"
                )
        return total, unfit

    def _missing(self, app: Application, request: Request) -> int:
        bounds = [self._limits.max_workers]
        if request.executors_left is not None:
            bounds.append(request.executors_left)
        if request.cores_left is not None:
            bounds.append(math.ceil(request.cores_left / self._cores))
        elif self._default_cores:
            # The Spark master applies the default core limit, although its web UI reports the
            # application's cores as "Unlimited".
            bounds.append(math.ceil(max(0, self._default_cores - app.cores) / self._cores))
        return min(bounds)


class Shortages:
    """A tracker of applications that have fewer executors than the fixed number they request."""

    def __init__(self, cores: int) -> None:
        self._cores = cores
        self._due_s: dict[str, float] = {}

    def warnings(
        self, requests: Mapping[Application, Request], reason: str, now_s: float
    ) -> list[str]:
        """Return a warning, once, for each executor shortage that has lasted SHORT_AFTER_S.

        `reason` says why no worker can be added. If `reason` is empty, nothing is reported.
        """
        before, self._due_s = self._due_s, {}
        for app, request in requests.items():
            count = request.executors
            cores = (app.cores // count if count else 0) or self._cores
            missing = (request.cores_left or 0) // cores
            # Skip applications with dynamic allocation (`executors_left` is set), because they
            # routinely request more executors than the cluster can run.
            if reason and missing and request.executors_left is None:
                text = f"{app.id} ({app.name}) has {count} of {count + missing} executors"
                self._due_s[text] = before.get(text, now_s + SHORT_AFTER_S)
        due = [text for text, due_s in self._due_s.items() if now_s >= due_s]
        self._due_s |= dict.fromkeys(due, math.inf)
        return [f"{text}: {reason}" for text in due]
