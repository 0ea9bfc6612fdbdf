"""Store resource plans, put them in force, and switch between their intervals."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from google.protobuf.message import Message

from master.allocator.plan import entitlements, schedule
from master.allocator.plan.allocator import PlanAllocator
from master.allocator.plan.model import UNPLANNED, Plan
from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from master.core.state.registry import PLAN, PLAN_CLOCK
from mesos_py.base.clock import Now
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.plan_pb2 import Revision

KEPT_VERSIONS: Final = 20
NOT_FOLLOWED: Final = "does not follow plans; start it with --allocator plan"
# How often the wall clock is read, since it can jump.
CLOCK_CHECK_S: Final = 60.0
# A clock that is further behind the last switch than this is reported.
CLOCK_TOLERANCE_S: Final = 300.0
# After a failover, nothing is reclaimed until this part of the agents is back, or for this long.
RECOVERY_FRACTION: Final = 0.8
RECOVERY_TIMEOUT_S: Final = 600.0


def versions(c: Cluster) -> list[int]:
    """Return the stored version numbers, newest first."""
    return list(c.plans.stored)


def latest_version(c: Cluster) -> int:
    """Return the newest version number, or 0 if no plan has been applied."""
    return c.plans.stored[0] if c.plans.stored else 0


def revision(c: Cluster, version: int) -> Revision:
    """Return a stored version. Raises NotFound."""
    found = c.registry.read(f"{PLAN}{version}", Revision())
    if found is None:
        stored = c.plans.stored
        kept = f"versions {stored[-1]} to {stored[0]} are" if stored else "no plan is"
        raise NotFound("plan version", str(version), f"unknown; {kept} stored")
    return found


def follows_plans(c: Cluster) -> bool:
    """Return whether the master runs the plan allocator."""
    return isinstance(c.allocator, PlanAllocator)


def require_allocator(c: Cluster) -> PlanAllocator:
    """Return the master's allocator. Raises Conflict unless it is the plan allocator."""
    if not isinstance(c.allocator, PlanAllocator):
        raise Conflict(f"the master {NOT_FOLLOWED}")
    return c.allocator


def require_version(c: Cluster, expected: int) -> None:
    """Raise Conflict unless `expected` is the newest version."""
    live = latest_version(c)
    if expected == live:
        return
    text = "no plan has been applied"
    if live:
        last = revision(c, live)
        when = f"{datetime.fromtimestamp(last.time, UTC):%Y-%m-%d %H:%M} UTC"
        who = f"by {last.author}, " if last.author else ""
        text = f"the live plan is version {live} ({who}{when}); compare with `mesos-py plan diff`"
    raise Conflict(f"if_version: {expected}: {text} (E15)", field="if_version", value=expected)


def apply(
    c: Cluster, plan: Plan, record: Revision, on_durable: Callable[[], None], now: Now
) -> None:
    """Store a checked plan as the next version, which is set in `record`, and put it in force.

    Raises Conflict or TooLarge without changing state.
    """
    require_allocator(c)
    state = c.plans
    record.version, record.time = latest_version(c) + 1, now.wall_s
    changes: dict[str, Message | None] = {f"{PLAN}{record.version}": record, PLAN_CLOCK: None}
    changes.update((f"{PLAN}{each}", None) for each in state.stored[KEPT_VERSIONS - 1 :])
    before = state.stored, state.latest
    state.stored, state.latest = [record.version, *state.stored[: KEPT_VERSIONS - 1]], plan

    def stored(now: Now) -> None:
        _activate(c, plan, record.version, now.wall_s, now, rebalance=True)
        on_durable()

    try:
        c.registry.write(changes, stored, now)
    except Exception:
        state.stored, state.latest = before
        raise


def restore(c: Cluster, load: Callable[[str], Plan], now: Now) -> None:
    """Put the newest stored plan in force at the start of a term. `load` parses its text.

    Raises InvalidValue if that fails: allocating without the plan would ignore ownership.
    """
    state = c.plans
    state.elected_s = now.monotonic_s
    state.stored = sorted(
        (int(key.removeprefix(PLAN)) for key in c.registry.keys(PLAN)), reverse=True
    )
    if not state.stored:
        return
    if not follows_plans(c):
        c.drop("plan-not-in-force", version=state.stored[0], why="requires --allocator plan")
        return
    try:
        state.latest = load(revision(c, state.stored[0]).text)
    except InvalidValue as error:
        raise InvalidValue("stored plan", state.stored[0], error.message) from None
    switched = c.registry.read(PLAN_CLOCK, pb.TimeInfo()) or pb.TimeInfo()
    wall_s = max(now.wall_s, switched.nanoseconds / 1e9)
    _activate(c, state.latest, state.stored[0], wall_s, now, rebalance=False)


def _activate(
    c: Cluster, plan: Plan, version: int, wall_s: float, now: Now, *, rebalance: bool
) -> None:
    state = c.plans
    state.allocator, state.plan, state.version = require_allocator(c), plan, version
    state.period, state.computed_s = schedule.period_at(plan, wall_s), wall_s
    state.allocator.set_plan(plan, state.period.name, rebalance=rebalance)
    _take_effect(c, "the resource plan has changed", now)


def on_clock(c: Cluster, _: str, now: Now) -> None:
    """Switch to the next interval if its boundary has passed."""
    state = c.plans
    assert state.plan is not None
    assert state.allocator is not None
    before = state.period
    if now.wall_s >= min(before.until_s, state.computed_s + 86400):
        state.period, state.computed_s = schedule.period_at(state.plan, now.wall_s), now.wall_s
    if state.period.name == before.name:
        _set_timer(c, now)
        return
    c.counters["plan_switches"] += 1
    # A new leader with a slow clock must not go back to the previous interval.
    switched = pb.TimeInfo(nanoseconds=int(state.period.since_s) * 10**9)
    if state.version == latest_version(c):
        c.registry.write({PLAN_CLOCK: switched}, lambda _: None, now)
    state.allocator.switch(state.period.name, now.monotonic_s)
    _take_effect(c, "the resource plan has switched to another interval", now)


def _set_timer(c: Cluster, now: Now) -> None:
    if c.plans.plan is not None and c.plans.plan.intervals:
        wait_s = min(CLOCK_CHECK_S, max(0.001, c.plans.period.until_s - now.wall_s))
        c.timers.set(("plan", ""), now.monotonic_s + wait_s)
    else:
        c.timers.cancel(("plan", ""))


def _take_effect(c: Cluster, why: str, now: Now) -> None:
    """Rescind the offers of consumers above their new target, and allocate again."""
    allocator = c.plans.allocator
    assert allocator is not None
    _set_timer(c, now)
    c.request_allocation(now)
    if not c.offers:
        return
    model = allocator.snapshot(c.ledger, now.monotonic_s)
    for offer in reversed(list(c.offers.values())):
        book = model.book_of(offer.agent_id)
        if book is not None and book.has_surplus(book.leaf(offer.role)):
            pair = offer.framework_id, offer.role
            book.charge(offer.agent_id, pair, offer.resources.plain.scalars, -1)
            offer_lifecycle.rescind(c, offer, why, now)


def update_pause(c: Cluster, now: Now) -> None:
    """Pause reclaim while too many agents are missing for capacity and holdings to be right."""
    assert c.plans.allocator is not None
    total, back = c.recovery.total, c.recovery.total - len(c.recovery.missing)
    waiting = now.monotonic_s < c.plans.elected_s + RECOVERY_TIMEOUT_S
    if waiting and back < RECOVERY_FRACTION * total:
        back += _count_replaced(c)
    why = ""
    if waiting and back < RECOVERY_FRACTION * total:
        why = f"only {back} of {total} agents have re-registered since the change of leader"
    c.plans.allocator.pause(why)


def _count_replaced(c: Cluster) -> int:
    """Count the missing agents that are marked unreachable and have a new agent on their host.

    A host can run several agents, so each new agent replaces only one missing agent.
    """
    lost = [c.agents[each] for each in c.unreachable if each in c.recovery.missing]
    if not lost:
        return 0
    new = (c.agents[each] for each in c.agents.keys() - c.recovery.known)
    new_hosts = Counter(agent_name(each.host.hostname) for each in new if each.connected)
    return (Counter(agent_name(each.host.hostname) for each in lost) & new_hosts).total()


def warnings(c: Cluster, now: Now) -> list[str]:
    """Describe what keeps the plan in force from working as written."""
    state, found = c.plans, []
    accounts = state.allocator.state if state.allocator is not None else None
    if accounts is not None and accounts.paused:
        found.append(f"reclaim is paused: {accounts.paused}")
    if (behind_s := state.period.since_s - now.wall_s) > CLOCK_TOLERANCE_S:
        found.append(
            f"the clock is {behind_s:.0f} s behind the last switch, so the interval stays until it "
            "catches up; apply the plan again to follow the clock now"
        )
    return found


def conflicts(policies: Mapping[str, RolePolicy], plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield (role, field) for each role guarantee or limit that overlaps with a resource plan."""
    for role, policy in sorted(policies.items()):
        for field in ("guarantee", "limit") if role in plan.consumers else ("guarantee",):
            if getattr(policy, field):
                yield role, field


def policy_warnings(c: Cluster, plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield the roles whose policy was set under another allocator, with a warning for each."""
    for role, field in conflicts(c.policies, plan):
        amount = Resources(dict(getattr(c.policies[role], field))) or "0"
        text = (
            f"role {role!r} has a role {field} of {amount}, which applies in addition to the plan; "
            f"remove it with `mesos-py roles set {role} --no-{field}`"
        )
        yield role, text


# --- Other policy --------------------------------------------------------------------------------


def check_roles(c: Cluster, roles: Iterable[str], known: Framework | None) -> None:
    """Raise InvalidValue for a new role of a framework if the plan refuses unplanned roles."""
    plan = c.plans.plan
    if plan is None or plan.rules.unplanned != "refuse":
        return
    for role in roles:
        if plan.leaf_of(role) == UNPLANNED and (known is None or role not in known.roles):
            reason = f"is not a consumer of plan {plan.name!r} (version {c.plans.version})"
            raise InvalidValue("framework_info.roles", role, reason)


def governed_fields(c: Cluster, role: str) -> tuple[str, ...]:
    """Return the attributes of a role's policy that only the plan may set."""
    if (plan := c.plans.latest) is None:
        return ()
    return ("weight", "guarantee", "limit") if role in plan.consumers else ("guarantee",)


def check_policy(c: Cluster, role: str, policy: RolePolicy, where: str) -> None:
    """Raise Conflict if a change would give a role a policy that the plan governs."""
    plan, old = c.plans.latest, c.latest_policies.get(role, RolePolicy())
    if plan is None:
        return
    default = c.default_policy(role)
    for field in governed_fields(c, role):
        if getattr(policy, field) not in (getattr(old, field), getattr(default, field)):
            raise Conflict(
                f"{where}: the {field} of role {role!r} is governed by plan {plan.name!r} "
                f"(version {latest_version(c)}); change it with `mesos-py plan apply`",
                field=where,
                value=role,
            )


def effective_policies(c: Cluster) -> dict[str, RolePolicy]:
    """Return the role policies, with the resource plan's ratios, ownership and limits filled in.

    A role guarantee or limit that was set under another allocator still applies, and is merged in.
    """
    state = c.plans.allocator.state if c.plans.allocator is not None else None
    if state is None:
        return c.policies
    found = dict(c.policies)
    tree = state.default_book.tree
    for path in (each for each in state.plan.consumers if not each.endswith("/.")):
        guarantee, limit = entitlements.of_consumer(state, path)
        for name, milli in c.policy(path).limit.items():
            limit[name] = min(milli, limit.get(name, milli))
        for name, milli in c.policy(path).guarantee.items():
            guarantee[name] = max(milli, guarantee.get(name, 0))
        weight = tree.by_path[path].settings.share_ratio
        found[path] = replace(c.policy(path), weight=weight, guarantee=guarantee, limit=limit)
    return found


def findings(c: Cluster, framework: Framework, now: Now) -> list[str]:
    """Describe the consumers of a framework, for EXPLAIN."""
    allocator = c.plans.allocator
    if allocator is None:
        return []
    report = allocator.report(c.ledger, now.monotonic_s)
    return [
        text
        for role in framework.roles
        for text in report.of_role(role, allocator.roster.contender(framework.framework_id, role))
    ]
