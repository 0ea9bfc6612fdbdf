"""`/metrics/snapshot`: agent metrics under their Apache Mesos 1.11 names.

This keeps existing alerts working. Native Prometheus metrics are at `/metrics`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from agent.core import operator_views
from agent.core.state.agent_state import AgentState
from mesos_py.http.system_metrics import system
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.v1 import types_pb2 as pb

_KINDS: Final = ("cpus", "mem", "disk", "gpus")
# Active states are gauges; terminal states are counters.
_ACTIVE_STATES: Final = ("STAGING", "STARTING", "RUNNING", "KILLING")
_TERMINAL_STATES: Final = ("FINISHED", "FAILED", "KILLED", "LOST", "GONE")
# Mesos metric name -> equivalent native metric.
_ALIASES: Final = {
    "containerizer/fetcher/cache_size_used_bytes": "fetcher_cache_bytes",
    "containerizer/fetcher/task_fetches_succeeded": 'fetches_total{outcome="fetched"}',
    "containerizer/fetcher/task_fetches_failed": 'fetches_total{outcome="failed"}',
    "gc/path_removals_succeeded": "sandboxes_removed_total",
    "gc/path_removals_failed": "sandbox_removals_failed_total",
    "slave/executor_directory_max_allowed_age_secs": "sandbox_age_limit_seconds",
}


@dataclass(slots=True)
class RecoveryStats:
    """Duration and error count of checkpoint recovery."""

    seconds: float = 0.0
    errors: int = 0


def snapshot(
    s: AgentState,
    native: Mapping[str, float],
    *,
    uptime_s: float,
    recovery: RecoveryStats,
    cache_bytes: int,
) -> dict[str, float]:
    """Return metric values keyed by their Mesos names.

    `native` holds the native metrics without their prefix. `cache_bytes` is the capacity of the
    fetcher cache.
    """
    tally = s.counters
    found: dict[str, float] = {
        "registered": s.registered,
        "uptime_secs": uptime_s,
        "recovery_errors": recovery.errors,
        "recovery_time_secs": recovery.seconds,
        "frameworks_active": len(operator_views.active_frameworks(s)),
        "container_launch_errors": tally.launches_failed,
        "valid_status_updates": tally.updates,
        "invalid_status_updates": tally.updates_refused,
        "valid_framework_messages": tally.messages,
        "invalid_framework_messages": tally.messages_dropped,
    }
    found |= _resources(s)
    found |= _executors(s)
    found |= _tasks(s)
    named = {f"slave/{name}": float(value) for name, value in found.items()}
    named |= {name: native.get(own, 0.0) for name, own in _ALIASES.items()}
    named["containerizer/fetcher/cache_size_total_bytes"] = float(cache_bytes)
    return named | system()


def _resources(s: AgentState) -> dict[str, float]:
    total = Resources.from_proto("resources", s.info.resources).plain.scalars
    used: Counter[str] = Counter()
    for executor in s.executors.values():
        for bundle in operator_views.held_resources(executor):
            used.update(bundle.plain.scalars)
    found: dict[str, float] = {}
    for kind in _KINDS:
        capacity = total.get(kind, 0)
        found[f"{kind}_total"] = capacity / MILLI
        found[f"{kind}_used"] = used[kind] / MILLI
        found[f"{kind}_percent"] = used[kind] / capacity if capacity else 0.0
        # The agent has no revocable resources in the Mesos sense.
        for what in ("total", "used", "percent"):
            found[f"{kind}_revocable_{what}"] = 0.0
    return found


def _executors(s: AgentState) -> dict[str, float]:
    """Count executors by state. As in Mesos, each command task counts as an executor."""
    executors = s.executors.values()
    ending = sum(each.terminating for each in executors)
    registering = sum(
        each.custom and not each.subscribed and not each.terminating for each in executors
    )
    return {
        "executors_registering": registering,
        "executors_running": len(executors) - ending - registering,
        "executors_terminating": ending,
        "executors_terminated": s.counters.executors_ended,
        "executors_preempted": 0,
    }


def _tasks(s: AgentState) -> dict[str, float]:
    now = Counter(
        pb.TaskState.Name(task.state)
        for executor in s.executors.values()
        for task in executor.tasks.values()
    )
    found: dict[str, float] = {
        f"tasks_{name.lower()}": now[f"TASK_{name}"] for name in _ACTIVE_STATES
    }
    for name in _TERMINAL_STATES:
        found[f"tasks_{name.lower()}"] = s.counters.ended[pb.TaskState.Value(f"TASK_{name}")]
    return found
