"""Merge, validate, persist and apply role policy changes.

The changes of one call are atomic and take effect once durable. Until then, further changes build
on `Cluster.latest_policies` while allocation still uses `Cluster.policies`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from google.protobuf.message import Message

from master.core.offers import offer_lifecycle
from master.core.roles import needs, plans
from master.core.state.cluster import Cluster
from master.core.state.records import Offer
from master.core.state.registry import ROLE, WEIGHT
from master.core.validation.policy_checks import Violation, find_violations
from mesos_py import policy_fields
from mesos_py.allocation import PolicyChanged
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_role
from mesos_py.base.local_hosts import agent_names
from mesos_py.errors import Conflict, InsufficientResources, InvalidValue, shown
from mesos_py.model.messages import role_name
from mesos_py.policy import (
    DEFAULT_POLICY,
    RolePolicy,
    ancestors,
    is_under,
    policy_from_proto,
    policy_to_proto,
)
from mesos_py.resources import Resources
from mesos_py.resources.names import likely_meant
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb

# Protobuf field name -> RolePolicy attribute.
FIELDS: Final = {each.name: each.attribute for each in policy_fields.FIELDS}
_WIRE: Final = {attribute: wire for wire, attribute in FIELDS.items()}


@dataclass(frozen=True, slots=True)
class Change:
    """An update to the listed `fields` of a role's policy, or to all if none is listed.

    `where` is the field path used in error messages.
    """

    role: str
    policy: pb.RolePolicy
    fields: tuple[str, ...] = ()
    where: str = ""


def weight_changes(weights: Mapping[str, float]) -> list[Change]:
    """Convert role weights to changes that update only the weight."""
    return [
        Change(role, pb.RolePolicy(weight=weight), ("weight",), f"weight_infos[{role}]")
        for role, weight in weights.items()
    ]


def update(
    c: Cluster,
    changes: Iterable[Change],
    force: bool,
    on_durable: Callable[[Now], None],
    now: Now,
) -> None:
    """Apply policy changes atomically, and call `on_durable` once they are in effect.

    Raises like `check`, or TooLarge, without changing state.
    """
    changes = list(changes)
    changed = check(c, changes, force)
    records: dict[str, Message | None] = {}
    for change in changes:
        records.update(_records(c, change, changed[change.role]))
    latest = _with(c.latest_policies, changed)
    before, c.latest_policies = c.latest_policies, latest

    def stored(now: Now) -> None:
        take_effect(c, changed, now)
        on_durable(now)

    try:
        c.registry.write(records, stored, now)
    except Exception:
        c.latest_policies = before
        raise


def check(c: Cluster, changes: Iterable[Change], force: bool) -> dict[str, RolePolicy]:
    """Validate policy changes, and return the policies that the changed roles would have.

    `force` accepts guarantees beyond the cluster's capacity and resource names that look
    misspelled. Raises InvalidValue, Conflict (inconsistent policies) or InsufficientResources.
    """
    changed: dict[str, RolePolicy] = {}
    names: dict[str, str] = {}
    for change in changes:
        role = check_role("role", change.role)
        if role in changed:
            raise InvalidValue("role", role, "is in the call twice")
        names[role] = change.where or f"changes[{role}].policy"
        changed[role] = _merged(c, change, names[role])
        plans.check_policy(c, role, changed[role], names[role])
    if not force:
        _reject_misspelled(c, changed, names)
    _require_feasible(c, _with(c.latest_policies, changed), names, force)
    return changed


def _with(old: Mapping[str, RolePolicy], new: Mapping[str, RolePolicy]) -> dict[str, RolePolicy]:
    """Merge two sets of policies, without the new ones that are the default."""
    merged = {**old, **new}
    for role, policy in new.items():
        if policy.is_default:
            del merged[role]
    return merged


def _merged(c: Cluster, change: Change, where: str) -> RolePolicy:
    """Return the role's policy with the change applied. Raises InvalidValue."""
    for name in change.fields:
        if name not in FIELDS:
            known = ", ".join(FIELDS)
            raise InvalidValue(f"changes[{change.role}].fields", name, f"must be one of {known}")
    given = policy_from_proto(where, change.policy)
    if not change.policy.HasField("weight"):
        # An unset weight reverts to the value from the flags.
        given = replace(given, weight=c.default_policy(change.role).weight)
    old = c.latest_policies.get(change.role, DEFAULT_POLICY)
    kept = {FIELDS[name] for name in FIELDS if change.fields and name not in change.fields}
    merged = replace(given, **{name: getattr(old, name) for name in kept})
    try:
        merged.check(change.role)
    except InvalidValue as error:
        raise InvalidValue(
            f"{where}.{_wire_field(error.field)}", error.value, error.reason
        ) from None
    return merged


def _wire_field(field: str) -> str:
    """Map an error's field path to the protobuf name: `roles[web].limit.cpus` to `limits.cpus`."""
    if field.startswith("weights["):
        return "weight"
    attribute, dot, name = field.rpartition("].")[2].partition(".")
    return f"{_WIRE[attribute]}{dot}{name}"


def _records(c: Cluster, change: Change, merged: RolePolicy) -> dict[str, Message | None]:
    """Build the registry writes for a change. Default values delete their record."""
    records: dict[str, Message | None] = {}
    fields = change.fields or tuple(FIELDS)
    if "weight" in fields:
        is_set = change.policy.HasField("weight")
        # Store a default weight too if it overrides a flag, or the flag would win after a restart.
        default = merged.weight == c.default_policy(change.role).weight == DEFAULT_POLICY.weight
        weight = reg.Weight(weight=merged.weight) if is_set and not default else None
        records[WEIGHT + change.role] = weight
    if set(fields) - {"weight"}:
        records[ROLE + change.role] = role_record(merged)
    return records


def role_record(policy: RolePolicy) -> reg.Role | None:
    """Encode a policy without its separately stored weight; return None if it is the default."""
    rest = replace(policy, weight=DEFAULT_POLICY.weight)
    if rest.is_default:
        return None
    message = policy_to_proto(rest)
    message.ClearField("weight")
    return reg.Role(policy=message)


def read_role(role: str, record: reg.Role) -> RolePolicy:
    """Decode a role's registry record. Raises InvalidValue."""
    policy = replace(policy_from_proto("policy", record.policy), weight=DEFAULT_POLICY.weight)
    policy.check(role)
    return policy


# --- Validation ----------------------------------------------------------------------------------


def _reject_misspelled(
    c: Cluster, changed: Mapping[str, RolePolicy], names: Mapping[str, str]
) -> None:
    """Raise InvalidValue for a new resource name that looks like a typo and that no agent has."""
    suspects = [
        (f"{names[role]}.{_WIRE[field]}", name, meant)
        for role, policy in changed.items()
        for field in ("guarantee", "limit", "need_limit", "user_limit")
        for name in getattr(policy, field)
        if name not in getattr(c.latest_policies.get(role, DEFAULT_POLICY), field)
        and (meant := likely_meant(name)) is not None
    ]
    total = _cluster_total(c) if suspects else {}
    for where, name, meant in suspects:
        if not total.get(name):
            reason = f"no agent has this resource; did you mean {meant!r}? (can be forced)"
            raise InvalidValue(where, name, reason)


def _require_feasible(
    c: Cluster, latest: Mapping[str, RolePolicy], names: Mapping[str, str], force: bool
) -> None:
    """Raise if the changes introduce or worsen a policy violation.

    Existing violations, such as those caused by lost agents, do not block other changes.
    """
    total, hosts = {}, {}
    if any(policy.guarantee for policy in latest.values()):
        total = _cluster_total(c)
    if any(policy.agents for policy in latest.values()):
        hosts = _hosts(c)
    before = {each.rule: each.excess for each in find_violations(c.latest_policies, total, hosts)}
    for violation in find_violations(latest, total, hosts):
        worse = violation.excess > before.get(violation.rule, 0)
        if worse and not (force and violation.forceable):
            raise _error(violation, names)


def _error(violation: Violation, names: Mapping[str, str]) -> Conflict:
    side = next((each for each in violation.sides if each.role in names), violation.sides[0])
    field = f"{names.get(side.role, f'roles[{side.role}]')}.{side.field}"
    value = side.value if violation.name else shown(side.value)
    text = f"{field}: {value}: {side.reason}"
    if not violation.forceable:
        return Conflict(text, field=field, value=side.value)
    return InsufficientResources(
        f"{text} (can be forced)",
        field=field,
        value=side.value,
        name=violation.name,
        wanted=violation.wanted / 1000,
        there=violation.available / 1000,
    )


def _cluster_total(c: Cluster) -> dict[str, int]:
    """Sum the resources of registered agents and of agents expected to re-register."""
    amounts = dict(c.ledger.cluster_total())
    for expected in c.expected.values():
        resources = Resources.from_proto("agent_info.resources", expected.info.resources)
        for name, milli in resources.plain.scalars.items():
            amounts[name] = amounts.get(name, 0) + milli
    return amounts


def _hosts(c: Cluster) -> dict[str, list[str]]:
    hosts: dict[str, list[str]] = {}
    known = [(agent_id, agent.info) for agent_id, agent in c.agents.items()]
    known.extend((agent_id, expected.info) for agent_id, expected in c.expected.items())
    for agent_id, info in known:
        for name in agent_names(info.hostname):
            hosts.setdefault(name, []).append(agent_id)
    return hosts


def unknown_agents(c: Cluster, policy: RolePolicy) -> list[str]:
    """Return the policy's dedicated agent names that match no known agent."""
    if not policy.agents:
        return []
    hosts = _hosts(c)
    known = {agent_id for ids in hosts.values() for agent_id in ids}
    return sorted(text for text in policy.agents if text not in hosts and text not in known)


# --- Effects -------------------------------------------------------------------------------------


def take_effect(c: Cluster, changed: Mapping[str, RolePolicy], now: Now) -> None:
    """Activate new policies and rescind the offers that violate them. Tasks keep running."""
    before = {role: c.policy(role) for role in changed}
    for role, policy in changed.items():
        if policy.is_default:
            c.policies.pop(role, None)
        else:
            c.policies[role] = policy
        c.allocator.tell(PolicyChanged(role, policy))
    needs.policy_changed(c, now)
    if any(policy.agents != before[role].agents for role, policy in changed.items()):
        for watcher in c.transactions.watchers.values():
            watcher.describe(c.agents)
        c.review_calendar(now)
    if c.offers:
        _rescind_reserved(c, before, now)
        offers = _offers_by_role(c)
        for role, policy in changed.items():
            _rescind_above_limit(c, role, before[role], policy, offers.get(role, ()), now)
        _rescind_outranked(c, before, now)
    c.request_allocation(now)


def _offers_by_role(c: Cluster) -> dict[str, list[Offer]]:
    """Index the offers, oldest first, under their role and its ancestors."""
    found: dict[str, list[Offer]] = {}
    for offer in c.offers.values():
        for role in ancestors(offer.role):
            found.setdefault(role, []).append(offer)
    return found


def _rescind_reserved(c: Cluster, before: Mapping[str, RolePolicy], now: Now) -> None:
    """Rescind other roles' offers on newly dedicated agents."""
    owners: dict[str, list[str]] = {}
    for role, old in before.items():
        for name in c.policy(role).agents - old.agents:
            owners.setdefault(name, []).append(role)
    for offer in list(c.offers.values()) if owners else ():
        names = (offer.agent_id, *agent_names(c.agents[offer.agent_id].info.hostname))
        for role in (role for name in names for role in owners.get(name, ())):
            if not is_under(offer.role, role):
                offer_lifecycle.rescind(
                    c, offer, "the agent is reserved for " + role_name(role), now
                )
                break


def _rescind_above_limit(
    c: Cluster, role: str, before: RolePolicy, policy: RolePolicy, offers: Sequence[Offer], now: Now
) -> None:
    """Rescind the newest offers in the role's subtree until it is within its lowered limit."""
    lowered = [
        name for name, maximum in policy.limit.items() if maximum < before.limit.get(name, math.inf)
    ]

    def above() -> list[str]:
        held = c.ledger.held_under(role)
        return [name for name in lowered if held.get(name, 0) > policy.limit[name]]

    over = above()
    for offer in reversed(offers) if over else ():
        if offer.offer_id in c.offers and any(name in offer.resources.scalars for name in over):
            offer_lifecycle.rescind(c, offer, f"{role} has a lower limit", now)
            over = above()
            if not over:
                return


def _rescind_outranked(c: Cluster, before: Mapping[str, RolePolicy], now: Now) -> None:
    """Rescind offers of roles that the new weights rank behind a role that wants offers.

    Mesos rescinds all offers instead.
    """
    changed = {role for role, old in before.items() if old.weight != c.policy(role).weight}
    if not changed:
        return
    shares = c.allocator.shares(c.ledger)

    def old_share(role: str) -> float:
        ratio = c.policy(role).weight / before[role].weight if role in changed else 1.0
        return shares[role] * ratio

    wanting = _wanting_roles(c)
    # Weights only order siblings of equal priority.
    groups: dict[tuple[str, int], list[str]] = {}
    for role in sorted(shares, key=lambda role: (-old_share(role), shares[role])):
        groups.setdefault((_parent(role), c.policy(role).priority), []).append(role)
    pairs = [pair for roles in groups.values() for pair in _overtaken(roles, shares, wanting)]
    _rescind_until_behind(c, pairs, now)


def _overtaken(
    roles: Iterable[str], shares: Mapping[str, float], wanting: set[str]
) -> Iterator[tuple[str, str]]:
    """Yield (loser, winner) pairs, given sibling roles by descending previous share."""
    best: str | None = None
    for role in roles:
        if best is not None and shares[role] > shares[best]:
            yield role, best
        elif role in wanting:
            best = role


def _rescind_until_behind(c: Cluster, pairs: list[tuple[str, str]], now: Now) -> None:
    """Rescind each loser's newest offers in doubling batches: shares are slow to compute."""
    offers, count = _offers_by_role(c), 1
    while pairs:
        shares = c.allocator.shares(c.ledger)
        pairs = [(a, b) for a, b in pairs if offers.get(a) and shares[a] > shares[b]]
        for loser, winner in pairs:
            why = role_name(winner) + " now outranks " + role_name(loser) + " by weight"
            for offer in reversed(offers[loser][-count:]):
                if offer.offer_id in c.offers:
                    offer_lifecycle.rescind(c, offer, why, now)
            del offers[loser][-count:]
        count *= 2


def _parent(role: str) -> str:
    return role.rpartition("/")[0]


def _wanting_roles(c: Cluster) -> set[str]:
    """Return the roles in or below which some framework accepts offers."""
    return {
        above
        for framework in c.frameworks.values()
        if framework.connected
        for role in framework.roles
        if role not in framework.suppressed
        for above in ancestors(role)
    }
