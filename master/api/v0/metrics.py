"""/metrics/snapshot: the master's metrics under their Apache Mesos 1.11 names.

Metrics for Mesos internals (libprocess queues, the replicated log, resource providers) are omitted.
Native mesos-py metrics are served to Prometheus at /metrics.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

from master.api.metrics.visibility import metrics_disclosure
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.http.system_metrics import system
from mesos_py.model.task_states import is_terminal
from mesos_py.resources.vector import MILLI
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import types_pb2 as pb

_KINDS: Final = ("cpus", "mem", "disk", "gpus")
# Active states are reported as gauges, terminal states as counters.
_GAUGE_STATES: Final = ("STAGING", "STARTING", "RUNNING", "KILLING", "UNREACHABLE")
_COUNTER_STATES: Final = (
    *("FINISHED", "FAILED", "KILLED", "LOST", "ERROR"),
    *("DROPPED", "GONE", "GONE_BY_OPERATOR"),
)
# Mesos metric name -> equivalent core counter.
_COUNTER_NAMES: Final = {
    "slave_registrations": "agents_registered",
    "slave_reregistrations": "agents_reregistered",
    "slave_removals": "agents_removed",
    "slave_unreachable_completed": "agents_unreachable",
    "messages_status_update": "updates_received",
}


def snapshot(
    c: Cluster | None, *, uptime_s: float, leading: bool, caller: Caller = UNRESTRICTED
) -> dict[str, float]:
    """Return all metrics by name. Cluster metrics are 0 on a standby master."""
    found: dict[str, float] = {"elected": float(leading), "uptime_secs": uptime_s}
    found |= _resources(c)
    found |= _agents(c)
    frameworks = list(c.frameworks.values()) if c is not None else []
    counters = c.counters if c is not None else Counter[str]()
    connected = sum(each.connected for each in frameworks)
    found |= {
        "frameworks_active": connected,
        "frameworks_connected": connected,
        "frameworks_disconnected": len(frameworks) - connected,
        "frameworks_inactive": len(frameworks) - connected,
        "outstanding_offers": len(c.offers) if c is not None else 0,
    }
    found |= _tasks(frameworks, counters)
    found |= {name: counters.get(native, 0) for name, native in _COUNTER_NAMES.items()}
    found["dropped_messages"] = sum(
        count for name, count in counters.items() if name.startswith("dropped/")
    )
    named = {f"master/{name}": float(value) for name, value in found.items()}
    if c is not None:
        disclosure = metrics_disclosure(c, caller)
        for each in frameworks:
            if disclosure.framework(each.framework_id):
                named |= _framework(each)
    return named | system()


def _resources(c: Cluster | None) -> dict[str, float]:
    total: Mapping[str, int] = {}
    used: Counter[str] = Counter()
    if c is not None:
        total = c.ledger.cluster_total()
        for agent_id in c.agents:
            used.update(c.ledger.allocated(agent_id).plain.scalars)
    found: dict[str, float] = {}
    for kind in _KINDS:
        of = total.get(kind, 0)
        found[f"{kind}_total"] = of / MILLI
        found[f"{kind}_used"] = used[kind] / MILLI
        found[f"{kind}_percent"] = used[kind] / of if of else 0.0
        # Revocable (oversubscribed) resources in the Mesos sense are not supported.
        for what in ("total", "used", "percent"):
            found[f"{kind}_revocable_{what}"] = 0.0
    return found


def _agents(c: Cluster | None) -> dict[str, float]:
    agents = list(c.agents.values()) if c is not None else []
    present = [each for each in agents if each.unreachable is None]
    connected = sum(each.connected for each in present)
    active = sum(not each.why_inactive for each in present)
    return {
        "slaves_active": active,
        "slaves_inactive": len(present) - active,
        "slaves_connected": connected,
        "slaves_disconnected": len(present) - connected,
        "slaves_unreachable": len(agents) - len(present),
    }


def _tasks(frameworks: Iterable[Framework], counters: Mapping[str, int]) -> dict[str, float]:
    now = _states(frameworks)
    found: dict[str, float] = {
        f"tasks_{name.lower()}": now[f"TASK_{name}"] for name in _GAUGE_STATES
    }
    for name in _COUNTER_STATES:
        found[f"tasks_{name.lower()}"] = counters.get(f"task_states/TASK_{name}", 0)
    return found


def _states(frameworks: Iterable[Framework]) -> Counter[str]:
    counted: Counter[pb.TaskState.ValueType] = Counter()
    for each in frameworks:
        counted.update(task.state for task in each.tasks.values() if not is_terminal(task.state))
        counted.update(task.state for task in each.unreachable_tasks.values())
    return Counter({pb.TaskState.Name(state): count for state, count in counted.items()})


def _framework(record: Framework) -> Mapping[str, float]:
    prefix = f"master/frameworks/{record.info.name}/{record.framework_id}/"
    states = _states([record])
    stats = record.offer_stats.values()
    found: dict[str, float] = {
        "subscribed": record.connected,
        "offers/sent": sum(each.sent for each in stats),
        "offers/accepted": sum(each.accepted for each in stats),
        "offers/declined": sum(each.declined for each in stats),
        "offers/rescinded": sum(each.rescinded for each in stats),
    }
    for name in _GAUGE_STATES:
        found[f"tasks/active/task_{name.lower()}"] = states[f"TASK_{name}"]
    for role in record.roles:
        found[f"roles/{role}/suppressed"] = role in record.suppressed
    return {prefix + name: float(value) for name, value in found.items()}
