"""Conversion of operator API responses to the rows used for tables and `--json`.

Keys may be added but are never renamed or removed. Times are Unix timestamps or `null`. Resources
are objects such as `{"cpus": 1.0, "ports": "[31000-31001]"}`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from mesos_py.base.consumption import utilization
from mesos_py.model import result_tasks
from mesos_py.model.drains import is_deadline
from mesos_py.model.run_tasks import of_mesos_state, run_and_index
from mesos_py.model.task_devices import MEASURED, devices_of
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.resources import vector as res
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1 import types_pb2

Json = dict[str, Any]


def resources(messages: Iterable[types_pb2.Resource]) -> Json:
    return dict(res.Resources.from_proto("resources", messages).plain.to_json())


def free(agent: pb.Response.GetAgents.Agent) -> Json:
    """Return the agent's resources that are not allocated, offered or withheld."""
    left = res.Resources.from_proto("total", agent.total_resources)
    if agent.lent_cpus:
        left = left + res.Resources.of(cpus=agent.lent_cpus)
    for name, part in (
        ("allocated", [*agent.allocated_resources, *agent.allocated_to_others]),
        ("offered", [*agent.offered_resources, *agent.offered_to_others]),
    ):
        taken = res.Resources.from_proto(name, part)
        if (overdrawn := taken.scalars.get("cpus", 0) - left.scalars.get("cpus", 0)) > 0:
            # CPUs can be oversubscribed if a loan ends while its CPUs are still in use.
            # Count that as no free CPUs.
            taken = taken - res.Resources({"cpus": overdrawn})
        if not left.contains(taken):
            # The agent re-registered with fewer resources than its tasks use.
            return {}
        left = left - taken
    left = left.plain
    for name, count in Counter(each.resource for each in agent.devices if each.withheld).items():
        if milli := min(count * res.MILLI, left.scalars.get(name, 0)):
            left = left - res.Resources({name: milli})
    return dict(left.to_json())


def agent_row(agent: pb.Response.GetAgents.Agent) -> Json:
    info = agent.agent_info
    return {
        "id": info.id.value,
        "hostname": info.hostname,
        "address": f"{info.ip}:{info.port}" if info.ip else None,
        "state": agent.state,
        "active": agent.active,
        "deactivated": agent.deactivated,
        "drain": _drain(agent),
        "drain_deadline": _drain_deadline(agent),
        "problems": {each.check: each.message for each in agent.problems},
        "devices": [_device(each) for each in agent.devices],
        "version": agent.version,
        "policy": _policy(agent),
        "attributes": {each.name: _attribute(each) for each in info.attributes},
        "image_runtimes": list(info.image_runtimes.names)
        if info.HasField("image_runtimes")
        else None,
        "total": resources(agent.total_resources),
        "allocated": resources([*agent.allocated_resources, *agent.allocated_to_others]),
        "offered": resources([*agent.offered_resources, *agent.offered_to_others]),
        "free": free(agent),
        "lent_cpus": agent.lent_cpus,
        "tasks": agent.running_tasks,
        "registered": _timestamp(agent, "registered_time"),
        "reregistered": _timestamp(agent, "reregistered_time"),
        "unreachable": _timestamp(agent, "unreachable_time"),
    }


def _device(device: types_pb2.AgentDevice) -> Json:
    return {
        "resource": device.resource,
        "name": device.name,
        "assigned": device.assigned,
        "withheld": device.withheld,
        "problem": device.problem or None,
        "cause": (device.cause or "missing") if device.problem else None,
        "index": device.index or None,
        "model": device.model or None,
        **{name: getattr(device, name) if device.HasField(name) else None for name in MEASURED},
    }


def _policy(agent: pb.Response.GetAgents.Agent) -> Json | None:
    if not agent.HasField("security_policy") and not agent.HasField("security_policy_current"):
        return None
    status = agent.security_policy
    return {
        "version": status.version if status.digest else None,
        "digest": status.digest or None,
        "current": agent.security_policy_current,
        "problem": status.problem or None,
    }


def _drain_deadline(agent: pb.Response.GetAgents.Agent) -> float | None:
    deadline_s = agent.drain_info.deadline.nanoseconds / 1e9
    return deadline_s if deadline_s and is_deadline(deadline_s) else None


def _drain(agent: pb.Response.GetAgents.Agent) -> str | None:
    if not agent.HasField("drain_info"):
        return None
    return "drained" if agent.drain_info.state == types_pb2.DRAINED else "draining"


def framework_rows(answer: pb.Response.GetFrameworks) -> list[Json]:
    """Return rows for the registered frameworks followed by the completed ones."""
    return [
        *(_framework(each, completed=False) for each in answer.frameworks),
        *(_framework(each, completed=True) for each in answer.completed_frameworks),
    ]


def _framework(each: pb.Response.GetFrameworks.Framework, *, completed: bool) -> Json:
    info = each.framework_info
    return {
        "id": info.id.value,
        "name": info.name,
        "state": _framework_state(each, completed),
        "active": each.active and not completed,
        "connected": each.connected and not completed,
        "user": info.user,
        "roles": list(info.roles) or [info.role or "*"],
        "suppressed_roles": list(each.suppressed_roles),
        "principal": info.principal or None,
        "hostname": info.hostname or None,
        "webui_url": info.webui_url or None,
        "failover_timeout": info.failover_timeout,
        "standbys": list(each.standbys),
        "tasks": each.running_tasks,
        "offers": len(each.offers),
        "allocated": resources(each.allocated_resources),
        "offered": resources(each.offered_resources),
        "registered": _timestamp(each, "registered_time"),
        "reregistered": _timestamp(each, "reregistered_time"),
        "unregistered": _timestamp(each, "unregistered_time"),
    }


def _framework_state(each: pb.Response.GetFrameworks.Framework, completed: bool) -> str:
    if completed:
        return "completed"
    if not each.connected:
        return "disconnected"
    return "active" if each.active else "inactive"


def offer_rows(answer: pb.Response.GetFrameworks) -> list[Json]:
    return [
        {
            "id": offer.id.value,
            "framework_id": offer.framework_id.value,
            "framework": framework.framework_info.name,
            "agent_id": offer.agent_id.value,
            "hostname": offer.hostname,
            "role": offer.allocation_info.role or None,
            "resources": resources(offer.resources),
        }
        for framework in answer.frameworks
        for offer in framework.offers
    ]


def role_row(role: types_pb2.Role) -> Json:
    return {
        "name": role.name,
        "weight": role.weight,
        "share": role.share if role.HasField("share") else None,
        "frameworks": [each.value for each in role.frameworks],
        "resources": resources(role.resources),
        "priority": role.policy.priority,
        "guarantee": _scalars(role.policy.guarantees),
        "limit": _scalars(role.policy.limits),
        "need_limit": _scalars(role.policy.need_limits),
        "agents": list(role.policy.agents),
        "user_limit": _scalars(role.policy.user_limits),
        "user_jobs": role.policy.user_jobs if role.policy.HasField("user_jobs") else None,
        "default_time_limit": role.policy.default_time_limit or None,
        "max_time_limit": role.policy.max_time_limit or None,
        "max_gpu_idle": role.policy.max_gpu_idle or None,
        "past_usage": _past_usage(role.past_usage) if role.HasField("past_usage") else None,
    }


def _past_usage(past: types_pb2.PastUsage) -> Json:
    return {
        "half_life": past.half_life_seconds,
        "resources": resources(past.resources),
        "users": {each.name: resources(each.resources) for each in past.users},
    }


def _scalars(amounts: Mapping[str, types_pb2.Value.Scalar]) -> Json:
    return {name: amounts[name].value for name in sorted(amounts)}


def task_number(task: types_pb2.Task) -> str | None:
    return result_tasks.task_number(task.framework_id.value, task.task_id.value, task.labels)


def task_row(task: types_pb2.Task) -> Json:
    last = task.statuses[-1] if task.statuses else types_pb2.TaskStatus()
    ended, used = last.exit_status, last.total_usage
    run, index = run_and_index(task.framework_id.value, task.task_id.value) or (None, None)
    return {
        "id": task.task_id.value,
        "name": task.name,
        "number": task_number(task),
        "framework_id": task.framework_id.value,
        "agent_id": task.agent_id.value,
        "state": _name(types_pb2.TaskState, task.state),
        "run": run,
        "index": index,
        "run_state": of_mesos_state(task.state).value if run else None,
        "source": _enum(last, "source", types_pb2.TaskStatus.Source),
        "reason": _enum(last, "reason", types_pb2.TaskStatus.Reason),
        "message": last.message or None,
        "healthy": last.healthy if last.HasField("healthy") else None,
        "check": _check(last.check_status) if last.HasField("check_status") else None,
        "exit_code": ended.exit_code if ended.HasField("exit_code") else None,
        "signal": ended.signal if ended.HasField("signal") else None,
        "pid": _pid(task),
        "devices": devices_of(task.statuses),
        "resources": resources(task.resources),
        "launched": task.launched_time if task.HasField("launched_time") else None,
        "started": _started(task),
        "ended": task.ended_time if task.HasField("ended_time") else None,
        "user": task.user or None,
        "role": task.allocation_role or None,
        "executor_id": task.executor_id.value or None,
        "paused": task.pause.paused,
        "paused_seconds": task.pause.total_seconds,
        "pause_message": task.pause.message or None,
        "peak_memory": used.peak_memory_bytes or None,
        "gpu_utilization": utilization(used.gpu_busy_seconds, used.gpu_measured_seconds),
        "peak_gpu_memory": used.peak_gpu_memory_bytes or None,
    }


def _check(status: types_pb2.CheckStatusInfo) -> int | bool | None:
    """Return the latest check result: an exit code, an HTTP status or TCP connection success."""
    if status.command.HasField("exit_code"):
        return status.command.exit_code
    if status.http.HasField("status_code"):
        return status.http.status_code
    return status.tcp.succeeded if status.tcp.HasField("succeeded") else None


def _pid(task: types_pb2.Task) -> int | None:
    for status in reversed(task.statuses):
        if status.container_status.HasField("executor_pid"):
            return status.container_status.executor_pid
    return None


def _started(task: types_pb2.Task) -> float | None:
    """Return the timestamp of the task's first TASK_RUNNING status, or None."""
    for status in task.statuses:
        if status.state == TASK_RUNNING and status.HasField("timestamp"):
            return status.timestamp
    return None


def explain_row(each: pb.Response.Explain.Framework) -> Json:
    return {
        "framework_id": each.framework_id.value,
        "name": each.name,
        "findings": list(each.findings),
        "offers_sent": each.offers_sent,
        "last_offer": each.last_offer_time if each.HasField("last_offer_time") else None,
        "refusals": [
            {
                "code": refusal.code,
                "message": refusal.message,
                "count": refusal.count,
                "last": refusal.last_time,
                "agent_id": refusal.agent_id or None,
            }
            for refusal in each.refusals
        ],
        "requests": [
            {
                "name": request.name or None,
                "count": request.count if request.HasField("count") else 1,
                "agent_id": request.agent_id.value or None,
                "resources": resources(request.resources),
            }
            for request in each.requests
        ],
        "standings": [_share_row(standing) for standing in each.standings],
    }


def explain_role_row(each: pb.Response.Explain.Role) -> Json:
    return {
        "role": each.name,
        "findings": list(each.findings),
        "standings": [_share_row(standing) for standing in each.standings],
    }


def _share_row(each: pb.Response.Explain.Standing) -> Json:
    return {
        "role": each.role,
        "framework_id": each.framework_id.value or None,
        "share": each.share,
        "weighted_share": each.weighted_share,
        "weight": each.weight,
        "position": each.position or None,
        "contenders": each.contenders,
        "priority": each.priority,
        "held": resources(each.held),
        "guarantee": resources(each.guarantee),
        "limit": resources(each.limit),
        "lacking": resources(each.lacking),
    }


def _timestamp(message: Any, field: str) -> float | None:
    """Return a TimeInfo field in seconds, or None if it is unset or zero."""
    if not message.HasField(field):
        return None
    nanoseconds: int = getattr(message, field).nanoseconds
    return nanoseconds / 1e9 or None


def _enum(message: Any, field: str, names: Any) -> str | None:
    return _name(names, getattr(message, field)) if message.HasField(field) else None


def _name(names: Any, number: int) -> str:
    """Return the name of an enum value, or its number if only a newer master knows it."""
    return str(names.Name(number)) if number in names.values() else str(number)


def _attribute(each: types_pb2.Attribute) -> object:
    match each.type:
        case types_pb2.Value.SCALAR:
            return each.scalar.value
        case types_pb2.Value.RANGES:
            spans = ",".join(f"{r.begin}-{r.end}" for r in each.ranges.range)
            return f"[{spans}]"
        case types_pb2.Value.SET:
            return "{" + ",".join(each.set.item) + "}"
        case _:
            return each.text.value
