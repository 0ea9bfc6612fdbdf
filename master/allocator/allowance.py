"""Decide how much of an agent's resources some work may take, and why it may not take more.

Suppose that an agent has 8 free CPUs, of which 2 are booked for another framework, and that the
asking role is 4 CPUs below its limit. The booking leaves 6 CPUs and the limit leaves 4. The
allowance is then 4 CPUs, and its reason is `Rule.LIMIT`, with the role, the resource and the limit.

Offers, transactions, scheduling passes and `explain` all ask `allowance`, so that they cannot
disagree, and so that an explanation describes the decision that was made. `Headroom` only keeps the
accounts: what each role holds, what is booked, and what a plan lends.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from master.allocator.quantities import ESSENTIAL, Quantities, cap_scalars, covers, exceeds, tighter
from master.allocator.quota import Cap
from master.allocator.reservations import may_use
from master.allocator.roles import Contender
from master.allocator.rules import USER_CAPS, Reason, Rule
from master.allocator.scheduler.calendar import Booking, IsOpen, State
from master.allocator.user_caps import need_of_task
from master.allocator.work import BOOKED_STAGES, ORDINARY_STAGES, Stage, Work
from mesos_py.allocation import AgentRow
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import is_for, is_refined, is_reserved, role_of
from mesos_py.resources.vector import EMPTY

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from master.allocator.headroom import Headroom

# Whether the framework may use the agent at all.
_ACCESS: Final = frozenset({Rule.ADMISSION, Rule.RESERVED})
# Free resources that are set aside on the agent.
_SET_ASIDE: Final = frozenset({Rule.WINDOW, Rule.BOOKING, Rule.LOAN, Rule.FREE_GPUS})
# Amounts that the work may not exceed, however much is free.
_CEILINGS: Final = frozenset({Rule.LIMIT, Rule.GUARANTEE, Rule.SHORT_SHARE, Rule.PLAN})

_RULES: Final[dict[Stage, frozenset[Rule]]] = {
    **dict.fromkeys(
        ORDINARY_STAGES, _ACCESS | _SET_ASIDE | _CEILINGS | USER_CAPS | {Rule.MAX_OFFER}
    ),
    # The pass that made the booking has checked the access, and has fixed the size.
    **dict.fromkeys(BOOKED_STAGES, _SET_ASIDE | _CEILINGS | USER_CAPS),
    "claim": _ACCESS | _SET_ASIDE | _CEILINGS | USER_CAPS,
    # A pass chooses agents and sets resources aside on its own copy of the cluster. It applies the
    # per-user caps to a whole need, before it looks at any agent.
    "pass": _CEILINGS,
    "interest": _ACCESS,
}


class Allowance(NamedTuple):
    """What some work may take on one agent.

    Attributes:
        shared: The part of the free unreserved resources.
        own: The free resources that are reserved for the work's role.
        reason: For work of a fixed size, why it may not start, or None if it may. For an ordinary
            offer, the last rule that reduced the offer, if any.
        cuts: For an ordinary offer or a claim, every rule that reduced `shared`, in order.
        most: If no free resources were given, the most of each resource that the work may take.
            Unrestricted resources are omitted.
    """

    shared: Resources = EMPTY
    own: Resources = EMPTY
    reason: Reason | None = None
    cuts: Sequence[Reason] = ()
    most: Quantities = EMPTY.scalars

    @property
    def resources(self) -> Resources:
        return self.shared + self.own if self.own else self.shared


def rules_for(work: Work, accounts: Headroom) -> frozenset[Rule]:
    """Return the rules that bind some work. An exemption from a rule belongs here."""
    rules = _RULES[work.stage] - {Rule.GUARANTEE} if work.is_guest else _RULES[work.stage]
    # Offers reach the short-task share in a stage of their own, and transactions by a time limit.
    if accounts.options.short_share and work.stage in ("claim", "pass"):
        is_short = work.ends_s <= accounts.now_s + accounts.options.short_max_s
        return rules - {Rule.SHORT_SHARE} if is_short else rules
    return rules


def allowance(
    accounts: Headroom, work: Work, agent: AgentRow, free: Resources | None = None
) -> Allowance:
    """Return how much of an agent's `free` resources the work may take.

    Without `free`, return the most that the work could take if enough were free. Nothing is
    charged. Re-raises any error from reading the role's usage.
    """
    question = _Question(accounts, work, agent)
    if free is None:
        return question.ceiling()
    if work.stage in BOOKED_STAGES:
        return question.of_booking(free)
    if work.stage == "claim":
        return question.of_claim(free)
    return question.of_free(free)


class _Question:
    """One call of `allowance`. Each `_within` method applies a rule, and returns what it leaves."""

    __slots__ = ("accounts", "agent", "contender", "cuts", "is_claim", "rules", "work")

    def __init__(self, accounts: Headroom, work: Work, agent: AgentRow) -> None:
        self.accounts = accounts
        self.work = work
        self.agent = agent
        self.contender = work.contender
        self.is_claim = work.stage == "claim"
        self.rules = rules_for(work, accounts)
        self.cuts: list[Reason] = []

    # --- Answers ---------------------------------------------------------------------------------

    def ceiling(self) -> Allowance:
        """Return the most that the work may take, and the first rule that denies `work.wanted`."""
        accounts, wanted = self.accounts, self.work.wanted
        most, reason = dict[str, int](), None
        for name, cap in self._caps().items():
            most[name] = cap.maximum
            is_denied = cap.maximum < wanted.get(name, 0) or (not cap.maximum and name in ESSENTIAL)
            if is_denied and reason is None:
                reason = self._cap_reason(name, cap, cap.maximum)
        if accounts.options.short_share and Rule.SHORT_SHARE in self.rules:
            left = accounts.left_for_long_tasks(self.agent)
            most = tighter(most, left)
            if reason is None and not covers(left, wanted):
                reason = Reason(Rule.SHORT_SHARE, most=left)
        if Rule.PLAN in self.rules and (plan := accounts.plan_room(self.work, self.agent)):
            most = tighter(most, plan.most)
            if reason is None and exceeds(wanted, plan.most):
                reason = Reason(plan.rule, book=plan.book, most=plan.most, wanted=wanted)
        return Allowance(reason=reason, most=most)

    def of_free(self, free: Resources) -> Allowance:
        """Return all that the rules leave of the free resources."""
        if closed := self._why_closed():
            return Allowance(reason=closed, cuts=(closed,))
        shared = free.unreserved if free.has_reserved else free
        if not self.work.is_enough_free:
            shared = self._cut(Reason(Rule.MIN_OFFER), EMPTY)
        elif free.has_reserved and not shared:
            self.cuts.append(Reason(Rule.RESERVED, roles=sorted(set(map(role_of, free.names())))))
        else:
            shared = self._within_rules(shared)
        # Earlier and later stages leave the role's reservations to the stage for any task.
        own = self._own(free) if self.work.stage in ("long", "claim", "interest") else EMPTY
        return Allowance(shared, own, self.cuts[-1] if self.cuts else None, self.cuts)

    def of_claim(self, free: Resources) -> Allowance:
        """Like `of_free`, but give a reason only if the task of a transaction may not start."""
        accounts, work = self.accounts, self.work
        if accounts.users and self.rules >= USER_CAPS:
            need = need_of_task(self.contender, work.need_name, work.task)
            if capped := accounts.users.fitting(self.contender, need, 1)[1]:
                return Allowance(reason=capped)
        found = self.of_free(free)
        if found.shared is free or found.resources.contains(work.task):
            reason = None
            if Rule.PLAN in self.rules:
                reason = accounts.ahead_under_plan(work, self.agent, free)
        elif found.reason is not None and found.reason.rule in _SET_ASIDE:
            reason = found.reason
        else:
            # The last cut may concern a resource that the task does not need.
            reason = self.ceiling().reason or found.reason or Reason(Rule.RESERVED)
        return Allowance(found.shared, found.own, reason, found.cuts)

    def of_booking(self, free: Resources) -> Allowance:
        """Return what a ready booking may take, or nothing if it cannot have all that it kept."""
        shared = self._within_set_aside(free.unreserved)
        if self.rules >= USER_CAPS:
            shared = self._within_user_caps(shared)
        if not covers(shared.scalars, self.work.wanted):
            # Without a cut, an earlier booking on the agent has been granted the resources.
            return Allowance(reason=self.cuts[-1] if self.cuts else Reason(Rule.BOOKING))
        ceiling = self.ceiling()
        if ceiling.reason is not None:
            return ceiling
        return Allowance(cap_scalars(shared, ceiling.most), self._own(free))

    # --- Rules -----------------------------------------------------------------------------------

    def _why_closed(self) -> Reason | None:
        """Return the rule that denies the work everything, even its role's reserved resources."""
        accounts, contender, rules = self.accounts, self.contender, self.rules
        if Rule.ADMISSION in rules and contender.framework_id in accounts.admission.waiting:
            return Reason(Rule.ADMISSION)
        owners = accounts.reservations.owners(self.agent)
        if owners and Rule.RESERVED in rules and not may_use(contender.role, owners):
            return Reason(Rule.RESERVED, roles=sorted(owners))
        if self.agent.windows and Rule.WINDOW in rules:
            windows = accounts.in_the_way(self.work, self.agent)
            # A window without a role is maintenance, which also stops tasks on reserved resources.
            if not all(each.role for each in windows):
                return Reason(Rule.WINDOW, windows=windows)
        if rules >= USER_CAPS and accounts.users and not self.is_claim:
            return accounts.users.why_exhausted(contender)
        return None

    def _own(self, free: Resources) -> Resources:
        """Return the role's own reservations, to which no further rule applies."""
        return free.only(partial(_is_reserved_for, self.contender)) if free.has_reserved else EMPTY

    def _within_rules(self, free: Resources) -> Resources:
        accounts, rules = self.accounts, self.rules
        rest = free if rules.isdisjoint(_SET_ASIDE) else self._within_set_aside(free)
        if self.cuts and not rest:
            return EMPTY
        if accounts.options.short_share and Rule.SHORT_SHARE in rules:
            rest = self._within_duration(rest, free)
        if Rule.LIMIT in rules and accounts.quota:
            rest = self._within_quota(rest)
        if rules >= USER_CAPS and not self.is_claim:
            rest = self._within_user_caps(rest)
        if accounts.max_offer and Rule.MAX_OFFER in rules:
            taken = self.work.taken.scalars
            left = {name: max(m - taken.get(name, 0), 0) for name, m in accounts.max_offer.items()}
            rest = cap_scalars(rest, left)
        return self._within_plan(rest) if rest and Rule.PLAN in rules else rest

    def _within_set_aside(self, free: Resources) -> Resources:
        accounts, agent, contender = self.accounts, self.agent, self.contender
        held, windows = dict[str, int](), []
        if accounts.holds.may_apply(agent):
            if Rule.WINDOW in self.rules:
                windows = accounts.in_the_way(self.work, agent)
            held = accounts.holds.kept(contender, agent, windows, accounts.now_s)
        bookings = accounts.calendar.on(agent.agent_id)
        if not (held or bookings):
            return free
        rest = accounts.calendar.available(agent.agent_id, free, self._may_use_booking(), held)
        # If all free CPUs are withheld, an offer of the remaining memory would be useless.
        if "cpus" in held and "cpus" not in rest.scalars and self.work.stage in ORDINARY_STAGES:
            rest = EMPTY
        if rest is free and rest:
            return free
        if held and windows:
            return self._cut(Reason(Rule.WINDOW, windows=windows), rest)
        if held and not contender.gpu_capable and "gpus" in agent.total.plain.scalars:
            return self._cut(Reason(Rule.FREE_GPUS), rest)
        kept = [each for each in bookings if each.kept]
        return self._cut(Reason(Rule.BOOKING if kept else Rule.LOAN, bookings=kept), rest)

    def _may_use_booking(self) -> IsOpen:
        if Rule.BOOKING not in self.rules:
            return lambda _: True
        if self.work.may_use is not None:
            return self.work.may_use
        # The scheduling pass cannot book resources for a framework that declares no `Need`. To
        # reach its guarantee, such a framework may take resources booked for others, unless tasks
        # were preempted for that booking.
        contender = self.contender
        if not contender.needs and self.accounts.is_owed(contender, self.agent, self.work.stage):
            return _is_unpaid
        return partial(_is_offered_to, contender)

    def _within_duration(self, rest: Resources, free: Resources) -> Resources:
        accounts, stage = self.accounts, self.work.stage
        # Resources booked for other frameworks count as taken by long tasks, not as free.
        part = accounts.split_by_duration(
            self.agent, rest if stage == "short" else free, stage, rest
        )
        if part is rest:
            return rest
        left = accounts.left_for_long_tasks(self.agent)
        return self._cut(Reason(Rule.SHORT_SHARE, most=left), part)

    def _caps(self) -> Mapping[str, Cap]:
        accounts, role = self.accounts, self.contender.role
        if not accounts.quota:
            return {}
        only_limits = Rule.GUARANTEE not in self.rules or accounts.is_own(role, self.agent)
        return accounts.quota.caps(role, only_limits)

    def _cap_reason(self, name: str, cap: Cap, amount: int) -> Reason:
        if not cap.role:
            return Reason(Rule.GUARANTEE, resource=name, most={name: amount})
        limit = self.accounts.quota.limit(cap.role, name)
        return Reason(Rule.LIMIT, role=cap.role, resource=name, limit=limit, most={name: amount})

    def _within_quota(self, rest: Resources) -> Resources:
        is_owed_stage, caps = self.work.stage == "owed", self._caps()
        owed = self.accounts.quota.owed(self.contender.role) if is_owed_stage else {}
        if is_owed_stage and not any(name in rest.scalars for name in owed):
            return self._cut(Reason(Rule.NOT_OWED), EMPTY)
        maximum, is_exhausted = {}, False
        for name, cap in caps.items():
            # Beyond its guarantee, the role competes normally in a later stage.
            amount = min(cap.maximum, owed.get(name, cap.maximum))
            # Caps apply only to unreserved resources. If the agent has no unreserved amount of this
            # resource, a transaction may still use a reservation, so do not block it.
            is_needed = not self.is_claim or name in rest.scalars
            is_nothing = not amount and name in ESSENTIAL and is_needed
            is_exhausted = is_exhausted or is_nothing
            if is_nothing or amount < rest.scalars.get(name, 0):
                maximum[name] = amount
                if is_nothing or not is_owed_stage:
                    self.cuts.append(self._cap_reason(name, cap, amount))
        return EMPTY if is_exhausted else cap_scalars(rest, maximum)

    def _within_user_caps(self, rest: Resources) -> Resources:
        users, contender = self.accounts.users, self.contender
        if not users:
            return rest
        reason = users.why_less(contender, rest.scalars)
        if self.work.stage in BOOKED_STAGES:
            # `_why_closed` has not run for a booking.
            reason = users.why_exhausted(contender) or reason
        if reason is None:
            return rest
        return self._cut(reason, cap_scalars(rest, self.accounts.left_for_user(contender)))

    def _within_plan(self, offered: Resources) -> Resources:
        accounts, work = self.accounts, self.work
        plan = accounts.plan_room(work, self.agent, offered.scalars)
        if plan is None:
            return offered
        rest = cap_scalars(offered, plan.most)
        lost = next((n for n in ESSENTIAL if n in offered.scalars and n not in rest.scalars), "")
        if lost and not self.is_claim:
            rest = EMPTY
        if (
            rest
            and work.stage == "target"
            and not accounts.can_use(work.contender, work.taken + rest)
        ):
            rest = EMPTY
        if rest is offered:
            return offered
        reason = Reason(
            plan.rule,
            book=plan.book,
            preferred=plan.preferred,
            resource=lost,
            most=plan.most,
            wanted=work.wanted,
        )
        return self._cut(reason, rest)

    def _cut(self, reason: Reason, rest: Resources) -> Resources:
        self.cuts.append(reason)
        return rest


def _is_offered_to(contender: Contender, booking: Booking) -> bool:
    is_own = booking.state is State.OPEN and booking.owner is contender
    return is_own or booking.is_left_to(contender)


def _is_unpaid(booking: Booking) -> bool:
    return not booking.wait.paid


def _is_reserved_for(contender: Contender, name: str) -> bool:
    """Return whether the resource key is a reservation that the contender can use."""
    return (
        is_reserved(name)
        and is_for(name, contender.role)
        and (contender.refines or not is_refined(name))
    )
