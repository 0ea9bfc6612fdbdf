"""The permission that each operator call requires, and its audit record."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable
from typing import Any, Final, TypeAlias

from mesos_py.http.jsonpb import as_object
from mesos_py.security.authorization import actions
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.security.policy.contents import PolicyText
from mesos_py.v1 import operator_pb2 as op

Call: Final = op.Call
Required: TypeAlias = Callable[[op.Call], Iterable[tuple[Action, str | None]]]

# Larger requests are audited without their arguments.
_MAX_AUDITED_BYTES: Final = 16 * 1024


def _always(action: Action, target: str | None = None) -> Required:
    return lambda _: [(action, target)]


def _per_role(action: Action, roles: Callable[[op.Call], list[str]]) -> Required:
    return lambda call: [(action, role) for role in roles(call)] or [(action, None)]


def _role_changes(call: op.Call) -> Iterable[tuple[Action, str | None]]:
    if not call.update_roles.changes:
        yield Action.UPDATE_QUOTAS, None
    for change in call.update_roles.changes:
        # An empty list replaces the whole policy.
        fields = set(change.fields) or {"weight", "all others"}
        if "weight" in fields:
            yield Action.UPDATE_WEIGHTS, change.role
        if fields - {"weight"}:
            yield Action.UPDATE_QUOTAS, change.role


def _nothing(_: op.Call) -> Iterable[tuple[Action, str | None]]:
    return ()


# Calls that any caller may make, as in Mesos.
_OPEN: Final = (Call.GET_HEALTH, Call.GET_VERSION, Call.GET_MASTER, Call.GET_LOGGING_LEVEL)
# Calls whose handlers omit what the caller may not see.
_FILTERED: Final = (
    Call.SUBSCRIBE,
    Call.GET_STATE,
    Call.GET_AGENTS,
    Call.GET_FRAMEWORKS,
    Call.GET_EXECUTORS,
    Call.GET_OPERATIONS,
    Call.GET_TASKS,
    Call.GET_ROLES,
    Call.GET_WEIGHTS,
    Call.GET_QUOTA,
    Call.GET_MAINTENANCE_SCHEDULE,
    Call.GET_MAINTENANCE_STATUS,
    Call.GET_USAGE,
    Call.EXPLAIN,
    Call.GET_PLAN_STATUS,
)
# Calls whose handlers check the permission, because its object comes from the cluster's state.
_CHECKED_LATER: Final = (
    Call.TEARDOWN,
    Call.KILL_TASK,
    Call.RESERVE_RESOURCES,
    Call.UNRESERVE_RESOURCES,
    Call.CREATE_VOLUMES,
    Call.DESTROY_VOLUMES,
    Call.GROW_VOLUME,
    Call.SHRINK_VOLUME,
    Call.GET_SECURITY_POLICY,
    Call.APPLY_SECURITY_POLICY,
)

# A plan covers every role, so these calls need their permissions without any exception.
_FOR_ALL_ROLES: Final[dict[int, tuple[Action, ...]]] = {
    Call.GET_PLAN: (Action.VIEW_ROLES, Action.GET_QUOTAS),
    Call.CHECK_PLAN: (Action.VIEW_ROLES, Action.GET_QUOTAS),
    Call.APPLY_PLAN: (Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS),
}

REQUIRED: Final[dict[int, Required]] = {
    **dict.fromkeys((*_OPEN, *_FILTERED, *_CHECKED_LATER, *_FOR_ALL_ROLES), _nothing),
    Call.GET_FLAGS: _always(Action.VIEW_FLAGS),
    Call.GET_METRICS: _always(Action.GET_ENDPOINTS, actions.METRICS),
    Call.SET_LOGGING_LEVEL: _always(Action.SET_LOG_LEVEL),
    Call.LIST_FILES: _always(Action.ACCESS_MESOS_LOGS),
    Call.READ_FILE: _always(Action.ACCESS_MESOS_LOGS),
    Call.UPDATE_WEIGHTS: _per_role(
        Action.UPDATE_WEIGHTS, lambda call: [each.role for each in call.update_weights.weight_infos]
    ),
    Call.UPDATE_QUOTA: _per_role(
        Action.UPDATE_QUOTAS, lambda call: [each.role for each in call.update_quota.quota_configs]
    ),
    Call.SET_QUOTA: _per_role(
        Action.UPDATE_QUOTAS, lambda call: [call.set_quota.quota_request.role]
    ),
    Call.REMOVE_QUOTA: _per_role(Action.UPDATE_QUOTAS, lambda call: [call.remove_quota.role]),
    Call.UPDATE_ROLES: _role_changes,
    Call.DRAIN_AGENT: lambda call: [
        (Action.DRAIN_AGENTS, None),
        (Action.DEACTIVATE_AGENTS, None),
        *([(Action.MARK_AGENTS_GONE, None)] if call.drain_agent.mark_gone else []),
    ],
    Call.DEACTIVATE_AGENT: _always(Action.DEACTIVATE_AGENTS),
    Call.REACTIVATE_AGENT: _always(Action.REACTIVATE_AGENTS),
    Call.MARK_AGENT_GONE: _always(Action.MARK_AGENTS_GONE),
    Call.UPDATE_MAINTENANCE_SCHEDULE: _always(Action.UPDATE_MAINTENANCE_SCHEDULES),
    Call.START_MAINTENANCE: _always(Action.START_MAINTENANCES),
    Call.STOP_MAINTENANCE: _always(Action.STOP_MAINTENANCES),
}


def authorize(caller: Caller, call: op.Call) -> None:
    """Raise Forbidden unless the call is allowed. A supported call must have an entry above."""
    for action, target in REQUIRED[call.type](call):
        caller.require(action, target)
    for action in _FOR_ALL_ROLES.get(call.type, ()):
        caller.require(action)
        if not caller.may_all(action):
            raise caller.denied(action, None, "a plan needs this permission for every role")


def audit(caller: Caller, call: op.Call) -> None:
    """Record a call that has changed the cluster."""
    if caller.policy.audit is None:
        return
    name = Call.Type.Name(call.type).lower()
    request: Any = f"{call.ByteSize()} bytes"
    if call.type == Call.APPLY_PLAN:
        # The text is in the plan's history.
        digest = hashlib.sha256(call.apply_plan.text.encode()).hexdigest()
        request = {"message": call.apply_plan.message, "sha256": digest}
    elif call.type == Call.APPLY_SECURITY_POLICY:
        given = call.apply_security_policy
        request = {"digest": PolicyText.of(given.acls, given.tokens, given.crl).digest}
    elif call.ByteSize() <= _MAX_AUDITED_BYTES:
        request = as_object(getattr(call, name))
    caller.record(name, request=request)
