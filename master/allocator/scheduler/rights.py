"""Decide which running units a waiting need may preempt or pause.

No victim can take its resources straight back, so kills stop while demand stays the same:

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

# The causes that do not depend on the claimant's share.
_BEYOND_SHARE: Final = (Cause.PRIORITY, Cause.OWN_WORK, Cause.RESERVATION)


def may_pause(model: Model, wait: Wait, unit: Unit, pool: Pool, *, is_within: bool) -> bool:
    """Return whether a short need may pause a unit.

    `is_within` is true if the need is within its share or guarantee.

    A pause loses nothing and ends soon, so it may take the unit's owner below its share.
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
    if is_above and any(node.units_within_guarantee(wait.size) for node in mine):
        return True
    is_fair = is_above and has_room(mine, wait)
    return is_fair and model.policy.may_take_share(pool, wait, theirs[0], rounds_up=False)


class Right(NamedTuple):
    """Why a unit may be preempted. A last resort is chosen only if no other victim helps."""

    cause: Cause
    is_last_resort: bool = False


class Standing(Protocol):
    """Whether a need's next unit is within its share or guarantee, and whether it is guaranteed."""

    is_entitled: bool
    is_guaranteed: bool


class Claim:
    """The rights of one need in one pass.

    Attributes:
        wake_s: When time alone will next allow a victim that was refused.
        obstacles: Why victims were refused, if not for their share, for `explain`.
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
        """Create a claim. Unless `is_round` is set, the claim can only keep existing notices.

        `standing` is None for the units for which an earlier pass has already chosen victims.
        `waived` names the delays, "early" or "protected", that a trial for `explain` ignores.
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
        # Whether a victim was allowed for a task that its user's share covers only in part.
        self._rounds_up = False
        self.wake_s = math.inf
        self.obstacles: set[str] = set()

    def may_take(self, causes: Iterable[Cause | None]) -> bool:
        """Return whether one more task may use resources freed by victims with these causes.

        Freed resources beyond the need's share go to the next need in the order.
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
        """Return the right to preempt a unit for the `lacking` resources, or None.

        An advance reservation is checked first, and overrides the victim's guarantee. Next comes
        the claimant's guarantee, which overrides the victim's precedence. Then come priority, the
        rules for a user's own work, and finally fair shares.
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
            # A task with precedence would preempt the claimant in turn.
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
        # The owner's lower-ranked work normally goes first. Preempting that work may not help the
        # claimant, so it must not shield this batch unit forever.
        is_allowed = (
            is_next or self._has_notice(unit) or (not task.unit.service and self._has_waited())
        )
        if is_allowed and self._is_due(unit, pool, wait.since_s if rounds_up else self._entitled_s):
            return Right(Cause.SHARE, is_last_resort=not is_next)
        return None

    def _is_in_reservation(self, unit: Unit) -> bool:
        """Return whether a unit is in the way of an advance reservation that covers the need."""
        model, wait = self._model, self._wait
        notice_s = self._policy.options.revocation_grace_s
        for task in unit.tasks:
            site = model.site(task.agent_id)
            own = windows.open_to(site.agent, wait.contender.role, model.now_s, notice_s)
            if not own or any(windows.is_for(each, task.role) for each in own):
                continue
            # A task that was admitted to end by the start may have been launched a little late.
            is_ending = task.until_s <= min(each.start_s for each in own) + notice_s
            if not is_ending and model.reserved_seats(wait, site):
                return True
        return False

    def _can_round_up(self, unit: Unit, mine: Sequence[Node]) -> bool:
        """Return whether a task that exceeds its share only in part may displace a unit.

        Otherwise an owner of endless preemptible tasks would keep the part of every other share
        that is too small for a whole task.
        """
        wait = self._wait
        is_suitable = unit.is_preemptible and not wait.need.gang
        return is_suitable and all(node.is_short_of_share(wait.size) for node in mine)

    def _own_work(
        self, unit: Unit, pool: Pool, is_fair: bool, *, is_same_framework: bool
    ) -> Right | None:
        """Apply the rules for a unit of the claimant's own user."""
        wait, need = self._wait, self._wait.need
        is_cheap = unit.is_preemptible and unit.rank == wait.rank
        if need.surge and unit.rank == (need.priority, False) and not self._is_cheap(unit):
            # The service is already running, so its update does not justify killing a long task.
            self.obstacles.add("surge")
            return None
        if unit.rank < wait.rank or (is_cheap and is_same_framework and not need.preemptible):
            # Do not preempt a task of the same need, which an identical task would replace.
            is_twin = is_same_framework and unit.first.unit.need in ("", need.name)
            right = None if is_twin else Right(Cause.OWN_WORK)
        else:
            evens_out = is_cheap and not is_fair and self._evens_out(unit, pool)
            right = Right(Cause.SHARE, evens_out) if is_cheap and (is_fair or evens_out) else None
            self._has_own_rival |= right is not None
        # Delay a last-resort victim for as long as other users' tasks, so that it is not chosen
        # before them.
        since_s = self._entitled_s if right and right.is_last_resort else wait.since_s
        is_allowed = right and self._spares_service(unit) and self._is_due(unit, pool, since_s)
        return right if is_allowed else None

    def _evens_out(self, unit: Unit, pool: Pool) -> bool:
        """Return whether the unit's framework would keep as much as the claimant then holds.

        A user that cannot reach its share, for example because the work of others is protected,
        would otherwise leave all of its resources to its first framework.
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
        """Return whether the unit's owner keeps its share of a lacking resource without the unit.

        `rivals` selects the levels of the owner's path that compete with the claimant. Unless
        `is_exact`, the owner may fall below its share by rounding.
        """
        task, by_pool = unit.first, dict[str, tuple[Pool, dict[str, int]]]()
        for each in unit.tasks:
            pool = self._policy.pool_of(each.agent_id)
            add(by_pool.setdefault(pool.name, (pool, {}))[1], each.resources.scalars)

        def keeps_share(name: str) -> bool:
            for pool, amounts in by_pool.values():
                path = self._model.path(pool, task.framework_id, task.role)
                for node in path[rivals]:
                    # Count only running tasks, so that none is killed because of a placed task that
                    # may never start.
                    left = node.running(name) - amounts.get(name, 0)
                    # Shares include the idle guarantees of subroles.
                    share = node.protected_share(name) * SHARE_TOLERANCE - node.unused_below(name)
                    if is_exact and left + node.unused_below(name) < node.protected_share(name):
                        return False
                    if left + self._rounding(unit, name, left) <= share:
                        return False
            return True

        return any(keeps_share(name) for name in lacking if name in task.resources.scalars)

    def _rounding(self, unit: Unit, name: str, left: int) -> int:
        """Return how far a preemption may take the owner below its share, as an exclusive bound.

        As a rule, this is the smaller of the two tasks, and the owner must have something `left`.
        Otherwise, a backlog of small tasks would kill a large task at every start. A need that
        arrives later than the unit may also displace a unit that is preemptible, that is no larger
        than its own task, or whose owner has as much left.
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
        """Return whether a unit is cheap, or the claimant has waited long enough for any unit."""
        terms = self._policy.terms(pool, unit.first.role)
        if terms.is_prompt or self._has_notice(unit):
            return True
        is_ripe = self._is_cheap(unit) or self._has_waited()
        return is_ripe and (not terms.min_run_s or self._has_come(unit.since_s + terms.min_run_s))

    def _has_waited(self) -> bool:
        return self._has_come(self._entitled_s + self._policy.options.fair_share_wait_s)

    def _has_come(self, time_s: float) -> bool:
        """Return whether a protection has ended, and otherwise ask for a pass when it does."""
        if "protected" in self._waived:
            return True
        if self._model.now_s < time_s:
            self.wake_s = min(self.wake_s, time_s)
            self.obstacles.add("protected")
        return self._model.now_s >= time_s

    def _is_next_of_owner(self, unit: Unit, lacking: Collection[str]) -> bool:
        """Return whether the unit is next to go, because its owner has little lower-ranked work.

        If the owner had enough lower-ranked work, it would preempt that work, at any age, to
        restart the unit.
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
        """Return whether preempting the unit for batch work leaves enough ready instances."""
        task, model = unit.first, self._model
        if not task.unit.service or self._wait.need.service:
            return True
        instances = model.units.instances_of(task)
        if keeps_minimum(instances, (*model.stopped, unit)):
            return True
        self.obstacles.add("service")
        if not all(each.ready for each in instances):
            # No event tells the allocator that an instance has become ready.
            self.wake_s = min(self.wake_s, model.now_s + CHEAP_S / 6)
        return False

    def _is_due(
        self, unit: Unit, pool: Pool, since_s: float, *, is_guaranteed: bool = False
    ) -> bool:
        """Return whether the claim is old enough, and this pass may give new notices."""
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
