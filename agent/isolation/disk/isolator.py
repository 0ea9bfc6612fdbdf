"""The `disk` isolator, which measures sandbox sizes and optionally enforces quotas.

The quota is the container's `disk` resource, or else the default. Usage is polled, so a container
can exceed its quota between checks.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.isolation.base import (
    NOTHING,
    AgentFacts,
    Container,
    Isolator,
    Limitation,
    Preparation,
    Recovered,
    Usage,
)
from agent.isolation.disk.footprint import Footprints
from agent.isolation.disk.periodic import PeriodicWorkers
from agent.isolation.disk.poll_interval import next_check_s
from agent.isolation.disk.walk import Stopped
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.isolation.disk")

MB: Final = 1024 * 1024
# The number of measuring threads per tenant. Tenants do not share threads, so a huge sandbox delays
# only its owner's measurements.
THREADS: Final = 2
# Check early, to catch data that was fetched or written at start-up.
FIRST_CHECK_S: Final = 1.0


@dataclass(slots=True, eq=False)
class _DiskState:
    """Disk usage state of one container."""

    # Path components under the work directory.
    sandbox: tuple[str, ...]
    limit: int | None
    poller: PeriodicWorkers
    pid: int = 0
    exceeded: Callable[[Limitation], None] | None = None
    used: int | None = None
    checked_s: float = 0.0
    warned: bool = False
    gone: bool = False


class DiskIsolator(Isolator):
    """Measures each sandbox every `--container-disk-watch-interval`.

    Quotas are enforced only if `--enforce-container-disk-quota` is set. Otherwise they are just
    reported.

    Attributes:
        volume_bytes: Returns the size of a container's persistent volumes. Thread-safe.
    """

    def __init__(self, facts: AgentFacts) -> None:
        super().__init__(facts)
        self._interval_s: float = facts.flags.get("container_disk_watch_interval_s", 15.0)
        self._enforce: bool = facts.flags.get("enforce_container_disk_quota", False)
        self._default: int = facts.flags.get("container_disk_default_quota_bytes", 0)
        self._states: dict[str, _DiskState] = {}
        self._pollers: dict[int, PeriodicWorkers] = {}
        self._footprints = Footprints(facts.work_dir)
        self.volume_bytes: Callable[[str], int] = lambda _: 0

    def _poller(self, uid: int) -> PeriodicWorkers:
        return self._pollers.setdefault(uid, PeriodicWorkers(self._check, "disk-usage", THREADS))

    def _limit(self, resources: Resources) -> int | None:
        return limit_of(resources) or self._default or None

    def recover(self, containers: Sequence[Recovered]) -> None:
        for each in containers:
            path = (
                *("agents", self.facts.agent_id),
                *("frameworks", each.framework_id),
                *("executors", each.executor_id),
                *("runs", each.container_id),
            )
            uid = 0
            with contextlib.suppress(OSError):
                uid = Path(self.facts.work_dir, *path).lstat().st_uid
            self._states[each.container_id] = _DiskState(
                path, self._limit(each.resources), self._poller(uid), each.pid
            )

    def prepare(self, container: Container) -> Preparation:
        path = container.sandbox.removeprefix(self.facts.work_dir).strip("/")
        self._states[container.container_id] = _DiskState(
            tuple(path.split("/")), self._limit(container.resources), self._poller(container.uid)
        )
        return NOTHING

    def isolate(self, container_id: str, pid: int) -> None:
        if (state := self._states.get(container_id)) is not None:
            state.pid = pid

    def update(self, container_id: str, resources: Resources) -> None:
        state = self._states.get(container_id)
        if state is not None:
            state.limit = self._limit(resources)
            if state.exceeded is not None:
                state.poller.add(container_id, min(FIRST_CHECK_S, self._interval_s))

    def usage(self, container_id: str) -> Usage:
        state = self._states.get(container_id)
        if state is None:
            return {}
        numbers = {"disk_bytes": state.used, "disk_limit_bytes": state.limit}
        return {name: number for name, number in numbers.items() if number is not None}

    def watch(self, container_id: str, exceeded: Callable[[Limitation], None]) -> None:
        state = self._states.get(container_id)
        if state is not None:
            state.exceeded = exceeded
            state.poller.add(container_id, min(FIRST_CHECK_S, self._interval_s))

    def cleanup(self, container_id: str) -> None:
        state = self._states.pop(container_id, None)
        if state is not None:
            state.gone = True
            state.poller.remove(container_id)

    # --- Worker threads --------------------------------------------------------------------------

    def _check(self, container_id: str) -> float | None:
        """Measure a sandbox and enforce its quota. Return the seconds until the next check."""
        state = self._states.get(container_id)
        if state is None:
            return None
        began_s = time.monotonic()
        try:
            found = self._footprints.measure(
                state.sandbox, state.pid, self.volume_bytes(container_id), lambda: state.gone
            )
        except Stopped:
            return None
        except OSError as error:
            log.warning("sandbox cannot be measured", container=container_id, error=error)
            return self._interval_s
        now_s = time.monotonic()
        growth = 0.0
        if state.used is not None and now_s > state.checked_s:
            growth = (found.bytes - state.used) / (now_s - state.checked_s)
        state.used, state.checked_s = found.bytes, now_s
        if found.skipped and not state.warned:
            state.warned = True
            log.warning(
                "sandbox has directories that cannot be measured",
                container=container_id,
                directories=found.skipped,
            )
        limit = state.limit
        if self._enforce and limit is not None and found.bytes > limit and not state.gone:
            self._report(state, found.bytes, limit)
            return None
        return next_check_s(self._interval_s, now_s - began_s, found.bytes, limit, growth)

    def _report(self, state: _DiskState, used: int, limit: int) -> None:
        exceeded, state.exceeded = state.exceeded, None
        if exceeded is not None:
            exceeded(
                Limitation(
                    pb.TaskStatus.REASON_CONTAINER_LIMITATION_DISK,
                    f"Disk usage ({_mb(used)}) exceeds quota ({_mb(limit)})",
                    Resources.of(disk=limit / MB),
                )
            )


def limit_of(resources: Resources) -> int | None:
    """Return the disk quota in bytes, or None if there is no `disk` resource."""
    milli = resources.scalars.get("disk")
    return None if milli is None else milli * MB // MILLI


def _mb(size: int) -> str:
    # Round up, so that usage over the limit never prints as equal to it.
    tenths = -(-size * 10 // MB)
    return f"{tenths // 10}.{tenths % 10} MB"
