"""Choose the cheapest running tasks and gangs to preempt for a framework's waiting tasks."""

from __future__ import annotations

import heapq
from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from operator import attrgetter
from typing import Final, NamedTuple

from master.allocator.quantities import Quantities, dominant, subtract
from master.allocator.scheduler import gpu_models
from master.allocator.scheduler.entitlement import units_within_guarantee
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.policy import Cause, Spent
from master.allocator.scheduler.prices import (
    FREE,
    Choice,
    Price,
    costs_of,
    harm_of,
    helps,
    is_reserved_elsewhere,
    supply_of,
    total_price,
)
from master.allocator.scheduler.rights import Claim
from master.allocator.scheduler.units import Unit
from master.allocator.scheduler.waits import Wait
from mesos_py.victims import VictimPolicy

# One scheduling pass may search _MAX_SEARCHES agents for victims. Each task that the search places
# adds _SEARCHES_PER_TASK to that budget.
_MAX_SEARCHES: Final = 2000
_SEARCHES_PER_TASK: Final = 4
# A search is retried with a large victim chosen first. At most this many unused victims are tried.
_MAX_LARGE_STARTS: Final = 3
# If only a limit or guarantee blocks a task, victims on other agents can help too. At most this
# many other agents are searched.
MAX_REMOTE: Final = 32
# Looking for needless victims takes quadratic time, so it is skipped for more victims than this.
_MAX_REVIEWED: Final = 32


class _Attempt(NamedTuple):
    """The result of one attempt to choose victims.

    Attributes:
        placed: The number of waiting tasks that fit.
        victims: All victims of the attempt.
        first: The victims that were chosen up front, before the greedy search.
    """

    placed: int
    victims: list[Choice]
    first: list[Choice]

    def rank(self) -> tuple[int, Price]:
        return -self.placed, total_price(self.victims)


# Each heap entry has the price, the agent's index, the number of tasks placed when the price was
# computed, and the victims.
type _Queue = list[tuple[Price, int, int, list[Choice]]]


@dataclass(slots=True)
class Budget:
    """The remaining victim searches of one scheduling pass, and the amount preempted so far."""

    searches: int = _MAX_SEARCHES
    spent: Spent = field(default_factory=Spent)
    # Whether the search limit or the preemption rate limit has left some tasks waiting.
    is_exceeded: bool = False


class Search:
    """A search for the cheapest victims to preempt for the tasks of one `Wait`."""

    def __init__(
        self, model: Model, wait: Wait, claim: Claim, budget: Budget, victim_policy: VictimPolicy
    ) -> None:
        self._model = model
        self._wait = wait
        self._claim = claim
        self._budget = budget
        self._victim_policy = victim_policy
        # The permitted victims that are large enough to make room for several tasks.
        self._large: dict[Unit, Choice] = {}
        self._spared: set[Unit] = set()
        # `_refused` caches the victims that may not be preempted, so that a gang is not checked
        # again on each of its agents. `_refused` and `_permitted` describe the `Model` at savepoint
        # `_mark`, before any victim was chosen.
        self._mark = model.mark()
        self._refused: set[Hashable] = set()
        self._permitted: set[Unit] = set()
        # `_seen` has the reason (`Cause`) for every eligible victim found so far. On a retry,
        # `_causes` is a copy, which lets the waiting tasks use resources that are being freed
        # anyway.
        self._seen: set[Cause | None] = set()
        self._causes: list[Cause | None] = []
        # Whether an attempt skipped resources that require no preemption, because other waiting
        # work has the first right to them.
        self._has_left_room = False
        self._sites: Sequence[Site] = ()
        self._remote: Sequence[Site] = ()
        self._roomy: Site | None = None

    def run(
        self, sites: Sequence[Site], count: int, remote: Sequence[Site] = ()
    ) -> tuple[int, list[Choice]]:
        """Make room for up to `count` tasks, or for a whole gang.

        The first attempt greedily places each task where its victims are cheapest. Further attempts
        start by stopping large victims, which may make room for several tasks at once. The attempt
        that places the most tasks wins, and the lower price breaks ties.

        Tasks are placed only on `sites`. Victims on the `remote` agents can still free quota.

        Returns the number of tasks placed and their victims.
        """
        model, mark = self._model, self._model.mark()
        self._sites, self._remote = sites, remote
        best = self._attempt(sites, count, [])
        if self._has_left_room and self._claim.may_take(self._seen):
            # The first attempt skipped resources that exiting tasks are freeing anyway. The waiting
            # tasks turn out to have the right to preempt, so retry and let them take those
            # resources.
            model.undo(mark)
            self._causes = list(self._seen)
            best = self._attempt(sites, count, [])
        if not best.placed and self._large and self._wait.together > 1:
            # The gang did not fit. One large victim may have taken its user down to the fair share,
            # which protects the user's other tasks. Retry with small victims only.
            model.undo(mark)
            self._spared = set(self._large)
            best = self._attempt(sites, count, [])
            self._spared = self._spared if best.placed else set()
        # The greedy search prices one waiting task at a time, so it misses that one large victim
        # can free enough for several. Retry with large victims chosen first.
        large = [each for each in best.victims if self._is_worth_starting_with(each.unit)]
        starts = [large] if 0 < len(large) < len(best.victims) else []
        if len({(len(each.unit.tasks), each.unit.first.resources) for each in large}) > 1:
            starts.append(large[-1:])
        unused = (each for each in self._large.values() if each not in best.victims)
        for each in heapq.nsmallest(_MAX_LARGE_STARTS, unused, key=attrgetter("price")):
            if count > 1 and (best.placed < count or each.price < total_price(best.victims)):
                starts.append([each])
        for first in starts:
            model.undo(mark)
            attempt = self._attempt(sites, count, first)
            if attempt.rank() < best.rank() and not self._wastes_own_work(attempt, mark):
                best = attempt
        if starts:
            model.undo(mark)
            best = self._attempt(sites, count, best.first)
        if best.placed > 1 and 1 < len(best.victims) <= _MAX_REVIEWED:
            best = self._without_needless(best, mark)
        if not best.placed:
            model.undo(mark)
            return 0, []
        self._spend(self._budget.spent, best.victims)
        return best.placed, best.victims

    def _attempt(self, sites: Sequence[Site], count: int, first: list[Choice]) -> _Attempt:
        """Stop the victims in `first`, then place each task where its victims are cheapest."""
        model, wait, placed, chosen = self._model, self._wait, 0, list(first)
        spent = replace(self._budget.spent)
        if self._is_paced(spent, first, is_first=True):
            return _Attempt(0, [], first)
        if not self._stop_all(first):
            return _Attempt(0, [], first)
        self._spend(spent, first)
        queue: _Queue = [(FREE, number, -1, []) for number in range(len(sites))]
        causes = [*self._causes, *(each.cause for each in first)]
        while queue and placed < count:
            _, number, seen, victims = heapq.heappop(queue)
            # Prices only rise, so an outdated entry is repriced only when it reaches the top of the
            # heap.
            if seen != placed:
                self._enqueue(queue, sites[number], number, placed)
                continue
            if self._is_paced(spent, victims, is_first=not placed):
                break
            causes += (each.cause for each in victims)
            if not (wait.need.gang or self._claim.may_take(causes)):
                if any(each.cause for each in victims):
                    break
                self._has_left_room = True
                continue
            for each in victims:
                model.stop(each.unit)
            model.place(wait, sites[number], coming=True)
            self._spend(spent, victims)
            chosen += victims
            placed += 1
            self._roomy = None
            self._budget.searches += _SEARCHES_PER_TASK
            heapq.heappush(queue, (FREE, number, -1, []))
            if any(len(each.unit.tasks) > 1 for each in victims):
                # Preempting a gang frees resources on other agents too, so reprice all agents.
                queue = [(FREE, each, -1, []) for each in range(len(sites))]
        if wait.need.gang and (placed < count or not self._claim.may_take(causes)):
            return _Attempt(0, [], first)
        return _Attempt(placed, chosen if placed else [], first)

    def _stop_all(self, victims: Iterable[Choice], used: Collection[str] = ()) -> bool:
        """Stop victims in order, and return whether the claimant had the right to each of them.

        A right can depend on an earlier victim, which `victims` may omit. The right to a gang can
        also come from any of its agents in `used`, where waiting tasks will run. The claimant may
        own that agent, and have no claim on the gang's other agents.
        """
        model, is_permitted, size = self._model, True, self._wait.size
        for each in victims:
            unit = each.unit
            agent_ids = {
                unit.first.agent_id,
                *(t.agent_id for t in unit.tasks if t.agent_id in used),
            }
            pools = map(model.policy.pool_of, sorted(agent_ids))
            if each.is_new and not any(self._claim.right(unit, pool, size) for pool in pools):
                is_permitted = False
            model.stop(each.unit)
        return is_permitted

    def _without_needless(self, attempt: _Attempt, mark: int) -> _Attempt:
        """Spare each victim of the latest attempt that a later victim has made needless."""
        model, victims, count = self._model, attempt.victims, attempt.placed
        new = sorted((each for each in victims if each.is_new), key=attrgetter("price"))
        if not new:
            return attempt
        booked = self._last_booked(count)
        near = booked.union(task.agent_id for each in victims for task in each.unit.tasks)
        sites = [site for site in self._sites if site.agent.agent_id in near]
        sites.sort(key=lambda site: site.agent.agent_id not in booked)
        for spared in reversed(new):
            rest = [each for each in victims if each is not spared]
            model.undo(mark)
            is_permitted = self._stop_all(rest)
            if not self._fill(sites, count):
                continue
            if not is_permitted:
                used = self._last_booked(count)
                model.undo(mark)
                is_permitted = self._stop_all(rest, used)
            if is_permitted:
                victims = rest
            elif spared.cause is Cause.OWN_WORK and self._wait.need.gang:
                # The gang's only right comes from a useless kill. See `_wastes_own_work`.
                return _Attempt(0, [], [])
        model.undo(mark)
        if victims is attempt.victims:
            return self._attempt(self._sites, count, attempt.first)
        self._stop_all(victims)
        self._fill(sites, count)
        return attempt._replace(victims=victims)

    def _last_booked(self, count: int) -> set[str]:
        """Return the agents of the last `count` bookings."""
        bookings = self._model.bookings
        return {each.agent_id for each in bookings[len(bookings) - count :]}

    def _fill(self, sites: Iterable[Site], count: int) -> bool:
        """Place up to `count` tasks without further victims. Return whether all of them fit."""
        model = self._model
        for site in sites:
            while count and not model.obstacle(self._wait, site, coming=True):
                model.place(self._wait, site, coming=True)
                count -= 1
        return not count

    def _wastes_own_work(self, attempt: _Attempt, mark: int) -> bool:
        """Return whether the latest attempt needlessly preempted one of the user's own tasks.

        Such a kill frees nothing useful. It only lowers the user's usage, which lets the user
        preempt other users, and the victim would then restart in its old place. The caller must
        roll the `Model` back to `mark` afterwards.
        """
        model = self._model
        bookings = model.bookings[len(model.bookings) - attempt.placed :]
        sites = [model.site(each.agent_id) for each in bookings]
        for own in (each for each in attempt.first if each.cause is Cause.OWN_WORK):
            model.undo(mark)
            if self._makes_room([each for each in attempt.victims if each is not own], sites):
                return True
        return False

    def _makes_room(self, victims: Iterable[Choice], sites: Iterable[Site]) -> bool:
        """Simulate stopping `victims`, and return whether one task then fits on each of `sites`."""
        model = self._model
        for each in victims:
            model.stop(each.unit)
        for site in sites:
            if model.obstacle(self._wait, site, coming=True):
                return False
            model.place(self._wait, site, coming=True)
        return True

    def _enqueue(self, queue: _Queue, site: Site, number: int, placed: int) -> None:
        if (victims := self._cheapest_on(site)) is not None:
            heapq.heappush(queue, (total_price(victims), number, placed, victims))

    def _is_paced(self, spent: Spent, victims: Sequence[Choice], *, is_first: bool) -> bool:
        """Return whether the preemption rate limit defers these victims to a later round.

        Once a gang's first task is placed, the limit does not apply to the rest of the gang.
        """
        policy, wait = self._model.policy, self._wait
        # The rate limit does not apply to an advance reservation, which must start on time.
        paced = (each for each in victims if each.is_new and each.cause is not Cause.RESERVATION)
        if not any(paced) or (wait.need.gang and not is_first):
            return False
        is_guaranteed = units_within_guarantee(policy, wait) > 0
        is_paced = policy.is_enough(spent, is_guaranteed=is_guaranteed)
        self._budget.is_exceeded |= is_paced
        return is_paced

    def _spend(self, spent: Spent, victims: Iterable[Choice]) -> None:
        for each in victims:
            capacity = self._model.policy.pool_of(each.unit.first.agent_id).shares.capacity
            fraction = sum(dominant(task.resources.scalars, capacity) for task in each.unit.tasks)
            if each.is_new:
                spent.new_tasks += len(each.unit.tasks)
                spent.new_fraction += fraction
            if each.cause is Cause.SHARE:
                spent.fraction_for_shares += fraction

    # --- One agent -------------------------------------------------------------------------------

    def _cheapest_on(self, site: Site) -> list[Choice] | None:
        """Return the cheapest set of victims that makes room for one task, or None."""
        model, wait = self._model, self._wait
        if not model.obstacle(wait, site, coming=True):
            return []
        if self._budget.searches <= 0 and site.agent.agent_id not in wait.agents:
            self._budget.is_exceeded = True
            return None
        if model.seats(wait, site) < 1:
            return None
        if lacking := subtract(wait.size, model.room(wait, site, coming=True)):
            options = self._options(site, [site], lacking)
            best = self._cheapest_of(site, options, lacking)
            if best is not None or not self._is_left_to_rules(site, options):
                return best
        denied = self._lacking(site)
        options = self._options(site, self._sharing_rules(site), denied)
        return self._cheapest_of(site, options, denied)

    def _lacking(self, site: Site) -> Quantities:
        """Return the resources that a task is short of on an agent, including any denied by quota.

        If no particular resource is short, the task's whole size is returned.
        """
        model, wait = self._model, self._wait
        most = model.allowance(wait, site, wait.size).most if model.rules.has_rules else {}
        denied = {name: milli for name, milli in wait.size.items() if milli > most.get(name, milli)}
        return denied | subtract(wait.size, model.room(wait, site, coming=True)) or wait.size

    def _options(self, site: Site, near: Iterable[Site], lacking: Collection[str]) -> list[Choice]:
        """Return the permitted victims on the agents in `near`, for a task to run on `site`."""
        model = self._model
        units = dict.fromkeys(u for each in near for u in model.units.on(each.agent.agent_id))
        running = (each for each in units if each not in model.stopped)
        return [found for each in running if (found := self._choice(each, site, lacking))]

    def _cheapest_of(
        self, site: Site, options: list[Choice], lacking: Collection[str]
    ) -> list[Choice] | None:
        if not options:
            return None
        self._budget.searches -= 1
        options.sort(key=attrgetter("price"))
        self._seen.update(each.cause for each in options)
        for each in options:
            if each.cause is not None and self._is_worth_starting_with(each.unit):
                self._large.setdefault(each.unit, each)
        best = self._enough(site, options)
        if best is not None and len(best) == 1 and best[0].unit is options[0].unit:
            return best
        # Cheapest first is not always best, so try other orders too. Several small victims may cost
        # more than one large victim. A large victim chosen first may also take its user down to the
        # fair share, which protects the user's other tasks.
        supply = {
            each.unit: supply_of(self._wait, each.unit, site, lacking) or 1e-9 for each in options
        }
        orders = (
            sorted(
                options, key=lambda each: (each.price.tier, each.price.cost / supply[each.unit])
            ),
            sorted(options, key=lambda each: (each.price.tier, -supply[each.unit])),
            sorted(options, key=lambda each: supply[each.unit]),
        )
        sets = [best, *(self._enough(site, order) for order in orders if order != options)]
        return min((each for each in sets if each is not None), key=total_price, default=None)

    def _sharing_rules(self, site: Site) -> list[Site]:
        """Return the agents whose tasks count against the same limits and guarantees as `site`.

        Preempting those tasks frees quota, which helps equally wherever the new task runs. To avoid
        repeated work, the other agents are returned for only one `site` per search.
        """
        if not self._model.rules.has_rules or self._roomy not in (None, site):
            return [site]
        self._roomy = site
        others = (s for s in (*self._sites, *self._remote) if s.pool is site.pool)
        return [site, *islice(others, MAX_REMOTE)]

    def _is_left_to_rules(self, site: Site, options: Sequence[Choice]) -> bool:
        """Return whether a rule, such as quota, would deny the task even after preemption.

        If the task would delay a booked start, that obstacle is also recorded.
        """
        model, mark, obstacle = self._model, self._model.mark(), "nothing-free"
        for each in options if site.future is not None or model.rules.has_rules else ():
            model.stop(each.unit)
            if (obstacle := model.obstacle(self._wait, site, coming=True)) != "nothing-free":
                break
        model.undo(mark)
        if obstacle == "held":
            self._claim.obstacles.add("held")
        return obstacle not in ("", "nothing-free", "held")

    def _enough(self, site: Site, options: Sequence[Choice]) -> list[Choice] | None:
        """Take victims in order until the task fits, then spare those that were not needed."""
        model, mark, picked = self._model, self._model.mark(), list[Choice]()
        fits = False
        for option in options:
            # Check the right to preempt again, because the earlier victims may have taken this user
            # down to its fair share.
            choice = self._choice(option.unit, site, self._lacking(site)) if picked else option
            if choice is not None:
                model.stop(choice.unit)
                picked.append(choice)
                if fits := not model.obstacle(self._wait, site, coming=True):
                    break
        model.undo(mark)
        if not fits:
            return None
        for spared in sorted(picked[:-1], key=lambda each: each.price, reverse=True):
            rest = [each for each in picked if each is not spared]
            for each in rest:
                model.stop(each.unit)
            if not model.obstacle(self._wait, site, coming=True):
                picked = rest
            model.undo(mark)
        return picked

    def _choice(self, unit: Unit, site: Site, lacking: Collection[str]) -> Choice | None:
        """Evaluate a task or gang as a victim. Return None if it is protected or would not help."""
        model, task = self._model, unit.first
        if site.gpus and self._has_wrong_gpus(unit, site):
            lacking = [name for name in lacking if name != "gpus"]
        if unit in self._spared or not helps(self._wait, unit, lacking):
            return None
        terms = model.policy.terms(site.pool, task.role)
        grace_s = terms.grace_s
        if grace_s is None or model.rules.has_reservation(self._wait.contender.role, site.agent):
            grace_s = model.policy.options.revocation_grace_s
        deadline_s = model.now_s + grace_s
        ends_in_time = not unit.noticed_for and all(t.until_s <= deadline_s for t in unit.tasks)
        if unit.is_leaving or ends_in_time:
            return Choice(unit, None, FREE)
        if model.policy.reach.with_windows and is_reserved_elsewhere(model, self._wait, unit, site):
            return None
        key = unit, site.pool.name, *lacking
        is_unchanged = model.mark() == self._mark
        if is_unchanged and key in self._refused:
            return None
        right = self._claim.right(unit, site.pool, lacking)
        if right is None and is_unchanged:
            self._refused.add(key)
        elif is_unchanged and not unit.noticed_for:
            self._permitted.add(unit)
        if right is None or (costs := costs_of(model, unit, site, self._victim_policy)) is None:
            return None
        harm = -1 if right.cause is Cause.IDLE else harm_of(model, unit)
        # Preemptible tasks may use what is guaranteed or reserved, so they give it back first.
        is_spared = right.cause in (Cause.GUARANTEE, Cause.RESERVATION) and not unit.is_preemptible
        tier = (not unit.noticed_for, is_spared, right.is_last_resort, harm, *terms.order)
        return Choice(unit, right.cause, Price(tier, *costs))

    def _has_wrong_gpus(self, unit: Unit, site: Site) -> bool:
        """Return whether the task lacks GPUs of its model on `site`, and `unit` has none there."""
        wait = self._wait
        if not (model := wait.need.gpu_model):
            return False
        room = self._model.room(wait, site, coming=True)
        own = (task for task in unit.tasks if task.agent_id == site.agent.agent_id)
        has_some = any("gpus" in gpu_models.freed_by(task, site.gpus, model) for task in own)
        return room.get("gpus", 0) < wait.size.get("gpus", 0) and not has_some

    def _is_worth_starting_with(self, unit: Unit) -> bool:
        """Return whether `unit` may be preempted first, and could free enough for several tasks."""
        if unit.first.unit.service and unit not in self._permitted:
            # This service instance cannot be the first victim. It may become eligible only after
            # its user's batch tasks are preempted.
            return False
        held, size = unit.first.resources.scalars, self._wait.size
        return len(unit.tasks) > 1 or any(held.get(name, 0) > size[name] for name in size)
