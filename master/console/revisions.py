"""Optimistic concurrency control for the console's actions.

A page gets a revision token, like an ETag, with each object that it can change. An action sends the
token back. The master compares the token with the object's latest state, including writes that are
not durable yet.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable, Iterable
from typing import Final

from master.api.operator.lookups import find_task
from master.console.pages import run_tasks
from master.console.paging import Query
from master.core.agents.draining import require_record
from master.core.queue import servers
from master.core.state.machines import format_machine, key_of
from master.core.state.records import Device, Framework, Task
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.policy import RolePolicy, policy_to_proto
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

NO_POLICY: Final = "none"
# Without a key, a caller could find a hidden quota by hashing guesses. The other revisions have no
# key, so that a dialog can stay open while the master restarts.
_POLICY_KEY: Final = secrets.token_bytes(16)


def _digest(*values: object, key: bytes = b"") -> str:
    return hashlib.blake2s(repr(values).encode(), key=key, digest_size=12).hexdigest()


def of_task(task: Task) -> str:
    return _digest(task.agent_id, task.launched_wall_s)


def of_extensions(tasks: Iterable[Task]) -> str:
    """Return a revision that changes with each extension of one of these tasks."""
    return _digest(sorted((each.task_id, each.extended_s) for each in tasks if each.extended_s))


def of_framework(framework: Framework) -> str:
    return _digest(framework.encoded_info)


def of_agent(deactivated: bool, drain: pb.DrainInfo | None) -> str:
    if drain is None:
        return _digest(deactivated, None)
    return _digest(deactivated, drain.config.SerializeToString(), drain.deadline.nanoseconds)


def of_machine(machine: pb.MachineInfo) -> str:
    return _digest(machine.SerializeToString())


def of_device(device: Device) -> str:
    return _digest(device.cause, device.problem)


def of_role(role: str, policy: RolePolicy | None) -> str:
    if policy is None or policy.is_default:
        return NO_POLICY
    return _digest(
        role, policy_to_proto(policy).SerializeToString(deterministic=True), key=_POLICY_KEY
    )


def _visible_framework(query: Query, framework_id: str) -> Framework:
    found = query.cluster.frameworks.get(framework_id)
    if found is None or not query.view.framework(found.info):
        raise NotFound("framework", framework_id)
    return found


def _task(query: Query, call: op.Call) -> tuple[str, str]:
    framework = _visible_framework(query, call.kill_task.framework_id.value)
    task = find_task(query.cluster, framework.framework_id, call.kill_task.task_id.value)
    if not query.view.task(framework, task):
        raise NotFound("task", task.task_id)
    return f"Task {task.task_id!r}", of_task(task)


def _extensions(query: Query, _: op.Call) -> tuple[str, str]:
    return "The time limit", of_extensions(run_tasks.live(query, query.required("prefix")))


def _framework(query: Query, call: op.Call) -> tuple[str, str]:
    framework = _visible_framework(query, call.teardown.framework_id.value)
    return f"Framework {framework.info.name!r}", of_framework(framework)


def _agent(query: Query, call: op.Call) -> tuple[str, str]:
    payload = getattr(call, op.Call.Type.Name(call.type).lower())
    record = require_record(query.cluster, payload.agent_id.value)
    drain = record.drain_info if record.HasField("drain_info") else None
    return f"Agent {record.info.hostname}", of_agent(record.deactivated, drain)


def _machine(query: Query, call: op.Call) -> tuple[str, str]:
    named = call.stop_maintenance.machines[0]
    machine = query.cluster.latest_machines.get(key_of("machines", named))
    return f"The maintenance of {format_machine(named)}", of_machine(machine) if machine else ""


def _device(query: Query, call: op.Call) -> tuple[str, str]:
    hold = getattr(call, op.Call.Type.Name(call.type).lower())
    agent = query.cluster.agents.get(hold.agent_id.value)
    for device in agent.devices if agent is not None else ():
        if device.name == hold.device:
            return f"Device {device.name}", of_device(device)
    raise NotFound("device", hold.device)


def _role(query: Query, call: op.Call) -> tuple[str, str]:
    if len(changes := call.update_roles.changes) != 1:
        raise InvalidValue("update_roles.changes", len(changes), "must have exactly one entry")
    role = changes[0].role
    latest = of_role(role, query.cluster.latest_policies.get(role))
    if query.text("revision") == NO_POLICY != latest:
        raise Conflict(f"Role {role!r} already has a policy, so nothing was done. Edit that one.")
    return f"The policy of role {role!r}", latest


# For each action, a function that returns the name and latest revision of the object being changed.
SUBJECTS: Final[dict[int, Callable[[Query, op.Call], tuple[str, str]]]] = {
    op.Call.KILL_TASK: _task,
    op.Call.EXTEND_TASKS: _extensions,
    op.Call.TEARDOWN: _framework,
    op.Call.DRAIN_AGENT: _agent,
    op.Call.DEACTIVATE_AGENT: _agent,
    op.Call.REACTIVATE_AGENT: _agent,
    op.Call.STOP_MAINTENANCE: _machine,
    op.Call.DEACTIVATE_DEVICE: _device,
    op.Call.REACTIVATE_DEVICE: _device,
    op.Call.UPDATE_ROLES: _role,
}


def require_seen(query: Query, call: op.Call) -> None:
    """Raise Conflict if the object that `call` modifies has changed since the page showed it."""
    if call.type == op.Call.APPLY_PLAN:
        # A resource plan needs no revision token, because APPLY_PLAN checks `if_version` itself.
        if not call.apply_plan.HasField("if_version"):
            raise InvalidValue("apply_plan.if_version", "", "is missing")
        return
    if call.type == op.Call.MARK_AGENT_GONE:
        # Pages offer this only for an agent that is out of contact, so it needs no revision.
        server = servers.find(query.cluster, call.mark_agent_gone.agent_id.value)
        if server.state not in servers.OUT_OF_CONTACT:
            raise Conflict(f"Agent {server.hostname} is no longer out of contact.")
        return
    seen = query.required("revision")
    name, latest = SUBJECTS[call.type](query, call)
    if seen != latest:
        raise Conflict(f"{name} has changed since this dialog opened. Review it again.")
