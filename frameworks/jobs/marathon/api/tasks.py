"""Describe attempts as Marathon's tasks."""

from __future__ import annotations

import functools
import ipaddress
from collections.abc import Collection, Iterable, Iterator
from statistics import fmean, median
from typing import Final

from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.marathon.api.calls import Json

RUNNING: Final = "TASK_RUNNING"
STAGING: Final = "TASK_STAGING"


def state_of(attempt: Attempt) -> str:
    """Return the Marathon task state of an attempt.

    Only a ready instance is TASK_RUNNING, because Traefik routes to running tasks without looking
    at their health.
    """
    if attempt.lost_s:
        return "TASK_UNREACHABLE"
    if attempt.stopping or attempt.dying:
        return "TASK_KILLING"
    return RUNNING if attempt.ready else STAGING


@functools.lru_cache(maxsize=16384)
def addresses(host: str) -> tuple[Json, ...]:
    """Return a task's `ipAddresses`, which is empty unless `host` is an IP address."""
    try:
        return ({"ipAddress": host, "protocol": f"IPv{ipaddress.ip_address(host).version}"},)
    except ValueError:
        return ()


def describe(job: Job, attempts: Iterable[Attempt]) -> Iterator[Json]:
    """Yield the Marathon task JSON for each of the given attempts."""
    versions = {each.revision: (each, timestamp(each.time_s)) for each in job.versions.values()}
    for attempt in _in_order(attempts):
        (version, name), started = versions[attempt.revision], timestamp(attempt.start_s)
        is_checked = version.spec.task.health and attempt.healthy is not None
        task = {
            "id": attempt.task_id,
            "appId": f"/{job.name}",
            "state": state_of(attempt),
            "host": attempt.host,
            "slaveId": attempt.agent_id,
            "ports": attempt.ports,
            "servicePorts": version.service_ports,
            "ipAddresses": addresses(attempt.host),
            "healthCheckResults": [_health(attempt, started)] if is_checked else [],
            "localVolumes": [],
            "role": version.role,
            "version": name,
            "stagedAt": started,
        }
        if attempt.ran:
            task["startedAt"] = started
        yield task


def _in_order(attempts: Iterable[Attempt]) -> list[Attempt]:
    # Use a deterministic order, because a change of order after a failover would make load
    # balancers reload.
    return sorted(attempts, key=lambda each: (each.start_s, each.task_id))


def _health(attempt: Attempt, started: str) -> Json:
    # Agents do not report each health check, so use the launch time for all timestamps.
    return {
        "instanceId": attempt.task_id,
        "alive": attempt.ready,
        "consecutiveFailures": int(not attempt.healthy),
        "firstSuccess": started if attempt.was_ready else None,
        "lastSuccess": started if attempt.was_ready else None,
        "lastFailure": None if attempt.healthy else started,
        "lastFailureCause": None,
    }


def counts(job: Job, attempts: Collection[Attempt]) -> dict[str, int]:
    """Count tasks by state. A task without a health check is neither healthy nor unhealthy."""
    ready = [each for each in attempts if each.ready]
    staged = [each for each in attempts if state_of(each) == STAGING]
    return {
        "staged": len(staged),
        "running": len(ready),
        "healthy": sum(job.version_of(each).spec.task.health is not None for each in ready),
        "unhealthy": sum(each.healthy is False for each in staged),
    }


def statistics(job: Job, now_s: float) -> Json:
    """Return the `taskStats` field of a Marathon app."""
    live, version = list(job.attempts.values()), job.current
    groups = {
        "startedAfterLastScaling": [each for each in live if each.version == version.number],
        "withLatestConfig": [each for each in live if each.revision == version.revision],
        "withOutdatedConfig": [each for each in live if each.revision != version.revision],
        "totalSummary": live,
    }
    return {name: {"stats": _stats(job, group, now_s)} for name, group in groups.items() if group}


def _stats(job: Job, attempts: list[Attempt], now_s: float) -> Json:
    stats: Json = {"counts": counts(job, attempts)}
    if ages := [max(0.0, now_s - each.start_s) for each in attempts if each.ran]:
        stats["lifeTime"] = {"averageSeconds": fmean(ages), "medianSeconds": median(ages)}
    return stats


def last_failure(job: Job) -> Json:
    """Return `lastTaskFailure`, if a task has ended without being stopped."""
    if (ended := job.last_failure) is None:
        return {}
    failure = {
        "appId": f"/{job.name}",
        "taskId": ended["task_id"],
        "host": ended["host"],
        "slaveId": ended["agent_id"],
        "state": f"TASK_{ended['state'].upper()}",
        "message": ended["message"],
        "timestamp": timestamp(ended["end_time"]),
        "version": timestamp(ended["version_time"]),
    }
    return {"lastTaskFailure": failure}


def as_text(job: Job) -> Iterator[str]:
    """Yield the lines that HAProxy bridge scripts read: app, service port and endpoints."""
    name, ready = job.name.replace("/", "_"), _in_order(a for a in job.attempts.values() if a.ready)
    if not job.current.service_ports:
        yield f"{name}\t \t{''.join(f'{each.host} ' for each in ready)}\n"
    for position, number in enumerate(job.current.service_ports):
        targets = (f"{a.host}:{a.ports[position]}\t" for a in ready if position < len(a.ports))
        yield f"{name}\t{number}\t{''.join(targets)}\n"
