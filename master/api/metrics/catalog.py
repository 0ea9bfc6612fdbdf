"""The names, labels and help texts of the master's metrics.

A key is `name` or `name{label,...}`, and a name that ends in `_total` is a counter. Run `make docs`
after a change.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

PREFIX: Final = "mesos_py_master_"

PROCESS: Final = {
    "leading": "1 on the leader, 0 on a standby",
    "epoch": "Epoch of the current leader term; 0 on a standby",
    "elections_total": "Elections won by this process",
    "doubts_total": "Times that this master's leadership became unconfirmed",
    "http_answers_total{status}": "HTTP responses sent",
    "http_connections": "Open HTTP connections",
    "http_failures_total": "HTTP requests that failed with an internal error",
    "http_crowded_out_total": "HTTP connections closed or rejected at the connection limit",
    "http_unreadable_total": "HTTP requests with a malformed header or body",
    "front_end_connections{process}": "Open gRPC connections of a front-end process",
    "front_end_cpu_seconds_total{process}": "CPU time of a front-end process",
    "front_end_resident_memory_bytes{process}": "Resident memory of a front-end process",
    "front_end_failures_total": "Front-end processes that crashed, hung or could not start",
}
LEADER: Final = {
    "step_failures": "Internal errors in the master's core; any value above 0 is a bug",
    "held_total": "Actions delayed by an unconfirmed leader lease",
    "dropped_total{reason}": "Ignored messages and other anomalies",
    "allocation_cycles_total": "Allocation cycles run",
    "allocation_seconds": "Time spent in all allocation cycles",
    "allocation_longest_seconds": "Duration of the longest allocation cycle",
    "plan_switches_total": "Interval switches of the resource plan",
    "registry_suspect": "1 while the registry is empty, outdated or foreign, and not accepted",
    "registry_waiting": "Queued registry writes",
    "registry_writes_total": "Batches written to the registry",
    "registry_operations_total": "Operations written to the registry",
    "registry_bytes_total": "Bytes written to the registry",
    "registry_write_seconds_total": "Time spent in registry writes",
    "registry_last_write_seconds": "Duration of the last registry write",
    "history_write_failures_total": "Failed writes to the task history",
    "history_records_dropped_total": "Task records discarded before they reached the history",
}
CAPACITY: Final = {
    "capacity{resource}": "Total resources of the registered agents, except unreachable ones",
    "resources{resource,state}": (
        "Capacity that is allocated, offered, free or unavailable (unused, on an inactive agent)"
    ),
    "role_waiting{role,resource}": "Resources that the role's waiting tasks need",
    "role_waiting_tasks{role}": "Tasks or workers that the role's frameworks are waiting to start",
}
AGENTS: Final = {
    "agents": "Registered agents, including unreachable ones",
    "agents_connected": "Agents with a connection to the leader",
    "agent_states{state}": (
        "Agents that are expected, unreachable, disconnected, deactivated, unhealthy or active; "
        "each counts in the first state that applies"
    ),
    "agents_unhealthy{check}": "Connected agents on which a health check fails",
    "agent_problem{agent,hostname,check}": "1 for each failing health check of a connected agent",
    "agent_devices_missing{agent,hostname,resource}": "Missing devices of a connected agent",
    "agent_devices_withheld{agent,hostname,resource,cause}": (
        "Devices that new tasks do not get, by cause: operator, hardware, driver, failures, outside"
    ),
    "agent_down{agent,hostname,state}": (
        "1 for each agent that is expected, unreachable or disconnected, unless it is deactivated"
    ),
    "agents_expected": "Agents in the registry that have not yet re-registered with this leader",
    "agents_awaiting_removal": "Unresponsive agents that wait for --agent-removal-rate-limit",
    "agents_draining": "Agents that are being drained",
    "agents_out_of_service": "Agents that an operator has deactivated or drained",
    "agents_outdated_policy": "Connected agents that do not enforce the current security policy",
    "agents_registered_total": "Registrations of new agents",
    "agents_reregistered_total": "Registrations of known agents",
    "agent_clones_refused_total": "Registrations refused because a running agent has the same ID",
    "agents_unreachable_total": "Times that an agent was marked unreachable",
    "timeouts_extended_total": "Peer timeouts extended because others were still connecting",
    "agents_removed_total": "Agents removed from the cluster",
    "agents_marked_gone_total": "Agents marked gone",
    "agents_deactivated_total": "Deactivations of agents",
    "agents_reactivated_total": "Reactivations of agents",
    "agents_drain_ordered_total": "Drains requested",
    "agents_drained_total": "Drains completed",
    "machines_down": "Machines that are down for maintenance",
    "maintenance_scheduled_total": "Operator calls that set the maintenance schedule",
    "maintenance_started_total": "Operator calls that started maintenance",
    "maintenance_stopped_total": "Operator calls that stopped maintenance",
    "advance_reservations": "Advance reservations that are scheduled or active",
    "advance_reservations_short": "Advance reservations that lack a host or a bundle",
    "advance_reservations_moved_total": "Times that bundles of a reservation moved to other agents",
    "inverse_offers_outstanding": "Unanswered inverse offers for maintenance",
    "inverse_offers_sent_total": "Inverse offers sent for maintenance",
    "inverse_offers_rescinded_total": "Inverse offers for maintenance that were rescinded",
    "inverse_offers_total{name}": "Responses to inverse offers for maintenance: ACCEPT or DECLINE",
}
FRAMEWORKS: Final = {
    "frameworks": "Frameworks that have not been removed",
    "frameworks_connected": "Frameworks with a connected scheduler",
    "frameworks_not_admitted": "Frameworks that wait for their mandatory needs to fit",
    "frameworks_silent": "Frameworks that get no offers because they let offers expire",
    "frameworks_subscribed_total": "Subscriptions of frameworks",
    "frameworks_removed_total": "Frameworks removed",
    "standbys": "Connected standby schedulers",
    "standbys_joined_total": "Standby schedulers that subscribed",
    "standbys_promoted_total": "Standby schedulers that took over",
    "calls_total": "Scheduler calls received",
    "calls_throttled_total": "Scheduler calls delayed by a rate limit",
    "offers_outstanding": "Unanswered offers",
    "offers_held_back": "1 while a new leader waits for agents before it makes offers",
    "offers_sent_total": "Offers sent to schedulers",
    "offers_accepted_total": "Offers that schedulers accepted",
    "offers_declined_total": "Offers that schedulers declined",
    "offers_expired_total": "Offers that timed out unanswered",
    "offers_rescinded_total": "Offers that the master rescinded",
    "tasks": "Tracked tasks, including terminal ones with unacknowledged updates",
    "tasks_running": "Tasks in any non-terminal state",
    "tasks_launched_total": "Tasks sent to agents",
    "tasks_invalid_total": "Tasks rejected as invalid",
    "launches_returned_total": "Tasks that an agent handed back because it could not start them",
    "task_states_total{state}": "Transitions of tasks into each state, such as TASK_FAILED",
    "updates_received_total": "Status updates received from agents",
    "updates_forwarded_total": "Status updates forwarded to schedulers",
}
REVOCATION: Final = {
    "revocations_outstanding": "Revocations in progress, including reclaims under a plan",
    "revocations_total{stage}": (
        "Revocation steps: planned, asked (inverse offer sent), accepted, declined, called_off "
        "(cancelled), freed or void (nothing was freed)"
    ),
    "tasks_preempted_total": "Tasks killed by revocation, reclaim or precedence",
    "preempted_resource_seconds_total{resource}": (
        "Work lost to preemption: the resources of preempted tasks, except services, multiplied by "
        "how long they had run. Divide by 3600 for resource hours"
    ),
    "tasks_paused": "Tasks that are lending their CPUs now",
    "lent_cpus": "CPUs of lending tasks, which other tasks may use meanwhile",
    "pauses_total{stage}": "CPU loans that have begun or ended. An expired loan ended at its bound",
    "paused_seconds_total": "Length of the CPU loans that have ended",
    "guarantees_told_total": "Guarantee changes sent to schedulers",
    "cell_watchers": "Schedulers that watch the cell state",
    "cell_updates_total": "Cell state updates sent to schedulers",
    "commits_total{outcome}": "Transactions that were committed, partial or rejected",
    "commit_conflicts_total": "Transactions with a conflict",
    "claims_pending": "Claims that wait for their resources",
    "claims_launched_total": "Claims that were launched",
    "claims_rejected_total{reason}": "Rejected claims; a transaction refused whole counts once",
}
SHARES: Final = {
    f"{owner}_{name}{{{labels}{more}}}": text.format(owner)
    for owner, labels in (("role", "role"), ("framework", "framework,role"))
    for name, more, text in (
        ("share", "", "Usage of the {}: the largest fraction of a resource, including offers"),
        ("weighted_share", "", "Usage of the {} divided by its weight"),
        ("held", ",resource", "Resources allocated or offered to the {}"),
        ("guarantee", ",resource", "Resources guaranteed to the {}"),
        ("lacking", ",resource", "Declared needs of the {} beyond its allocations and offers"),
        ("offers_total", ",what", "The {}'s offers: sent, accepted, declined, expired, rescinded"),
        ("answer_seconds_total", "", "Time that the {} took to respond to offers"),
    )
}
JOBS: Final = {
    "job_scheduler_up": "1 if the job scheduler answers; absent until it is first needed",
    "job_scheduler_restarts_total": "Restarts of the job scheduler in this term",
    "job_orphans": "Tasks of the job scheduler that no stored job accounts for",
    "job_storage_bytes": "Size of the stored jobs",
    "job_storage_limit_bytes": "Size at which the stored jobs may no longer grow",
    "jobs{type,state}": "Jobs by state, without unnamed submissions that have no task",
    "job_wanted_instances{name,role}": "Instances that a service or system job should have",
    "job_ready_instances{name,role}": "Ready instances of a service or system job",
    "job_waiting_instances{name,role}": "Instances that wait to be launched",
    "job_update{name,role,state}": "Always 1; the label is the state of the latest update",
    "job_failures_total{name,role,type}": "Failed tasks of the job",
    "job_failed_runs_total{name,role}": "Failed runs of a batch job",
    "job_missed_runs_total{name,role}": "Scheduled times that passed during an outage",
    "job_skipped_runs_total{name,role}": "Scheduled times at which an earlier run was active",
    "job_last_run_failed{name,role,recurring}": "1 from a failed run until a run succeeds",
    "job_last_success_time_seconds{name,role}": "Unix time of the last successful run, if any",
}


def _index(*tables: Mapping[str, str]) -> dict[str, tuple[str, list[str]]]:
    found = {}
    for table in tables:
        for key, text in table.items():
            name, _, labels = key.removesuffix("}").partition("{")
            found[name] = (text, labels.split(",") if labels else [])
    return found


# Name -> help text and label names.
METRICS: Final = _index(PROCESS, LEADER, CAPACITY, AGENTS, FRAMEWORKS, REVOCATION, SHARES, JOBS)
_OTHER_COUNTERS: Final = ("held_total", "preempted_resource_seconds_total", "paused_seconds_total")
# The metrics whose values are in `Cluster.counters`.
CORE_COUNTERS: Final = tuple(
    name
    for name in _index(LEADER, AGENTS, FRAMEWORKS, REVOCATION)
    if name.endswith("_total") and name not in _OTHER_COUNTERS and not name.startswith("registry_")
)


def family(name: str, samples: Iterable[tuple[Sequence[str], float]]) -> Metric:
    """Build a Prometheus metric family from (label values, sample value) pairs."""
    text, labels = METRICS[name]
    kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    found = kind(PREFIX + name, text, labels=labels)
    for values, value in samples:
        found.add_metric(values, value)
    return found


def unlabelled(values: Mapping[str, float]) -> list[Metric]:
    """Build one metric without labels for each name."""
    return [family(name, [((), value)]) for name, value in values.items()]
