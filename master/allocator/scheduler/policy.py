"""Present role weights, guarantees and limits to a scheduling pass.

Under a resource plan, `PlanPolicy` overrides the methods of `Policy`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cached_property
from typing import NamedTuple, Protocol

from master.allocator.needs import allocated
from master.allocator.quantities import Quantities, add, covers, subtract, whole
from master.allocator.roles import Contender, Roster
from master.allocator.scheduler import windows
from master.allocator.scheduler.demand import Want, extend_limits, fill, waiting_wants
from master.allocator.scheduler.reach import Mask, Reach
from master.allocator.scheduler.shares import Node, ShareTree
from master.allocator.scheduler.waits import Wait
from master.allocator.user_caps import UserCaps, describe_cap
from master.allocator.work import is_guest
from mesos_py.allocation import AllocatorOptions, ClusterView, Tenant
from mesos_py.model.messages import Message, framework_name
from mesos_py.policy import ancestors, is_under
from mesos_py.resources import vector
from mesos_py.resources.gpu_surplus import kept_for_gpus


class FrameworkRole(Protocol):
    """A framework and role pair, such as a `Contender` or the owner of a `Tenant`."""

    @property
    def framework_id(self) -> str: ...

    @property
    def role(self) -> str: ...


class Cause(Enum):
    """The reason why waiting work may preempt a running task."""

    GUARANTEE = auto()
    SHARE = auto()
    # The waiting role or framework has a higher priority than the victim's.
    PRIORITY = auto()
    # The victim belongs to the same user, and either ranks lower or is preemptible.
    OWN_WORK = auto()
    # The victim uses resources that an advance reservation holds for the waiting role.
    RESERVATION = auto()
    # The victim is preemptible, and has overtaken the waiting work, which has booked its start.
    BOOKING = auto()
    # The victim has left its GPUs unused for longer than its role allows.
    IDLE = auto()


_WHY = {
    Cause.GUARANTEE: "whose role has less than its guarantee",
    Cause.SHARE: "which has less than its share",
    Cause.PRIORITY: "which has a higher priority",
    Cause.OWN_WORK: "which runs more important work of the same user",
    Cause.RESERVATION: "whose role has an advance reservation on the agent",
    Cause.BOOKING: "which had booked the resources before this task started",
    Cause.IDLE: "which waits for the GPUs that this task has left idle",
}


class Pool(NamedTuple):
    """A set of agents with its own fair shares: the cluster, or a part of a resource plan.

    The pools of one `group` have separate ownership, but draw on the same fair shares.
    """

    name: str
    agents: Mask
    shares: ShareTree
    group: str = ""


class Terms(NamedTuple):
    """How the tasks of a role are preempted.

    Attributes:
        order: Tasks with a lower value are preempted first, whatever they cost.
        min_run_s: Younger tasks are preempted only for a guarantee.
        is_prompt: Whether tasks above their share are preempted at once, and at any age.
    """

    grace_s: float | None = None
    order: tuple[int, ...] = ()
    min_run_s: float = 0.0
    is_prompt: bool = False


@dataclass(slots=True)
class Spent:
    """How much a scheduling pass has preempted, as a task count and as fractions of the cluster."""

    new_tasks: int = 0
    new_fraction: float = 0.0
    # The fraction of the cluster that is being preempted for fair shares. This includes victims
    # chosen in earlier scheduling passes.
    fraction_for_shares: float = 0.0


class Ranking(NamedTuple):
    """How an allocator's order of frameworks differs from that of the default `drf` allocator.

    Attributes:
        outranks: Tests whether one framework has a higher priority than another.
        by_priority: Whether roles and frameworks are ordered by priority first, and then by usage.
        by_chance: Whether a lottery assigns the resources beyond the fair shares.
    """

    outranks: Callable[[FrameworkRole, FrameworkRole], bool]
    by_priority: bool = False
    by_chance: bool = False


class Policy:
    """The role weights, guarantees and limits of the whole cluster, for one scheduling pass.

    Attributes:
        waits: The waiting requests that could start on an empty cluster. Only these count as
            demand.
        impossible: The waiting requests that could never start.
        displaced: For a waiting service, the instances on draining agents that it replaces.
        capped: The requests that a per-user cap holds back, each with the reason.
        is_paused: Whether preemption is suspended.
        is_preview: Whether to ignore preemption delays and rate limits, so that a dry run shows
            everything that a change would preempt.
        allows_loans: Whether short tasks may borrow the CPUs of running tasks.
        is_hurried: Whether `Terms.is_prompt` is set for some role.
        reclaims_first: Whether a plan's consumer reclaims what it owns before it uses other pools.
    """

    is_paused = is_preview = is_hurried = reclaims_first = False
    allows_loans = True

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        view: ClusterView,
        reach: Reach,
        ranking: Ranking,
        waits: Iterable[Wait],
        now_s: float = -math.inf,
    ) -> None:
        self._reserved = _reserved_by_role(options, reach, now_s)
        self.options = options
        self.roster = roster
        self.view = view
        self.reach = reach
        self.ranking = ranking
        self.hold_s = options.revocation_hold_s
        self._guaranteed = [role for role in roster.roles.values() if role.policy.guarantee]
        self._masks: dict[Wait, Mask] = {}
        self._ceilings: dict[tuple[str, bool], Quantities] = {}
        self.waits: list[Wait] = []
        self.impossible: list[Wait] = []
        for wait in waits:
            (self.waits if self.could_start(wait) else self.impossible).append(wait)
        self.displaced = self._find_displaced()
        self.caps, self.capped = self.new_caps(), dict[Wait, str]()
        if roster.user_caps:
            self._apply_caps()
        self.pools = self._make_pools()

    def _apply_caps(self) -> None:
        """Hold back the work that exceeds a cap, and its user's later work for the same room."""
        firsts: dict[tuple[str, str], tuple[set[str], str]] = {}
        for wait in sorted(self.waits, key=lambda w: (w.importance, -w.queued_s), reverse=True):
            lacking, why = firsts.get(wait.contender.owner, (set(), ""))
            if not self.within_caps(wait, wait.count) and not lacking:
                lacking = self.caps.lacking(wait.contender, wait.need, wait.together)
                why = self.capped[wait] + f", and {wait.need.name!r} comes first"
                firsts[wait.contender.owner] = lacking, why
            elif lacking & wait.size.keys() and wait not in self.displaced:
                self.capped.setdefault(wait, why)
        self.waits = [wait for wait in self.waits if wait not in self.capped]

    def new_caps(self) -> UserCaps:
        """Return the usage of capped users, without the instances that a drain displaces."""
        caps = UserCaps(self.roster, self.view)
        for task in (task for tasks in self.displaced.values() for task in tasks):
            caps.charge((task.framework_id, task.role), task.resources.scalars, -1)
        return caps

    def _find_displaced(self) -> dict[Wait, list[Tenant]]:
        found: dict[Wait, list[Tenant]] = {}
        for agent in sorted(self.reach.draining, key=lambda each: each.evacuate_s):
            for task in (each for each in self.view.tenants(agent.agent_id) if each.unit.service):
                successors = (w for w in self.waits if w.need.service and w.serves(task))
                if wait := next((w for w in successors if len(found.get(w, ())) < w.count), None):
                    found.setdefault(wait, []).append(task)
        return found

    def _make_pools(self) -> list[Pool]:
        agents, holdings = self.reach.everywhere, holdings_of(self.roster, self.view)
        for wait, tasks in self.displaced.items():
            leaving = vector.total(task.resources for task in tasks).scalars
            holdings[wait.contender] = subtract(holdings.get(wait.contender, {}), leaving)
        waiting = self._waiting_wants(agents, holdings)
        tree = _tree(self.options, self.roster, self.reach, holdings, waiting)
        for role, amounts in self._reserved.items():
            tree.role_path(role)[-1].reserved = amounts
        if any(node.limit for node in tree.nodes.values()):
            sizes = ((wait.contender, wait.size) for wait in self.waits)
            extend_limits(tree, [*holdings.items(), *sizes])
        kept: Quantities = {}
        if self.reach.with_gpus and not all(wait.contender.gpu_capable for wait in self.waits):
            # What is kept for GPUs that nobody wants is in nobody's share.
            total = self.reach.capacity(self.reach.with_gpus)
            kept = kept_for_gpus(total, max(0, total.get("gpus", 0) - tree.root.demand("gpus")))
        _divide(self.options, tree, subtract(tree.capacity, kept), with_past=True)
        return [Pool("", agents, tree)]

    def _waiting_wants(self, agents: Mask, holdings: Mapping[Contender, Quantities]) -> list[Want]:
        def allowed(contender: Contender) -> dict[str, int]:
            held = holdings.get(contender, {})
            has_guests = any(is_guest(need, self.options) for need in contender.needs)
            most = self._ceiling(contender.role, is_guest=has_guests)
            return {name: milli - held.get(name, 0) for name, milli in most.items()}

        waits = self.waits
        if self.roster.user_caps:
            caps = self.new_caps()
            waits = [w for w in waits if not w.is_guess and self.agents_for(w) & agents]
            waits.sort(key=lambda wait: wait.rank, reverse=True)
            waits = [replace(w, count=caps.take(w.contender, w.need, w.count)) for w in waits]
        return waiting_wants(waits, self.reach, agents, allowed)

    def within_caps(self, wait: Wait, count: int) -> int:
        """Return how many of `count` tasks the per-user caps allow. If none, record the reason."""
        most, why = self.caps.fitting(wait.contender, wait.need, count)
        if why and not most:
            self.capped[wait] = describe_cap(why)
        return most

    def could_start(self, wait: Wait) -> bool:
        """Return whether the next task or gang of `wait` could start on an empty cluster."""
        if not self.reach.can_fit(wait.contender, wait.need, wait.together):
            return False
        most = self._ceiling(wait.contender.role, is_guest=is_guest(wait.need, self.options))
        return all(wait.together * m <= most.get(n, math.inf) for n, m in wait.size.items())

    def _ceiling(self, role: str, *, is_guest: bool) -> Quantities:
        """Return the most that a role could ever hold, given its limits and others' guarantees."""
        if (role, is_guest) not in self._ceilings:
            self._ceilings[role, is_guest] = self._find_ceiling(role, is_guest=is_guest)
        return self._ceilings[role, is_guest]

    def _find_ceiling(self, role: str, *, is_guest: bool) -> Quantities:
        most: dict[str, int] = {}
        # Subtract other roles' guarantees from the cluster's total. Skip this if the role might use
        # dedicated agents or reserved resources, because those guarantees do not apply there.
        has_own = self.reach.reservations or any(is_under(role, each) for each in self._reserved)
        if self._guaranteed and not (is_guest or has_own or self.reach.has_reserved):
            most = dict(self.view.cluster_total())
            others = {each.name: each for each in self._guaranteed if not is_under(role, each.name)}
            for name, each in others.items():
                if others.keys().isdisjoint(ancestors(name)[1:]):
                    add(most, each.policy.guarantee, -1)
        for above in reversed(ancestors(role)):
            policy = self.roster.tree[above].policy
            most.update((n, max(m, most[n])) for n, m in policy.guarantee.items() if n in most)
            most.update((n, min(m, most.get(n, m))) for n, m in policy.limit.items())
        return most

    def is_assured(self, contender: Contender) -> bool:
        """Return whether a user stays within its fair share even if all demand is unlimited."""
        held = self.pools[0].shares.path(*contender.pair)[-2].held
        return covers(self._least_shares.path(*contender.pair)[-2].share, held)

    @cached_property
    def _least_shares(self) -> ShareTree:
        return least_shares(self.options, self.roster, self.view, self.reach)

    @cached_property
    def has_guests(self) -> bool:
        """Whether any waiting work may use idle resources that are kept for others."""
        return any(is_guest(wait.need, self.options) for wait in self.waits)

    def why_never(self, wait: Wait) -> str:
        """Explain why work can never start, although it fits the agents and its role's limits."""
        return "the guarantees of other roles leave too little for it (quota)"

    def why_held_back(self, wait: Wait) -> str:
        """Name the setting that forbids preemption for `wait` despite its fair share, or ""."""
        return ""

    def agents_for(self, wait: Wait) -> Mask:
        """Return the agents that, if empty, could run a task of `wait`."""
        mask = self._masks.get(wait)
        if mask is None:
            mask = self._masks[wait] = self.reach.of_need(wait.contender, wait.need)
        return mask

    def pool_of(self, agent_id: str) -> Pool:
        return self.pools[0]

    def pools_for(self, contender: Contender) -> Sequence[Pool]:
        """Return the agent pools in the order in which a framework's tasks should fill them."""
        return self.pools

    def position(self, node: Node) -> tuple[float, ...]:
        """Return a sort key that puts the share-tree node furthest below its fair share first."""
        return -node.priority if self.ranking.by_priority else 0, self.pools[0].shares.usage(node)

    def due_s(self, pool: Pool, wait: Wait, since_s: float, *, is_guaranteed: bool) -> float:
        """Return when `wait` may begin to preempt, if it has been eligible since `since_s`."""
        return -math.inf if self.is_preview else since_s + self.options.revocation_patience_s

    def may_take_share(self, pool: Pool, wait: Wait, victim: Node, *, rounds_up: bool) -> bool:
        """Return whether `wait` may preempt tasks under the node `victim` to get its fair share.

        `rounds_up` means that the waiting user's share covers only part of a task, and that
        `victim` would keep its whole share.
        """
        return True

    def terms(self, pool: Pool, role: str) -> Terms:
        return _DEFAULT_TERMS

    def is_enough(self, spent: Spent, *, is_guaranteed: bool) -> bool:
        """Return whether this preemption round has reached the configured rate limit."""
        return not self.is_preview and spent.new_fraction >= self.options.revocation_cap - 1e-9

    def reason(self, pool: Pool, claimant: Contender, victim_role: str, cause: Cause) -> str:
        """Build the message that tells a framework why its task is being preempted."""
        return Message(
            "for ", framework_name(claimant.name, claimant.framework_id), ", ", _WHY[cause]
        )


_DEFAULT_TERMS = Terms()


def holdings_of(roster: Roster, view: ClusterView) -> dict[Contender, Quantities]:
    """Return the resources of each framework's tasks and executors, omitting idle frameworks."""
    found = {}
    for one in roster.all_contenders():
        with suppress(Exception):  # The allocation cycle reports unreadable records.
            if any((held := allocated(view, one.framework_id, one.role)).values()):
                found[one] = held
    return found


def _reserved_by_role(
    options: AllocatorOptions, reach: Reach, now_s: float
) -> dict[str, dict[str, int]]:
    """Sum the active and imminent advance reservations by role."""
    found: dict[str, dict[str, int]] = {}
    for agent in reach.with_windows:
        for each in agent.windows:
            if each.role and each.start_s - options.revocation_grace_s <= now_s < each.end_s:
                add(found.setdefault(each.role, {}), windows.amounts_of(each, agent))
    return found


def _tree(
    options: AllocatorOptions,
    roster: Roster,
    reach: Reach,
    holdings: Mapping[Contender, Quantities],
    waiting: Sequence[Want],
) -> ShareTree:
    capacity = dict(reach.capacity(reach.everywhere))
    tree = ShareTree(roster, capacity, options.unfair)
    for role in (each for each in roster.roles.values() if each.policy.guarantee):
        tree.role_path(role.name)
        capacity.update((name, capacity.get(name, 0)) for name in role.policy.guarantee)
    fill(tree, holdings, waiting, reach, reach.everywhere)
    return tree


def _divide(
    options: AllocatorOptions, tree: ShareTree, total: Quantities, *, with_past: bool
) -> None:
    amounts = {name: total.get(name, 0) if options.fair_guarantee else 0 for name in tree.capacity}
    tree.divide(tree.root, amounts, with_past=with_past)


def least_shares(
    options: AllocatorOptions, roster: Roster, view: ClusterView, reach: Reach
) -> ShareTree:
    """Return the shares that would apply if every active framework wanted all that it can use.

    These shares do not change with demand, so the master reports them to schedulers as guaranteed.
    GPUs and other scarce resources are divided only among the frameworks that hold them, need them
    or have them guaranteed.
    """
    wants, scarce = [], {"gpus", *options.unfair}
    for one in roster.all_contenders():
        with suppress(Exception):  # The allocation cycle reports unreadable records.
            used = _held_names(view, one)
            mask = reach.of_needs(one) if one.needs else reach.of_contender(one)
            if mask and (one.contending or one.needs or used):
                used.update(name for need in one.needs for name in need.resources.scalars)
                used.update(n for r in ancestors(one.role) for n in roster.tree[r].policy.guarantee)
                capacity = reach.capacity(mask).items()
                amounts = {n: m for n, m in capacity if n in used or n not in scarce}
                wants.append(Want(one, mask, amounts))
    tree = _tree(options, roster, reach, {}, wants)
    _divide(options, tree, tree.capacity, with_past=False)
    return tree


def guarantees_by_framework(shares: ShareTree) -> dict[str, dict[str, int]]:
    """Sum each framework's fair shares over its roles, omitting frameworks without a share."""
    found: dict[str, dict[str, int]] = {}
    for key, node in shares.nodes.items():
        if key.kind == "framework":
            add(found.setdefault(key.name, {}), node.share)
    return {name: amounts for name, each in found.items() if (amounts := whole(each))}


class Guarantees:
    """A cache of each framework's result from `least_shares`.

    The master asks for the shares every second, and computing them visits every framework.
    """

    def __init__(self, options: AllocatorOptions, roster: Roster) -> None:
        self._options, self._roster = options, roster
        self._inputs: object = None
        self._known: dict[str, dict[str, int]] = {}

    def forget(self) -> None:
        """Invalidate the cache. Call this when a framework or a role's policy changes."""
        self._inputs = None

    def get(self, view: ClusterView, reach: Reach) -> Mapping[str, Mapping[str, int]]:
        inputs: object = None
        with suppress(Exception):  # The allocation cycle reports unreadable records.
            inputs = reach, [_held_names(view, one) for one in self._roster.all_contenders()]
        if inputs is None or inputs != self._inputs:
            shares = least_shares(self._options, self._roster, view, reach)
            self._inputs, self._known = inputs, guarantees_by_framework(shares)
        return self._known


def _held_names(view: ClusterView, contender: Contender) -> set[str]:
    return {name for name, milli in view.held(*contender.pair).items() if milli}
