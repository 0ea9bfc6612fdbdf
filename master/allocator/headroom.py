"""Keep the accounts from which `allowance` decides what a framework may take."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import chain
from typing import TYPE_CHECKING, Final, NamedTuple

from master.allocator.admission import Admission
from master.allocator.backlog import Backlog
from master.allocator.free_totals import SHARED, UNCOUNTED, FreeTotals, reserved_scalars
from master.allocator.holds import Holds
from master.allocator.quantities import ESSENTIAL, Quantities, add, cap_scalars, scaled, subtract
from master.allocator.quota import Quota
from master.allocator.reservations import Reservations, shared_scalars
from master.allocator.roles import Contender, Roster
from master.allocator.rules import USER_CAPS, Reason, Rule
from master.allocator.scheduler import gpu_models, windows
from master.allocator.scheduler.calendar import Booking, Calendar, State
from master.allocator.sorter import Sorter
from master.allocator.user_caps import UserCaps
from master.allocator.work import BOOKED_STAGES, ORDINARY_STAGES, Stage, Work, is_guest
from mesos_py.allocation import AgentRow, AllocatorOptions, ClusterView, Tenant, Window
from mesos_py.model.task_units import is_preemptible
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY, MILLI, WHOLE_ONLY
from mesos_py.victims import OFF

if TYPE_CHECKING:
    from master.allocator.plan.book import Book


class Part(NamedTuple):
    """The portion of an agent's free resources that may be granted to one framework and role.

    Attributes:
        cuts: The rules that withheld the other free resources. The last is the main reason.
        max_task_s: The maximum task duration, or None for no limit.
        whole: `resources` plus the framework's earlier grants on the agent in this cycle.
        booking: The booking that this grant fulfils, if any.
    """

    resources: Resources
    cuts: Sequence[Reason] = ()
    max_task_s: float | None = None
    whole: Resources = EMPTY
    booking: Booking | None = None

    @property
    def code(self) -> str:
        """The skip code of the main reason, or ""."""
        return self.cuts[-1].code if self.cuts else ""

    @property
    def backfill(self) -> bool:
        """Whether the task duration is limited because other work needs the resources later."""
        return self.booking is not None and self.booking.is_backfill


NOTHING = Part(EMPTY)


class PlanRoom(NamedTuple):
    """The most that a plan leaves to a framework on an agent, and the rule that says so."""

    most: Quantities
    rule: Rule
    book: Book
    preferred: Book | None = None


class Headroom:
    """The accounts of quota, reservations and bookings, and who takes part in a cycle.

    Call `begin` and `load` at the start of an allocation cycle. Call `charge` for each grant,
    because the `ClusterView` does not reflect grants until the cycle ends.

    Attributes:
        calendar: A copy of the bookings, minus the resources granted in this cycle.
        unready: The bookings in `calendar` that cannot be used yet. The scheduling pass has already
            allowed for them when it made the ready bookings.
        holds: The resources withheld for lending tasks, advance reservations, maintenance and GPUs.
        users: The usage of capped users, or None if no role caps its users.
    """

    now_s = -math.inf

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        agents: Mapping[str, AgentRow],
        admission: Admission | None = None,
    ) -> None:
        self.options = options
        self._roster = roster
        self._agents = agents
        self.calendar = _NO_BOOKINGS
        self.unready: Sequence[Booking] = ()
        # The CPUs that appear free but belong to lending tasks. They are counted only if some role
        # has a guarantee.
        self._on_loan = 0
        self.max_offer = dict(options.max_offer.scalars)
        self.admission = admission if admission is not None else Admission(roster, agents)
        # Agents on which quota constrained a role.
        self._constrained: dict[str, None] = {}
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
        roles = self._roster.roles.values()
        policies = {role.name: role.policy for role in roles if not role.policy.is_default}
        self.reservations = Reservations(policies)
        self.quota = Quota(policies)
        self.admission.set_policy(policies, self.reservations)
        self._free_totals = FreeTotals()
        self._totals_stale = True
        self._constrained.clear()
        self._backlog = Backlog(self._role_maxima)
        self._user_backlog = Backlog(self.left_for_user)

    def remove_agent(self, agent_id: str) -> None:
        self._free_totals.drop(agent_id)
        self._constrained.pop(agent_id, None)
        self.admission.touch()

    # --- Accounts --------------------------------------------------------------------------------

    def mixed_gpus(self, agent_id: str) -> gpu_models.Gpus:
        """Return an agent's GPUs if it has several models. Call `begin` first."""
        return self._view.mixed_gpus(agent_id)

    def begin(self, view: ClusterView, changed: Iterable[str]) -> None:
        """Forget tentative charges and bookings, and re-read the `changed` agents."""
        self._view = view
        self.holds = Holds(view)
        roster = self._roster
        self.users = UserCaps(roster, view, with_offers=True) if roster.user_caps else None
        self._long.clear()
        self._duration_split_cache = None
        self._reset_exhausted()
        self.calendar, self.unready = _NO_BOOKINGS, ()
        if self.quota:
            for agent_id in self._counted_agents() if self._totals_stale else changed:
                self._refresh_totals(agent_id)
            self._totals_stale = False
            self.quota.begin(view, self._free_totals.pools, self._free_totals.reserved)
            if self.quota.has_unmet_guarantee:
                self._count_running_guests()

    def _count_running_guests(self) -> None:
        for row in self._roster.rows():
            with suppress(Exception):  # The allocation cycle reports unreadable records.
                for task in self._view.preemptible_of(row.framework_id):
                    if (agent := self._agents.get(task.agent_id)) is not None:
                        self.count_guest(task.role, agent, task.resources.scalars)

    def count_guest(self, role: str, agent: AgentRow, amounts: Quantities, sign: int = 1) -> None:
        """Record that preemptible tasks hold resources, which a guarantee could thus take back."""
        if self.quota.guarantees and self.options.victims != OFF and self._pool(agent) == SHARED:
            self.quota.add_preemptible(role, scaled(amounts, sign))

    def load(self, calendar: Calendar) -> None:
        """Withhold booked resources from offers, and count them as used by their frameworks.

        Otherwise, grants on other agents could take a role to its limit, and the role could no
        longer use its booking.
        """
        self._on_loan = 0
        for agent_id, cpus in self.holds.lent.items() if self.quota.guarantees else ():
            if (agent := self._agents.get(agent_id)) and self._pool(agent) == SHARED:
                self._on_loan += min(cpus, self._view.free(agent_id).scalars.get("cpus", 0))
        if self._on_loan:
            # Lenders will take their CPUs back, so the CPUs cannot meet a guarantee.
            self.quota.add_free("cpus", -self._on_loan)
        if calendar:
            self.calendar = calendar.copy()
            self.unready = [each for each in self.calendar if each.state is not State.READY]
            # A booking on a dedicated agent lowers an unmet guarantee, but it may never be used.
            with self.quota.without_more_surplus():
                self._charge_bookings(self.calendar, 1)
            for task in (task for booking in self.calendar for task in booking.replaces):
                self.release(task.agent_id, task)

    def release(self, agent_id: str, task: Tenant, sign: int = 1) -> None:
        """Stop counting a task or offer as usage, or count it again if `sign` is -1."""
        pair, amounts = (task.framework_id, task.role), task.resources.scalars
        if (agent := self._agents.get(agent_id)) is not None:
            self.assume(pair, agent, amounts, -sign, short=task.short)
            if is_preemptible(task.cost):
                self.count_guest(task.role, agent, amounts, -sign)
        if self.users:
            self.users.charge(pair, amounts, -sign)

    def dry_run_copy(self, view: ClusterView) -> Headroom:
        """Return an independent copy for a dry run. The caller does not have to call `begin`."""
        headroom = Headroom(self.options, self._roster, self._agents, self.admission.copy())
        headroom.now_s = self.now_s
        headroom.begin(view, ())
        return headroom

    @property
    def has_rules(self) -> bool:
        """Whether a rule, such as quota, can deny free unreserved resources to a task."""
        return bool(self.quota or self.options.short_share or self._roster.user_caps)

    def assume(
        self,
        pair: tuple[str, str],
        agent: AgentRow,
        amounts: Quantities,
        sign: int = 1,
        *,
        short: bool = False,
    ) -> None:
        """Charge a framework and role for hypothetical usage, or credit it if `sign` is -1."""
        if self.options.short_share and not short:
            self._duration_split_cache = None
            add(self._long.setdefault(agent.agent_id, {}), amounts, sign)
        if self.quota:
            self.quota.charge(pair[1], scaled(amounts, sign), self._pool(agent))

    def lend(self, agent: AgentRow, cpus: int) -> None:
        """Count CPUs borrowed from lending tasks as free in the quota accounting.

        A negative `cpus` undoes the loan. The CPUs also stay charged to the lending task's role, so
        that the role's limit cannot keep the loan from ending.
        """
        if self.quota and self._pool(agent) == SHARED:
            self.quota.add_free("cpus", cpus)

    def forget_offers(self) -> None:
        """Count all outstanding offers as declined."""
        if not self.has_rules:
            return
        for row in self._roster.rows():
            for offer in self._view.offers_to(row.framework_id):
                self.release(offer.agent_id, offer)

    def discharge(self, bookings: Iterable[Booking]) -> None:
        """Stop counting `bookings` as usage, so that their resources can be taken."""
        for booking in bookings:
            self._charge_bookings((booking,), -1)
            booking.charged = {}

    @contextmanager
    def relaxed(self, bookings: Collection[Booking], deficit: Quantities) -> Iterator[None]:
        """Temporarily stop counting `bookings` as usage, and relax the role guarantees.

        Normally, enough resources must stay free to cover all unmet guarantees. Inside the context,
        the free resources may fall short of that amount by `deficit`.
        """
        self._charge_bookings(bookings, -1)
        self.quota.tolerate(deficit)
        try:
            yield
        finally:
            self.quota.tolerate({})
            self._charge_bookings(bookings, 1)

    def tolerance(self, deficit: Quantities) -> Quantities:
        """Return how much a ready booking may take of the resources kept free for guarantees.

        The result is `deficit` plus the idle CPUs of lending tasks. The scheduling pass already
        allowed for those CPUs when it made the booking.
        """
        if not self._on_loan:
            return deficit
        return {**deficit, "cpus": deficit.get("cpus", 0) + self._on_loan}

    def _charge_bookings(self, bookings: Iterable[Booking], sign: int) -> None:
        for each in bookings if self.has_rules else ():
            if each.charged and (agent := self._agents.get(each.agent_id)) is not None:
                self.assume(each.owner.pair, agent, each.charged, sign)
                if is_guest(each.wait.need, self.options):
                    self.count_guest(each.owner.role, agent, each.charged, sign)
                if self.users and each.state is not State.FUTURE:
                    self.users.charge(each.owner.pair, each.charged, sign)

    def charge(self, contender: Contender, agent: AgentRow, part: Part, left: Resources) -> None:
        """Account for a grant; `left` is what remains free on the agent."""
        if agent.windows:
            until_s = self.now_s + (part.max_task_s or math.inf)
            self.holds.take(contender.role, agent, part.resources.scalars, until_s)
        if part.booking is not None:
            self.discharge((part.booking,))
            part.booking.kept = {}
            if is_guest(part.booking.wait.need, self.options):
                self.count_guest(contender.role, agent, part.resources.unreserved.scalars)
        if self.users:
            self.users.charge(contender.pair, part.resources.plain.scalars)
        if self.options.short_share and (part.max_task_s is None or part.backfill):
            add(self._long.setdefault(agent.agent_id, {}), part.resources.scalars)
        if self.quota:
            pool = self._pool(agent)
            # A grant on a dedicated agent can reduce an unmet guarantee without using shared
            # resources, which raises other roles' caps.
            if pool != SHARED and self.quota.has_unmet_guarantee:
                self._backlog.update()
            self.quota.charge(contender.role, part.resources.scalars, pool)
            if self.quota.guarantees or agent.total.has_reserved:
                self._free_totals.put(agent.agent_id, pool, left)
            if agent.total.has_reserved:
                for owner, amounts in reserved_scalars(part.resources).items():
                    if self.quota.has_unmet_guarantee:
                        self._backlog.update()
                    self.quota.charge_reserved(contender.role, owner, amounts)

    def _counted_agents(self) -> Iterable[str]:
        """Return the agents whose free resources affect quota."""
        if self.quota.guarantees:
            return self._agents
        return (one.agent_id for one in self._agents.values() if one.total.has_reserved)

    def _refresh_totals(self, agent_id: str) -> None:
        agent = self._agents.get(agent_id)
        if agent is None:
            return
        try:
            free = self._view.free(agent_id) if agent.active else EMPTY
        except Exception:  # Reported when the cycle reaches this agent.
            free = EMPTY
        self._free_totals.put(agent_id, self._pool(agent), free)

    def _pool(self, agent: AgentRow) -> str | None:
        owners = self.reservations.owners(agent)
        if not agent.active:
            return UNCOUNTED
        if not owners:
            return SHARED
        return next(iter(owners)) if len(owners) == 1 else UNCOUNTED

    # --- Who takes part in a cycle ---------------------------------------------------------------

    def grown(self) -> list[Contender]:
        """Return the contenders whose caps have risen since they were constrained."""
        found = self._user_backlog.grown() if self.users else []
        for name, _ in self._backlog.grown():
            self._reset_exhausted()
            if name in self._roster.roles:
                found += self._roster.roles[name].contending.values()
        return found

    def _role_maxima(self, key: tuple[str, bool]) -> Quantities:
        return {name: cap.maximum for name, cap in self.quota.caps(*key).items()}

    def left_for_user(self, contender: Contender) -> Quantities:
        """Return what the per-user caps leave to a framework. Uncapped resources are omitted."""
        return self.users.offerable(contender) if self.users and contender.contending else {}

    def retry_later(self, work: Work, agent: AgentRow, cuts: Iterable[Reason]) -> None:
        """Arrange to revisit an agent once the caps that reduced an allowance there have risen."""
        contender, role = work.contender, work.contender.role
        for cut in cuts:
            if cut.rule in USER_CAPS:
                self._constrained[agent.agent_id] = None
                self._user_backlog.record(contender, self.left_for_user(contender))
            elif cut.rule in (Rule.LIMIT, Rule.GUARANTEE):
                is_own = self.is_own(role, agent)
                self._constrained[agent.agent_id] = None
                self._backlog.record((role, is_own), cut.most)
                if cut.resource in ESSENTIAL and not cut.most[cut.resource] and not is_own:
                    self._exhausted.add(role)
                    roles = (one for one in self._roster.roles.values() if one.contending)
                    self._all_exhausted = all(one.name in self._exhausted for one in roles)

    def _reset_exhausted(self) -> None:
        self._exhausted.clear()
        self._all_exhausted = False

    def constrained_agents(self) -> Collection[str]:
        return self._constrained

    def clear_constrained(self, agent_id: str) -> None:
        """Clear the agent's quota-constrained mark before all contenders are reconsidered."""
        self._constrained.pop(agent_id, None)

    def is_unrestricted(self) -> bool:
        """Return whether any framework may take all unreserved resources that are not booked."""
        return not (self.has_rules or self._restricts_offers())

    def _restricts_offers(self) -> bool:
        has_sizes = self.max_offer or self.options.min_offer_share
        return bool(has_sizes or self.reservations or self.admission.waiting)

    def follows_only_targets(self) -> bool:
        """Return whether a resource plan is the only restriction on this allocation cycle.

        A subclass that returns true must implement `whole_taker` and `charge_plan`.
        """
        return False

    def whole_taker(
        self, sorter: Sorter, agent: AgentRow, free: Resources, only: Collection[Contender] | None
    ) -> Contender | None:
        raise NotImplementedError

    def charge_plan(self, contender: Contender, agent: AgentRow, resources: Resources) -> None:
        raise NotImplementedError

    def stages(self, agent: AgentRow, free: Resources, enough: bool) -> tuple[Stage, ...]:
        """Return the stages to run on an agent, given the result of `meets_min_share`."""
        first: tuple[Stage, ...] = BOOKED_STAGES if self.calendar.on(agent.agent_id) else ()
        if not enough:
            return (*first, "long") if free.has_reserved else first
        if self.quota.has_unmet_guarantee:
            first += ("owed",)
        return first + self.general_stages()

    def general_stages(self) -> tuple[Stage, ...]:
        """Return the stages that are open to every framework."""
        return ("long", "short") if self.options.short_share else ("long",)

    def order(
        self,
        sorter: Sorter,
        stage: Stage,
        agent: AgentRow,
        contenders: Collection[Contender] | None,
    ) -> Iterable[Contender]:
        """Return the given contenders (None means all) that take part in a stage, in order."""
        return sorter.walk(contenders, agent.agent_id)

    def offerable(self, agent: AgentRow, stage: Stage) -> list[Booking]:
        """Return the bookings to offer on an agent in the "booked" or "backfill" stage."""
        return [
            each
            for each in self.calendar.on(agent.agent_id)
            if each.is_offerable
            and each.owner.contending
            and each.is_backfill == (stage == "backfill")
        ]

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
        if self.calendar.on(agent.agent_id) or agent.windows:
            # Skip no role here. Booked resources already count as their role's usage, so a role at
            # its limit may still take them.
            return ()
        self._constrained[agent.agent_id] = None
        return self._exhausted

    def can_grant_any(self, agent: AgentRow, free: Resources, stage: Stage) -> bool:
        """Return whether any framework could receive resources in this stage."""
        if self._all_exhausted and self.exhausted_roles(agent):
            return False
        if not self.options.short_share or (stage == "long" and free.has_reserved):
            return True
        rest = free.unreserved
        return bool(self.split_by_duration(agent, rest, stage, rest))

    # --- What `allowance` reads ------------------------------------------------------------------

    def in_the_way(self, work: Work, agent: AgentRow) -> list[Window]:
        """Return the advance reservations and maintenance that the work would run into.

        An ordinary offer is checked like a task without a time limit. If every `Need` of the
        framework has a time limit, the offer is also checked against the shortest of those limits.
        """
        ends, role, needs = [work.ends_s], work.contender.role, work.contender.needs
        is_open_ended = work.stage in ORDINARY_STAGES and work.stage != "short"
        if is_open_ended and needs and all(need.max_task_s for need in needs):
            ends.append(self.now_s + min(need.max_task_s or 0.0 for need in needs))
        now_s, guest = self.now_s, work.is_guest
        found = (windows.in_the_way(agent, role, end_s, now_s, is_guest=guest) for end_s in ends)
        return list(dict.fromkeys(chain.from_iterable(found)))

    def has_reservation(self, role: str, agent: AgentRow) -> bool:
        """Return whether the role has an active or imminent advance reservation on the agent."""
        notice_s = self.options.revocation_grace_s
        return bool(agent.windows and windows.open_to(agent, role, self.now_s, notice_s))

    def is_own(self, role: str, agent: AgentRow) -> bool:
        """Return whether an agent is dedicated, or has an advance reservation for `role`.

        Other roles' guarantees do not restrict `role` on such an agent.
        """
        return bool(self.reservations.owners(agent)) or self.has_reservation(role, agent)

    def is_owed(self, contender: Contender, agent: AgentRow, stage: Stage) -> bool:
        """Return whether the offer in this stage goes towards the role's unmet guarantee."""
        return stage == "owed" and not self.quota.has_met(contender.role, ESSENTIAL)

    def max_duration_s(self, stage: Stage) -> float | None:
        """Return the stage's maximum task duration, or None if it is unlimited."""
        return self.options.short_max_s if stage == "short" else None

    def plan_room(
        self, work: Work, agent: AgentRow, offered: Quantities | None = None
    ) -> PlanRoom | None:
        """Return what the resource plan leaves to the work, or None if there is no plan.

        `offered` is what the other rules leave of the agent's free resources, if those are known.
        """
        return None

    def ahead_under_plan(self, work: Work, agent: AgentRow, free: Resources) -> Reason | None:
        """Return the agents or the consumer that a resource plan puts before a claim, if any."""
        return None

    def can_use(self, contender: Contender, offered: Resources) -> bool:
        """Return whether an offer in the "target" stage fits a task. Only plans have that stage."""
        raise NotImplementedError

    def left_for_long_tasks(self, agent: AgentRow) -> dict[str, int]:
        """Return what the short-task share leaves to long tasks, whether or not it is free."""
        held = self._view.held_for_long(agent.agent_id)
        granted, whole = self._long.get(agent.agent_id, {}), shared_scalars(agent.total)
        found = {}
        for name, milli in agent.total.scalars.items():
            kept = int(whole.get(name, 0) * self.options.short_share)
            kept -= kept % MILLI if name in WHOLE_ONLY else 0
            found[name] = max(milli - kept - held.get(name, 0) - granted.get(name, 0), 0)
        return found

    def split_by_duration(
        self, agent: AgentRow, free: Resources, stage: Stage, rest: Resources
    ) -> Resources:
        """Restrict `rest`, a subset of `free`, to the stage's short-task or long-task share."""
        last = self._duration_split_cache
        known = last is not None and last[2] is free and last[:2] == (agent.agent_id, stage)
        if last is None or not known:
            maximum = self.left_for_long_tasks(agent)
            if stage == "short":
                for booking in self.calendar.on(agent.agent_id):
                    add(maximum, subtract(booking.charged, booking.kept))
                # Resources available to long tasks are never offered as short-task only.
                maximum = {
                    name: max(milli - maximum[name], 0) for name, milli in free.scalars.items()
                }
            last = (agent.agent_id, stage, free, maximum, cap_scalars(free, maximum))
            self._duration_split_cache = last
        return last[4] if rest is free else cap_scalars(rest, last[3])


_NO_BOOKINGS: Final = Calendar()
