"""The permission checks and audit log formatters that `call_table` assigns to operator calls."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Final

from mesos_py.http.jsonpb import as_object
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.security.policy.contents import PolicyText
from mesos_py.v1 import operator_pb2 as op

# Raises Forbidden unless the caller may make the call.
type Rule = Callable[[Caller, op.Call], None]

# Larger requests are audited without their arguments.
_MAX_AUDITED_BYTES: Final = 16 * 1024


def anyone(caller: Caller, call: op.Call) -> None:
    """Allow every caller, as Mesos does for this call."""


def filtered(caller: Caller, call: op.Call) -> None:
    """Allow every caller, because the handler omits what the caller may not see."""


def checked_by_handler(caller: Caller, call: op.Call) -> None:
    """Allow every caller here. The handler authorizes the call after looking up its target."""


def always(action: Action, target: str | None = None) -> Rule:
    """Require one permission, whatever the call's arguments."""
    return lambda caller, _: caller.require(action, target)


def per_role(action: Action, roles: Callable[[op.Call], list[str]]) -> Rule:
    """Require a permission for each role that the call names."""

    def check(caller: Caller, call: op.Call) -> None:
        named = roles(call)
        if not named:
            caller.require(action)
        for role in named:
            caller.require(action, role)

    return check


def for_all_roles(*actions: Action) -> Rule:
    """Require the permissions for all roles, because a resource plan affects every role."""

    def check(caller: Caller, _: op.Call) -> None:
        for action in actions:
            caller.require(action)
            if not caller.may_all(action):
                raise caller.denied(action, None, "a plan needs this permission for every role")

    return check


def role_changes(caller: Caller, call: op.Call) -> None:
    """Require the permission for each field that UPDATE_ROLES changes, or CHECK_ROLES tries."""
    request = call.check_roles if call.type == op.Call.CHECK_ROLES else call.update_roles
    if not request.changes:
        caller.require(Action.UPDATE_QUOTAS)
    for change in request.changes:
        # An empty list replaces the whole policy.
        fields = set(change.fields) or {"weight", "all others"}
        if "weight" in fields:
            caller.require(Action.UPDATE_WEIGHTS, change.role)
        if fields - {"weight"}:
            caller.require(Action.UPDATE_QUOTAS, change.role)


def draining(caller: Caller, call: op.Call) -> None:
    """Require the permissions for every effect of DRAIN_AGENT."""
    caller.require(Action.DRAIN_AGENTS)
    caller.require(Action.DEACTIVATE_AGENTS)
    if call.drain_agent.mark_gone:
        caller.require(Action.MARK_AGENTS_GONE)


def arguments(call: op.Call) -> object:
    """Describe a call for the audit log by its payload, or by its size if it is large."""
    if call.ByteSize() > _MAX_AUDITED_BYTES:
        return f"{call.ByteSize()} bytes"
    return as_object(getattr(call, op.Call.Type.Name(call.type).lower()))


def plan_digest(call: op.Call) -> object:
    """Describe APPLY_PLAN for the audit log by a digest. The plan history has the full text."""
    digest = hashlib.sha256(call.apply_plan.text.encode()).hexdigest()
    return {"message": call.apply_plan.message, "sha256": digest}


def policy_digest(call: op.Call) -> object:
    """Describe APPLY_SECURITY_POLICY without the policy's contents."""
    given = call.apply_security_policy
    return {"digest": PolicyText.of(given.acls, given.tokens, given.crl).digest}
