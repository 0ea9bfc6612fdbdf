"""Shares, computed without the allocator's code.

The rules do not fix every detail of a share, so each node of the tree gets a range. A check uses
the end of the range that favours the master. For example, a claimant may preempt up to its `high`
share, but is owed only its `low` share. If all tasks have the proportions of the agents, can run
anywhere and declare their needs, and no role has a guarantee, then both ends are equal.
"""

import math

from tests.kit.sharing import sizes
from tests.kit.sharing.sizes import KINDS, NOTHING, UNLIMITED

_ENDLESS = 1000
_SLOT = (1, 2, 0)
# A guarantee may be a lower bound of the weighted division, with or without its idle part, or it
# may be served first and the rest divided by weight. A plan always does the last.
_FLOOR, _FLOOR_IN_USE, _FIRST = "floor", "floor in use", "first"


def divide(capacity, claims):
    """Return the weighted max-min fair part of each (weight, floor, demand)."""

    def parts(level):
        return [min(demand, max(floor, weight * level)) for weight, floor, demand in claims]

    # The sum of the parts grows linearly with the level between these points.
    last_level, last_sum = 0, sum(parts(0))
    if last_sum >= capacity:
        return [each * capacity / last_sum if each else 0 for each in parts(0)]
    for level in sorted(x / weight for weight, *bounds in claims for x in bounds if x):
        if (used := sum(parts(level))) >= capacity:
            slope = (level - last_level) / (used - last_sum)
            return parts(last_level + (capacity - last_sum) * slope)
        last_level, last_sum = level, used
    return [demand for _, _, demand in claims]


class Shares:
    """The range of each node's share in the current state."""

    def __init__(self, state):
        self._state, self._key, self._cache = state, None, {}
        self._readings = [_FLOOR, _FLOOR_IN_USE, _FIRST] if state.guarantees else [_FLOOR]
        if state.scenario.plan:
            self._readings = [_FIRST]

    def low(self, node):
        """Return the least that a reading of the rules gives a node."""
        self._refresh()
        if ("low", node) not in self._cache:
            demand = self._demand(node, own=self._least_demand)
            rest = sizes.minus(sizes.total(self._state.agents.values()), self._reserved())
            rest = sizes.minus(rest, self._kept_for_gpus())
            parts = (self._share(node, demand, r, rest) for r in self._readings)
            share = _bound(sizes.least, parts)
            if self._state.scenario.plan and node in demand:
                share = sizes.least(share, self._part_of_consumer(node, demand))
            # Dominant resource fairness gives no more of a resource than the node can use.
            wanted = sizes.total(each for key, each in demand.items() if key[: len(node)] == node)
            usable = min((share[k] / wanted[k] for k in KINDS if wanted[k]), default=0)
            if self._state.scenario.plan and not self._state.scenario.plan.slots:
                usable = min(usable, self._by_dominant_share(node, demand, wanted))
            self._cache["low", node] = self._rounded(sizes.times(wanted, usable), math.floor)
        return self._cache["low", node]

    def high(self, node):
        """Return the most that a reading of the rules gives a node."""
        self._refresh()
        if ("high", node) not in self._cache:
            demand = self._demand(node, others=self.low)
            parts = (self._share(node, demand, r, is_usable=False) for r in self._readings)
            share = _bound(sizes.most, parts)
            share = sizes.total([share, self._loans(), self._reserved()])
            self._cache["high", node] = self._rounded(share, math.ceil)
        return self._cache["high", node]

    def _by_dominant_share(self, node, demand, wanted):
        """Return the least part of its demand that a node gets if dominant shares are equalized.

        Work whose shape differs from the cluster's then gets less of its other resources.
        """
        total = sizes.total(self._state.agents.values())
        share = self._share(node, demand, _FIRST)
        fractions = {k: wanted[k] / total[k] for k in KINDS if wanted[k] and total[k]}
        least = min((share[k] / total[k] for k in fractions), default=0)
        return least / max(fractions.values(), default=1)

    def _part_of_consumer(self, owner, demand):
        """Return a user's part of its consumer's target, which may go by dominant shares."""
        users = [each for each in demand if each[:-1] == owner[:-1]]
        target = self.low(owner[:-1])
        return tuple(
            divide(target[k], [(1, 0, demand[each][k]) for each in users])[users.index(owner)]
            for k in KINDS
        )

    def _refresh(self):
        state = self._state
        tasks = [
            (self._most_tasks(x), self._certain_tasks(x), self._certain_hosts(x))
            for x in state.works
        ]
        key = len(state.agents), tasks, state.reservations()
        if key != self._key:
            self._key, self._cache = key, {}
            self._works = [work for work in state.works if work.wanted]
            self._owners = list(dict.fromkeys(work.owner for work in self._works))

    def _certain_hosts(self, work):
        """Return the agents that the work can use and no window closes to it, even in part."""
        state = self._state
        closed = (each.hosts for each in state.windows() if state.keeps_away(each, work))
        return state.hosts(work).difference(*closed)

    def _kept_for_gpus(self):
        """Return the most that idle GPUs can keep from work without GPUs."""
        state = self._state
        if all(work.size[2] for work in self._works):
            return NOTHING
        return sizes.total(state.kept_for_gpus(host, x[2]) for host, x in state.agents.items())

    def _reserved(self):
        """Return what reservations add to their roles' shares, at the expense of all others."""
        state = self._state
        return sizes.total(
            state.booked(window, host)
            for window in state.reservations()
            for host in state.agents.keys() & window.hosts
        )

    def _certain_tasks(self, work):
        """Return the number of tasks that every reading counts as demand."""
        if work.wanted > len(work.tasks) and work.declares_needs:
            may_not_run = work.job.gang or self._state.guarantees or self._state.limits
            if not may_not_run or self._state.could_run(work, headroom=True):
                limits = (x for node, x in self._state.limits.items() if work.is_under(node))
                return min([work.wanted, *(sizes.fitting(each, work.size) for each in limits)])
        return len(work.tasks)

    def _demand(self, node, own=None, others=None):
        """Return the demand of each owner, by one function inside the node and one outside."""
        return {
            owner: ((own if owner[: len(node)] == node else others) or self._most_demand)(owner)
            for owner in self._owners
        }

    def _most_demand(self, owner):
        works = [work for work in self._works if work.owner == owner]
        if not all(work.declares_needs for work in works):
            return _ENDLESS, _ENDLESS, _ENDLESS
        return sizes.total(
            sizes.times(work.size, self._most_tasks(work))
            for work in works
            if self._state.hosts(work)
        )

    def _most_tasks(self, work):
        """Count a job's tasks, including the successors of the instances that must move."""
        return work.wanted + sum(bool(self._state.must_move(task)) for task in work.tasks)

    def _least_demand(self, owner):
        """Return an owner's demand if work that is confined to some agents first shares those."""
        state, anywhere, confined = self._state, NOTHING, NOTHING
        for work in (each for each in self._works if each.owner == owner):
            hosts = self._certain_hosts(work)
            wanted = sizes.times(work.size, self._certain_tasks(work))
            if len(hosts) == len(state.agents):
                anywhere = sizes.plus(anywhere, wanted)
            elif hosts:
                demand = {
                    each.owner: self._most_demand(each.owner)
                    for each in self._works
                    if hosts & state.hosts(each)
                    if len(self._certain_hosts(each)) < len(state.agents)
                } | {owner: wanted}
                capacity = sizes.total(state.agents[host] for host in hosts)
                parts = (self._share(owner, demand, r, capacity) for r in (None, *self._readings))
                confined = sizes.most(confined, _bound(sizes.least, parts))
        return sizes.plus(anywhere, confined)

    def _share(self, node, demand, reading, capacity=None, *, is_usable=True):
        capacity = capacity or sizes.total(self._state.agents.values())
        return tuple(
            self._share_of_kind(node, demand, reading, capacity[k], k, is_usable)
            if capacity[k]
            else 0
            for k in KINDS
        )

    def _share_of_kind(self, node, demand, reading, capacity, kind, is_usable):
        state = self._state
        wanted, floors, first = {}, {}, 0
        for owner, amount in demand.items():
            for depth in range(1, len(owner) + 1):
                wanted[owner[:depth]] = wanted.get(owner[:depth], 0) + amount[kind]

        def add(table, role, amount):
            for depth in range(1, len(role) + 1):
                table[role[:depth]] = table.get(role[:depth], 0) + amount

        for role in sorted(state.limits, key=len, reverse=True):
            if role in wanted:
                add(wanted, role, min(0, state.limits[role][kind] - wanted[role]))
        served, idle = {}, {}
        for role, guarantee in state.guarantees.items() if reading else ():
            used = min(guarantee[kind], wanted.get(role, 0))
            if reading == _FLOOR:
                add(wanted, role, guarantee[kind] - used)
                add(floors, role, guarantee[kind])
                add(idle, role[:-1], guarantee[kind] - used)
            elif reading == _FLOOR_IN_USE:
                capacity -= guarantee[kind] - used
                add(floors, role, used)
            else:
                capacity -= guarantee[kind]
                add(wanted, role, -used)
                add(served, role, used)
        if capacity < 0 and is_usable:
            served = {}  # The rules do not say whose guarantee a shrunken cluster breaks.
        share = max(0, capacity)
        for depth in range(1, len(node) + 1):
            if node[:depth] not in wanted:
                return 0
            siblings = [
                each for each in wanted if len(each) == depth and each[:-1] == node[: depth - 1]
            ]
            claims = [
                (state.role(each).weight, floors.get(each, 0), wanted[each]) for each in siblings
            ]
            share = divide(share, claims)[siblings.index(node[:depth])]
            first = served.get(node[:depth], 0)
            if node[:depth] in state.guarantees:
                share, first = share + first, 0
        # Nobody in a role can use the idle guarantee of a subrole.
        return max(0, share + first - idle.get(node, 0) * is_usable)

    def _loans(self):
        """Return all that may be lent. A borrower that takes it leaves more to everyone else."""
        roles = self._state.roles
        if not any(each.borrow for each in roles.values()):
            return NOTHING
        owned = self._state.guarantees.items()
        return sizes.total(sizes.excess(x, self.low(key)) for key, x in owned if roles[key].lend)

    def _rounded(self, share, direction):
        """Round to whole slots under a plan that counts slots."""
        plan = self._state.scenario.plan
        if not (plan and plan.slots) or share == UNLIMITED:
            return share
        return *(direction(round(share[k] / _SLOT[k], 6)) * _SLOT[k] for k in (0, 1)), share[2]


def _bound(pick, amounts):
    result, *rest = amounts
    for each in rest:
        result = pick(result, each)
    return result
