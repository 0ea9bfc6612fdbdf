"""Apply a resource plan to a scheduling pass.

The consumers' targets form the top level of each group's fair-share tree.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import cached_property

from master.allocator.plan import reasons
from master.allocator.plan.book import IDLE_OWNER, Book
from master.allocator.plan.group_shares import GroupShares
from master.allocator.plan.survey import Retargeting, Survey, agents_of
from master.allocator.quantities import Quantities, add, covers, dominant, scaled, subtract
from master.allocator.roles import Contender
from master.allocator.scheduler.policy import Cause, Policy, Pool, Spent, Terms
from master.allocator.scheduler.shares import Node
from master.allocator.scheduler.waits import Wait
from mesos_py.model.messages import Message


class PlanPolicy(Retargeting):
    """The scheduling policy of a resource plan, with one `Pool` of agents for each `Book`."""

    def _make_pools(self) -> list[Pool]:
        super()._make_pools()
        self._rules = rules = self.state.plan.rules
        self.hold_s = rules.hold
        self.is_paused, self.allows_loans = bool(self.state.paused), False
        self.is_hurried = self.state.is_rebalancing
        self.reclaims_first = rules.order == "reclaim-first"
        self._beyond_deadband: dict[tuple[str, Wait], bool] = {}
        self._pools = {each.book.name: self._divide(each) for each in self.surveys}
        for group in self.state.plan.groups:
            surveys = [each for each in self.surveys if each.book.group is group]
            if len(surveys) > 1:
                shares = GroupShares(self, surveys)
                for survey in surveys:
                    shares.apply(survey)
        return list(self._pools.values())

    def _divide(self, survey: Survey) -> Pool:
        """Build a `Pool` that divides each consumer's target among its users and frameworks."""
        book, shares = survey.book, survey.shares
        for wait in self.waits:
            shares.path(*wait.contender.pair)
        served = (wait for wait in self.at_home if self.is_served_at_home(book, wait))
        owners = {book.leaf(wait.contender.role) for wait in served if not wait.is_guess}
        for node in shares.root.children:
            leaf = book.tree.by_path[node.key.consumer]
            node.guarantee = book.guarantee(leaf)
            if leaf in owners:
                # Tasks that fit on the consumer's own hosts must not preempt on these agents.
                # `node.want` excludes those tasks, so cap the guarantee at that demand.
                node.guarantee = {n: min(m, node.want.get(n, 0)) for n, m in node.guarantee.items()}
            # For resources that the plan does not count, a consumer's share is its whole demand.
            shares.divide(node, node.want | book.target(leaf))
        return Pool(book.name, survey.agents, shares, book.group.name)

    def _book(self, pool: Pool) -> Book:
        return self.state.books[pool.name]

    # --- The order -------------------------------------------------------------------------------

    def pool_of(self, agent_id: str) -> Pool:
        book = self.state.book_of(agent_id)
        return self.pools[0] if book is None else self._pools[book.name]

    def pools_for(self, contender: Contender) -> Sequence[Pool]:
        if not self.state.has_preferences:
            return self.pools
        leaf = self.books[0].leaf(contender.role)
        return sorted(self.pools, key=lambda pool: self._book(pool).preference(leaf))

    def position(self, node: Node) -> tuple[float, ...]:
        if node.key.kind == "consumer":
            index = self.books[0].tree.by_path[node.key.consumer].index
            keys = [(book.key(index)[:3], book.owner) for book in self.books]
            # Ignore owned hosts on which the consumer has reached its target. Otherwise a consumer
            # would rank early merely because it runs nothing on another consumer's hosts.
            counted = [key for key, owner in keys if not owner or key[0] < IDLE_OWNER]
            return min(counted) if counted else max(key for key, _ in keys)
        if len(self.pools) == 1:
            return (self.pools[0].shares.usage(node),)
        # Past usage covers the whole cluster, so add the current usage from every `Pool` to it.
        held = dict(node.past or {})
        for pool in self.pools:
            if (own := pool.shares.nodes.get(node.key)) is not None:
                add(held, own.held)
        return (dominant(held, self._counted) / node.weight,)

    @cached_property
    def _counted(self) -> Quantities:
        """The capacity of the resources that count towards usage."""
        capacity = self.reach.capacity(self.reach.everywhere)
        return {name: milli for name, milli in capacity.items() if name not in self.options.unfair}

    def is_assured(self, contender: Contender) -> bool:
        # Unlike the base class, compare with the current shares. Under a plan, they already assume
        # unlimited demand from each framework that may want more (`State.HUNGRY`).
        users = (pool.shares.path(*contender.pair)[-2] for pool in self.pools)
        return all(covers(user.share, user.held) for user in users)

    # --- Reclaim ---------------------------------------------------------------------------------

    def due_s(self, pool: Pool, wait: Wait, since_s: float, *, is_guaranteed: bool) -> float:
        if wait.is_guess and self.is_served_at_home(self._book(pool), wait):
            # The tasks fit on the consumer's own hosts, so never preempt for them in this pool. The
            # check is needed because inferred demand is counted in every pool.
            return math.inf
        if self.is_preview:
            return -math.inf
        delay_s = 0.0 if is_guaranteed and self.reclaims_first else self._rules.reclaim_delay
        return max(since_s, self.state.quiet_until_s) + delay_s

    def may_take_share(self, pool: Pool, wait: Wait, victim: Node, *, rounds_up: bool) -> bool:
        if wait in self.state.rebalanced:
            return True
        if self._rules.order == "no-share-reclaim":
            return False
        if self.is_served_at_home(self._book(pool), wait):
            # The demand in this pool excludes the tasks that fit on the consumer's own hosts.
            own = pool.shares.path(*wait.contender.pair)[-1]
            if not covers(subtract(own.want, own.held), wait.size):
                return False
        if victim.key.kind != "consumer":
            return True
        if not rounds_up and self._is_only_rounded_up(pool, wait):
            return False
        # The plan's `deadband` setting prevents preemption for a consumer that is close to its
        # target. Cache the first result, or preemption would stop as soon as the consumer got
        # close.
        key = pool.name, wait
        if key not in self._beyond_deadband:
            self._beyond_deadband[key] = self._is_beyond_deadband(pool, wait)
        return self._beyond_deadband[key]

    def _is_only_rounded_up(self, pool: Pool, wait: Wait) -> bool:
        """Return whether a task fits its consumer's target only because of rounding.

        The result is always false for the consumer's first task, and for `GroupShares`, which are
        not rounded.
        """
        book, held = self._book(pool), pool.shares.path(*wait.contender.pair)[0].held
        if book.siblings or not any(held.values()):
            return False
        exact = book.exact_target(book.leaf(wait.contender.role))
        return any(held.get(n, 0) + m > exact.get(n, math.inf) for n, m in wait.size.items())

    def _is_beyond_deadband(self, pool: Pool, wait: Wait) -> bool:
        consumer, *_, framework = pool.shares.path(*wait.contender.pair)
        if not self._rules.deadband or wait.paid or not any(framework.held.values()):
            return True
        names = (name for name in self._book(pool).names if name in wait.size)
        enough = 1 - self._rules.deadband
        return any(consumer.held.get(name, 0) < enough * consumer.share[name] for name in names)

    def terms(self, pool: Pool, role: str) -> Terms:
        leaf = self._book(pool).leaf(role)
        settings = leaf.settings
        # Preempt first from consumers with a share ratio of 0, then from consumers that may borrow.
        order = bool(leaf.fraction), not (leaf.fraction and leaf.lenders), -settings.rank
        is_prompt = self.is_hurried and settings.rebalance
        return Terms(settings.reclaim_grace, order, settings.min_run, is_prompt)

    def is_enough(self, spent: Spent, *, is_guaranteed: bool) -> bool:
        if self.is_hurried or self.is_preview:
            return False
        most_tasks = max(1.0, self._rules.max_kills_per_s * self.options.revocation_interval_s)
        is_full = spent.fraction_for_shares >= self._rules.max_reclaim_per_round - 1e-9
        return spent.new_tasks >= most_tasks or (is_full and not is_guaranteed)

    # --- Messages --------------------------------------------------------------------------------

    def reason(self, pool: Pool, claimant: Contender, victim_role: str, cause: Cause) -> str:
        if cause is Cause.OWN_WORK:
            return super().reason(pool, claimant, victim_role, cause)
        return reasons.reclaimed(self._book(pool), claimant, victim_role)

    def why_never(self, wait: Wait) -> str:
        if not Policy.could_start(self, wait):
            return super().why_never(wait)
        mask = self.agents_for(wait)
        leaf = self.books[0].leaf(wait.contender.role)
        for book in sorted(self.books, key=lambda each: each.tier(leaf)):
            if mask & agents_of(book, self.reach):
                leaf, wanted = book.leaf(wait.contender.role), scaled(wait.size, wait.together)
                if book.siblings and book.tasks_within_limit(leaf, wait.size) < wait.together:
                    return f"consumer {leaf.path}: its limit is too low for it (plan)"
                why = reasons.why_no_room(book, leaf, wanted)
                return Message(f"consumer {leaf.path}: ", why, " (plan)")
        return "the agents that it can use have no slots (plan)"

    def why_held_back(self, wait: Wait) -> str:
        if self.state.paused:
            return f"reclaim is paused: {self.state.paused}"
        consumers = (pool.shares.path(*wait.contender.pair)[0] for pool in self.pools)
        is_owner = any(each.units_within_guarantee(wait.size) for each in consumers)
        if self._rules.order == "no-share-reclaim" and not is_owner:
            return "shares are not reclaimed (order), so it waits for tasks to end"
        if any(self._beyond_deadband.get((pool.name, wait)) is False for pool in self.pools):
            return "what it lacks is within the deadband, so it waits for tasks to end"
        return ""
