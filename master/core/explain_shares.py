"""Where a role or a framework stands, in sentences.  Nothing is changed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from master.allocator.base import Standing
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.base.clock import Now
from mesos_py.base.local_hosts import agent_names
from mesos_py.errors import NotFound
from mesos_py.policy import ancestors
from mesos_py.resources import Resources

MAX_FRAMEWORKS = 10


def of_framework(c: Cluster, framework: Framework) -> list[Standing]:
    """Return the share and rank of each of the framework's role paths, from the top down."""
    found = {(each.role, each.framework_id): each for each in c.allocator.standings(c.ledger)}
    keys: list[tuple[str, str]] = []
    for role in framework.roles:
        keys += [(name, "") for name in reversed(ancestors(role))]
        keys.append((role, framework.framework_id))
    return [found[key] for key in dict.fromkeys(keys) if key in found]


def of_role(c: Cluster, role: str) -> list[Standing]:
    """Return the share and rank of the role's ancestors, the role and its direct members."""
    found = c.allocator.standings(c.ledger)
    below = [
        each
        for each in found
        if (not each.framework_id and each.role.rpartition("/")[0] == role)
        or (each.framework_id and each.role == role)
    ]
    below.sort(key=lambda each: (bool(each.framework_id), each.position or len(found), each.role))
    return [*_path(found, role), *below]


def _path(found: Sequence[Standing], role: str) -> list[Standing]:
    roles = {each.role: each for each in found if not each.framework_id}
    return [roles[name] for name in reversed(ancestors(role)) if name in roles]


def framework_sentences(c: Cluster, framework: Framework) -> list[str]:
    return [_sentence(each, own=bool(each.framework_id)) for each in of_framework(c, framework)]


def role_findings(c: Cluster, role: str, now: Now) -> list[str]:
    """Explain a role's share, policy and frameworks.

    Raises NotFound if the role has no frameworks and no policy.
    """
    members = [each for each in c.frameworks.values() if role in each.roles]
    below = sorted(
        {
            name
            for each in c.frameworks.values()
            for name in each.roles
            if name.startswith(role + "/")
        }
    )
    if not members and not below and role not in c.policies:
        raise NotFound("role", role, "has no frameworks and no policy")
    found = [_sentence(each, own=False) for each in _path(c.allocator.standings(c.ledger), role)]
    found += _policy_findings(c, role)
    if below:
        found.append(f"subroles: {', '.join(below)}")
    if not members:
        found.append("no framework is in the role itself")
    for framework in members[:MAX_FRAMEWORKS]:
        found.append(_member(c, framework, role, now))
    if len(members) > MAX_FRAMEWORKS:
        found.append(f"{len(members) - MAX_FRAMEWORKS} more frameworks are in it")
    return found


def _policy_findings(c: Cluster, role: str) -> list[str]:
    found = []
    held = c.ledger.held_under(role)
    policy = c.policy(role)
    missing = _rest(policy.guarantee, held)
    if policy.guarantee:
        text = f"it is guaranteed {_text(policy.guarantee)}"
        found.append(
            f"{text}, and lacks {_text(missing)} of that" if missing else f"{text}, which is met"
        )
    for name in ancestors(role):
        limit = c.policy(name).limit
        reached = [
            what for what, most in limit.items() if c.ledger.held_under(name).get(what, 0) >= most
        ]
        whose = "its limit" if name == role else f"the limit of role {name!r}"
        if reached:
            found.append(f"{whose} is reached: {_text({what: limit[what] for what in reached})}")
        elif limit:
            found.append(f"{whose} is {_text(limit)}")
    if policy.need_limit:
        found.append(
            f"each of its frameworks may declare needs of up to {_text(policy.need_limit)}"
        )
    if policy.agents:
        known = {name for one in c.agents.values() for name in agent_names(one.info.hostname)}
        known.update(c.agents)
        found.append(f"dedicated agents: {', '.join(sorted(policy.agents))}")
        absent = sorted(policy.agents - known)
        if absent:
            found.append(f"dedicated but not registered: {', '.join(absent)}")
    return found


def _member(c: Cluster, framework: Framework, role: str, now: Now) -> str:
    name = f"framework {framework.info.name!r} ({framework.framework_id})"
    if not framework.connected:
        return f"{name} is not connected"
    if role in framework.suppressed:
        return f"{name} has suppressed offers in this role"
    skips = c.allocator.explain(framework.framework_id, c.ledger, now.monotonic_s)
    if not skips:
        return f"{name} has an offer outstanding or due"
    more = len(skips) - 1
    rest = f" (and {more} more reason{'s' if more > 1 else ''})" if more else ""
    return f"{name}: {skips[0].message} ({skips[0].code}){rest}"


def _sentence(each: Standing, own: bool) -> str:
    what = f"in role {each.role!r} it" if own else f"role {each.role!r}"
    parts = [f"{what} holds a share of {each.share:.3f}"]
    if each.weight != 1:
        parts.append(f"{each.weighted_share:.3f} at weight {each.weight:g}")
    beside = "frameworks" if own else "roles"
    if each.position:
        parts.append(f"rank {each.position} of {each.contenders} {beside}")
    else:
        parts.append("unranked because it accepts no offers")
    if each.priority:
        parts.append(f"priority {each.priority}")
    if each.guarantee:
        parts.append(f"guaranteed {_text(each.guarantee)}")
    if each.lacking:
        parts.append(f"lacks {_text(each.lacking)} of what it needs")
    return ", ".join(parts)


def _rest(wanted: Mapping[str, int], held: Mapping[str, int]) -> dict[str, int]:
    return {
        name: milli - held.get(name, 0)
        for name, milli in wanted.items()
        if milli > held.get(name, 0)
    }


def _text(amounts: Mapping[str, int]) -> str:
    return str(Resources({name: milli for name, milli in amounts.items() if milli})) or "nothing"
