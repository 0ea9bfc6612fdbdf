"""Build the ACL rules that `mesos-py security` gives to new principals. No I/O."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from mesos_py.security.authorization.actions import METRICS as METRICS_PATH
from mesos_py.security.authorization.actions import OBJECT_KEY, Action

# The objects that are granted for each action. None means all objects.
type Grants = Mapping[Action, Sequence[str] | None]

ADMIN: Final[Grants] = dict.fromkeys(Action)
AGENT: Final[Grants] = {Action.REGISTER_AGENTS: None}
# An agent's metrics include the usage of its containers.
METRICS: Final[Grants] = {Action.GET_ENDPOINTS: [METRICS_PATH], Action.VIEW_CONTAINERS: None}

_PER_ROLE: Final = (
    Action.REGISTER_FRAMEWORKS,
    Action.VIEW_ROLES,
    Action.GET_QUOTAS,
    Action.WATCH_CELL_STATE,
)
_PER_USER: Final = tuple(
    action
    for action, key in OBJECT_KEY.items()
    if key == "users" and action is not Action.RUN_PRIVILEGED_CONTAINERS
)


def user_grants(principal: str, roles: Sequence[str], users: Sequence[str]) -> Grants:
    """Allow running frameworks in `roles`, and running and inspecting tasks as `users`."""
    if not users:
        return {}
    return {
        **role_grants(roles),
        **dict.fromkeys(_PER_USER, users),
        Action.TEARDOWN_FRAMEWORKS: [principal],
    }


def role_grants(roles: Sequence[str]) -> Grants:
    """Allow running frameworks in `roles`."""
    return dict.fromkeys(_PER_ROLE, roles)


def reservation_grants(principal: str, roles: Sequence[str]) -> Grants:
    """Allow a principal to create reservations and volumes in `roles`.

    The principal may also remove the reservations and volumes that it created.
    """
    return {Action.RESERVE_RESOURCES: roles, **volume_grants(principal, roles)}


def volume_grants(principal: str, roles: Sequence[str]) -> Grants:
    """Allow jobs to declare volumes in `roles`, and the principal to remove its own volumes."""
    return {
        Action.CREATE_VOLUMES: roles,
        Action.RESIZE_VOLUMES: roles,
        Action.UNRESERVE_RESOURCES: [principal],
        Action.DESTROY_VOLUMES: [principal],
    }


def add_grants(acls: dict[str, Any], principal: str, grants: Grants) -> None:
    """Append rules to a valid ACL document. Earlier rules keep their precedence."""
    for action, objects in grants.items():
        key = OBJECT_KEY[action]
        entity = {"type": "ANY"} if objects is None else {"values": list(objects)}
        rules = acls.setdefault(str(action), [])
        same = [rule for rule in rules if rule[key] == entity and "values" in rule["principals"]]
        if any(principal in rule["principals"]["values"] for rule in same):
            continue
        if same and same[-1] is rules[-1]:
            rules[-1]["principals"]["values"].append(principal)
        else:
            rules.append({"principals": {"values": [principal]}, key: entity})


def format_acls(acls: Mapping[str, Any]) -> str:
    """Format an ACL document with one rule per line."""
    members = []
    for name, value in acls.items():
        text = json.dumps(value)
        if isinstance(value, list) and value:
            rules = ",\n".join(f"    {json.dumps(rule, ensure_ascii=False)}" for rule in value)
            text = f"[\n{rules}\n  ]"
        members.append(f"  {json.dumps(name)}: {text}")
    return "{\n" + ",\n".join(members) + "\n}\n"
