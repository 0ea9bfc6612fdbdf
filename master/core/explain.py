"""Explain in plain sentences why a framework, role or task is not getting resources.

The findings combine the allocator's skip reasons, declared needs, usage and role policies. Nothing
here changes state.

A finding that quotes anything must be a `Message`. `Disclosure` hides what a plain string quotes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from master.core.agents import devices, recovery
from master.core.frameworks import rights
from master.core.offers import revocation
from master.core.roles import need_findings, needs, plans
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Framework, Task
from master.core.state.registry import AGENT
from master.core.transactions import report
from mesos_py.allocation import Skip, Standing
from mesos_py.base.clock import Now
from mesos_py.base.enums import name_of
from mesos_py.base.local_hosts import agent_names
from mesos_py.errors import NotFound
from mesos_py.model.messages import Message, framework_name, joined, role_name, untyped
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.policy import ancestors
from mesos_py.resources import Resources
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb

MAX_REASONS = 20
MAX_HOSTS = 5
MAX_FRAMEWORKS = 10
# Twice the default decline filter, so that an idle framework does not count as waiting.
WAITING_AFTER_S = 10.0


def findings(c: Cluster, framework: Framework, now: Now) -> list[str]:
    """Explain a framework's situation, most important finding first."""
    found = recovery.findings(c)
    if not framework.connected:
        found.append("the framework is not connected, so it is offered nothing")
    found.extend(rights.findings(framework))
    found.extend(_standby_findings(c, framework))
    found.extend(revocation.findings(c, framework, now))
    found.extend(report.blockers(c, framework, now))
    found.extend(needs.findings(c, framework))
    uncovered = need_findings.uncovered(c, framework)
    why_unmet = (
        text
        for need in uncovered[:MAX_REASONS]
        for text in need_findings.unmet(c, framework, need, now)
    )
    found.extend(dict.fromkeys(why_unmet))
    if uncovered:
        found.extend(c.allocator.explain_needs(framework.framework_id, c.ledger, now.monotonic_s))
    if uncovered or not framework.requests:
        found.extend(map(Message, devices.findings(c)))
    found.extend(plans.findings(c, framework, now))
    waits = _launch_waits(c, framework)
    for (host, reason), count in waits.most_common(MAX_REASONS):
        tasks = "1 task is" if count == 1 else f"{count} tasks are"
        found.append(f"{tasks} starting on {host}: " + untyped(reason, framework.framework_id))
    running = sum(not is_terminal(task.state) for task in framework.tasks.values()) - waits.total()
    if running and not uncovered:
        tasks = "1 task is running" if running == 1 else f"{running} tasks are running"
        found.append(f"{tasks}; the framework has declared no unmet needs")
    # These statistics help the author of a scheduler, and would mix all jobs of an owner.
    if not JOB_FRAMEWORK_ID.fullmatch(framework.framework_id):
        found.extend(report.summary(c, framework, now))
    watching = framework.framework_id in c.transactions.watchers
    if watching and framework.suppressed.issuperset(framework.roles):
        return [*found, *_unreachable(c), *usage_findings(c, framework)]
    if framework.connected:
        found.extend(_offer_findings(c, framework))
        skips = c.allocator.explain(framework.framework_id, c.ledger, now.monotonic_s)
        found.extend(_skip_findings(skips))
        found.extend(_unreachable(c))
        if not (skips or framework.offers or c.recovery.held or framework.withdrawn_roles):
            found.append("an offer is due in the next allocation cycle")
    found.extend(usage_findings(c, framework))
    found.append(_last_offer(framework, now))
    return found


def _launch_waits(c: Cluster, framework: Framework) -> Counter[tuple[str, str]]:
    """Count the launched tasks that their agents have not started yet, by host name and reason."""
    waits: Counter[tuple[str, str]] = Counter()
    for task in framework.tasks.values():
        is_starting = task.state == pb.TASK_STARTING and task.agent_id in c.agents
        if is_starting and task.statuses and (reason := task.statuses[-1].wait_reason):
            waits[c.agents[task.agent_id].info.hostname, reason] += 1
    return waits


def is_waiting(c: Cluster, framework: Framework, now: Now) -> bool:
    """Return whether a framework has unmet needs, pending claims, or has long had no offer."""
    if not framework.connected or framework.framework_id not in c.frameworks:
        return False
    history = c.transactions.histories.get(framework.framework_id)
    if history is not None and history.pending:
        return True
    if framework.requests:
        return bool(need_findings.uncovered(c, framework))
    if framework.offers or framework.suppressed.issuperset(framework.roles):
        return False
    last_s = framework.last_offer_wall_s or framework.registered.wall_s
    return now.wall_s - last_s > WAITING_AFTER_S


def _standby_findings(c: Cluster, framework: Framework) -> list[str]:
    """Describe the framework's standby instances and why none has been promoted."""
    count = len(c.standbys.get(framework.framework_id, ()))
    if not count:
        return []
    subject = "1 standby waits" if count == 1 else f"{count} standbys wait"
    if framework.connected:
        return [f"{subject} behind its active instance"]
    return [f"{subject} up to {c.options.standby_hold_s:g} s for the previously active instance"]


def _offer_findings(c: Cluster, framework: Framework) -> list[str]:
    if not framework.offers:
        return []
    hosts = sorted({c.agents[c.offers[o].agent_id].info.hostname for o in framework.offers})
    shown = ", ".join(hosts[:5]) + (" and others" if len(hosts) > 5 else "")
    count = len(framework.offers)
    offers = "1 offer" if count == 1 else f"{count} offers"
    return [f"it holds {offers} that it has not answered ({shown})"]


def _skip_findings(skips: list[Skip]) -> list[str]:
    """Format the allocator's skip reasons, up to MAX_REASONS."""
    found: list[str] = [_with_code(skip) for skip in skips[:MAX_REASONS]]
    if len(skips) > MAX_REASONS:
        found.append(f"{len(skips) - MAX_REASONS} more similar reasons")
    return found


def _with_code(skip: Skip) -> Message:
    return untyped(skip.message) + f" ({skip.code})"


def _unreachable(c: Cluster) -> list[str]:
    """Describe the unreachable agents, which the allocator no longer tracks."""
    if not c.unreachable:
        return []
    named = [
        record.info.hostname or agent_id
        for agent_id in list(c.unreachable)[:MAX_HOSTS]
        if (record := c.registry.read(AGENT + agent_id, reg.Agent())) is not None
    ]
    more = ", ..." if len(c.unreachable) > MAX_HOSTS else ""
    agents = "1 agent" if len(c.unreachable) == 1 else f"{len(c.unreachable)} agents"
    return [f"{agents} ({', '.join(named)}{more}) cannot be reached (unreachable)"]


def _last_offer(framework: Framework, now: Now) -> str:
    if framework.last_offer_wall_s is None:
        return "it has never been sent an offer by this master"
    ago = max(0.0, now.wall_s - framework.last_offer_wall_s)
    return f"its last offer was sent {ago:.1f} s ago; {framework.offers_sent} in total"


def task_findings(c: Cluster, framework: Framework, task: Task) -> list[str]:
    """Describe the current state of a launched task."""
    agent = c.agents.get(task.agent_id)
    where = agent.info.hostname if agent is not None else task.agent_id
    found: list[str] = [Message(f"task {task.task_id!r} is {short_name(task.state)} on {where}")]
    # Loans and statuses keep their reasons as plain text, as the framework has received them.
    found += (untyped(each, framework.framework_id) for each in loan_findings(task))
    if task.statuses:
        latest = task.statuses[-1]
        if latest.HasField("healthy"):
            word = "healthy" if latest.healthy else "unhealthy"
            found.append(f"its health check reports {word}")
        reason = name_of(pb.TaskStatus.Reason, latest.reason) if latest.HasField("reason") else ""
        detail = ": ".join(part for part in (reason, latest.message) if part)
        if detail:
            found.append(untyped(detail, framework.framework_id))
    return found + task_connection_findings(c, framework, task)


def loan_findings(task: Task) -> list[str]:
    """Explain why a task is slowed, or return [] if it is not lending its CPUs."""
    if task.loans is None or not task.is_lending:
        return []
    return [f"it runs more slowly while it lends its CPUs {task.loans.message}".rstrip()]


def task_connection_findings(c: Cluster, framework: Framework, task: Task) -> list[str]:
    """Describe how a disconnected agent or framework affects a task."""
    agent, found = c.agents.get(task.agent_id), []
    if agent is not None and not agent.connected:
        found.append(f"its agent {agent.info.hostname} is not connected")
        if task.kill_pending:
            found.append("it will be killed when its agent reconnects")
    if task.task_id in framework.tasks and not framework.connected:
        found.append("its framework is not connected, so its status updates are pending")
    return found


def framework_standings(c: Cluster, framework: Framework) -> list[Standing]:
    """Return the usage and rank of the framework, its roles and their ancestors, top down."""
    found = {(each.role, each.framework_id): each for each in c.allocator.standings(c.ledger)}
    keys: list[tuple[str, str]] = []
    for role in framework.roles:
        keys += [(name, "") for name in reversed(ancestors(role))]
        keys.append((role, framework.framework_id))
    return [found[key] for key in dict.fromkeys(keys) if key in found]


def role_standings(c: Cluster, role: str) -> list[Standing]:
    """Return the usage and rank of the role's ancestors, the role and its direct members."""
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


def usage_findings(c: Cluster, framework: Framework) -> list[str]:
    """State the dominant share of the framework's user, as the queue does."""
    user = c.user_of(framework)
    # A caller who may view this framework may view the others with the same Unix user.
    visible = (each for each in c.frameworks.values() if each.info.user == framework.info.user)
    share = dominant_share(c, (each for each in visible if c.user_of(each) == user))
    return [Message(f"user {user!r} holds {share:.1%} of the cluster")]


def dominant_share(c: Cluster, frameworks: Iterable[Framework]) -> float:
    """Return the largest fraction of any cluster resource that the frameworks hold together."""
    held, total = Counter[str](), c.ledger.cluster_total()
    for framework in frameworks:
        for role in framework.roles:
            held.update(c.ledger.held(framework.framework_id, role))
    return max((held[name] / milli for name, milli in total.items() if milli), default=0.0)


def role_findings(c: Cluster, role: str, now: Now, caller: Caller = UNRESTRICTED) -> list[str]:
    """Describe a role's usage, its policy, and each of its frameworks that `caller` may view.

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
    allocator, planned = c.plans.allocator, c.plans.plan.consumers if c.plans.plan else {}
    if not members and not below and role not in c.policies and role not in planned:
        raise NotFound("role", role, "has no frameworks and no policy")
    found = [_describe_usage(each) for each in _path(c.allocator.standings(c.ledger), role)]
    if allocator is not None:
        found[:0] = allocator.report(c.ledger, now.monotonic_s).of_role(role)
    if c.identity.is_suspect:
        found.insert(0, c.identity.warning)
    found += _policy_findings(c, role)
    disclosure = Disclosure(c, caller)
    if below := list(filter(disclosure.role, below)):
        found.append(f"subroles: {', '.join(below)}")
    if not members:
        found.append("no framework is in the role itself")
    described = [each for each in members if disclosure.framework(each.framework_id)]
    del described[MAX_FRAMEWORKS:]
    found.extend(_describe_member(c, each, role, now) for each in described)
    if len(members) > len(described):
        found.append(f"{len(members) - len(described)} more frameworks are in it")
    return found


def _policy_findings(c: Cluster, role: str) -> list[str]:
    found = []
    held = c.ledger.held_under(role)
    policy = c.policy(role)
    missing = _shortfall(policy.guarantee, held)
    if policy.guarantee:
        text = f"it is guaranteed {_format_scalars(policy.guarantee)}"
        found.append(
            f"{text}, and lacks {_format_scalars(missing)} of that"
            if missing
            else f"{text}, which is met"
        )
    for name in ancestors(role):
        limit = c.policy(name).limit
        reached = [
            what
            for what, maximum in limit.items()
            if c.ledger.held_under(name).get(what, 0) >= maximum
        ]
        label = "its limit" if name == role else "the limit of " + role_name(name)
        if reached:
            found.append(
                label + f" is reached: {_format_scalars({what: limit[what] for what in reached})}"
            )
        elif limit:
            found.append(label + f" is {_format_scalars(limit)}")
    if policy.need_limit:
        found.append(
            f"each of its frameworks may declare needs of up to "
            f"{_format_scalars(policy.need_limit)}"
        )
    if policy.agents:
        known = {name for one in c.agents.values() for name in agent_names(one.host.hostname)}
        known.update(c.agents)
        found.append(f"dedicated agents: {', '.join(sorted(policy.agents))}")
        absent = sorted(policy.agents - known)
        if absent:
            found.append(f"dedicated but not registered: {', '.join(absent)}")
    return found


def _describe_member(c: Cluster, framework: Framework, role: str, now: Now) -> str:
    name = framework_name(framework.info.name, framework.framework_id)
    if not framework.connected:
        return name + " is not connected"
    if role in framework.suppressed:
        return name + " has suppressed offers in this role"
    skips = c.allocator.explain(framework.framework_id, c.ledger, now.monotonic_s)
    if not skips:
        return name + " has an offer outstanding or due"
    more = len(skips) - 1
    rest = f" (and {more} more reason{'s' if more > 1 else ''})" if more else ""
    return Message(name, ": ", _with_code(skips[0]), rest)


def _describe_usage(each: Standing) -> str:
    parts: list[str] = [role_name(each.role) + f" has a usage of {each.share:.1%}"]
    if each.weight != 1:
        parts.append(f"{each.weighted_share:.1%} at weight {each.weight:g}")
    if each.position:
        parts.append(f"rank {each.position} of {each.contenders} roles")
    if each.priority:
        parts.append(f"priority {each.priority}")
    if each.guarantee:
        parts.append(f"a share of at least {_format_scalars(each.guarantee)}")
    if each.lacking:
        parts.append(f"lacks {_format_scalars(each.lacking)} of what it needs")
    return joined(", ", parts)


def _shortfall(wanted: Mapping[str, int], held: Mapping[str, int]) -> dict[str, int]:
    return {
        name: milli - held.get(name, 0)
        for name, milli in wanted.items()
        if milli > held.get(name, 0)
    }


def _format_scalars(amounts: Mapping[str, int]) -> str:
    return str(Resources({name: milli for name, milli in amounts.items() if milli})) or "nothing"
