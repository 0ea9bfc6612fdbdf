"""Lower and upper bounds of shares, from the documented rules and without allocator code.

Shares belong to the nodes of a tree. A framework `f` in role `a/b` has the path `a`, `a/b`,
`a/b/.`, `a/b/./f`, because a role's own frameworks compete with its subroles as one child.
"""

import functools
import math
from collections import defaultdict

from tests.kit.sharing import sizes
from tests.kit.sharing.books import matches
from tests.kit.sharing.scenario import is_under
from tests.kit.sharing.sizes import KINDS, NOTHING


@functools.cache
def _prefixes(name):
    parts = name.split("/")
    return tuple("/".join(parts[: end + 1]) for end in range(len(parts)))


def path_of(work):
    return _prefixes(f"{work.framework.role}/./{work.framework.name}")


def max_min(capacity, weight, rivals):
    """Return the weighted max-min share of an unlimited demand, beside (weight, demand) rivals."""
    weights = weight + sum(each for each, _ in rivals)
    for rival_weight, demand in sorted(rivals, key=lambda each: each[1] / each[0]):
        if demand > capacity * rival_weight / weights:
            break
        capacity, weights = capacity - demand, weights - rival_weight
    return capacity * weight / weights


class Shares:
    """The shares of the cluster, or of one group of a plan, until the books' epoch changes."""

    def __init__(self, books, hosts, is_default_group):
        self.books, self.hosts = books, hosts
        self._works = [work for work in books.works if work.wanted]
        self._floors = {}
        self.guarantees = {
            each.role: each.guarantee
            for each in books.policies.values()
            if is_default_group and each.guarantee != NOTHING
        }
        self._children = defaultdict(dict)
        self._guaranteed_under = defaultdict(lambda: NOTHING)
        roles = (_prefixes(role) for role in books.policies)
        for path in (*map(path_of, self._works), *roles):
            for parent, node in zip(("", *path), path, strict=False):
                self._children[parent][node] = None
        for role, amount in self.guarantees.items():
            for node in _prefixes(role):
                self._guaranteed_under[node] = sizes.plus(self._guaranteed_under[node], amount)
        self.capacity = self._capacity(hosts)

    def _capacity(self, hosts):
        return sizes.total(self.books.agents[host].size for host in hosts)

    def usable(self, work):
        """Return the hosts of this group on which the work can run."""
        return [host for host in self.books.hosts(work) if host in self.hosts]

    def held(self, unreserved_only=False):
        """Return the holdings of each node."""
        by_work = defaultdict(list)
        for host in self.hosts:
            for task in self.books.tasks_on[host]:
                by_work[task.work].append(task.shared if unreserved_only else task.size)
        held = defaultdict(lambda: NOTHING)
        for work, amounts in by_work.items():
            amount = sizes.total(amounts)
            for node in path_of(work):
                held[node] = sizes.plus(held[node], amount)
        return held

    def floors(self, work, by_demand=True):
        """Return a lower bound of each share on the work's path, on the hosts that it can use.

        With `by_demand`, the shares include what the others do not want of theirs.
        """
        if (work, by_demand) not in self._floors:
            self._floors[work, by_demand] = self._compute_floors(work, by_demand)
        return self._floors[work, by_demand]

    def _compute_floors(self, work, by_demand):
        usable = self.usable(work)
        demands = {other: self._highest_demand(other, usable) for other in self._works}
        if not by_demand:
            demands.update({key: sizes.UNLIMITED for key, each in demands.items() if any(each)})
        share, floors, path = self._capacity(usable), {}, path_of(work)
        if self.books.plan and self.books.plan.slot and self.capacity[0]:
            # Owned slots may include their part of the GPUs.
            owned = sizes.total(self.guarantees.values())[0] / self.capacity[0]
            share = (*share[:2], max(0, share[2] - math.ceil(owned * self.capacity[2])))
        for parent, node in zip(("", *path), path, strict=False):
            siblings = {each: [] for each in self._children[parent] if each != node}
            for other, demand in demands.items():
                for each in siblings.keys() & path_of(other):
                    siblings[each].append(demand)
                    if parent:
                        # What a relative gets elsewhere is charged to the common parent.
                        share = sizes.excess(share, self._demand_elsewhere(other, usable))
            share = tuple(self._divide(share[kind], kind, node, siblings) for kind in KINDS)
            share = floors[node] = sizes.least(share, self.books.policy(node).limit)
        return floors

    def _divide(self, amount, kind, node, siblings):
        """Return a node's part of its parent's `amount` of one resource."""
        guaranteed = min(amount, self._guaranteed_under[node][kind])
        if guaranteed and not self.books.plan:
            return guaranteed
        rest, rivals = amount - guaranteed, []
        for sibling, demands in siblings.items():
            theirs = self._guaranteed_under[sibling][kind]
            rest -= theirs
            demand = max(0, sum(each[kind] for each in demands) - theirs)
            rivals.append((self.books.policy(sibling).weight, demand))
        return guaranteed + max_min(max(0, rest), self.books.policy(node).weight, rivals)

    def _reach(self, work):
        """Return the hosts on which the master may think that the work can run."""
        if not work.declared:
            return self.hosts
        agents = self.books.agents
        return [host for host in self.hosts if matches(work.framework, work.job, agents[host])]

    def _highest_demand(self, work, hosts):
        """Return an upper bound of what the work demands on these hosts."""
        if not work.declared:
            return math.inf, math.inf, math.inf if work.job.size[2] else 0
        if not set(self._reach(work)).intersection(hosts):
            return NOTHING
        count = work.wanted if self.books.is_placeable(work) else work.running
        demand = sizes.times(work.job.size, count)
        if self.books.plan and self.capacity[0]:
            # A plan divides dominant shares, so a demand for one resource can cost the others.
            part = max(demand[k] / self.capacity[k] for k in KINDS if self.capacity[k])
            return (*sizes.times(self.capacity, part)[:2], demand[2])
        return demand

    def _demand_elsewhere(self, work, hosts):
        elsewhere = [host for host in self._reach(work) if host not in hosts]
        return sizes.least(self._highest_demand(work, elsewhere), self._capacity(elsewhere))

    def ceilings(self, claimant):
        """Return an upper bound of each share: what the least that the others get leaves."""
        books, claims = self.books, defaultdict(lambda: NOTHING)
        for work in self._works:
            leaf = path_of(work)[-1]
            claims[leaf] = sizes.most(claims[leaf], self._lowest_claim(work, claimant))

        def claim_of(node):
            policy = books.policy(node)
            amount = sizes.total([claims[node], *map(claim_of, self._children[node])])
            kept = NOTHING if policy.lend else self.guarantees.get(node, NOTHING)
            claims[node] = sizes.most(amount, kept)
            return claims[node]

        def divide(parent, amount):
            everyone = sizes.total(claims[node] for node in self._children[parent])
            for node in self._children[parent]:
                left = sizes.minus(amount, sizes.minus(everyone, claims[node]))
                least = sizes.most(claims[node], self._guaranteed_under[node])
                ceilings[node] = sizes.most(left, least)
                divide(node, ceilings[node])

        for node in self._children[""]:
            claim_of(node)
        ceilings = defaultdict(lambda: sizes.UNLIMITED)
        reserved = sizes.total(books.agents[host].reserved for host in self.hosts)
        divide("", sizes.plus(self.capacity, reserved))
        return ceilings

    def _lowest_claim(self, work, claimant):
        """Return what the work certainly gets: its floor, as far as its tasks can use it."""
        books, size = self.books, work.job.size
        count = sum(task.work is work for host in self.hosts for task in books.tasks_on[host])
        only_here = len(self.usable(work)) == len(books.hosts(work))
        if work.declared and books.is_placeable(work) and (only_here or work is claimant):
            count += work.waiting
        floor = self.floors(work)[path_of(work)[-1]]
        return sizes.times(size, min(count, *(floor[k] / size[k] for k in KINDS if size[k])))

    def set_aside(self, work):
        """Return the free reserved and dedicated resources that may count as held by its roles."""
        books, top, parts = self.books, path_of(work)[0], []
        for host in self.hosts:
            if is_under(books.agents[host].reserved_for, top):
                parts.append(books.free_reserved[host])
            if is_under(books.dedicated_to(host), top) and host not in books.hosts(work):
                parts.append(books.free[host])
        return sizes.total(parts)

    def below_limit(self, work, held):
        """Return how many more tasks of the work the limits of its roles allow."""
        books, found = self.books, math.inf
        # Free reservations count against a limit, unless a plan is absent and the work uses them.
        unusable = (
            books.free_reserved[host]
            for host in self.hosts
            if books.may_use_reserved(work, host) and host not in books.hosts(work)
        )
        extra = self.set_aside(work) if books.plan else sizes.total(unusable)
        for node in path_of(work):
            if (limit := books.policy(node).limit) != sizes.UNLIMITED:
                used = sizes.plus(sizes.most(held[node], self.slots_under(node)), extra)
                found = min(found, sizes.fitting(sizes.minus(limit, used), self.price(work)))
        return found

    def price(self, work):
        """Return the size of a task. With slots, its CPUs are the most slots that it can cost."""
        slots = (self._slots(work.job.size, host) for host in self.usable(work))
        return sizes.most(work.job.size, (max(slots, default=0), 0, 0))

    def _slots(self, size, host):
        if not (self.books.plan and self.books.plan.slot):
            return 0
        whole = self.books.capacity_of(host)
        return whole[0] * max(size[kind] / whole[kind] for kind in KINDS if whole[kind])

    def slots_under(self, node):
        """Return the slots that a node's tasks cost, as CPUs. Without slots, that is nothing."""
        tasks = (task for task in self.books.tasks(self.hosts) if node in path_of(task.work))
        return sum(self._slots(task.size, task.host) for task in tasks), 0, 0

    def spare(self, work, held):
        """Return a lower bound of the free resources that no other role's guarantee covers."""
        books, role = self.books, work.framework.role
        unused = []
        for owner, amount in self.guarantees.items():
            waits = any(each.waiting and each.framework.role == owner for each in books.works)
            lent = books.policy(owner).lend and books.policy(role).borrow and not waits
            if not is_under(role, owner) and not lent:
                if books.plan and books.plan.slot:
                    gpus = math.ceil(self.capacity[2] * amount[0] / max(1, self.capacity[0]))
                    amount = (*amount[:2], gpus)
                unused.append(sizes.excess(amount, held[owner]))
        if not unused:
            return sizes.UNLIMITED
        free = sizes.total(self._vacant(h) for h in self.hosts if not books.dedicated_to(h))
        return sizes.minus(free, sizes.total(unused))

    def _vacant(self, host):
        """Return a host's free resources. With slots, its scarcest resource bounds the others."""
        free, size = self.books.free[host], self.books.agents[host].size
        if not (self.books.plan and self.books.plan.slot):
            return free
        return sizes.times(size, min(free[kind] / size[kind] for kind in KINDS if size[kind]))


class CurrentShares:
    """The `Shares` of each group, renewed whenever the books' epoch changes."""

    def __init__(self, books):
        self._books, self._epoch, self._groups = books, -1, []

    def __iter__(self):
        if self._epoch != self._books.epoch:
            self._epoch = self._books.epoch
            self._groups = [
                Shares(self._books, hosts, number == 0)
                for number, hosts in enumerate(self._books.groups())
            ]
        return iter(self._groups)
