"""Choose the tasks to reclaim, on a copy of a group's book.

Victims come from leaves above their target: first those with a share ratio of 0, then borrowers,
then the others. Within each class the least important rank goes first, then the largest relative
surplus. Within a leaf, the framework that holds the most loses first, and the victim policy picks
the task. `floors` says how far a victim may fall.
"""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from operator import add, sub
from typing import Final, NamedTuple, TypeAlias

from master.allocator.headroom import Headroom
from master.allocator.plan.book import Book, Pair, exceeds
from master.allocator.plan.floors import Floor, Floors, is_above
from master.allocator.plan.groups import Meter, Vector
from master.allocator.plan.headroom import has_other_consumer
from master.allocator.plan.tree import Node
from master.allocator.revocation.quantities import dominant, withhold
from mesos_py.allocation import AgentRow, ClusterView, Tenant
from mesos_py.resources import Resources
from mesos_py.resources.overlap import overlap, without
from mesos_py.resources.vector import EMPTY
from mesos_py.victims import Victim, VictimPolicy

# An offer is not rescinded before its framework has had this long to answer.
OFFER_PROTECTION_S: Final = 1.0
# The tasks of a leaf are read from this many agents at a time.
_BATCH: Final = 200
# A leaf's position among the victims; the last entry is its index.
_Key: TypeAlias = tuple[bool, int, int, float, int]


class Candidate(NamedTuple):
    """A task or offer that could be reclaimed. Offers sort first."""

    cost: float
    agent_id: str
    tenant: Tenant


@dataclass(slots=True)
class Request:
    """A claimant's search for room for one bundle after another.

    Attributes:
        bundle: Returns the resources that are needed on an agent with the given meter.
        accepts: Returns whether the claimant could use the resources on an agent.
        seats: Returns the most bundles on an agent, if there is such a limit.
        only: The agents to search, if the bundle can run on just a few.
        pack: Whether to prefer the agent of the previous bundle.
    """

    pair: Pair
    bundle: Callable[[Meter], Resources]
    accepts: Callable[[str, Resources], bool]
    seats: Callable[[str], int] | None = None
    only: Sequence[str] = ()
    pack: bool = False
    last_agent: str = ""
    vacant: list[str] | None = None
    placed: Counter[str] = field(default_factory=Counter)
    # The agents on which no set of victims suffices, with each floor.
    failed: set[tuple[str, Floor]] = field(default_factory=set)

    def allows(self, agent_id: str, bundle: Resources) -> bool:
        is_full = self.seats is not None and self.placed[agent_id] >= self.seats(agent_id)
        return not is_full and self.accepts(agent_id, bundle)


class Placement(NamedTuple):
    """Room for one bundle, its price in plan units, and the victims that make it."""

    agent_id: str
    resources: Resources
    price: Vector
    victims: list[Candidate]


class Context(NamedTuple):
    """What a round reads. `rules` is a planning copy, which the round charges."""

    view: ClusterView
    agents: Mapping[str, AgentRow]
    rules: Headroom
    policy: VictimPolicy
    now_s: float
    # Varies the agents that are read first.
    rotation: int


class Selector:
    """A what-if model of one group. It changes `book`, which must be a copy.

    `budget` is the number of agents whose tasks may still be read.
    """

    def __init__(self, book: Book, floors: Floors, context: Context, budget: float) -> None:
        self.book = book
        self.budget = budget
        self._floors = floors
        self._view, self._agents, self._rules, self._policy, self._now_s, self._rotation = context
        self._free: dict[str, Resources] = {}
        self._vacant: list[str] | None = None
        self._tenants: dict[str, list[Candidate]] = {}
        self._taken: set[tuple[str, str, str]] = set()
        # By leaf: the agents that have not been read, and the candidates of each framework.
        self._unread: dict[int, list[str]] = {}
        self._candidates: dict[int, dict[Pair, list[Candidate]]] = {}
        self._shares: dict[Pair, float] = {}
        # By framework and by leaf index, the units in new offers and holds that the book counts.
        self._pending: dict[Pair | int, Vector] = {}
        self._keys: dict[int, _Key] = {}
        self._order: list[_Key] = []
        self._is_indexed = False

    # --- Set-up ----------------------------------------------------------------------------------

    def assume_released(
        self, agent_id: str, pair: Pair, scalars: Mapping[str, int], task_ids: tuple[str, ...]
    ) -> None:
        """Count a revocation in progress as finished."""
        self._charge(agent_id, pair, Resources(dict(scalars)), -1)
        self._taken.update((agent_id, pair[0], task_id) for task_id in task_ids)

    def assume_taken(
        self, agent_id: str, pair: Pair, scalars: Mapping[str, int], victim_roles: Iterable[str]
    ) -> None:
        """Count resources as granted to a claimant."""
        price = self.book.price(agent_id, pair, scalars)
        self._add_pending(price, *self._gainers(pair, victim_roles))
        self._charge(agent_id, pair, Resources(dict(scalars)), 1)

    def assume_declined(self, pair: Pair) -> None:
        """Count a framework's outstanding offers as free."""
        for agent_id in [a for a, each in self.book.accounts.items() if pair in each.holdings]:
            for offer in _merged(self._view, agent_id):
                if (offer.framework_id, offer.role) == pair:
                    self.assume_released(agent_id, pair, offer.resources.scalars, ("",))

    def _index(self) -> None:
        """Index the possible victims, once."""
        if self._is_indexed:
            return
        book, self._is_indexed = self.book, True
        self._unread = {index: [] for index, holders in book.holders.items() if holders}
        over = {index for index in self._unread if self._is_over(book.tree.nodes[index])}
        agent_ids = list(book.accounts)
        cut = self._rotation * _BATCH % (len(agent_ids) or 1)
        for agent_id in (*agent_ids[cut:], *agent_ids[:cut]):
            for _, role in book.accounts[agent_id].holdings:
                unread = self._unread.get(book.leaf(role).index)
                if unread is not None and unread[-1:] != [agent_id]:
                    unread.append(agent_id)
            for offer in _merged(self._view, agent_id):
                # A new offer may yet be declined, so no task should be killed on its account.
                if self._is_new(offer) and (agent_id, offer.framework_id, "") not in self._taken:
                    self._discount(agent_id, offer, book.leaf(offer.role).index in over)
        self._keys = {index: self._key(book.tree.nodes[index]) for index in self._unread}
        self._order = sorted(self._keys.values())

    def _discount(self, agent_id: str, offer: Tenant, is_over: bool) -> None:
        book, pair, scalars = self.book, (offer.framework_id, offer.role), offer.resources.scalars
        if is_over:
            book.charge(agent_id, pair, scalars, -1)
            return
        price = book.accounts[agent_id].meter.cost(scalars)
        self._add_pending(price, pair, book.leaf(offer.role).index)

    def _gainers(self, pair: Pair, victim_roles: Iterable[str]) -> tuple[Pair | int, ...]:
        """Return a claimant and its leaf, which gains nothing if the victims are its own."""
        leaf = self.book.leaf(pair[1])
        is_swap = any(self.book.leaf(role) is leaf for role in victim_roles)
        return (pair,) if is_swap else (pair, leaf.index)

    def _add_pending(self, price: Vector, *keys: Pair | int) -> None:
        for key in keys:
            self._pending[key] = tuple(map(add, self._pending.get(key, self.book.zero), price))

    def _is_new(self, offer: Tenant) -> bool:
        return self._now_s - offer.since_s < OFFER_PROTECTION_S

    # --- Selection -------------------------------------------------------------------------------

    def place_free(self, request: Request) -> Placement | None:
        """Find free room for one bundle, and count it as taken."""
        book = self.book
        if self._vacant is None:
            self._vacant = [a for a in book.accounts if self._free_on(a).scalars]
        if request.vacant is None:
            request.vacant = list(request.only or self._vacant)
        while request.vacant:
            agent_id = request.vacant[-1]
            bundle = request.bundle(book.accounts[agent_id].meter)
            if self._fits(request.pair, agent_id, bundle) and request.allows(agent_id, bundle):
                return self._take(request, agent_id, bundle, [])
            request.vacant.pop()
        return None

    def evict(self, request: Request, floor: Floor, most: Vector) -> Placement | None:
        """Make room for one bundle where it costs at most `most`, and count it as taken."""
        self._index()
        book = self.book
        claimant = book.leaf(request.pair[1])
        for key in list(self._order):
            leaf = book.tree.nodes[key[-1]]
            if floor.siblings != (leaf is claimant):
                continue
            if not floor.siblings and not any(self._leaf_above(leaf, floor)):
                continue
            for seed in self._seeds(leaf, request):
                if (seed.agent_id, floor) in request.failed:
                    continue
                meter = book.accounts[seed.agent_id].meter
                bundle = request.bundle(meter)
                if exceeds(meter.cost(bundle.scalars), most):
                    continue
                if found := self._evict(request, seed, bundle, floor):
                    return found
        return None

    def undo(self, request: Request, placement: Placement) -> None:
        """Take back the latest placement that has not been taken back."""
        self._charge(placement.agent_id, request.pair, placement.resources, -1)
        gainers = self._gainers(request.pair, (each.tenant.role for each in placement.victims))
        self._add_pending(tuple([-each for each in placement.price]), *gainers)
        request.placed[placement.agent_id] -= 1
        request.vacant = None
        request.failed.clear()
        for each in placement.victims:
            self._put_back(each)

    def prune(self, placement: Placement) -> None:
        """Spare the victims that a later, larger one has made unnecessary."""
        for each in list(placement.victims):
            pair, resources = _pair(each), each.tenant.resources
            if self._fits(pair, each.agent_id, resources):
                self._put_back(each)
                placement.victims.remove(each)

    def _put_back(self, each: Candidate) -> None:
        self._restore(each)
        self._note(each, -1)
        queues = self._candidates.get(self.book.leaf(each.tenant.role).index, {})
        queue = queues.get(_pair(each))
        if queue is not None and each not in queue:
            queue.append(each)
            queue.sort(key=_preference, reverse=True)

    def surplus(self, leaf: Node) -> list[Candidate]:
        """Choose the tasks that bring a leaf down to its target, and count them as ended."""
        self._index()
        chosen: list[Candidate] = []
        while self._unread.get(leaf.index):
            self._read_batch(leaf)
        queues, floor = self._candidates.get(leaf.index, {}), Floor("target")
        while any(queues.values()) and self._is_over(leaf):
            pair = max((each for each in queues if queues[each]), key=self._shares.__getitem__)
            candidate = queues[pair].pop()
            if self._is_eligible(candidate, floor) and self._release(candidate, floor):
                chosen.append(candidate)
                self._note(candidate)
        # Spare the tasks that do not reduce their framework's dominant share of an agent.
        needed = []
        for each in reversed(chosen):
            price = self.book.price(each.agent_id, _pair(each), each.tenant.resources.scalars)
            if any(price):
                needed.append(each)
            else:
                self._restore(each)
        return needed[::-1]

    def _seeds(self, leaf: Node, request: Request) -> Iterator[Candidate]:
        """Yield a leaf's candidates in order of preference, reading more agents as needed."""
        if request.pack and request.last_agent:
            for each in self._tenants_on(request.last_agent):
                if self.book.leaf(each.tenant.role) is leaf and not self._is_taken(each):
                    yield each
        if request.only:
            found = (each for a in request.only for each in self._tenants_on(a))
            own = [
                e for e in found if self.book.leaf(e.tenant.role) is leaf and not self._is_taken(e)
            ]
            yield from sorted(
                own, key=lambda e: (bool(e.tenant.task_id), -self._share_of(_pair(e)), e.cost)
            )
            return
        while True:
            queues = self._candidates.get(leaf.index, {})
            for queue in queues.values():
                while queue and self._is_taken(queue[-1]):
                    queue.pop()
            pairs = [pair for pair, queue in queues.items() if queue]
            pairs.sort(key=lambda p: (bool(queues[p][-1].tenant.task_id), -self._shares[p]))
            for pair in pairs:
                yield from (each for each in reversed(queues[pair]) if not self._is_taken(each))
            if not self._unread[leaf.index] or self.budget <= 0:
                return
            self._read_batch(leaf)

    def _evict(
        self, request: Request, seed: Candidate, bundle: Resources, floor: Floor
    ) -> Placement | None:
        """Try to make room on the seed's agent with a minimal set of victims."""
        book, agent_id = self.book, seed.agent_id
        claimant = book.leaf(request.pair[1])
        chosen: list[Candidate] = []
        fits = False
        if request.allows(agent_id, bundle):
            others = [
                each
                for each in self._tenants_on(agent_id)
                if each is not seed and book.leaf(each.tenant.role).index in self._keys
            ]
            others.sort(key=lambda each: self._keys[book.leaf(each.tenant.role).index][:3])
            for each in (seed, *others):
                # A useless victim would use up what its leaf may lose.
                if each.tenant.missing and self._frees_only_missing(each, bundle):
                    continue
                if self._is_eligible(each, floor) and self._try_victim(
                    each, chosen, request, floor
                ):
                    chosen.append(each)
                    if fits := self._fits(request.pair, agent_id, bundle):
                        break
        victims = []
        for each in reversed(chosen):
            self._restore(each)
            if fits and not self._fits(request.pair, agent_id, bundle):
                self._subtract(each)
                victims.append(each)
        if floor.siblings and not any(book.leaf(e.tenant.role) is claimant for e in victims):
            # Only the leaf's target could justify these victims.
            fits = fits and not victims
            for each in victims:
                self._restore(each)
        if not fits:
            request.failed.add((agent_id, floor))
            return None
        for each in victims:
            self._note(each)
        return self._take(request, agent_id, bundle, victims[::-1])

    def _take(
        self, request: Request, agent_id: str, bundle: Resources, victims: list[Candidate]
    ) -> Placement:
        price = self.book.price(agent_id, request.pair, bundle.scalars)
        self._charge(agent_id, request.pair, bundle, 1)
        self._add_pending(price, *self._gainers(request.pair, (e.tenant.role for e in victims)))
        request.placed[agent_id] += 1
        request.last_agent = agent_id
        # A large victim may have made room for further bundles.
        for vacant in (request.vacant, self._vacant) if victims else ():
            if vacant is not None:
                vacant.append(agent_id)
        return Placement(agent_id, bundle, price, victims)

    def _fits(self, pair: Pair, agent_id: str, bundle: Resources) -> bool:
        book = self.book
        if not self._free_on(agent_id).contains(bundle):
            return False
        account, leaf = book.accounts[agent_id], book.leaf(pair[1])
        if book.group.host_choice == "exclusive" and has_other_consumer(book, account, leaf):
            return False
        scalars = bundle.scalars
        caps = self._rules.caps(pair[1], self._agents[agent_id])
        if any(cap.maximum < scalars.get(name, 0) for name, cap in caps.items()):
            return False
        return book.has_room(agent_id, pair, scalars) and book.admits(agent_id, pair, scalars)

    # --- Victims ---------------------------------------------------------------------------------

    def _is_taken(self, each: Candidate) -> bool:
        return (each.agent_id, each.tenant.framework_id, each.tenant.task_id) in self._taken

    def _is_eligible(self, each: Candidate, floor: Floor) -> bool:
        tenant = each.tenant
        min_run_s = self.book.leaf(tenant.role).settings.min_run
        is_young = tenant.task_id and self._now_s - tenant.since_s < min_run_s
        return (floor.for_owner or not is_young) and not self._is_taken(each)

    def _frees_only_missing(self, each: Candidate, bundle: Resources) -> bool:
        """Return whether a task holds nothing that the bundle lacks, except missing devices."""
        lacking = without(bundle, self._free_on(each.agent_id))
        return bool(lacking) and not overlap(lacking, each.tenant.reusable)

    def _try_victim(
        self, each: Candidate, chosen: Sequence[Candidate], request: Request, floor: Floor
    ) -> bool:
        """Count a further victim as ended, if the floor that applies to its leaf allows that."""
        claimant = self.book.leaf(request.pair[1])
        if self.book.leaf(each.tenant.role) is claimant:
            return self._release_sibling(each, request.pair, floor)
        if not floor.siblings:
            return not self._is_gpu_work(each, request, floor) and self._release(each, floor)
        is_short = (
            any(one.tenant.task_id for one in chosen) and max(self.book.deficit(claimant)) > 0
        )
        return is_short and self._release(each, Floor("target"))

    def _is_gpu_work(self, each: Candidate, request: Request, floor: Floor) -> bool:
        """Return whether only GPUs that the claimant does not want put a leaf above its share."""
        book, tenant = self.book, each.tenant
        if not floor.crosses or floor.for_owner or "gpus" not in tenant.resources.scalars:
            return False
        if "gpus" in request.bundle(book.accounts[each.agent_id].meter).scalars:
            return False
        leaf = book.leaf(tenant.role)
        held = {name: m for name, m in self._view.held_under(leaf.path).items() if name != "gpus"}
        return bool(held) and self._share(held) <= leaf.fraction

    def _release(self, each: Candidate, floor: Floor) -> bool:
        """Count a candidate of another leaf as ended, if its leaf's floor allows that."""
        leaf, pair = self.book.leaf(each.tenant.role), _pair(each)
        held = self._settled(pair, self.book.held_by(pair))
        if not any(is_above(held, self._floors.of_member(pair, floor))):
            return False
        kept = self._floors.of_leaf(leaf, floor)
        return self._release_above(
            each, floor, kept, lambda: self._settled(leaf.index, self.book.held(leaf))
        )

    def _release_sibling(self, each: Candidate, claimant: Pair, floor: Floor) -> bool:
        """Count a candidate of the claimant's leaf as ended, if its framework's share allows."""
        pair = _pair(each)
        # A task with precedence would preempt the claimant in turn.
        if not floor.siblings or pair[0] == claimant[0] or each.tenant.precedence > 0:
            return False
        kept = self._floors.of_sibling(self.book, pair, floor)
        return self._release_above(
            each, floor, kept, lambda: self._settled(pair, self.book.held_by(pair))
        )

    def _release_above(
        self, each: Candidate, floor: Floor, kept: Vector, held: Callable[[], Vector]
    ) -> bool:
        over = is_above(held(), kept)
        if not any(over):
            return False
        self._subtract(each)
        below = is_above(kept, held())
        # Rescinding an offer costs no work, so it may always cross the floor.
        crosses = all(b for b, o in zip(below, over, strict=True) if o)
        if crosses and each.tenant.task_id and not floor.crosses:
            self._restore(each)
            return False
        return True

    def _leaf_above(self, leaf: Node, floor: Floor) -> list[bool]:
        return is_above(self.book.held(leaf), self._floors.of_leaf(leaf, floor))

    def _settled(self, key: Pair | int, held: Vector) -> Vector:
        """Return holdings without the offers and holds that may yet go unused."""
        pending = self._pending.get(key)
        return held if pending is None else tuple(map(sub, held, pending))

    def _subtract(self, each: Candidate) -> None:
        self._charge(each.agent_id, _pair(each), each.tenant.resources, -1, each.tenant.missing)

    def _restore(self, each: Candidate) -> None:
        self._charge(each.agent_id, _pair(each), each.tenant.resources, 1, each.tenant.missing)

    def _charge(
        self, agent_id: str, pair: Pair, resources: Resources, sign: int, missing: Resources = EMPTY
    ) -> None:
        self.book.charge(agent_id, pair, resources.scalars, sign)
        self._rules.assume(pair[1], self._agents[agent_id], resources.scalars, sign)
        free = self._free_on(agent_id)
        if missing:
            resources -= missing
        if sign < 0:
            self._free[agent_id] = free + resources
        elif free.contains(resources):
            self._free[agent_id] = free - resources
        else:
            self._free[agent_id] = withhold(free, resources.scalars)

    def _note(self, each: Candidate, sign: int = 1) -> None:
        """Record a final choice, or undo it, and move its leaf and framework in the order."""
        tenant, leaf = each.tenant, self.book.leaf(each.tenant.role)
        mark = self._taken.add if sign > 0 else self._taken.discard
        mark((each.agent_id, tenant.framework_id, tenant.task_id))
        share = self._share_of(_pair(each))
        self._shares[_pair(each)] = share - sign * self._share(tenant.resources.scalars)
        del self._order[bisect_left(self._order, self._keys[leaf.index])]
        self._keys[leaf.index] = self._key(leaf)
        insort(self._order, self._keys[leaf.index])

    def _key(self, leaf: Node) -> _Key:
        kind = 0 if not leaf.fraction else 1 if leaf.lenders else 2
        return not self._is_over(leaf), kind, -leaf.settings.rank, -self._excess(leaf), leaf.index

    def _is_over(self, leaf: Node) -> bool:
        return min(self.book.deficit(leaf)) < 0

    def _excess(self, leaf: Node) -> float:
        pairs = zip(self.book.held(leaf), self.book.target(leaf), strict=True)
        return max((held - target) / max(target, 1) for held, target in pairs)

    def _share_of(self, pair: Pair) -> float:
        if pair not in self._shares:
            self._shares[pair] = self._share(self._view.held(*pair))
        return self._shares[pair]

    def _share(self, scalars: Mapping[str, int]) -> float:
        return dominant(scalars, self._view.cluster_total())

    # --- Reading the cluster ---------------------------------------------------------------------

    def _free_on(self, agent_id: str) -> Resources:
        free = self._free.get(agent_id)
        return self._view.free(agent_id).unreserved if free is None else free

    def _read_batch(self, leaf: Node) -> None:
        unread, queues = self._unread[leaf.index], self._candidates.setdefault(leaf.index, {})
        batch, unread[:_BATCH] = unread[:_BATCH], []
        for agent_id in batch:
            for each in self._tenants_on(agent_id):
                if self.book.leaf(each.tenant.role) is leaf:
                    queues.setdefault(_pair(each), []).append(each)
        for pair, queue in queues.items():
            queue.sort(key=_preference, reverse=True)
            self._share_of(pair)

    def _tenants_on(self, agent_id: str) -> list[Candidate]:
        found = self._tenants.get(agent_id)
        if found is None:
            self.budget -= 1
            offers = (each for each in _merged(self._view, agent_id) if not self._is_new(each))
            found = [Candidate(-1.0, agent_id, each) for each in offers]
            for tenant in self._view.tenants(agent_id):
                if tenant.resources.scalars and (cost := self._cost(tenant)) is not None:
                    found.append(Candidate(cost, agent_id, tenant))
            found.sort(key=_preference)
            self._tenants[agent_id] = found
        return found

    def _cost(self, tenant: Tenant) -> float | None:
        """Apply the victim policy. A task is spared if the policy fails."""
        leaf = self.book.leaf(tenant.role)
        pairs = zip(self.book.deficit(leaf), self.book.capacity, strict=True)
        over = max(-deficit / max(capacity, 1) for deficit, capacity in pairs)
        share = self._share(tenant.resources.scalars)
        try:
            cost = self._policy(Victim(tenant, self._now_s - tenant.since_s, share, max(over, 0.0)))
        except Exception:
            return None
        return None if math.isnan(cost) else cost


def _merged(view: ClusterView, agent_id: str) -> list[Tenant]:
    """Return one entry for all offers to a framework and role, which are rescinded together."""
    if not (offers := view.on_offer(agent_id)):
        return []
    found: dict[Pair, Tenant] = {}
    for offer in offers:
        pair = offer.framework_id, offer.role
        resources = offer.resources + found[pair].resources if pair in found else offer.resources
        found[pair] = Tenant(*pair, "", resources, offer.since_s)
    return [each for each in found.values() if each.resources.scalars]


def _pair(each: Candidate) -> Pair:
    return each.tenant.framework_id, each.tenant.role


def _preference(each: Candidate) -> tuple[float, str, str]:
    return each.cost, each.agent_id, each.tenant.task_id
