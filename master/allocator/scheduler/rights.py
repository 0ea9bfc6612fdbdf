"""Decide which running tasks (victims) may be preempted or slowed for waiting work (the claimant).

The rules prevent preemption loops. In each case, the victim has no right to preempt the claimant in
return:

- For a guarantee, the victim is above its own guarantee, and the claimant stays within its own.
- For a share, the victim is above its share, and the claimant stays within its own.
- Preemptible work yields only to a claimant that stays below what the victim's user holds.
- For priority and for a user's own work, the claimant ranks strictly higher.
- For an advance reservation, the resources are closed to the victim.
- For a booking, the victim is preemptible, and the claimant would not be preempted once it runs.
- For idle GPUs, the victim is stopped for good.

A fair share preempts only work that was marked preemptible. Nobody can tell from outside what a
kill destroys, so neither a task's youth nor the claimant's wait is a reason. The price is that one
user can keep a full cluster until their tasks end. Operators bound that with time limits, or opt
into preemption at any age with `--fair-share-wait`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Sequence
from functools import cached_property
from typing import Final, NamedTuple, Protocol

from master.allocator.needs import ORDINARY
from master.allocator.quantities import add
from master.allocator.scheduler import windows
from master.allocator.scheduler.entitlement import (
    has_room,
    rivals_of,
    units_within_guarantee,
    units_within_share,
)
from master.allocator.scheduler.model import Model
from master.allocator.scheduler.policy import Cause, Pool
from master.allocator.scheduler.shares import Node
from master.allocator.scheduler.units import Unit, keeps_minimum, rank_of
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Tenant
from mesos_py.model.default_roles import OTHER_DEFAULT_ROLE
from mesos_py.model.task_units import is_preemptible

# The reasons for preemption that apply even if the waiting work exceeds its fair share.
_BEYOND_SHARE: Final = (
    Cause.PRIORITY,
    Cause.OWN_WORK,
    Cause.RESERVATION,
    Cause.BOOKING,
    Cause.IDLE,
)
# Dominant shares that differ by less than this are equal.
_EPSILON: Final = 1e-9
# How often to check whether the instances of a service have become ready.
_READY_POLL_S: Final = 10.0


def may_borrow(model: Model, wait: Wait, unit: Unit, pool: Pool, *, is_within: bool) -> bool:
    """Return whether the short tasks of `wait` may borrow the CPUs of the task or gang `unit`.

    `is_within` is true if `wait` is within its fair share or guarantee. A loan loses no work and
    ends soon, so it is allowed even if the lender's user falls below its fair share.
    """
    task = unit.first
    mine = pool.shares.path(*wait.contender.pair)
    theirs = model.path(pool, task.framework_id, task.role)
    if task.precedence > 0:
        return False
    if mine[-2] is theirs[-2]:
        return unit.rank < wait.rank
    rivals = rivals_of(mine, theirs)
    mine, theirs = mine[rivals], theirs[rivals]
    if not is_within or any(node.is_within_guarantee(task.resources.scalars) for node in theirs):
        return False
    return _exceeds_share(theirs, ["cpus"]) and has_room(mine, wait)


def yields_to_booking(model: Model, wait: Wait, unit: Unit) -> bool:
    """Return whether `unit` is preemptible work that has overtaken the booked work `wait`.

    Such work yields whatever the fair shares are. Work that was ahead in the queue keeps its
    ordinary protection, as does work that somebody has asked to put first.
    """
    task = unit.first
    if not (unit.since_s > wait.lends_s and unit.is_preemptible) or task.precedence > 0:
        return False
    pool = model.policy.pool_of(task.agent_id)
    mine = pool.shares.path(*wait.contender.pair)
    theirs = model.path(pool, task.framework_id, task.role)
    if mine[-2] is theirs[-2] and (unit.rank > wait.rank or wait.serves(task)):
        return False
    if model.policy.ranking.outranks(task, wait.contender):
        return False
    rivals = theirs[rivals_of(mine, theirs)]
    return not any(node.is_within_guarantee(task.resources.scalars) for node in rivals)


def own_work_ahead(model: Model, wait: Wait) -> Iterator[Wait]:
    """Yield the same user's waiting work that would preempt `wait` once that had started."""
    policy = model.policy
    for other in policy.waits:
        if (
            other.need.priority > wait.need.priority
            and other.contender.owner == wait.contender.owner
            and model.placed_count(other) < other.count
            and policy.agents_for(other) & policy.agents_for(wait)
        ):
            yield other


def _exceeds_share(nodes: Sequence[Node], names: Collection[str]) -> bool:
    """Return whether all nodes of a share-tree path have too much of one of the resources."""
    return any(all(node.excess(name) for node in nodes) for name in names)


def _are_siblings(one: Node, other: Node) -> bool:
    """Return whether rivals have one parent. A plan's leaf consumers are all on the top level."""
    return one.key.consumer.rpartition("/")[0] == other.key.consumer.rpartition("/")[0]


def _is_split_user(one: Node, other: Node) -> bool:
    """Return whether two user nodes stand for one person in the two default roles."""
    role = OTHER_DEFAULT_ROLE.get(one.key.role)
    return role == other.key.role and one.key._replace(role=other.key.role) == other.key


def _is_alone(user: Node, pool: Pool) -> bool:
    """Return whether no other person holds or wants resources of the pool."""
    users = (node for key, node in pool.shares.nodes.items() if key.kind == "user")
    return all(each.key.name == user.key.name or not any(each.want.values()) for each in users)


class Right(NamedTuple):
    """The reason why a task or gang may be preempted.

    If `is_last_resort` is set, this victim is chosen only if no other victim helps.
    """

    cause: Cause
    is_last_resort: bool = False


class Standing(Protocol):
    """What the next waiting task or gang is entitled to.

    Attributes:
        is_entitled: Whether the work is within its fair share or its guarantee.
        is_guaranteed: Whether the work is within its guarantee.
    """

    is_entitled: bool
    is_guaranteed: bool


class Claim:
    """The preemption rights of one `Wait` (the claimant) during one scheduling pass.

    Attributes:
        wake_s: The earliest time at which a delay that protected a victim expires.
        obstacles: The reasons, other than fair shares, why tasks were spared. `explain` shows them.
    """

    def __init__(
        self,
        model: Model,
        wait: Wait,
        standing: Standing | None,
        *,
        is_round: bool,
        waived: Collection[str] = (),
    ) -> None:
        """Set up the preemption rights of `wait`.

        Args:
            standing: What `wait` is entitled to, or None to confirm an earlier pass's victims.
            is_round: Whether new victims may be chosen. If false, only existing notices are kept.
            waived: The delays, "early" or "protected", to ignore in a trial for `explain`.
        """
        self._model = model
        self._policy = model.policy
        self._wait = wait
        self._entitled_s = min(wait.entitled_s, model.now_s)
        self._is_round = is_round
        self._waived = waived
        self._is_confirming = standing is None
        self._is_entitled = standing is None or standing.is_entitled
        self._is_guaranteed = standing is None or standing.is_guaranteed
        # The claimant's nodes that preemptible work has been found to yield to.
        self._gainers: set[Node] = set()
        self.wake_s = math.inf
        self.obstacles: set[str] = set()

    def may_take(self, causes: Collection[Cause | None]) -> bool:
        """Return whether one more waiting task may use the resources that its victims free.

        Victims can free more than the waiting user's fair share. The excess goes to the next
        request in the queue. `causes` has the reasons for the preemptions, some of which allow the
        user to exceed its share.
        """
        policy, wait = self._policy, self._wait
        if self._is_confirming or any(each in _BEYOND_SHARE for each in causes):
            return True
        if wait.need.gang:
            return self._is_entitled or (bool(self._gainers) and Cause.SHARE in causes)
        if any(node.is_short_of_share(wait.size) for node in self._gainers):
            return True
        return bool(units_within_share(policy, wait) or units_within_guarantee(policy, wait))

    def right(self, unit: Unit, pool: Pool, lacking: Collection[str]) -> Right | None:
        """Return why `unit` may be preempted for the `lacking` resources, or None if it may not.

        Advance reservations and idle GPUs come first, and override the victim's guarantee. Next is
        the waiting role's guarantee, which overrides the victim's precedence. Then come priority,
        the rules for a user's own work, and finally fair shares.
        """
        wait, task, policy = self._wait, unit.first, self._policy
        if policy.reach.with_windows and self._is_in_reservation(unit):
            return Right(Cause.RESERVATION) if self._is_in_time(unit) else None
        if task.is_idle and "gpus" in lacking and all(each.is_idle for each in unit.tasks):
            # A task of the same `Need` would probably leave the GPUs idle too.
            is_due = not wait.serves(task) and self._is_due(unit, pool, wait.since_s)
            return Right(Cause.IDLE) if is_due else None
        is_first = self._model.placed_count(wait) < wait.together
        if is_first and yields_to_booking(self._model, wait, unit) and not self._is_behind_own_work:
            return Right(Cause.BOOKING) if self._is_in_time(unit) else None
        mine = pool.shares.path(*wait.contender.pair)
        theirs = self._model.path(pool, task.framework_id, task.role)
        is_same_user, rivals = mine[-2] is theirs[-2], rivals_of(mine, theirs)
        users = mine[-2], theirs[-2]
        mine, theirs = mine[rivals], theirs[rivals]
        held = task.resources.scalars
        if any(node.is_within_guarantee(held) for node in theirs if node.guarantee):
            self.obstacles.add("guaranteed")
            return None
        is_above = bool(theirs) and self._is_above(unit, rivals, lacking)
        guarantees = (node for node in mine if node.guarantee and self._is_guaranteed)
        if any(node.units_within_guarantee(wait.size) for node in guarantees):
            is_due = self._is_due(unit, pool, self._entitled_s, is_guaranteed=True)
            return Right(Cause.GUARANTEE, not is_above) if is_due else None
        if task.precedence > 0:
            # A transaction may preempt tasks of lower precedence (a cluster-wide priority). This
            # task's framework could thus preempt the replacement at once, so spare the task.
            self.obstacles.add("guaranteed")
            return None
        if task.unit.priority != wait.need.priority and _is_split_user(*users):
            # Priority decides in both directions. Otherwise the victim could win the resources
            # back for the fair share of its role. The claimant must stay within its share, or
            # the victim's role would replace its losses at the expense of other people.
            fits = (self._is_entitled and has_room(mine, wait)) or _is_alone(users[0], pool)
            return self._own_work(unit, pool, None) if fits else None
        if is_above and policy.options.preempt and policy.ranking.outranks(wait.contender, task):
            return Right(Cause.PRIORITY) if self._is_due(unit, pool, wait.since_s) else None
        is_within = self._fits_own_framework(mine) if is_same_user else self._is_entitled
        is_within = is_within and has_room(mine, wait)
        yields = unit.is_preemptible and self._yields(unit, pool, mine, theirs, lacking, is_within)
        is_fair = (yields or (is_above and is_within)) and (
            policy.terms(pool, task.role).is_prompt
            or policy.may_take_share(pool, wait, theirs[0], rounds_up=yields)
        )
        if is_fair and (yields or (is_same_user and unit.is_preemptible)):
            self._gainers.add(mine[-1])
        if is_same_user:
            return self._own_work(unit, pool, Right(Cause.SHARE, not is_above) if is_fair else None)
        if not (unit.is_preemptible or policy.options.fair_share_wait_s < math.inf or is_fair):
            # Name the reason that would apply whatever the shares were.
            self.obstacles.add("not-preemptible")
        return self._for_share(unit, pool, rivals, lacking) if is_fair else None

    def _fits_own_framework(self, mine: Sequence[Node]) -> bool:
        """Return whether the rest of a gang fits its framework's part of the user's share."""
        wait = self._wait
        left = wait.together - self._model.placed_count(wait)
        return wait.together == 1 or not mine or mine[-1].units_within_share(wait.size) >= left

    def _is_in_time(self, unit: Unit) -> bool:
        """Return whether `unit` may be chosen in this pass. If not, ask for the next round."""
        is_due = self._is_round or self._has_notice(unit)
        self.wake_s = self.wake_s if is_due else self._model.now_s
        return is_due

    def _for_share(
        self, unit: Unit, pool: Pool, rivals: slice, lacking: Collection[str]
    ) -> Right | None:
        """Return the right to preempt another user's work for a fair share, unless it is spared."""
        if not (self._is_ripe(unit, pool) and self._spares_service(unit)):
            return None
        if self._is_behind_own_work and not self._has_notice(unit):
            return None
        lesser = self._lesser_work(unit, lacking)
        # The victim will preempt its user's less important work in order to restart. That work may
        # be smaller, and would win the resources back unless the user keeps a whole share.
        if lesser and not (
            self._has_notice(unit) or self._is_above(unit, rivals, lacking, may_round=False)
        ):
            return None
        takes_any = self._policy.options.fair_share_wait_s < math.inf or self._policy.is_hurried
        is_next = not any(takes_any or is_preemptible(each.cost) for each in lesser)
        # If `is_next` is false, the victim's user has lower-ranked tasks that should go first.
        # Those tasks may be of no use to the waiting work, so they shield only a service.
        is_allowed = is_next or self._has_notice(unit) or not unit.first.unit.service
        since_s = self._entitled_s if self._is_entitled else self._wait.since_s
        if is_allowed and self._is_due(unit, pool, since_s):
            return Right(Cause.SHARE, is_last_resort=not is_next)
        return None

    def _is_in_reservation(self, unit: Unit) -> bool:
        """Return whether `unit` occupies an advance reservation that covers the waiting tasks."""
        model, wait = self._model, self._wait
        notice_s = self._policy.options.revocation_grace_s
        for task in unit.tasks:
            site = model.site(task.agent_id)
            own = windows.open_to(site.agent, wait.contender.role, model.now_s, notice_s)
            if not own or any(windows.is_for(each, task.role) for each in own):
                continue
            # A backfilled task may have launched late, and so overrun the reservation's start
            # slightly. Spare the task if it ends within the notice period.
            is_ending = task.until_s <= min(each.start_s for each in own) + notice_s
            if not is_ending and model.reserved_seats(wait, site):
                return True
        return False

    def _yields(
        self,
        unit: Unit,
        pool: Pool,
        mine: Sequence[Node],
        theirs: Sequence[Node],
        lacking: Collection[str],
        is_within: bool,
    ) -> bool:
        """Return whether preemptible work yields, because the claimant would still hold less.

        `mine` and `theirs` are the share-tree paths of both sides, from where they diverge.
        """
        wait, capacity = self._wait, pool.shares.capacity
        if not theirs:
            return False
        # Undo the members of the gang that the search has already placed.
        placed = self._model.placed_count(wait) if wait.need.gang else 0
        if not all(node.is_short_of_share(wait.size, placed) for node in mine):
            return False
        # Without this test, the victim could win the resources back for its fair share.
        is_comparable = is_within and _are_siblings(mine[0], theirs[0])
        if not (is_comparable or _exceeds_share(theirs, lacking)):
            return False
        gained, kept = dict(mine[0].held), {name: theirs[0].running(name) for name in capacity}
        add(gained, wait.size, wait.together - placed)
        lead = theirs[0].usage_of(kept, capacity) - mine[0].usage_of(gained, capacity)
        return lead > _EPSILON

    def _own_work(self, unit: Unit, pool: Pool, fair: Right | None) -> Right | None:
        """Return the right to preempt a task or gang of the waiting user, or None.

        `fair` is the right that follows from sharing among the user's frameworks.
        """
        wait, need, task = self._wait, self._wait.need, unit.first
        is_same_framework = task.framework_id == wait.contender.framework_id
        is_cheap = unit.is_preemptible and unit.rank <= wait.rank
        outranks = unit.rank < wait.rank or (is_same_framework and not need.preemptible)
        right = fair if is_cheap else None
        if task.unit.priority < need.priority or (is_cheap and outranks):
            # Do not preempt a task of the same `Need`, because an identical task would replace it.
            right = None if wait.serves(task) else Right(Cause.OWN_WORK)
        # For a last-resort victim, start the preemption delay at the same time as for other users'
        # tasks. Otherwise the last resort would become eligible first, and would be chosen.
        is_last = right and right.is_last_resort and self._is_entitled
        since_s = self._entitled_s if is_last else wait.since_s
        is_allowed = right and self._spares_service(unit) and self._is_due(unit, pool, since_s)
        return right if is_allowed else None

    def _is_above(
        self, unit: Unit, rivals: slice, lacking: Collection[str], *, may_round: bool = True
    ) -> bool:
        """Return whether the user of `unit` can lose `unit` and keep about its fair share.

        It is enough that the user keeps its share of one of the `lacking` resources. Tasks are
        indivisible, so the user may fall short by less than one task, if the task is preemptible
        or the user keeps at least as much as the task holds.

        `rivals` are the levels of the share tree at which the victim competes with the claimant.
        """
        task, by_pool = unit.first, dict[str, tuple[Pool, dict[str, int]]]()
        for each in unit.tasks:
            pool = self._policy.pool_of(each.agent_id)
            add(by_pool.setdefault(pool.group, (pool, {}))[1], each.resources.scalars)
        sizes = task.resources.scalars

        def keeps_share(node: Node, name: str, lost: int) -> bool:
            if may_round and (unit.is_preemptible or node.running(name) - lost >= sizes[name]):
                return node.excess(name) > lost - sizes[name]
            return node.excess(name) >= max(1, lost)

        return any(
            all(
                keeps_share(node, name, amounts.get(name, 0))
                for pool, amounts in by_pool.values()
                for node in self._model.path(pool, task.framework_id, task.role)[rivals]
            )
            for name in lacking
            if name in sizes
        )

    def _is_ripe(self, unit: Unit, pool: Pool) -> bool:
        """Return whether `unit` is preemptible, or the claimant has waited `--fair-share-wait`."""
        terms = self._policy.terms(pool, unit.first.role)
        if terms.is_prompt or self._has_notice(unit):
            return True
        wait_s = self._policy.options.fair_share_wait_s
        if not unit.is_preemptible and wait_s == math.inf:
            self.obstacles.add("not-preemptible")
            return False
        is_ripe = unit.is_preemptible or self._has_come(self._entitled_s + wait_s)
        return is_ripe and (not terms.min_run_s or self._has_come(unit.since_s + terms.min_run_s))

    def _has_come(self, time_s: float) -> bool:
        """Return whether a victim's protection has expired. If not, wake up at `time_s`."""
        if "protected" in self._waived:
            return True
        if self._model.now_s < time_s:
            self.wake_s = min(self.wake_s, time_s)
            self.obstacles.add("protected")
        return self._model.now_s >= time_s

    @cached_property
    def _is_behind_own_work(self) -> bool:
        return any(own_work_ahead(self._model, self._wait))

    def _lesser_work(self, unit: Unit, lacking: Collection[str]) -> list[Tenant]:
        """Return the tasks that the user of a service or urgent task `unit` ranks below it."""
        task, model = unit.first, self._model
        if unit.rank <= ORDINARY:
            return []
        stopped = {(t.framework_id, t.task_id) for each in model.stopped for t in each.tasks}
        user = model.path(self._policy.pool_of(task.agent_id), task.framework_id, task.role)[-2]
        return [
            other
            for framework in user.children
            for other in model.units.of_framework(framework.key.name)
            if other.role == task.role and (other.framework_id, other.task_id) not in stopped
            if rank_of(other) < unit.rank and any(n in other.resources.scalars for n in lacking)
        ]

    def _spares_service(self, unit: Unit) -> bool:
        """Return whether a service keeps enough ready instances if batch work preempts `unit`."""
        task, model = unit.first, self._model
        if not task.unit.service or self._wait.need.service:
            return True
        instances = model.units.instances_of(task)
        if keeps_minimum(instances, (*model.stopped, unit)):
            return True
        self.obstacles.add("service")
        if not all(each.ready for each in instances):
            # Poll, because no event tells the allocator that an instance has become ready.
            self.wake_s = min(self.wake_s, model.now_s + _READY_POLL_S)
        return False

    def _is_due(
        self, unit: Unit, pool: Pool, since_s: float, *, is_guaranteed: bool = False
    ) -> bool:
        """Return whether the preemption delay has passed, and new victims may be chosen now."""
        if self._has_notice(unit) or "early" in self._waived:
            return True
        due_s = self._policy.due_s(pool, self._wait, since_s, is_guaranteed=is_guaranteed)
        if self._policy.terms(pool, unit.first.role).is_prompt:
            due_s = -math.inf
        if self._is_round and due_s <= self._model.now_s:
            return True
        self.wake_s = min(self.wake_s, due_s)
        self.obstacles.add("early")
        return False

    def _has_notice(self, unit: Unit) -> bool:
        return unit.noticed_for == self._wait.contender.framework_id
