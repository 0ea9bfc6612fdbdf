"""Collect the master's metrics for GET_METRICS and Prometheus."""

from __future__ import annotations

import re
from typing import Final, Protocol

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from master.api.metrics.role_metrics import share_families
from master.api.metrics.visibility import hide_series, metrics_disclosure
from master.api.runtime.shell import Shell
from master.core import security_policy
from master.core.state.cluster import Cluster
from master.core.state.machines import MODE
from master.registry.registrar import Registrar, RegistrarStats
from mesos_py.model.task_states import is_terminal
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.telemetry.metrics import build_info
from mesos_py.v1 import types_pb2 as pb

PREFIX: Final = "mesos_py_master_"
_INVALID_NAME_CHARS: Final = re.compile(r"[^a-z0-9_]+")
# Counters named GROUP/MEMBER form one family; this maps GROUP to the label for MEMBER.
_GROUPS: Final = {
    "task_states": "state",
    "dropped": "reason",
    "revocations": "stage",
    "commits": "outcome",
    "claims_rejected": "reason",
}
_HELP: Final = {
    "leading": "Whether this master is the leader",
    "epoch": "Epoch of the current leader term; 0 if not the leader",
    "elections": "Elections won by this process",
    "doubts": "Times this master's leadership became unconfirmed",
}


def gauges(c: Cluster, step_failures: int) -> dict[str, float]:
    """Return the current values of the cluster gauges."""
    tasks = [task for each in c.frameworks.values() for task in each.tasks.values()]
    return {
        "agents": len(c.agents),
        "agents_connected": sum(agent.connected for agent in c.agents.values()),
        "agents_expected": len(c.expected),
        "agents_awaiting_removal": len(c.removals),
        "agents_draining": sum(agent.draining for agent in c.agents.values()),
        "agents_out_of_service": sum(agent.deactivated for agent in c.agents.values()),
        "agents_outdated_policy": sum(
            agent.connected and security_policy.is_current(c, agent) is False
            for agent in c.agents.values()
        ),
        "machines_down": sum(each.mode == MODE.DOWN for each in c.machines),
        "inverse_offers_outstanding": len(c.inverse.offers),
        "offers_held_back": c.recovery.held,
        "frameworks": len(c.frameworks),
        "frameworks_connected": sum(f.connected for f in c.frameworks.values()),
        "standbys": len(c.standby_of_link),
        "offers_outstanding": len(c.offers),
        "revocations_outstanding": len(c.revocations.by_name),
        "cell_watchers": len(c.transactions.watchers),
        "claims_pending": sum(len(h.pending_tasks) for h in c.transactions.histories.values()),
        "frameworks_not_admitted": len(c.needs.waiting),
        "frameworks_silent": sum(f.silent for f in c.frameworks.values()),
        "tasks": len(tasks),
        "tasks_running": sum(not is_terminal(task.state) for task in tasks),
        "step_failures": step_failures,
        "allocation_seconds": c.allocation.seconds,
        "allocation_longest_seconds": c.allocation.longest_s,
    }


def families(c: Cluster, step_failures: int) -> list[Metric]:
    """Collect the cluster's metrics. Per-task series are omitted to bound cardinality."""
    found: list[Metric] = [
        GaugeMetricFamily(PREFIX + name, "Current value", value=value)
        for name, value in gauges(c, step_failures).items()
    ]
    groups: dict[str, CounterMetricFamily] = {}
    for name, value in sorted(c.counters.items()):
        group, slash, member = name.partition("/")
        family = _INVALID_NAME_CHARS.sub("_", group.lower())
        if not slash:
            found.append(
                CounterMetricFamily(PREFIX + family, "Total in this leader term", value=value)
            )
            continue
        if family not in groups:
            label = _GROUPS.get(group, "name")
            groups[family] = CounterMetricFamily(
                PREFIX + family, "Total in this leader term", labels=(label,)
            )
        groups[family].add_metric((member,), value)
    return [*found, *groups.values(), *share_families(c, PREFIX)]


def registry_families(stats: RegistrarStats, waiting: int) -> list[Metric]:
    """Collect the registry metrics of this term; `waiting` counts queued writes."""
    gauges = {"waiting": float(waiting), "last_write_seconds": stats.last_seconds}
    counters = {
        "writes": float(stats.batches),
        "operations": float(stats.operations),
        "bytes": float(stats.bytes),
        "write_seconds": stats.seconds,
    }
    return [
        *(
            GaugeMetricFamily(f"{PREFIX}registry_{name}", "Current value", value=value)
            for name, value in gauges.items()
        ),
        *(
            CounterMetricFamily(
                f"{PREFIX}registry_{name}", "Total in this leader term", value=value
            )
            for name, value in counters.items()
        ),
    ]


class ElectionState(Protocol):
    """The election state that the metrics read."""

    elections: int
    doubts: int
    # The current term's registrar.
    registrar: Registrar | None

    @property
    def shell(self) -> Shell | None: ...

    @property
    def epoch(self) -> int: ...


class MasterMetrics:
    """The metrics of a master process, whether or not it is the leader."""

    def __init__(self, election: ElectionState) -> None:
        self._election = election

    def local(self) -> list[pb.Metric]:
        """Return the election metrics, which a standby reports for GET_METRICS."""
        found = {**self._gauges(), **self._counters()}
        return [pb.Metric(name=f"master/{name}", value=found[name]) for name in sorted(found)]

    def families(self, caller: Caller = UNRESTRICTED) -> list[Metric]:
        """Collect the Prometheus metrics that `caller` may read, including the current term's."""
        found: list[Metric] = [
            GaugeMetricFamily(PREFIX + name, _HELP[name], value=value)
            for name, value in self._gauges().items()
        ]
        found.extend(
            CounterMetricFamily(PREFIX + name, _HELP[name], value=value)
            for name, value in self._counters().items()
        )
        shell = self._election.shell
        if shell is not None:
            found.extend(families(shell.core.cluster, shell.failures))
            hide_series(found, metrics_disclosure(shell.core.cluster, caller))
            held, help = (
                shell.lease.held,
                "Actions delayed by an unconfirmed lease in this term",
            )
            found.append(CounterMetricFamily(f"{PREFIX}held", help, value=held))
        found.append(build_info(PREFIX))
        registrar = self._election.registrar
        if registrar is not None:
            found.extend(registry_families(registrar.stats, registrar.waiting))
        return found

    def _gauges(self) -> dict[str, float]:
        return {"leading": self._election.shell is not None, "epoch": self._election.epoch}

    def _counters(self) -> dict[str, float]:
        return {"elections": self._election.elections, "doubts": self._election.doubts}
