"""A minimal master for testing allocators.

`AllocatorHarness` sends events, runs allocation cycles, validates each grant and records it as an
offer. It validates against independent models of decline filters and of role policies
(`allocator_rules`).
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from mesos_py.allocation import (
    AgentChanged,
    AgentRemoved,
    AgentRow,
    Allocator,
    AllocatorOptions,
    FrameworkChanged,
    FrameworkRemoved,
    FrameworkRow,
    Freed,
    Grant,
    Pause,
    PolicyChanged,
    Refusal,
    Revived,
    Tenant,
    fits_any,
)
from mesos_py.constraints import Constraint, Host, Term
from mesos_py.model.task_units import is_preemptible
from mesos_py.policy import RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.testing.allocator_rules import Rules

# An allocator may drop refusals beyond this number per framework, role and agent.
REFUSALS_KEPT = 8


class BookedCluster:
    """A mutable in-memory implementation of `ClusterView`."""

    def __init__(self) -> None:
        self._total: dict[str, Resources] = {}
        self._free: dict[str, Resources] = {}
        self._cluster: dict[str, int] = {}
        self._by_pair: dict[tuple[str, str], dict[str, int]] = {}
        self._by_role: dict[str, dict[str, int]] = {}
        self._under: dict[str, dict[str, int]] = {}
        self._long: dict[str, dict[str, int]] = {}
        self._on_agent: dict[str, dict[tuple[str, str], dict[str, int]]] = {}
        # `_ever_lent` has the agents on which a task was ever paused. `_borrowed` has the CPUs that
        # were granted beyond each agent's total, by borrowing from lending tasks.
        self._ever_lent: set[str] = set()
        self._borrowed: dict[str, int] = {}
        # Revocable tasks and offers by agent. Revocation tests maintain these themselves.
        self.tasks: dict[str, list[Tenant]] = {}
        self.offers: dict[str, list[Tenant]] = {}

    def free(self, agent_id: str) -> Resources:
        """Return the agent's ungranted resources, plus the CPUs of its lending tasks."""
        free = self._free.get(agent_id, EMPTY)
        if agent_id not in self._ever_lent:
            return free
        paused = (each for each in self.tenants(agent_id) if each.paused_since_s is not None)
        lent = sum(each.resources.scalars.get("cpus", 0) for each in paused)
        milli = free.scalars.get("cpus", 0) + lent - self._borrowed.get(agent_id, 0)
        rest = free.only(lambda name: name != "cpus")
        return rest + Resources({"cpus": milli}) if milli > 0 else rest

    def held(self, framework_id: str, role: str) -> Mapping[str, int]:
        """Return the scalars that a framework holds in one role, in thousandths."""
        return self._by_pair.get((framework_id, role), {})

    def offered_to(self, framework_id: str, role: str) -> Mapping[str, int]:
        """Return no resources, because this harness treats every grant as accepted immediately."""
        return {}

    def held_by_role(self, role: str) -> Mapping[str, int]:
        """Return the scalars held in a role, in thousandths."""
        return self._by_role.get(role, {})

    def held_under(self, role: str) -> Mapping[str, int]:
        """Return the scalars held in a role and its descendants, in thousandths."""
        return self._under.get(role, {})

    def held_for_long(self, agent_id: str) -> Mapping[str, int]:
        """Return the scalars held on an agent, excluding short-task grants."""
        return self._long.get(agent_id, {})

    def holdings(self, agent_id: str) -> Mapping[tuple[str, str], Mapping[str, int]]:
        """Return the scalars held on an agent, by framework and role."""
        held = self._on_agent.get(agent_id, {})
        return {pair: dict(amounts) for pair, amounts in held.items() if any(amounts.values())}

    def tenants(self, agent_id: str) -> Sequence[Tenant]:
        """Return the revocable tasks that the test put in `tasks` for this agent."""
        return self.tasks.get(agent_id, ())

    def tenants_of(self, framework_id: str) -> Sequence[Tenant]:
        """Return a framework's entries in `tasks`."""
        return _of_framework(self.tasks, framework_id)

    def preemptible_of(self, framework_id: str) -> Sequence[Tenant]:
        """Return a framework's preemptible entries in `tasks`."""
        return [task for task in self.tenants_of(framework_id) if is_preemptible(task.cost)]

    def leaving(self, agent_id: str) -> Sequence[Tenant]:
        """Return no tasks, because killed tasks end immediately in this harness."""
        return ()

    def paused(self) -> Sequence[Tenant]:
        """Return the paused entries of `tasks`."""
        return [
            replace(each, agent_id=agent_id)
            for agent_id, entries in self.tasks.items()
            for each in entries
            if each.paused_since_s is not None
        ]

    def mixed_gpus(self, agent_id: str) -> Sequence[tuple[str, tuple[str, str] | None]]:
        """Return nothing, because the harness has no agent with several GPU models."""
        return ()

    def overdrawn(self, agent_id: str) -> int:
        """Return the amount of borrowed CPU that exceeds the CPUs of the agent's lending tasks."""
        if not self._borrowed.get(agent_id):
            return 0
        paused = (each for each in self.tenants(agent_id) if each.paused_since_s is not None)
        lent = sum(each.resources.scalars.get("cpus", 0) for each in paused)
        return max(0, self._borrowed[agent_id] - lent)

    def apply_pause(self, pause: Pause, now_s: float) -> None:
        """Pause or resume an entry of `tasks`, as the master does."""
        entries = self.tasks[pause.agent_id]
        key = pause.framework_id, pause.task_id
        at = [(each.framework_id, each.task_id) for each in entries].index(key)
        task, since_s = entries[at], entries[at].paused_since_s
        self._ever_lent.add(pause.agent_id)
        if pause.until_s is not None:
            assert task.can_pause, f"the task cannot be paused: {pause}"
            assert pause.until_s > now_s, f"the lease has already ended: {pause}"
            since_s = now_s if since_s is None else since_s
            entries[at] = replace(task, paused_since_s=since_s, resumes_s=pause.until_s)
            return
        assert since_s is not None, f"the task is not paused: {pause}"
        length_s = min(now_s, task.resumes_s) - since_s
        entries[at] = replace(
            task,
            until_s=task.until_s + length_s,
            paused_s=task.paused_s + length_s,
            paused_since_s=None,
            resumes_s=math.inf,
            recent_loans=(*task.recent_loans, (since_s, since_s + length_s)),
        )

    def offers_to(self, framework_id: str) -> Sequence[Tenant]:
        """Return a framework's entries in `offers`."""
        return _of_framework(self.offers, framework_id)

    def on_offer(self, agent_id: str) -> Sequence[Tenant]:
        """Return the offers that the test put in `offers` for this agent."""
        return self.offers.get(agent_id, ())

    def cluster_total(self) -> Mapping[str, int]:
        """Return the capacity of all agents, in thousandths."""
        return self._cluster

    def add_agent(self, agent_id: str, total: Resources) -> None:
        """Add an agent with all of its resources free."""
        self._total[agent_id] = self._free[agent_id] = total
        _add(self._cluster, total.plain, 1)

    def remove_agent(self, agent_id: str) -> None:
        """Remove an agent. All of its grants must already be released."""
        total = self._total.pop(agent_id)
        assert self._free.pop(agent_id) == total, f"something is still held on {agent_id}"
        _add(self._cluster, total.plain, -1)

    def convert(self, agent_id: str, consumed: Resources, converted: Resources) -> Resources:
        """Replace free resources `consumed` with `converted`. Return the agent's new total."""
        self._free[agent_id] = self._free[agent_id] - consumed + converted
        self._total[agent_id] = self._total[agent_id] - consumed + converted
        return self._total[agent_id]

    def hold(self, grant: Grant) -> None:
        """Charge a grant to its framework and subtract it from the agent's free resources."""
        agent_id, taken = grant.agent_id, grant.resources
        own = self._free.get(agent_id, EMPTY)
        if agent_id in self._ever_lent:
            assert self.free(agent_id).contains(taken), f"not free: {grant}"
            if (milli := taken.scalars.get("cpus", 0) - own.scalars.get("cpus", 0)) > 0:
                self._borrowed[agent_id] = self._borrowed.get(agent_id, 0) + milli
                taken = taken - Resources({"cpus": milli})
        self._free[agent_id] = own - taken
        self._count(grant, 1)

    def release(self, grant: Grant) -> None:
        """Return a held grant to the agent's free resources."""
        agent_id, returned = grant.agent_id, grant.resources
        if milli := min(self._borrowed.get(agent_id, 0), returned.scalars.get("cpus", 0)):
            self._borrowed[agent_id] -= milli
            returned = returned - Resources({"cpus": milli})
        self._free[agent_id] = self._free.get(agent_id, EMPTY) + returned
        self._count(grant, -1)

    def _count(self, grant: Grant, sign: int) -> None:
        pair = (grant.framework_id, grant.role)
        plain = grant.resources.plain
        _add(self._by_pair.setdefault(pair, {}), plain, sign)
        _add(self._on_agent.setdefault(grant.agent_id, {}).setdefault(pair, {}), plain, sign)
        _add(self._by_role.setdefault(grant.role, {}), plain, sign)
        for above in ancestors(grant.role):
            _add(self._under.setdefault(above, {}), plain, sign)
        if grant.max_task_s is None:
            _add(self._long.setdefault(grant.agent_id, {}), grant.resources, sign)


def _of_framework(by_agent: Mapping[str, Sequence[Tenant]], framework_id: str) -> list[Tenant]:
    return [
        replace(each, agent_id=agent_id)
        for agent_id, entries in by_agent.items()
        for each in entries
        if each.framework_id == framework_id
    ]


def _add(amounts: dict[str, int], resources: Resources, sign: int) -> None:
    for name, milli in resources.scalars.items():
        amounts[name] = amounts.get(name, 0) + sign * milli


class AllocatorHarness:
    """A test driver that feeds events to an allocator and validates its grants.

    Time moves only through `advance` and `advance_to_wake`.
    """

    def __init__(self, allocator: Allocator, options: AllocatorOptions | None = None) -> None:
        self.allocator = allocator
        self.options = options if options is not None else AllocatorOptions()
        self.cluster = BookedCluster()
        self.now_s = 1000.0
        self.agents: dict[str, AgentRow] = {}
        self.frameworks: dict[str, FrameworkRow] = {}
        # Outstanding grants, oldest first.
        self.held: list[Grant] = []
        self._refusals: dict[tuple[str, str, str], list[Refusal]] = {}
        self.policies: dict[str, RolePolicy] = dict(self.options.policies)
        # Free resources at the start of the last cycle, and the (framework, agent, max_task_s) of
        # that cycle's grants.
        self._free_before: dict[str, Resources] = {}
        self._just_granted: set[tuple[str, str, float | None]] = set()
        self._had_waiting_tasks = False

    @property
    def rules(self) -> Rules:
        """The reference model of the current role policies."""
        ruled = {
            role: one
            for role, one in self.policies.items()
            if one.guarantee or one.limit or one.agents
        }
        return Rules(self.options, ruled, self.cluster, self.agents)

    # --- Events ----------------------------------------------------------------------------------

    def agent(
        self,
        agent_id: str,
        resources: str | Resources = "cpus:4;mem:4096",
        active: bool = True,
        **attributes: str,
    ) -> AgentRow:
        """Add an agent with the given text attributes, using its id as the host name."""
        total = resources
        if isinstance(total, str):
            total = Resources.parse_reserved(total)
        row = AgentRow(agent_id, Host(agent_id, attributes), total, active)
        self.agents[agent_id] = row
        self.cluster.add_agent(agent_id, total)
        self.allocator.tell(AgentChanged(row))
        return row

    def change_agent(self, agent_id: str, **changes: Any) -> None:
        """Update fields of an `AgentRow`. Changing `host` clears the agent's refusals."""
        self.agents[agent_id] = replace(self.agents[agent_id], **changes)
        if "host" in changes:
            self._forget_refusals(agent_id=agent_id)
        self.allocator.tell(AgentChanged(self.agents[agent_id], "host" in changes))

    def convert(self, agent_id: str, consumed: Resources, converted: Resources) -> None:
        """Apply a reservation or volume change to an agent's free resources."""
        self.change_agent(agent_id, total=self.cluster.convert(agent_id, consumed, converted))

    def remove_agent(self, agent_id: str) -> None:
        """Remove an agent and all grants on it."""
        for grant in [grant for grant in self.held if grant.agent_id == agent_id]:
            self.held.remove(grant)
            self.cluster.release(grant)
        del self.agents[agent_id]
        self.cluster.remove_agent(agent_id)
        self._forget_refusals(agent_id=agent_id)
        self.allocator.tell(AgentRemoved(agent_id))

    def framework(self, framework_id: str, *roles: str, **fields: Any) -> FrameworkRow:
        """Add a framework with the given roles (default "*") and `FrameworkRow` fields."""
        row = FrameworkRow(framework_id, framework_id.upper(), roles or ("*",), **fields)
        self.frameworks[framework_id] = row
        self.allocator.tell(FrameworkChanged(row))
        return row

    def change_framework(self, framework_id: str, **changes: Any) -> None:
        """Update fields of a `FrameworkRow`."""
        before = self.frameworks[framework_id]
        row = self.frameworks[framework_id] = replace(before, **changes)
        for role in {*before.roles, *row.roles}:
            restated = before.needs != row.needs and role in {one.role for one in row.needs}
            if restated or not (_competes(before, role) and _competes(row, role)):
                self._forget_refusals(framework_id=framework_id, role=role)
        self.allocator.tell(FrameworkChanged(row))

    def remove_framework(self, framework_id: str) -> None:
        """Remove a framework and release its grants."""
        del self.frameworks[framework_id]
        self._forget_refusals(framework_id=framework_id)
        self.allocator.tell(FrameworkRemoved(framework_id))
        for grant in [grant for grant in self.held if grant.framework_id == framework_id]:
            self.give_back(grant)

    def suppress(self, framework_id: str, *roles: str) -> None:
        """Suppress offers in the given roles, by default all roles of the framework."""
        row = self.frameworks[framework_id]
        self.change_framework(framework_id, suppressed=row.suppressed | set(roles or row.roles))

    def revive(self, framework_id: str, *roles: str) -> None:
        """Revive offers and clear refusals in the given roles, by default all of them."""
        row = self.frameworks[framework_id]
        selected = roles or row.roles
        if row.suppressed & set(selected):
            self.change_framework(framework_id, suppressed=row.suppressed - set(selected))
        for role in selected:
            self._forget_refusals(framework_id=framework_id, role=role)
        self.allocator.tell(Revived(framework_id, tuple(selected)))

    def rule(self, role: str, **fields: Any) -> RolePolicy:
        """Replace a role's policy with `RolePolicy(**fields)`."""
        policy = self.policies[role] = RolePolicy(**fields)
        self.allocator.tell(PolicyChanged(role, policy))
        return policy

    def give_back(self, grant: Grant) -> None:
        """Release a grant without a filter, as when an offer is rescinded or a task ends."""
        self.held.remove(grant)
        self.cluster.release(grant)
        self.allocator.tell(Freed(grant.agent_id))

    def decline(self, grant: Grant, seconds: float = 5.0) -> None:
        """Decline a grant with a filter that lasts `seconds`."""
        self.held.remove(grant)
        self.cluster.release(grant)
        self._refuse(grant, grant.resources, seconds)
        self.allocator.tell(Freed(grant.agent_id))

    def use(self, grant: Grant, amount: str | Resources, seconds: float = 5.0) -> Grant:
        """Use `amount` of a grant and decline the rest. Return the used part, for `give_back`."""
        taken = Resources.parse(amount) if isinstance(amount, str) else amount
        used = replace(grant, resources=taken)
        rest = replace(grant, resources=grant.resources - used.resources)
        self.held[self.held.index(grant)] = used
        if rest.resources:
            self.cluster.release(rest)
            self._refuse(grant, rest.resources, seconds)
            self.allocator.tell(Freed(grant.agent_id))
        return used

    def advance(self, seconds: float) -> None:
        """Move the simulated clock forward."""
        self.now_s += seconds

    def advance_to_wake(self) -> None:
        """Advance the clock to the allocator's `next_wake_s`."""
        wake_s = self.allocator.next_wake_s()
        assert wake_s is not None, "the allocator requested no wake-up"
        self.now_s = max(self.now_s, wake_s)

    # ---- Cycles ---------------------------------------------------------

    def cycle(self) -> list[Grant]:
        """Run one allocation cycle, then validate, record and return its grants."""
        self._free_before = {one: self.cluster.free(one) for one in self.agents}
        self._just_granted.clear()
        self._had_waiting_tasks = self._has_waiting_tasks()
        grants = self.allocator.allocate(self.cluster, self.now_s)
        seen: set[tuple[str, str, str, float | None]] = set()
        for grant in grants:
            key = (grant.framework_id, grant.role, grant.agent_id, grant.max_task_s)
            assert key not in seen, f"two grants in one cycle for {key}"
            seen.add(key)
        self._book(grants)
        for grant in grants:
            self._just_granted.add((grant.framework_id, grant.agent_id, grant.max_task_s))
        return grants

    def apply_pauses(self) -> list[Pause]:
        """Apply and return the allocator's pause decisions, and resume tasks whose pause expired.

        Call this after `cycle`. It acts on the entries that the test put in `cluster.tasks`.
        """
        pauses = self.allocator.pauses()
        for pause in pauses:
            self.cluster.apply_pause(pause, self.now_s)
            self.allocator.tell(Freed(pause.agent_id))
        for task in self.cluster.paused():
            if task.resumes_s <= self.now_s:
                expiry = Pause(task.framework_id, task.agent_id, task.task_id, None)
                self.cluster.apply_pause(expiry, self.now_s)
                self.allocator.tell(Freed(task.agent_id))
        return pauses

    def _book(self, grants: list[Grant]) -> None:
        """Book the grants in an order in which each is valid; raise if none is found.

        A cycle's grants take effect together. The list need not be in decision order: an
        allocator may merge two decisions into one grant, or count a later grant in advance.
        """
        failure = self._try_booking(grants)
        if failure is None:
            return
        invalid, error = failure
        if not any(policy.guarantee for policy in self.policies.values()):
            # Only guarantees make validity depend on the order.
            raise error
        others = [grant for grant in grants if grant is not invalid]
        for at in range(len(grants)):
            if self._try_booking([*others[:at], invalid, *others[at:]]) is None:
                return
        raise error

    def _try_booking(self, grants: list[Grant]) -> tuple[Grant, AssertionError] | None:
        """Book all grants in this order, or none; return the first invalid one."""
        for at, grant in enumerate(grants):
            try:
                self.check(grant)
            except AssertionError as error:
                for booked in grants[:at]:
                    self.cluster.release(booked)
                    self.held.pop()
                return grant, error
            self.cluster.hold(grant)
            self.held.append(grant)
        return None

    def cycles(self, most: int = 100) -> list[Grant]:
        """Run up to `most` cycles, until one grants nothing, and return all grants."""
        found: list[Grant] = []
        for _ in range(most):
            grants = self.cycle()
            if not grants:
                return found
            found.extend(grants)
        raise AssertionError(f"still grants after {most} cycles without an event")

    def check(self, grant: Grant) -> None:
        """Raise AssertionError unless the grant may be made now."""
        free = self.cluster.free(grant.agent_id)
        assert grant.resources, f"an empty grant: {grant}"
        assert free.contains(grant.resources), f"only {free} is free: {grant}"
        before = self._free_before.get(grant.agent_id, EMPTY)
        violation = self.hindrance(
            grant.framework_id,
            grant.role,
            grant.agent_id,
            grant.resources,
            grant.max_task_s,
            before,
            lacking=self._lacks(grant.framework_id, grant.role),
        )
        assert not violation, f"{violation}: {grant}"

    def hindrance(
        self,
        framework_id: str,
        role: str,
        agent_id: str,
        offered: Resources,
        max_task_s: float | None = None,
        before: Resources | None = None,
        rules: Rules | None = None,
        *,
        lacking: bool = False,
    ) -> str:
        """Return the reason why granting `offered` is invalid, or "" if it is valid.

        `before` is the agent's free resources at the start of the cycle (default: now). `lacking`
        means that the framework has unmet declared demand, which exempts it from `max_offer`,
        `min_offer_share` and its decline filters.
        """
        row = self.frameworks.get(framework_id)
        agent = self.agents.get(agent_id)
        if row is None or not row.active:
            return "the framework is unknown or inactive"
        if not _competes(row, role):
            return "the framework does not want offers in this role"
        if agent is None or not agent.active:
            return "the agent is unknown or inactive"
        if "gpus" in agent.total.plain.scalars and not row.gpu_capable:
            return "the agent has gpus and the framework is not capable"
        if role in row.constraints and not row.constraints[role].allows(agent.host):
            return "the constraint excludes the agent"
        if not fits_any(offered.plain, row.min_free.get(role, self.options.min_offer)):
            return "below the minimum offer size"
        if not lacking and self._is_refused((framework_id, role, agent_id), offered, max_task_s):
            return "refused by the framework"
        if row.framework_id in self.allocator.waiting():
            return "the framework is not admitted"
        if before is None:
            before = self.cluster.free(agent_id)
        if lacking:
            options = replace(self.options, max_offer=EMPTY, min_offer_share=0.0)
            rules = replace(self.rules, options=options)
        may_have = (rules or self.rules).bundles(role, agent, row.refines)
        lengths = {length_s: bundle for bundle, length_s in may_have}
        return _policy_violation(
            rules or self.rules, role, agent, offered, max_task_s, before, lengths
        )

    def _has_waiting_tasks(self) -> bool:
        return any(self._lacks(*pair) for pair in self.competing())

    def _lacks(self, framework_id: str, role: str) -> bool:
        row = self.frameworks.get(framework_id)
        held = self.cluster.held(framework_id, role)
        total: dict[str, int] = {}
        for need in row.needs if row is not None else ():
            for name, milli in need.resources.scalars.items() if need.role == role else ():
                total[name] = total.get(name, 0) + need.count * milli
        offered = self.cluster.offered_to(framework_id, role)
        return any(milli > held.get(n, 0) - offered.get(n, 0) for n, milli in total.items())

    def left_out(self) -> list[tuple[str, str, str]]:
        """Return each (framework, role, agent) that the last cycle could have served but did
        not.
        """
        found = []
        rules, pairs = self.rules, list(self.competing())
        for agent_id, agent in self.agents.items():
            if not self.cluster.free(agent_id):
                continue
            for framework_id, role in pairs:
                if len(self._in_force((framework_id, role, agent_id))) > REFUSALS_KEPT:
                    continue
                for bundle, length_s in rules.bundles(
                    role, agent, self.frameworks[framework_id].refines
                ):
                    if (
                        bundle
                        and not self._got_capped_grant(framework_id, agent_id, length_s)
                        and not self.hindrance(
                            framework_id, role, agent_id, bundle, length_s, rules=rules
                        )
                    ):
                        found.append((framework_id, role, agent_id))
        return found

    def is_behind_booking(self, framework_id: str) -> bool:
        """Return whether a framework got no offer because resources are kept for waiting tasks.

        Resources that are kept on one agent count towards role limits and guarantees, so they can
        also prevent offers on other agents. `left_out` does not account for this effect.
        """
        is_waiting = self._has_waiting_tasks()
        # A cycle keeps its bookings to its end, even if its own grants meet every need.
        if not (is_waiting or self._had_waiting_tasks):
            return False
        skips = self.allocator.explain(framework_id, self.cluster, self.now_s)
        if not skips or any(skip.code == "outranked" for skip in skips):
            # This cycle's grants changed which resources are set aside. The missing offer is
            # acceptable if the allocator has scheduled another cycle.
            return self.allocator.next_wake_s() is not None
        return is_waiting and any(skip.code in ("held", "limit", "quota") for skip in skips)

    def must_wake(self) -> bool:
        """Return whether `max_offer` deferred a grant to the next cycle."""
        if not self.options.max_offer:
            return False
        just_granted, self._just_granted = self._just_granted, set()
        try:
            return bool(self.left_out())
        finally:
            self._just_granted = just_granted

    def _got_capped_grant(self, framework_id: str, agent_id: str, length_s: float | None) -> bool:
        """Return whether the framework already got its one capped grant in this cycle."""
        granted = (framework_id, agent_id, length_s) in self._just_granted
        return bool(self.options.max_offer) and granted

    # ---- The model of refusals --------------------------------------------

    def refusal_ends(self) -> list[float]:
        """Return the future expiry times of all refusals, sorted."""
        ends = {one.until_s for refusals in self._refusals.values() for one in refusals}
        return sorted(end_s for end_s in ends if end_s > self.now_s)

    def _refuse(self, grant: Grant, resources: Resources, seconds: float) -> None:
        """Record a refusal and send it to the allocator. As in the master, it precedes `Freed`."""
        until_s = self.now_s + seconds
        refusal = Refusal(
            grant.framework_id,
            grant.role,
            grant.agent_id,
            resources,
            until_s,
            grant.max_task_s,
        )
        key = (grant.framework_id, grant.role, grant.agent_id)
        row = self.frameworks.get(grant.framework_id)
        if row is not None and _competes(row, grant.role) and grant.agent_id in self.agents:
            kept = [one for one in self._refusals.get(key, []) if one.until_s > self.now_s]
            self._refusals[key] = [*kept, refusal]
        self.allocator.tell(refusal)

    def _in_force(self, key: tuple[str, str, str]) -> list[Refusal]:
        return [one for one in self._refusals.get(key, []) if one.until_s > self.now_s]

    def _is_refused(
        self, key: tuple[str, str, str], offered: Resources, max_task_s: float | None
    ) -> bool:
        in_force = self._in_force(key)
        if len(in_force) > REFUSALS_KEPT:
            return False
        return any(
            one.resources.contains(offered)
            for one in in_force
            if one.max_task_s is None or max_task_s is not None
        )

    def _forget_refusals(
        self,
        framework_id: str | None = None,
        role: str | None = None,
        agent_id: str | None = None,
    ) -> None:
        wanted = (framework_id, role, agent_id)
        for key in list(self._refusals):
            if all(part is None or part == own for part, own in zip(wanted, key, strict=True)):
                del self._refusals[key]

    def competing(self) -> Iterator[tuple[str, str]]:
        """Yield each (framework, role) that is active and not suppressed."""
        for row in self.frameworks.values():
            for role in row.roles:
                if _competes(row, role):
                    yield row.framework_id, role


def _competes(row: FrameworkRow, role: str) -> bool:
    return row.active and role in row.roles and role not in row.suppressed


def _policy_violation(
    rules: Rules,
    role: str,
    agent: AgentRow,
    offered: Resources,
    max_task_s: float | None,
    before: Resources,
    lengths: Mapping[float | None, Resources],
) -> str:
    if not rules.may_use(role, agent):
        return "the agent is reserved"
    if offered.unreserved and not rules.is_enough(agent, before):
        return "too little of the agent is free"
    if max_task_s not in lengths:
        return f"no capacity is set aside for tasks of {max_task_s} s"
    if not lengths[max_task_s].contains(offered):
        return f"more than {lengths[max_task_s]}, which the role may have"
    return ""


def winners(grants: Iterable[Grant]) -> list[tuple[str, str]]:
    """Return the (framework id, agent id) of each grant, in order."""
    return [(grant.framework_id, grant.agent_id) for grant in grants]


def only_hosts(*hostnames: str) -> Constraint:
    """Return a constraint that matches only the given host names."""
    return Constraint(tuple((Term("hostname", None, "text_equals", name),) for name in hostnames))


class RaisingConstraint(Constraint):
    """A constraint that always raises, for testing fault isolation."""

    def allows(self, host: Host) -> bool:
        """Raise RuntimeError for any host."""
        raise RuntimeError("constraint failed")
