"""Roles with their shares and policies, and the consumers of the plan."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

from master.allocator.quantities import dominant
from master.api.operator import past_usage
from master.api.operator import plans as plan_calls
from master.console import permissions, revisions, wording
from master.console.cache import Pacer
from master.console.pages.explanations import first_findings
from master.console.pages.names import amounts
from master.console.paging import MAX_PAGE_SIZE, Json, Query, searchable
from master.core import explain
from master.core.roles import plans
from master.core.roles.policy_preview import sees_policy
from master.plans.reports import as_dict
from mesos_py.base.ids import check_role
from mesos_py.errors import NotFound
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors
from mesos_py.policy_fields import FIELDS, Field
from mesos_py.resources.vector import MILLI
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import plan_pb2 as pl
from mesos_py.v1 import types_pb2 as pb

type _Policies = dict[str, RolePolicy]


async def roles(query: Query) -> Json:
    """List the roles with a framework or a policy, and their ancestors."""
    c, caller = query.cluster, query.view.caller

    async def collect(pacer: Pacer) -> tuple[_Policies, _Policies, Counter[str], dict[str, str]]:
        # Cache the stored and effective policies together. The page's revision token comes from the
        # stored policy, and must never be newer than the effective values that the user sees.
        stored = dict(c.policies)
        policies, now = dict(plans.effective_policies(c)), query.operator.now()
        members: Counter[str] = Counter()
        waiting = {}
        for framework in list(c.frameworks.values()):
            members.update(framework.roles)
            if query.view.framework(framework.info) and explain.is_waiting(c, framework, now):
                waiting.update(dict.fromkeys(framework.roles, framework.framework_id))
            await pacer.step()
        for role in [*policies, *members, *c.roles_with_past_usage()]:
            policies.update(
                {each: DEFAULT_POLICY for each in ancestors(role) if each not in policies}
            )
            await pacer.step()
        return (
            stored,
            {k: each for k, each in policies.items() if query.view.role(k)},
            members,
            waiting,
        )

    stored, policies, members, waiting = await query.cache.get(("roles", query.view.key), collect)

    def share(role: str) -> float:
        return dominant(c.ledger.held_under(role), c.ledger.cluster_total())

    orders: dict[str, Callable[[str], Any]] = {
        "name": lambda role: role.split("/"),
        "share": share,
        "weight": lambda role: policies[role].weight,
        "frameworks": lambda role: members[role],
    }
    exact = query.text("name")
    if exact and exact not in policies and query.view.role(check_role("name", exact)):
        # A role that nobody has used yet can still inherit a policy, and be given one.
        policies = policies | {exact: DEFAULT_POLICY}
    names = [each for each in policies if exact in ("", each)]
    found, page = await searchable(query, names, str, orders, "name").records(query)
    # The selection from a long list is cached on its own, so it can name roles that have ended.
    found = [each for each in found if each in policies]
    pacer, rows, past = Pacer(), [], past_usage.by_role(c, found, query.view)
    for role in found:
        policy = policies[role]
        sees_quota = caller.may(Action.GET_QUOTAS, role)
        rows.append(
            {
                "name": role,
                "revision": revisions.of_role(role, stored.get(role)),
                "may_change": permissions.may_edit_policy(caller, role),
                "weight": policy.weight,
                "policy": _policy(query, role, policy, stored.get(role, DEFAULT_POLICY)),
                "guarantee": amounts(policy.guarantee) if sees_quota else {},
                "limit": {n: m / MILLI for n, m in policy.limit.items()} if sees_quota else {},
                "held": amounts(c.ledger.held_under(role)),
                "share": share(role),
                "past": _past(past[role], with_users=bool(exact)) if past else None,
                "frameworks": members[role],
                "waiting": await first_findings(query, waiting[role]) if role in waiting else None,
            }
        )
        await pacer.step()
    return {**page, "rows": rows, "fields": [_field(each) for each in FIELDS]}


def _field(field: Field) -> Json:
    return {
        "name": field.name,
        "label": field.label,
        "example": field.example,
        "meaning": field.meaning,
        "default": field.text(DEFAULT_POLICY),
    }


def _is_shown(caller: Caller, role: str, field: Field) -> bool:
    is_quota = field.name in ("guarantees", "limits")
    return sees_policy(caller, role) if is_quota else caller.may(Action.VIEW_ROLES, role)


def typed_policy(caller: Caller, role: str, stored: RolePolicy) -> dict[str, str]:
    """Return the text with which each field of the policy dialog starts."""
    return {
        field.name: field.text(stored if _is_shown(caller, role, field) else DEFAULT_POLICY)
        for field in FIELDS
    }


def _policy(query: Query, role: str, effective: RolePolicy, stored: RolePolicy) -> Json:
    """Describe the value of each field that applies to a role, and where it comes from."""
    c, caller = query.cluster, query.view.caller
    typed, planned = typed_policy(caller, role, stored), plans.governed_fields(c, role)
    found = {}
    for field in FIELDS:
        source, policy = role, effective
        if field.is_inherited and not field.is_set(effective):
            above = (each for each in ancestors(role)[1:] if field.is_set(c.policy(each)))
            if (nearest := next(above, None)) is not None:
                source, policy = nearest, c.policy(nearest)
        is_shown = _is_shown(caller, source, field)
        found[field.name] = {
            "value": field.words(policy) if is_shown else "hidden",
            "inherited_from": source if is_shown and source != role else None,
            "shared": _shared_limits(query, role, field) if field.name == "limits" else [],
            "planned": field.attribute in planned,
            "text": typed[field.name],
        }
    return found


def _shared_limits(query: Query, role: str, field: Field) -> list[tuple[str, str]]:
    """Return the ancestors whose limits a role shares with their other subroles, and each limit."""
    visible = (e for e in ancestors(role)[1:] if _is_shown(query.view.caller, e, field))
    policies = ((each, query.cluster.policy(each)) for each in visible)
    return [(name, field.words(policy)) for name, policy in policies if field.is_set(policy)]


def _past(past: pb.PastUsage, *, with_users: bool) -> Json:
    def mean(resources: Iterable[pb.Resource]) -> dict[str, float]:
        return {each.name: each.scalar.value for each in resources}

    users = past.users[:MAX_PAGE_SIZE] if with_users else []
    return {
        "half_life": past.half_life_seconds,
        "mean": mean(past.resources),
        "users": [{"name": each.name, "mean": mean(each.resources)} for each in users],
    }


async def plan(query: Query) -> Json:
    """Describe the plan in force, with one page of the consumers of a `group`."""
    c = query.cluster

    async def compute(_: Pacer) -> pl.Status:
        return plan_calls.status(c, query.view, query.operator.now())

    key = "plan", c.plans.version, c.plans.period.name, query.view.key
    status = await query.cache.get(key, compute)
    name = query.text("group") or status.groups[0].name
    group = next((each for each in status.groups if each.name == name), None)
    if group is None:
        raise NotFound("group", name)
    numbered = list(enumerate(group.consumers))
    listing = searchable(query, numbered, lambda e: e[1].path, {"tree": lambda e: e[0]}, "tree")
    return await listing.page(query, lambda each: _consumer(each[1])) | {
        "group": name,
        "owner": group.owner,
        "hosts": list(group.hosts),
        "groups": [
            {"name": each.name, "agents": each.agents, "capacity": dict(each.capacity)}
            for each in status.groups
        ],
        "warnings": list(status.warnings),
    }


def _consumer(consumer: pl.Status.Consumer) -> Json:
    return as_dict(consumer) | {"reason": wording.sentence(consumer.reason)}
