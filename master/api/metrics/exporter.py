"""Collect the master's metrics for GET_METRICS and Prometheus."""

from __future__ import annotations

from pathlib import Path
from typing import Final, Protocol

from prometheus_client.metrics_core import Metric

from master.api.metrics import catalog
from master.api.metrics.agents import agent_families
from master.api.metrics.capacity import capacity_families, demand_families
from master.api.metrics.catalog import family, unlabelled
from master.api.metrics.jobs import JobMetrics
from master.api.metrics.role_metrics import share_families
from master.api.metrics.visibility import hide_series, metrics_disclosure
from master.api.runtime.shell import Shell
from master.core import security_policy
from master.core.calendar.report import count_short
from master.core.state.cluster import Cluster
from master.core.state.machines import MODE
from master.registry.registrar import Registrar, RegistrarStats
from mesos_py.base.clock import Now
from mesos_py.model.task_states import is_terminal
from mesos_py.resources.vector import MILLI
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.telemetry.host import HostMetrics
from mesos_py.telemetry.metrics import build_info
from mesos_py.v1 import types_pb2 as pb

PREFIX: Final = catalog.PREFIX


def gauges(c: Cluster, step_failures: int, now: Now) -> dict[str, float]:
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
        "registry_suspect": c.identity.is_suspect,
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
        "tasks_paused": sum(map(len, c.ledger.loans().values())),
        "lent_cpus": sum(sum(each.values()) for each in c.ledger.loans().values()) / MILLI,
        "advance_reservations": len(c.calendar.by_name),
        "advance_reservations_short": count_short(c, now),
        "allocation_seconds": c.allocation.seconds,
        "allocation_longest_seconds": c.allocation.longest_s,
    }


def families(c: Cluster, step_failures: int, now: Now) -> list[Metric]:
    """Collect the cluster's metrics. Per-task series are omitted to bound cardinality."""
    return [
        *unlabelled(gauges(c, step_failures, now)),
        *_counter_families(c),
        _lost_work(c),
        *unlabelled({"paused_seconds_total": c.lent_seconds}),
        *agent_families(c),
        *capacity_families(c),
        *demand_families(c),
        *share_families(c),
    ]


def _counter_families(c: Cluster) -> list[Metric]:
    """Export `Cluster.counters`, whose keys have the form NAME or NAME/LABEL_VALUE."""
    # Start the counters at 0. Prometheus detects a counter's first increase only if it has scraped
    # an earlier value.
    samples: dict[str, dict[tuple[str, ...], float]] = {
        name: {} if catalog.METRICS[name][1] else {(): 0} for name in catalog.CORE_COUNTERS
    }
    samples["task_states_total"] = {(each.name,): 0 for each in pb.TaskState.DESCRIPTOR.values}
    for key, value in c.counters.items():
        name, *label = key.split("/", 1)
        # Skip counters that are missing from the metrics catalog. A test ensures that there are
        # none.
        if (known := samples.get(f"{name}_total")) is not None:
            known[tuple(label)] = value
    return [family(name, sorted(values.items())) for name, values in samples.items()]


def _lost_work(c: Cluster) -> Metric:
    lost = {"cpus": 0.0, "gpus": 0.0, "mem": 0.0} | c.revocations.lost_seconds
    return family("preempted_resource_seconds_total", [([n], lost[n]) for n in sorted(lost)])


def registry_families(stats: RegistrarStats, waiting: int) -> list[Metric]:
    """Collect the registry metrics of this term; `waiting` counts queued writes."""
    return unlabelled(
        {
            "registry_waiting": waiting,
            "registry_last_write_seconds": stats.last_seconds,
            "registry_writes_total": stats.batches,
            "registry_operations_total": stats.operations,
            "registry_bytes_total": stats.bytes,
            "registry_write_seconds_total": stats.seconds,
        }
    )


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

    def __init__(self, election: ElectionState, work_dir: Path | None = None) -> None:
        self.jobs = JobMetrics()
        self._election = election
        self._host = HostMetrics(PREFIX, work_dir)

    def local(self) -> list[pb.Metric]:
        """Return the election metrics, which a standby reports for GET_METRICS."""
        found = {**self._gauges(), **self._counters()}
        return [pb.Metric(name=f"master/{name}", value=found[name]) for name in sorted(found)]

    def families(self, caller: Caller = UNRESTRICTED) -> list[Metric]:
        """Collect the Prometheus metrics that `caller` may read, including leader-only metrics."""
        counters = {f"{name}_total": value for name, value in self._counters().items()}
        found = [*unlabelled(self._gauges() | counters), *self._host.families()]
        shell = self._election.shell
        if shell is not None:
            found.extend(families(shell.core.cluster, shell.failures, shell.now()))
            found.extend(self.jobs.families(caller))
            hide_series(found, metrics_disclosure(shell.core.cluster, caller))
            found.extend(unlabelled({"held_total": shell.lease.held}))
        found.append(build_info(PREFIX))
        registrar = self._election.registrar
        if registrar is not None:
            found.extend(registry_families(registrar.stats, registrar.waiting))
        return found

    def _gauges(self) -> dict[str, float]:
        return {"leading": self._election.shell is not None, "epoch": self._election.epoch}

    def _counters(self) -> dict[str, float]:
        return {"elections": self._election.elections, "doubts": self._election.doubts}
