"""Convert the core's records to the JSON objects of the v0 endpoints.

Field names, nesting and defaults follow Apache Mesos 1.11. The conversions have no side effects.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from master.api.v0.roles import RoleUsage
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Executor, Framework, Offer, Task
from mesos_py.base.clock import Now
from mesos_py.http.json_models import (
    AsJson,
    Shape,
    agent_pid,
    amounts,
    attributes,
    http_port,
    in_full,
    labels,
    reserved_amounts,
    reserved_by_role,
    status,
)
from mesos_py.model.task_states import is_terminal
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

# Counted by /state-summary for each agent and each framework.
SUMMARY_STATES: Final = tuple(
    f"TASK_{name}"
    for name in (
        *("STAGING", "STARTING", "RUNNING", "KILLING", "FINISHED"),
        *("KILLED", "FAILED", "LOST", "ERROR", "UNREACHABLE"),
    )
)
_OPTIONAL_TASK_FIELDS: Final = ("discovery", "container", "health_check")


def seconds(timestamp: Now | None) -> float:
    """Return a timestamp in Unix seconds, or 0 for None."""
    return 0.0 if timestamp is None else timestamp.wall_s


# --- Tasks and executors -------------------------------------------------------------------------


def task(record: Task, as_json: AsJson) -> Shape:
    model: Shape = {
        "id": record.task_id,
        "name": record.name,
        "framework_id": record.framework_id,
        "executor_id": record.executor_id or "",
        "slave_id": record.agent_id,
        "state": pb.TaskState.Name(record.state),
        "resources": amounts(record.resources),
    }
    extras = record.extras
    if extras is not None and extras.limits:
        model["limits"] = {name: limit.value for name, limit in extras.limits.items()}
    model["role"] = record.role
    model["statuses"] = [status(each, as_json) for each in record.statuses]
    if extras is None:
        return model
    if extras.HasField("user"):
        model["user"] = extras.user
    if extras.HasField("labels"):
        model["labels"] = labels(extras.labels)
    for name in _OPTIONAL_TASK_FIELDS:
        if extras.HasField(name):
            model[name] = as_json(getattr(extras, name))
    return model


def executor(record: Executor, as_json: AsJson) -> Shape:
    info = record.info
    model: Shape = {
        "executor_id": record.executor_id,
        "name": info.name,
        "framework_id": record.framework_id,
        "command": as_json(info.command),
        "resources": amounts(record.resources),
        "role": record.role,
        "slave_id": record.agent_id,
    }
    if info.HasField("source"):
        model["source"] = info.source
    if info.HasField("labels"):
        model["labels"] = labels(info.labels)
    if info.HasField("container"):
        model["container"] = as_json(info.container)
    return model


# --- Agents --------------------------------------------------------------------------------------


def agent(c: Cluster, record: Agent) -> Shape:
    info, total = record.info, record.total
    model: Shape = {
        "id": record.agent_id,
        "hostname": info.hostname,
        "port": http_port(info),
        "attributes": attributes(info.attributes),
        "pid": agent_pid(info),
        "registered_time": seconds(record.registered),
    }
    if record.reregistered is not None:
        model["reregistered_time"] = seconds(record.reregistered)
    model |= {
        "resources": amounts(total),
        "used_resources": amounts(c.ledger.allocated(record.agent_id)),
        "offered_resources": amounts(c.ledger.offered(record.agent_id)),
        "reserved_resources": reserved_amounts(total),
        "unreserved_resources": amounts(total.unreserved),
        "active": record.connected,
        "deactivated": record.deactivated,
        "version": record.version,
        "capabilities": [pb.AgentInfo.Capability.Type.Name(each) for each in record.capabilities],
    }
    return model


def agent_in_full(c: Cluster, record: Agent, as_json: AsJson) -> Shape:
    """Describe an agent for /slaves, which adds the `*_full` resource lists."""
    ledger, agent_id = c.ledger, record.agent_id

    def full(bundle: Resources) -> list[Any]:
        return in_full(bundle, as_json)

    return agent(c, record) | {
        "reserved_resources_full": {
            role: full(bundle) for role, bundle in reserved_by_role(record.total).items()
        },
        "unreserved_resources_full": full(record.total.unreserved),
        "used_resources_full": full(ledger.allocated(agent_id)),
        "offered_resources_full": full(ledger.offered(agent_id)),
    }


# --- Frameworks ----------------------------------------------------------------------------------


def framework_summary(c: Cluster, record: Framework) -> Shape:
    return _summary(record, _used(record), _offered(c, record))


def _summary(record: Framework, used: list[Resources], offered: list[Resources]) -> Shape:
    info = record.info
    return {
        "id": record.framework_id,
        "name": info.name,
        "used_resources": amounts(*used),
        "offered_resources": amounts(*offered),
        "capabilities": [
            pb.FrameworkInfo.Capability.Type.Name(each.type) for each in info.capabilities
        ],
        "hostname": info.hostname,
        "webui_url": info.webui_url,
        "active": record.connected,
        "connected": record.connected,
        "recovered": record.recovered,
    }


def framework(c: Cluster, record: Framework, as_json: AsJson) -> Shape:
    """Describe a framework without its long lists, such as `tasks` and `executors`."""
    info, used, offered = record.info, _used(record), _offered(c, record)
    summary = _summary(record, used, offered)
    model = summary | {
        "user": info.user,
        "failover_timeout": info.failover_timeout,
        "checkpoint": info.checkpoint,
        "registered_time": seconds(record.registered),
        "unregistered_time": seconds(record.unregistered),
        "resources": amounts(*used, *offered) if offered else summary["used_resources"],
    }
    if info.HasField("principal"):
        model["principal"] = info.principal
    if record.reregistered is not None:
        model["reregistered_time"] = seconds(record.reregistered)
    if record.multi_role:
        model["roles"] = list(record.roles)
    else:
        model["role"] = record.roles[0] if record.roles else "*"
    if info.HasField("labels"):
        model["labels"] = labels(info.labels)
    constraints = record.constraints_proto
    model["offer_constraints"] = {} if constraints is None else as_json(constraints)
    return model


def offer(c: Cluster, record: Offer) -> Shape:
    return {
        "id": record.offer_id,
        "framework_id": record.framework_id,
        "allocation_info": {"role": record.role},
        "slave_id": record.agent_id,
        "resources": amounts(record.resources),
    }


def _used(record: Framework) -> list[Resources]:
    running = [each.resources for each in record.tasks.values() if not is_terminal(each.state)]
    return [*running, *(each.resources for each in record.executors.values())]


def _offered(c: Cluster, record: Framework) -> list[Resources]:
    return [c.offers[offer_id].resources for offer_id in record.offers]


# --- Roles and counts ----------------------------------------------------------------------------


def role(record: pb.Role, usage: RoleUsage) -> Shape:
    policy = record.policy
    used = usage.held - usage.offered

    def shown(milli: Mapping[str, int]) -> Shape:
        return {name: amount / 1000 for name, amount in sorted(milli.items()) if amount}

    return {
        "name": record.name,
        "weight": record.weight,
        "quota": {
            "role": record.name,
            "guarantee": {name: each.value for name, each in sorted(policy.guarantees.items())},
            "limit": {name: each.value for name, each in sorted(policy.limits.items())},
            "consumed": shown(used + usage.unused),
        },
        "resources": shown(usage.held),
        "allocated": shown(used),
        "offered": shown(usage.offered),
        "reserved": shown(usage.reserved),
        "frameworks": [each.value for each in record.frameworks],
    }


class TaskCounts:
    """Task counts by state, and framework-to-agent placement, for /state-summary."""

    def __init__(self) -> None:
        self._states: dict[str, Counter[str]] = {}
        self._agents_of: dict[str, set[str]] = {}
        self._frameworks_on: dict[str, set[str]] = {}

    def add(self, record: Task) -> None:
        """Count one active or completed task."""
        name = pb.TaskState.Name(record.state)
        for owner in (record.framework_id, record.agent_id):
            self._states.setdefault(owner, Counter())[name] += 1
        self._agents_of.setdefault(record.framework_id, set()).add(record.agent_id)
        self._frameworks_on.setdefault(record.agent_id, set()).add(record.framework_id)

    def of_framework(self, framework_id: str) -> Shape:
        present = sorted(self._agents_of.get(framework_id, ()))
        return self._counts(framework_id) | {"slave_ids": present}

    def of_agent(self, agent_id: str) -> Shape:
        present = sorted(self._frameworks_on.get(agent_id, ()))
        return self._counts(agent_id) | {"framework_ids": present}

    def _counts(self, owner: str) -> Shape:
        counted = self._states.get(owner, Counter())
        return {name: counted[name] for name in SUMMARY_STATES}
