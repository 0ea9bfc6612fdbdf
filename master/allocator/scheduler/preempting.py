"""Decide for which waiting tasks, and on which agents, to search for tasks to preempt."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from master.allocator.scheduler import at_cap
from master.allocator.scheduler.entitlement import is_below_share
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.policy import Cause, Pool, Spent
from master.allocator.scheduler.prices import Choice, total_price
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.rights import Claim
from master.allocator.scheduler.units import Survey
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.victims import MAX_REMOTE, Budget, Search
from master.allocator.scheduler.waits import Wait
from mesos_py.model.default_roles import OTHER_DEFAULT_ROLE
from mesos_py.victims import VictimPolicy

# In a large cluster, a search for victims samples _SAMPLE_SIZE agents. One scheduling pass takes at
# most _MAX_SAMPLES samples.
_SAMPLE_SIZE: Final = 500
_MAX_SAMPLES: Final = 8
# An agent is searched if a task on it reaches its time limit within this time.
_ENDING_S: Final = 60.0
# The entries of `Claim.obstacles` that only postpone a preemption. "early" is the preemption delay,
# and "protected" is `--fair-share-wait` or the `min_run` of a plan.
_DELAYS: Final = ("early", "protected")


class Preemption(NamedTuple):
    """The preemption settings for one scheduling pass.

    Attributes:
        victim_policy: The cost function for victims, or None if preemption is disabled.
        is_round: Whether new victims may be chosen. If false, earlier victims are only confirmed.
        exempt: The (framework ID, role) pairs whose transactions are preempting tasks themselves.
        is_thorough: Whether to examine protected tasks too, to explain why they are spared.
    """

    victim_policy: VictimPolicy | None
    is_round: bool
    exempt: Collection[tuple[str, str]] = ()
    is_thorough: bool = False


class Preemptor:
    """The part of a scheduling pass that chooses which tasks to preempt.

    Attributes:
        wake_s: The earliest time at which a delay that prevented a preemption expires.
    """

    def __init__(self, model: Model, vacancies: Vacancies, settings: Preemption) -> None:
        self.settings = settings
        self.is_round = settings.is_round and not model.policy.is_paused
        self.budget = Budget()
        self.wake_s = math.inf
        # Trial searches for `explain` have their own budget, so that they cannot use up the real
        # searches of work later in the queue.
        self._trial_budget = Budget()
        self._model = model
        self._vacancies = vacancies
        self._surveys: dict[tuple[Mask, int], Survey] = {}

    def confirm(self, wait: Wait, verdict: Verdict, count: int, pools: Sequence[Pool]) -> int:
        """Check that the victims of an earlier pass are still needed and allowed for `wait`.

        Returns the number of waiting tasks that fit once the confirmed victims have exited.
        """
        model = self._model
        claim = Claim(model, wait, None, is_round=False)
        placed = self._search(wait, verdict, claim, list(wait.agents), count, _area(wait, pools))
        if placed < count and not wait.need.same:
            # Work that was confirmed earlier may have moved to these agents, and left its own.
            earlier = dict.fromkeys(b.wait for b in model.bookings if b.agent_id in wait.agents)
            if left := [a for each in earlier for a in each.agents if a not in wait.agents]:
                placed += self._search(wait, verdict, claim, [*wait.agents, *left], count - placed)
        return placed

    def preempt(self, wait: Wait, verdict: Verdict, count: int, pools: Sequence[Pool]) -> int:
        """Choose victims for up to `count` tasks. Return how many tasks then fit."""
        model = self._model
        # Do not preempt for tasks that would fit on resources that the framework declined.
        count = min(count, verdict.left - sum(verdict.declined.values()))
        if verdict.has_searched or count <= 0 or self.settings.victim_policy is None:
            return 0
        agent_ids = list(wait.agents) if wait.paid else []
        if self.is_round:
            allowed = sum(pool.agents for pool in pools) or model.policy.reach.everywhere
            agent_ids += self._promising(wait, verdict, model.policy.agents_for(wait) & allowed)
            if _area(wait, pools) is not None and model.rules.has_rules:
                # Victims outside the gang's rack can free the quota that the gang lacks.
                agent_ids += self._promising(wait, verdict, model.policy.agents_for(wait))[
                    :MAX_REMOTE
                ]
            if agent_ids and verdict.obstacle_at is not None:
                agent_ids.append(verdict.obstacle_at.agent.agent_id)
        elif not model.policy.is_paused:
            self.wake_s = model.now_s
        claim = Claim(model, wait, verdict, is_round=self.is_round)
        placed = self._search(wait, verdict, claim, agent_ids, count, _area(wait, pools))
        verdict.has_searched = placed < count and not pools
        verdict.refusals |= claim.obstacles
        self.wake_s = min(self.wake_s, claim.wake_s)
        return placed

    def evict(self, wait: Wait, verdict: Verdict, count: int, pools: Sequence[Pool]) -> int:
        """Choose victims on the agents of an advance reservation. Return how many tasks fit."""
        policy = self._model.policy
        mask = policy.agents_for(wait) & sum(pool.agents for pool in pools)
        agent_ids = self._vacancies.sample(
            policy.reach, mask, (), max(_SAMPLE_SIZE, 2 * wait.together)
        )
        if not wait.need.same:
            # An evicted gang also frees other agents, which can spare further victims.
            units = [unit for each in agent_ids for unit in self._model.units.on(each)]
            agent_ids += (task.agent_id for unit in dict.fromkeys(units) for task in unit.tasks)
        claim = Claim(self._model, wait, verdict, is_round=self.is_round)
        placed = self._search(wait, verdict, claim, agent_ids, count)
        self.wake_s = min(self.wake_s, claim.wake_s)
        return placed

    def preempt_at_cap(self, wait: Wait, verdict: Verdict) -> None:
        """Preempt the user's own work to get below a cap, if the next task or gang then fits."""
        model, mark, policy = self._model, self._model.mark(), self._model.policy
        if self.settings.victim_policy is None or wait.need.same:
            return
        claim = Claim(model, wait, None, is_round=self.is_round)
        if units := at_cap.victims_for(model, wait, claim):
            for unit in (each for each in units if each not in model.stopped):
                model.stop(unit)
            freed, mask = (
                [task.agent_id for unit in units for task in unit.tasks],
                policy.agents_for(wait),
            )
            agent_ids = self._vacancies.sample(policy.reach, mask, freed, _SAMPLE_SIZE)
            if self._search(wait, verdict, claim, agent_ids, wait.together):
                verdict.victims += (
                    Choice(u, None if u.is_leaving else Cause.OWN_WORK, total_price(()))
                    for u in units
                )
            else:
                model.undo(mark)
        self.wake_s = min(self.wake_s, claim.wake_s)

    def is_hopeless(self, wait: Wait, verdict: Verdict) -> bool:
        """Return whether `wait` has no right to preempt, so `preempt` would skip its search."""
        if wait.paid or not self.is_round or self.settings.is_thorough:
            return False
        mask = self._model.policy.agents_for(wait)
        return self.settings.victim_policy is None or not self._agents(wait, verdict, mask)

    def _search(
        self,
        wait: Wait,
        verdict: Verdict,
        claim: Claim,
        agent_ids: list[str],
        count: int,
        area: Mask | None = None,
    ) -> int:
        model, victim_policy = self._model, self.settings.victim_policy
        if not agent_ids or victim_policy is None or wait.contender.pair in self.settings.exempt:
            return 0
        sites = model.sites_for(wait, dict.fromkeys(agent_ids))
        if wait.is_short and not (verdict.is_guaranteed or wait.paid):
            # Skip agents with borrowed CPUs. A victim's CPUs would go to the lending tasks first,
            # and the waiting short task can borrow CPUs there within minutes anyway.
            sites = [s for s in sites if not s.borrowed or model.reserved_seats(wait, s)]
        search = Search(model, wait, claim, self.budget, victim_policy)
        sites = [s for s in sites if not model.is_declined(wait, s)]
        remote = []
        if area is not None:
            remote = [s for s in sites if not model.policy.reach.has(area, s.agent.agent_id)]
            sites = [s for s in sites if model.policy.reach.has(area, s.agent.agent_id)]
        placed, victims = search.run(sites, count, remote)
        verdict.victims += victims
        if self.settings.is_thorough and self.is_round and not placed:
            unit_count = count if wait.need.gang else 1
            self._drop_false_delays(wait, verdict, claim, sites, unit_count)
            if _is_scattered(wait, sites):
                claim.obstacles.add("scattered")
        return placed

    def _drop_false_delays(
        self, wait: Wait, verdict: Verdict, claim: Claim, sites: Sequence[Site], count: int
    ) -> None:
        """Remove the delays from `claim.obstacles` that are not the real reason why `wait` waits.

        A `Claim` records a delay whenever one task cannot be preempted yet. But there may be too
        few eligible victims even after the delay, and `explain` should then not promise a start. To
        find out, the search is repeated as if the delay were over.
        """
        model, budget, victim_policy = self._model, self._trial_budget, self.settings.victim_policy
        for number, delay in enumerate(_DELAYS, start=1):
            if delay not in claim.obstacles or victim_policy is None:
                continue
            trial = Claim(model, wait, verdict, is_round=True, waived=_DELAYS[:number])
            mark, budget.spent = model.mark(), Spent()
            placed, _ = Search(model, wait, trial, budget, victim_policy).run(sites, count)
            model.undo(mark)
            if placed or budget.is_exceeded:
                return
            claim.obstacles.remove(delay)
            claim.obstacles |= trial.obstacles

    def _promising(self, wait: Wait, verdict: Verdict, mask: Mask) -> Sequence[str]:
        """Return the agents worth searching for victims.

        Testing every running task would be slow, so one example from each set of similar tasks is
        tested. If no example may be preempted, as is usual on a full cluster, only the agents with
        exiting tasks are returned.
        """
        model, agent_ids = self._model, self._agents(wait, verdict, mask)
        survey = self._survey(mask, max(_SAMPLE_SIZE, 2 * wait.together)) if agent_ids else None
        # The examples are the oldest tasks, but the youngest ones yield to a booking.
        if (
            survey is None
            or self.settings.is_thorough
            or (survey.yielding and wait.lends_s < math.inf)
            or self._has_reservation(wait)
        ):
            return agent_ids
        claim = Claim(model, wait, verdict, is_round=True)
        for task in (each for each in survey.examples.values() if not each.short):
            unit, pool = model.units.unit_of(task), model.policy.pool_of(task.agent_id)
            if any(claim.right(unit, pool, (name,)) for name in wait.size):
                return agent_ids
        self.wake_s = min(self.wake_s, claim.wake_s)
        verdict.refusals |= claim.obstacles
        freed = (task.agent_id for unit in model.stopped for task in unit.tasks)
        return [*survey.with_ending_work, *freed]

    def _agents(self, wait: Wait, verdict: Verdict, mask: Mask) -> Sequence[str]:
        """Return the agents on which `wait` may have the right to preempt a task."""
        model, policy = self._model, self._model.policy
        survey = self._survey(mask, max(_SAMPLE_SIZE, 2 * wait.together))
        if survey is None:
            return ()
        if verdict.is_entitled and len(survey.agent_ids) < mask.bit_count():
            self.budget.is_exceeded = True
        role, user = wait.contender.owner
        if (
            wait.need.priority > 0
            or policy.options.preempt
            or self._has_reservation(wait)
            or (role, user) in survey.yielding
            or (OTHER_DEFAULT_ROLE.get(role), user) in survey.yielding
            or ("gpus" in wait.size and any(each.is_idle for each in survey.examples.values()))
        ):
            return survey.agent_ids
        if not verdict.is_entitled:
            has_right = wait.lends_s < math.inf or is_below_share(policy, wait)
            return survey.with_cheap_work if survey.yielding and has_right else ()
        ripe_s = min(wait.entitled_s, model.now_s) + policy.options.fair_share_wait_s
        takes_any_age = ripe_s <= model.now_s or policy.is_hurried or self.settings.is_thorough
        if takes_any_age or verdict.is_guaranteed:
            return survey.agent_ids
        self.wake_s = min(self.wake_s, ripe_s)
        freed = (task.agent_id for unit in model.stopped for task in unit.tasks)
        return [*survey.with_cheap_work, *freed]

    def _has_reservation(self, wait: Wait) -> bool:
        """Return whether a gang may evict from a reservation that holds only some of its tasks."""
        model, role = self._model, wait.contender.role
        agents = model.policy.reach.with_windows if wait.together > 1 else ()
        return any(model.rules.has_reservation(role, agent) for agent in agents)

    def _survey(self, mask: Mask, size: int) -> Survey | None:
        """Summarize the tasks on a sample of agents, or return None after _MAX_SAMPLES samples."""
        model = self._model
        if (mask, size) not in self._surveys:
            if len(self._surveys) >= _MAX_SAMPLES and mask.bit_count() > size:
                self.budget.is_exceeded = True
                return None
            agent_ids = self._vacancies.sample(model.policy.reach, mask, (), size)
            roster, ends_s = model.policy.roster, model.now_s + _ENDING_S
            self._surveys[mask, size] = model.units.survey(
                agent_ids, ends_s, roster, lambda a: model.policy.pool_of(a).name
            )
        return self._surveys[mask, size]


def _area(wait: Wait, pools: Sequence[Pool]) -> Mask | None:
    """Return the agents, such as one rack, to which a gang's topology constraint confines it."""
    if not (pools and wait.need.same) or wait.need.same_is_preferred:
        return None
    return sum(pool.agents for pool in pools)


def _is_scattered(wait: Wait, sites: Sequence[Site]) -> bool:
    """Return whether a resource is free on several agents, but none has enough for a task."""
    for name, milli in wait.size.items():
        pieces = [free for site in sites if (free := site.spare.get(name, 0)) > 0]
        if len(pieces) > 1 and max(pieces) < milli:
            return True
    return False
