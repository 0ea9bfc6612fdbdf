"""Decide which running tasks (victims) may be preempted or slowed for waiting work (the claimant).

The rules prevent preemption loops. In each case, the victim has no right to preempt the claimant in
return:

- For a guarantee, the victim is above its own guarantee, and the claimant stays within its own.
- For a share, the victim is above its share, and the claimant stays within its own. If the victim
  keeps its whole share, the claimant may exceed its own by a part of a task.
- For priority and for a user's own work, the claimant ranks strictly higher.
- For an advance reservation, the resources are closed to the victim.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple, Protocol

from master.allocator.needs import ORDINARY
from master.allocator.quantities import add, dominant, least
from master.allocator.scheduler import windows
from master.allocator.scheduler.entitlement import (
    has_room,
    may_round_up,
    rivals_of,
    units_within_guarantee,
    units_within_share,
)
from master.allocator.scheduler.model import Model
from master.allocator.scheduler.policy import Cause, Pool
from master.allocator.scheduler.shares import SHARE_TOLERANCE, Node
from master.allocator.scheduler.units import CHEAP_S, Unit, keeps_minimum, rank_of
from master.allocator.scheduler.waits import Wait

# The reasons for preemption that apply even if the waiting work exceeds its fair share.
_BEYOND_SHARE: Final = (Cause.PRIORITY, Cause.OWN_WORK, Cause.RESERVATION)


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
    is_above = all(
        node.running("cpus") + node.unused_below("cpus")
        > node.protected_share("cpus") * SHARE_TOLERANCE
        for node in theirs
    )
    return is_above and has_room(mine, wait)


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
        # Whether another framework of the same user holds more than its part of the user's share.
        self._has_own_rival = False
        # Whether a preemption was allowed for a waiting task that only partly fits its user's fair
        # share.
        self._rounds_up = False
        self.wake_s = math.inf
        self.obstacles: set[str] = set()

    def may_take(self, causes: Iterable[Cause | None]) -> bool:
        """Return whether one more waiting task may use the resources that its victims free.

        Victims can free more than the waiting user's fair share. The excess goes to the next
        request in the queue. `causes` has the reasons for the preemptions, some of which allow the
        user to exceed its share.
        """
        policy, wait = self._policy, self._wait
        if self._is_confirming or any(each in _BEYOND_SHARE for each in causes):
            return True
        if wait.need.gang:
            return self._is_entitled
        if self._has_own_rival:
            paths = (pool.shares.path(*wait.contender.pair) for pool in policy.pools)
            if any(path[-1].units_within_share(wait.size) for path in paths):
                return True
        if self._rounds_up and may_round_up(policy, wait):
            return True
        return bool(units_within_share(policy, wait) or units_within_guarantee(policy, wait))

    def right(self, unit: Unit, pool: Pool, lacking: Collection[str]) -> Right | None:
        """Return why `unit` may be preempted for the `lacking` resources, or None if it may not.

        An advance reservation is checked first, and overrides the victim's guarantee. Next comes
        the waiting role's guarantee, which overrides the victim's precedence. Then come priority,
        the rules for a user's own work, and finally fair shares.
        """
        wait, task, policy = self._wait, unit.first, self._policy
        if policy.reach.with_windows and self._is_in_reservation(unit):
            is_due = self._is_round or self._has_notice(unit)
            self.wake_s = self.wake_s if is_due else self._model.now_s
            return Right(Cause.RESERVATION) if is_due else None
        mine = pool.shares.path(*wait.contender.pair)
        theirs = self._model.path(pool, task.framework_id, task.role)
        is_same_user, rivals = mine[-2] is theirs[-2], rivals_of(mine, theirs)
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
        if is_above and policy.options.preempt and policy.ranking.outranks(wait.contender, task):
            return Right(Cause.PRIORITY) if self._is_due(unit, pool, wait.since_s) else None
        fits = is_above and (self._is_entitled or is_same_user) and has_room(mine, wait)
        rounds_up = (
            is_above
            and not (fits or is_same_user)
            and self._can_round_up(unit, mine)
            and self._is_above(unit, rivals, lacking, is_exact=True)
        )
        is_fair = (fits or rounds_up) and (
            policy.terms(pool, task.role).is_prompt
            or policy.may_take_share(pool, wait, theirs[0], rounds_up=rounds_up)
        )
        if is_same_user:
            return self._own_work(unit, pool, is_fair, is_same_framework=not theirs)
        if not (is_fair and self._spares_service(unit) and self._is_ripe(unit, pool)):
            return None
        self._rounds_up |= rounds_up
        is_next = self._is_next_of_owner(unit, lacking)
        # If `is_next` is false, the victim's user has lower-ranked tasks that should go first.
        # Those tasks may be of no use to the waiting work, so they shield a batch task only until
        # `--fair-share-wait` has passed.
        is_allowed = (
            is_next or self._has_notice(unit) or (not task.unit.service and self._has_waited())
        )
        if is_allowed and self._is_due(unit, pool, wait.since_s if rounds_up else self._entitled_s):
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

    def _can_round_up(self, unit: Unit, mine: Sequence[Node]) -> bool:
        """Return whether a task that only partly fits its fair share may preempt `unit`.

        The unused part of a share is often smaller than one task. Without this rule, a user with an
        endless supply of preemptible tasks would keep that part of every other user's share.
        """
        wait = self._wait
        is_suitable = unit.is_preemptible and not wait.need.gang
        return is_suitable and all(node.is_short_of_share(wait.size) for node in mine)

    def _own_work(
        self, unit: Unit, pool: Pool, is_fair: bool, *, is_same_framework: bool
    ) -> Right | None:
        """Return the right to preempt a task or gang of the waiting user, or None."""
        wait, need = self._wait, self._wait.need
        is_cheap = unit.is_preemptible and unit.rank == wait.rank
        if need.surge and unit.rank == (need.priority, False) and not self._is_cheap(unit):
            # The waiting task is an extra instance for a rolling update. The service is already
            # running, so the update does not justify killing a long-running batch task.
            self.obstacles.add("surge")
            return None
        if unit.rank < wait.rank or (is_cheap and is_same_framework and not need.preemptible):
            # Do not preempt a task of the same `Need`, because an identical task would replace it.
            is_twin = is_same_framework and unit.first.unit.need in ("", need.name)
            right = None if is_twin else Right(Cause.OWN_WORK)
        else:
            evens_out = is_cheap and not is_fair and self._evens_out(unit, pool)
            right = Right(Cause.SHARE, evens_out) if is_cheap and (is_fair or evens_out) else None
            self._has_own_rival |= right is not None
        # For a last-resort victim, start the preemption delay at the same time as for other users'
        # tasks. Otherwise the last resort would become eligible first, and would be chosen.
        since_s = self._entitled_s if right and right.is_last_resort else wait.since_s
        is_allowed = right and self._spares_service(unit) and self._is_due(unit, pool, since_s)
        return right if is_allowed else None

    def _evens_out(self, unit: Unit, pool: Pool) -> bool:
        """Return whether preempting `unit` balances two frameworks of the same user.

        The victim's framework must keep at least as much as the waiting framework then holds. This
        matters if the user cannot reach its fair share, for example because other users' tasks are
        protected. The user's first framework would otherwise keep all of the user's resources.
        """
        wait, task, capacity = self._wait, unit.first, pool.shares.capacity
        if not self._is_entitled or wait.need.gang:
            return False
        node = pool.shares.path(*wait.contender.pair)[-1]
        mine = dict(node.held)
        theirs = dict(self._model.path(pool, task.framework_id, task.role)[-1].held)
        add(mine, wait.size)
        add(theirs, task.resources.scalars, -len(unit.tasks))
        is_enough = dominant(theirs, capacity) >= dominant(mine, capacity)
        return is_enough and node.units_within_share(wait.size) > 0

    def _is_above(
        self, unit: Unit, rivals: slice, lacking: Collection[str], *, is_exact: bool = False
    ) -> bool:
        """Return whether the user of `unit` would still have its fair share after losing `unit`.

        It is enough that the user keeps its share of one of the `lacking` resources.

        Args:
            rivals: The levels of the share tree at which the victim competes with the waiting work.
            is_exact: Whether to forbid even the small shortfall that `_rounding` allows.
        """
        task, by_pool = unit.first, dict[str, tuple[Pool, dict[str, int]]]()
        for each in unit.tasks:
            pool = self._policy.pool_of(each.agent_id)
            add(by_pool.setdefault(pool.name, (pool, {}))[1], each.resources.scalars)

        def keeps_share(name: str) -> bool:
            for pool, amounts in by_pool.values():
                path = self._model.path(pool, task.framework_id, task.role)
                for node in path[rivals]:
                    # Count only running tasks. A newly placed task may never start, so it must not
                    # cause a running task to be killed.
                    left = node.running(name) - amounts.get(name, 0)
                    # A role's share includes its subroles' unused guarantees. Subtract those,
                    # because the role's other tasks cannot use them.
                    share = node.protected_share(name) * SHARE_TOLERANCE - node.unused_below(name)
                    if is_exact and left + node.unused_below(name) < node.protected_share(name):
                        return False
                    if left + self._rounding(unit, name, left) <= share:
                        return False
            return True

        return any(keeps_share(name) for name in lacking if name in task.resources.scalars)

    def _rounding(self, unit: Unit, name: str, left: int) -> int:
        """Return how far below its fair share a user may fall by losing `unit` (exclusive).

        Tasks are indivisible, so some shortfall must be allowed. `left` is the amount of the
        resource that the user would keep.

        The bound is normally the size of the victim or of the waiting task, whichever is smaller.
        No shortfall is allowed if the user would keep nothing. With a looser bound, a backlog of
        small tasks would kill a large task every time it started.

        Work that began to wait after the victim started may use the victim's whole size as the
        bound. The victim must then be preemptible, or no larger than the waiting task or `left`.
        """
        size, wanted = unit.first.resources.scalars[name], self._wait.size.get(name, 0)
        is_later = self._wait.since_s >= unit.since_s
        if is_later and (unit.is_preemptible or size <= max(left, wanted)):
            return size
        return min(size, wanted) if left > 0 else 1

    def _is_cheap(self, unit: Unit) -> bool:
        is_young = self._model.now_s - unit.since_s < CHEAP_S
        return unit.is_preemptible or is_young or self._has_notice(unit)

    def _is_ripe(self, unit: Unit, pool: Pool) -> bool:
        """Return whether `unit` is cheap to preempt, or `--fair-share-wait` has elapsed."""
        terms = self._policy.terms(pool, unit.first.role)
        if terms.is_prompt or self._has_notice(unit):
            return True
        is_ripe = self._is_cheap(unit) or self._has_waited()
        return is_ripe and (not terms.min_run_s or self._has_come(unit.since_s + terms.min_run_s))

    def _has_waited(self) -> bool:
        return self._has_come(self._entitled_s + self._policy.options.fair_share_wait_s)

    def _has_come(self, time_s: float) -> bool:
        """Return whether a victim's protection has expired. If not, wake up at `time_s`."""
        if "protected" in self._waived:
            return True
        if self._model.now_s < time_s:
            self.wake_s = min(self.wake_s, time_s)
            self.obstacles.add("protected")
        return self._model.now_s >= time_s

    def _is_next_of_owner(self, unit: Unit, lacking: Collection[str]) -> bool:
        """Return whether `unit` is next in line for preemption among its user's tasks.

        The result is false if the user has enough lower-ranked work to lose instead. Preempting
        `unit` would then cause a second kill, because the user would preempt that lower-ranked work
        to restart `unit`.
        """
        task, model = unit.first, self._model
        if unit.rank <= ORDINARY or (unit.is_preemptible and not task.unit.service):
            return True
        stopped = {(t.framework_id, t.task_id) for each in model.stopped for t in each.tasks}
        user = model.path(self._policy.pool_of(task.agent_id), task.framework_id, task.role)[-2]
        lower: dict[str, int] = {}
        for framework in user.children:
            for other in model.units.of_framework(framework.key.name):
                is_lower = other.role == task.role and rank_of(other) < unit.rank
                if is_lower and (other.framework_id, other.task_id) not in stopped:
                    add(lower, other.resources.scalars)
        smaller = least(task.resources.scalars, self._wait.size)
        enough = dict.fromkeys(smaller, 1) if task.unit.service else smaller
        return not any(lower.get(name, 0) >= enough[name] for name in lacking if name in enough)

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
            self.wake_s = min(self.wake_s, model.now_s + CHEAP_S / 6)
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
