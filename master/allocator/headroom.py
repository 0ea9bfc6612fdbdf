"""Compute how much of an agent's free resources a framework may be offered."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, Literal, NamedTuple, TypeAlias

from master.allocator.admission import Admission
from master.allocator.backlog import Backlog
from master.allocator.free_totals import (
    SHARED,
    UNCOUNTED,
    FreeTotals,
    ReservedTotals,
    reserved_scalars,
)
from master.allocator.quota import Cap, Quota
from master.allocator.reservations import Reservations, may_use, shared_scalars
from master.allocator.revocation.holds import Hold, Holds, HoldsView
from master.allocator.revocation.needs import Bundle, UnmetNeeds
from master.allocator.revocation.quantities import add, subtract
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import Sorter
from mesos_py.allocation import AgentRow, AllocatorOptions, ClusterView
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import is_for, is_refined, is_reserved
from mesos_py.resources.vector import EMPTY, MILLI, WHOLE_ONLY

# Allocation stages, in order: unmet role guarantees, unmet framework needs within guarantees,
# resources for tasks of any duration, the short-task share, and resources held for large work.
# Transactions use "claim", which is "long" without the cap on offer sizes. The last two belong to
# the plan allocator.
Stage: TypeAlias = Literal["owed", "needed", "long", "short", "backfill", "claim", "poll", "target"]

UnmetByContender: TypeAlias = dict[Contender, UnmetNeeds]

# No task can run without these, so a zero cap on either blocks the whole offer.
ESSENTIAL: Final = ("cpus", "mem")


class Part(NamedTuple):
    """The portion of an agent's free resources that may be granted to one contender.

    `max_task_s` limits task duration (None means no limit). `whole` also includes the contender's
    earlier grants on the agent in this cycle. `code` is the skip code of the rule that withheld the
    rest, or "". `backfill` marks a duration limit that comes from a hold.
    """

    resources: Resources
    code: str = ""
    max_task_s: float | None = None
    whole: Resources = EMPTY
    backfill: bool = False


NOTHING = Part(EMPTY)
_RESERVED_FOR_OTHERS = Part(EMPTY, "reserved")
_TOO_SMALL = Part(EMPTY, "too-small")


class Headroom:
    """The restrictions that quota, reservations, holds and offer sizes place on free resources.

    Call `begin` at the start of a cycle and `charge` for each grant, because the cluster view does
    not reflect grants until the cycle ends.
    """

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        agents: Mapping[str, AgentRow],
        admission: Admission | None = None,
        holds: Holds | None = None,
    ) -> None:
        self.options = options
        self._roster = roster
        self._agents = agents
        self._holds = holds if holds is not None else Holds()
        self.held = HoldsView(self._holds)
        # Unmet needs that lie within each framework's guarantee.
        self.wanted: UnmetByContender = {}
        # Unmet needs with a time limit, while a hold could be backfilled, and the current time.
        self.backfill: Mapping[Contender, Sequence[Bundle]] = {}
        self.now_s = -math.inf
        # Free scalars under holds, by (agent, framework, role).
        self._held_free: dict[tuple[str, str, str], dict[str, int]] = {}
        # By agent, the part of that which is held for large work.
        self._passable: dict[str, dict[str, int]] = {}
        self._agents_with_holds: set[str] = set()
        self._free_totals = FreeTotals()
        self._reserved = ReservedTotals()
        self._max_offer = dict(options.max_offer.scalars)
        self.admission = admission if admission is not None else Admission(roster, agents)
        # Agents on which quota constrained a role.
        self._constrained: dict[str, None] = {}
        self._backlog = Backlog()
        # Scalars granted in this cycle for tasks of any length, by agent.
        self._long: dict[str, dict[str, int]] = {}
        # Roles with no quota left on shared agents in this cycle. In a large cluster this allows
        # most agents to be skipped cheaply.
        self._exhausted: set[str] = set()
        self._all_exhausted = False
        # Cached short/long split of the last agent; it is queried once per contender.
        self._duration_split_cache: (
            tuple[str, Stage, Resources, dict[str, int], Resources] | None
        ) = None
        self.reload_policies()

    # --- Events ----------------------------------------------------------------------------------

    def reload_policies(self) -> None:
        """Rebuild the quota and reservation state from the current role policies."""
        policies: dict[str, RolePolicy] = {
            role.name: role.policy
            for role in self._roster.roles.values()
            if not role.policy.is_default
        }
        self.reservations = Reservations(policies)
        self.quota = Quota(policies)
        self.admission.set_policy(policies, self.reservations)
        self._free_totals = FreeTotals()
        self._reserved = ReservedTotals()
        self._totals_stale = True
        self._constrained.clear()
        self._backlog.clear()

    def remove_agent(self, agent_id: str) -> None:
        self._free_totals.drop(agent_id)
        self._reserved.put(agent_id, EMPTY)
        self._constrained.pop(agent_id, None)
        self.admission.touch()

    # --- One cycle -------------------------------------------------------------------------------

    def begin(self, view: ClusterView, changed: Iterable[str]) -> None:
        """Start a cycle, re-reading the free resources of the `changed` agents."""
        self._view = view
        self._long.clear()
        self._duration_split_cache = None
        self._reset_exhausted()
        self.held = HoldsView(self._holds)
        if self.quota:
            for agent_id in self._counted_agents() if self._totals_stale else changed:
                self._refresh_totals(agent_id)
            self._totals_stale = False
            self.quota.begin(view, self._free_totals.pools(), self._reserved.by_role())
        self._charge_holds()

    def _counted_agents(self) -> Iterable[str]:
        """Return the agents whose free resources affect quota."""
        if self.quota.guarantees:
            return self._agents
        return (one.agent_id for one in self._agents.values() if one.total.has_reserved)

    def _charge_holds(self) -> None:
        """Charge held resources to their beneficiaries' quota.

        Otherwise other frameworks could use up the shared headroom on other agents.
        """
        self._held_free.clear()
        self._passable.clear()
        self._agents_with_holds.clear()
        if not self.quota and not self.options.short_share:
            return
        earlier: dict[str, dict[str, int]] = {}
        for hold in self._holds.all():
            agent, kept = self._agents.get(hold.agent_id), earlier.setdefault(hold.agent_id, {})
            try:
                free = subtract(self._view.free(hold.agent_id).scalars, kept)
                uncovered = hold.uncovered(self._view)
            except Exception:  # Reported when the cycle reaches this agent.
                continue
            add(kept, uncovered)
            if self._holds.waiting.get(hold.agent_id) is hold:
                # No victim will return what it takes beyond its role's caps.
                caps = self.caps(hold.role, agent) if agent is not None else {}
                free = {n: min(m, caps[n].maximum) if n in caps else m for n, m in free.items()}
            amounts = {name: min(m, free.get(name, 0)) for name, m in uncovered.items()}
            # Inactive agents are not included in the free totals.
            if agent is not None and agent.active:
                key = hold.agent_id, hold.framework_id, hold.role
                add(self._held_free.setdefault(key, {}), amounts)
                if self._holds.waiting.get(hold.agent_id) is hold:
                    self._passable[hold.agent_id] = amounts
                self._agents_with_holds.add(hold.agent_id)
                self.assume(hold.role, agent, amounts)

    def dry_run_copy(self, view: ClusterView) -> Headroom:
        """Return an independent copy at the start of a cycle, for a dry run."""
        admission = self.admission.copy()
        headroom = Headroom(self.options, self._roster, self._agents, admission, self._holds)
        headroom.begin(view, ())
        return headroom

    def planning_copy(self, view: ClusterView) -> Headroom:
        """Return a copy for revocation planning, which ignores `max_offer` and existing holds."""
        options = replace(self.options, max_offer=EMPTY)
        headroom = Headroom(options, self._roster, self._agents, self.admission.copy())
        headroom.begin(view, ())
        return headroom

    def assume(
        self,
        role: str,
        agent: AgentRow,
        amounts: Mapping[str, int],
        sign: int = 1,
        *,
        short: bool = False,
    ) -> None:
        """Charge the role for hypothetical usage on the agent, or credit it if `sign` is -1."""
        changed = {name: sign * milli for name, milli in amounts.items()}
        if self.options.short_share and not short:
            self._duration_split_cache = None
            long = self._long.setdefault(agent.agent_id, {})
            for name, milli in changed.items():
                long[name] = long.get(name, 0) + milli
        if self.quota:
            self.quota.charge(role, changed, self._pool(agent))

    def grown(self) -> list[Contender]:
        """Return the contenders whose quota caps have risen since they were constrained."""
        roles = self._backlog.grown(self.quota)
        if roles:
            self._reset_exhausted()
        known = (self._roster.roles.get(role) for role in roles)
        return [one for role in known if role is not None for one in role.contending.values()]

    def _reset_exhausted(self) -> None:
        self._exhausted.clear()
        self._all_exhausted = False

    def constrained_agents(self) -> Collection[str]:
        return self._constrained

    def clear_constrained(self, agent_id: str) -> None:
        """Clear the agent's quota-constrained mark before all contenders are reconsidered."""
        self._constrained.pop(agent_id, None)

    def is_unrestricted(self) -> bool:
        """Return whether any framework may take all unreserved resources of any agent."""
        options = self.options
        return not (
            self.quota
            or self.reservations
            or self._holds
            or self._holds.waiting
            or self.wanted
            or self.admission.waiting
            or self._max_offer
            or options.short_share
            or options.min_offer_share
        )

    def stages(self, free: Resources, enough: bool) -> tuple[Stage, ...]:
        """Return the stages to run on an agent, given the result of `meets_min_share`."""
        if not enough:
            return ("long",) if free.has_reserved else ()
        first: tuple[Stage, ...] = ("owed",) if self.quota.has_unmet_guarantee else ()
        if self.wanted:
            first += ("needed",)
        return first + self.general_stages() + (("backfill",) if self.backfill else ())

    def general_stages(self) -> tuple[Stage, ...]:
        """Return the stages that are open to every framework."""
        return ("long", "short") if self.options.short_share else ("long",)

    def order(
        self,
        sorter: Sorter,
        stage: Stage,
        agent: AgentRow,
        free: Resources,
        contenders: Collection[Contender] | None,
    ) -> Iterable[Contender]:
        """Return the given contenders (None means all) that take part in a stage, in order."""
        if stage == "needed":
            contenders = self.contenders_in_need(agent, free, contenders)
        elif stage == "backfill":
            contenders = [
                one
                for one in (self.backfill if agent.agent_id in self._holds.waiting else ())
                if contenders is None or one in contenders
            ]
        return sorter.walk(contenders, agent.agent_id)

    def explain_plan(self, contender: Contender, agent: AgentRow) -> str:
        """Explain a "plan" skip, which only subclasses produce."""
        raise NotImplementedError

    def contenders_in_need(
        self, agent: AgentRow, free: Resources, contenders: Collection[Contender] | None
    ) -> list[Contender]:
        """Return the given contenders (None means all) with unmet needs that fit in `free`."""
        return [
            one
            for one, lacking in self.wanted.items()
            if (contenders is None or one in contenders) and lacking.of(agent, free)
        ]

    def max_duration_s(self, stage: Stage) -> float | None:
        """Return the stage's maximum task duration, or None if it is unlimited."""
        return self.options.short_max_s if stage == "short" else None

    def meets_min_share(self, agent: AgentRow, free: Resources) -> bool:
        """Return whether the agent's free unreserved resources reach `min_offer_share`.

        Reserved resources do not count, and are offered to their role regardless.
        """
        share = self.options.min_offer_share
        if not share:
            return True
        available, whole = free.unreserved.scalars, agent.total.unreserved.scalars
        return all(available.get(name, 0) >= share * whole.get(name, 0) for name in ESSENTIAL)

    def exhausted_roles(self, agent: AgentRow) -> Collection[str]:
        """Return the roles whose exhausted quota excludes them from the agent in this cycle.

        If there are any, the agent is marked as quota-constrained.
        """
        if not self._exhausted or self.reservations.owners(agent) or agent.total.has_reserved:
            return ()
        if agent.agent_id in self._agents_with_holds:
            # The beneficiary of a hold is already charged for it and may still take it.
            return ()
        self._constrained[agent.agent_id] = None
        return self._exhausted

    def can_grant_any(self, agent: AgentRow, free: Resources, stage: Stage) -> bool:
        """Return whether any framework could receive resources in this stage."""
        if self._all_exhausted and self.exhausted_roles(agent):
            return False
        if not self.options.short_share or (stage == "long" and free.has_reserved):
            return True
        if agent.agent_id in self._agents_with_holds:
            # Held resources count as allocated here, but their beneficiary may take them.
            return True
        rest = free.unreserved
        return bool(self._split_by_duration(agent, rest, stage, rest))

    def part(
        self,
        contender: Contender,
        agent: AgentRow,
        free: Resources,
        stage: Stage = "long",
        taken: Resources = EMPTY,
        *,
        enough: bool = True,
    ) -> Part:
        """Return the portion of `free` that the contender may be granted.

        `taken` is its earlier grant on the agent in this cycle. If `enough` is false, only its
        reservations are eligible. Re-raises any error from reading the role's usage.
        """
        if contender.framework_id in self.admission.waiting:
            return Part(EMPTY, "not-admitted")
        owners = self.reservations.owners(agent)
        if owners and not may_use(contender.role, owners):
            return Part(EMPTY, "reserved")
        if stage == "backfill":
            return self._backfill(contender, agent, free.unreserved)
        if not free.has_reserved:
            return self._apply_rules(contender, agent, free, stage, taken) if enough else _TOO_SMALL
        own = EMPTY
        if stage in ("long", "claim"):
            # A role's own reservations are exempt from all rules.
            own = free.only(partial(_is_reserved_for, contender))
            for hold in self._holds.on(agent.agent_id) if own else ():
                if hold.unit is not None and not hold.is_for(contender):
                    # Tasks have been revoked for a gang that counts on these too.
                    own = own - own.only(partial(is_for, role=hold.role))
        rest = free.unreserved
        if not enough:
            part = _TOO_SMALL
        else:
            part = (
                self._apply_rules(contender, agent, rest, stage, taken)
                if rest
                else _RESERVED_FOR_OTHERS
            )
        if not own:
            return part
        whole = (part.whole if part.resources else taken) + own
        return Part(part.resources + own, part.code, part.max_task_s, whole)

    def _backfill(self, contender: Contender, agent: AgentRow, free: Resources) -> Part:
        """Return held resources for the first need that fits and ends before they are needed."""
        is_held = agent.agent_id in self._holds.waiting
        for bundle in self.backfill.get(contender, ()) if is_held else ():
            self.held.ends_s = self.now_s + (bundle.max_task_s or math.inf)
            try:
                part = self._apply_rules(contender, agent, free, "backfill", EMPTY)
            finally:
                self.held.ends_s = math.inf
            if bundle.allows(agent) and part.resources.contains(bundle.resources):
                return part._replace(max_task_s=bundle.max_task_s, backfill=True)
        return Part(EMPTY, "held")

    def _apply_rules(
        self,
        contender: Contender,
        agent: AgentRow,
        free: Resources,
        stage: Stage,
        taken: Resources,
    ) -> Part:
        """Apply the rules to unreserved resources, crediting holds that the contender may take."""
        held_free, role = self._held_free.get(_key(contender, agent)), contender.role
        if not held_free and (hold := self._holds.waiting.get(agent.agent_id)) is not None:
            assert hold.unit is not None
            if self.held.may_pass(contender, hold.unit):
                role = hold.role
                held_free = self._passable.get(agent.agent_id)
        if not held_free or not any(held_free.values()):
            return self._part(contender, agent, free, stage, taken)
        transfer = stage != "short" and any(
            hold.is_for(contender) and hold.bypasses_deficit
            for hold in self._holds.on(agent.agent_id)
        )
        deficit = self.quota.deficit() if transfer else {}
        self.assume(role, agent, held_free, -1)
        try:
            with self.quota.tolerating(deficit):
                return self._part(contender, agent, free, stage, taken)
        finally:
            self.assume(role, agent, held_free)

    def _part(
        self,
        contender: Contender,
        agent: AgentRow,
        free: Resources,
        stage: Stage,
        taken: Resources,
    ) -> Part:
        rest, max_task_s = (
            self.held.available_to(contender, agent, free, claim=stage == "claim"),
            None,
        )
        if not rest:
            return Part(EMPTY, "held")
        if stage == "owed" and any(h.is_for(contender) for h in self._holds.on(agent.agent_id)):
            # A guarantee smaller than the held bundle would split it.
            return Part(EMPTY, "quota")
        code = "held" if rest is not free else ""
        if self.options.short_share:
            # What is held for others counts as taken by long tasks, not as free.
            long = self._split_by_duration(agent, rest if stage == "short" else free, stage, rest)
            code = "short-only" if long is not rest else code
            rest = long
            max_task_s = self.max_duration_s(stage)
        if self.quota:
            own = bool(self.reservations.owners(agent))
            rest, code = self._within_caps(contender.role, agent, rest, stage, own, code)
            if code in ("quota", "limit") and self._splits_hold(contender, agent, rest):
                return Part(EMPTY, code)
        if stage == "needed":
            lacking = self.wanted.get(contender)
            rest = lacking.of(agent, rest) if lacking is not None else EMPTY
        elif self._max_offer and stage != "claim":
            rest = self._cap_to_max_offer(rest, taken)
        if not rest:
            return Part(EMPTY, code)
        return Part(rest, code, max_task_s, taken + rest if taken else rest)

    def _splits_hold(self, contender: Contender, agent: AgentRow, rest: Resources) -> bool:
        """Return whether a capped offer would be a useless part of the framework's hold."""
        own = [h for h in self._holds.on(agent.agent_id) if h.is_for(contender) and h.unit is None]
        return bool(own) and not any(hold.is_ready(rest) for hold in own)

    def charge(self, contender: Contender, agent: AgentRow, part: Part, left: Resources) -> None:
        """Account for a grant; `left` is what remains free on the agent."""
        is_long = part.max_task_s is None or part.backfill
        if is_long:
            self._charge_hold(contender, agent, part)
        if contender in self.wanted and not self.wanted[contender].take(part.resources):
            del self.wanted[contender]
        if is_long and self.options.short_share:
            long = self._long.setdefault(agent.agent_id, {})
            for name, milli in part.resources.scalars.items():
                long[name] = long.get(name, 0) + milli
        if self.quota:
            pool = self._pool(agent)
            # A grant on a dedicated agent can reduce an unmet guarantee without using shared
            # resources, which raises other roles' caps.
            if pool != SHARED and self.quota.has_unmet_guarantee:
                self._backlog.update(self.quota)
            self.quota.charge(contender.role, part.resources.scalars, pool)
            if self.quota.guarantees:
                self._free_totals.put(agent.agent_id, pool, left.scalars)
            if agent.total.has_reserved:
                for owner, amounts in reserved_scalars(part.resources).items():
                    if self.quota.has_unmet_guarantee:
                        self._backlog.update(self.quota)
                    self.quota.charge_reserved(contender.role, owner, amounts)
                self._reserved.put(agent.agent_id, left)

    def restricts(self, contender: Contender) -> bool:
        """Return whether a rule may keep unreserved resources of shared agents from a claim."""
        return bool(
            self.quota
            or self._holds
            or self._holds.waiting
            or self.options.short_share
            or contender.framework_id in self.admission.waiting
        )

    def charged_holds(self, contender: Contender) -> list[Hold]:
        """Return the holds of other frameworks that count against quota."""
        return [
            hold
            for hold in self._holds.all()
            if not hold.is_for(contender)
            and any(self._held_free.get((hold.agent_id, hold.framework_id, hold.role), {}).values())
        ]

    def credit_gang_holds(self, contender: Contender) -> None:
        """Stop charging a framework for its gangs' holds, because it may claim other agents."""
        for hold in self._holds.all() if self._held_free else ():
            agent = self._agents.get(hold.agent_id)
            if agent is not None and hold.unit and hold.is_for(contender) and not hold.in_deficit:
                held = self._held_free.pop(_key(contender, agent), {})
                self.assume(contender.role, agent, held, -1)

    def charge_claim(self, contender: Contender, agent: AgentRow, resources: Resources) -> None:
        """Account for a tentative claim, which `begin` forgets."""
        if self._holds or self._holds.waiting:
            self._charge_hold(contender, agent, Part(resources))
        if self.quota or self.options.short_share:
            self.assume(contender.role, agent, resources.unreserved.scalars)

    def _charge_hold(self, contender: Contender, agent: AgentRow, part: Part) -> None:
        self.held.charge(contender, agent, part.resources)
        held_free = self._held_free.get(_key(contender, agent))
        if held_free:
            used = {n: min(m, part.resources.scalars.get(n, 0)) for n, m in held_free.items()}
            self.assume(contender.role, agent, used, -1)
            for name, milli in used.items():
                held_free[name] -= milli
            passable = self._passable.get(agent.agent_id, {})
            waiting = self._holds.waiting.get(agent.agent_id)
            for name in passable if waiting is not None and waiting.is_for(contender) else ():
                passable[name] = min(passable[name], held_free[name])

    # --- Rules -----------------------------------------------------------------------------------

    def withheld(self, role: str, agent: AgentRow, free: Resources) -> dict[str, int]:
        """Return the free scalars that quota or the short-task share keep from the role."""
        maximum = self.long_task_allowance(agent) if self.options.short_share else {}
        for name, cap in self.caps(role, agent).items():
            maximum[name] = min(cap.maximum, maximum.get(name, cap.maximum))
        return {n: m - maximum[n] for n, m in free.scalars.items() if m > maximum.get(n, m)}

    def caps(self, role: str, agent: AgentRow) -> Mapping[str, Cap]:
        """Return the quota caps that apply to the role on the agent."""
        return self.quota.caps(role, bool(self.reservations.owners(agent))) if self.quota else {}

    def eligible(self, contender: Contender, agent: AgentRow, resources: Resources) -> Resources:
        """Return the part of `resources` that admission and reservations allow the contender."""
        owners = self.reservations.owners(agent)
        if contender.framework_id in self.admission.waiting or (
            owners and not may_use(contender.role, owners)
        ):
            return EMPTY
        if not resources.has_reserved:
            return resources
        return resources.unreserved + resources.only(partial(_is_reserved_for, contender))

    def long_task_allowance(self, agent: AgentRow) -> dict[str, int]:
        """Return the agent's remaining allowance for long tasks, whether or not it is free."""
        held = self._view.held_for_long(agent.agent_id)
        granted = self._long.get(agent.agent_id, {})
        whole = shared_scalars(agent.total)
        return {
            name: max(
                milli
                - self._short_task_share(name, whole)
                - held.get(name, 0)
                - granted.get(name, 0),
                0,
            )
            for name, milli in agent.total.scalars.items()
        }

    def _short_task_share(self, name: str, whole: Mapping[str, int]) -> int:
        """Return the short-task share of a resource, rounded down if it is indivisible."""
        kept = int(whole.get(name, 0) * self.options.short_share)
        return kept - kept % MILLI if name in WHOLE_ONLY else kept

    def _split_by_duration(
        self, agent: AgentRow, free: Resources, stage: Stage, rest: Resources
    ) -> Resources:
        """Restrict `rest`, a subset of `free`, to the stage's short-task or long-task share."""
        last = self._duration_split_cache
        known = last is not None and last[2] is free and last[:2] == (agent.agent_id, stage)
        if last is None or not known:
            maximum = self.long_task_allowance(agent)
            if stage == "short":
                # Resources available to long tasks are never offered as short-task only.
                maximum = {
                    name: max(milli - maximum[name], 0) for name, milli in free.scalars.items()
                }
            last = (agent.agent_id, stage, free, maximum, cap_scalars(free, maximum))
            self._duration_split_cache = last
        return last[4] if rest is free else cap_scalars(rest, last[3])

    def _within_caps(
        self, role: str, agent: AgentRow, rest: Resources, stage: Stage, own: bool, code: str
    ) -> tuple[Resources, str]:
        caps = self.quota.caps(role, own)
        owed = self.quota.owed(role) if stage == "owed" else {}
        if stage == "owed" and not any(name in rest.scalars for name in owed):
            return EMPTY, "quota"
        # Every further task would exceed the guarantee, so needs within a share come first.
        if stage == "owed" and self.wanted and self.quota.has_met(role, ESSENTIAL):
            return EMPTY, "quota"
        maximum = {}
        exhausted = False
        for name, cap in caps.items():
            amount = cap.maximum
            if name in owed:
                # Beyond its guarantee, the role competes normally in a later stage.
                amount = min(amount, owed[name])
            # A claim may take from a reservation what the agent has no more of.
            is_needed = stage != "claim" or name in rest.scalars
            nothing = not amount and name in ESSENTIAL and is_needed
            exhausted = exhausted or nothing
            if nothing or amount < rest.scalars.get(name, 0):
                maximum[name] = amount
                if nothing or stage != "owed":
                    code = cap.code
                    self._record_constraint(role, own, agent.agent_id, name, amount)
        if exhausted:
            if not own:
                self._mark_exhausted(role)
            return EMPTY, code
        return (cap_scalars(rest, maximum) if maximum else rest), code

    def _mark_exhausted(self, role: str) -> None:
        self._exhausted.add(role)
        self._all_exhausted = all(
            one.name in self._exhausted for one in self._roster.roles.values() if one.contending
        )

    def _cap_to_max_offer(self, rest: Resources, taken: Resources) -> Resources:
        maximum = {
            name: max(milli - taken.scalars.get(name, 0), 0)
            for name, milli in self._max_offer.items()
        }
        return cap_scalars(rest, maximum)

    def _record_constraint(
        self, role: str, own: bool, agent_id: str, name: str, maximum: int
    ) -> None:
        self._constrained[agent_id] = None
        self._backlog.record(role, own, name, maximum)

    # --- Free totals -----------------------------------------------------------------------------

    def _refresh_totals(self, agent_id: str) -> None:
        agent = self._agents.get(agent_id)
        if agent is None:
            return
        try:
            free = self._view.free(agent_id) if agent.active else EMPTY
        except Exception:  # Reported when the cycle reaches this agent.
            free = EMPTY
        self._free_totals.put(agent_id, self._pool(agent), free.scalars)
        self._reserved.put(agent_id, free)

    def _pool(self, agent: AgentRow) -> str | None:
        owners = self.reservations.owners(agent)
        if not owners:
            return SHARED
        return next(iter(owners)) if len(owners) == 1 else UNCOUNTED


def _is_reserved_for(contender: Contender, name: str) -> bool:
    """Return whether the resource key is a reservation that the contender can use."""
    return (
        is_reserved(name)
        and is_for(name, contender.role)
        and (contender.refines or not is_refined(name))
    )


def _key(contender: Contender, agent: AgentRow) -> tuple[str, str, str]:
    return agent.agent_id, contender.framework_id, contender.role


def cap_scalars(resources: Resources, maximum: Mapping[str, int]) -> Resources:
    """Cap the scalars named in `maximum`, leaving other resources unchanged.

    Returns the same object if nothing exceeds its cap, and EMPTY if no scalar remains.
    """
    scalars = resources.scalars
    if not any(name in scalars and scalars[name] > amount for name, amount in maximum.items()):
        return resources
    cut = {}
    for name, milli in scalars.items():
        amount = min(milli, maximum.get(name, milli))
        if name in WHOLE_ONLY:
            amount -= amount % MILLI
        if amount:
            cut[name] = amount
    return Resources(cut, resources.ranges, resources.sets) if cut else EMPTY
