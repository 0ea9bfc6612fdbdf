"""Decide whose data to delete when the disk fills. This module does no I/O.

Every size is a fraction of the file system, either of its bytes or of its inodes. A tenant's load
is what it stores without an allocation: its completed sandboxes, images and named volumes, and
whatever its running containers and persistent volumes use above their `disk` resources.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

# If a tenant's completed sandboxes fill more than this fraction of the disk, the excess is removed
# before any task is killed. Otherwise, one tenant's many short tasks could get another tenant's
# long job evicted.
LARGE: Final = 0.1
# The last free fraction of the disk. A tenant whose volumes or images in use exceed LARGE may not
# add to them from this space, because the agent could never free it again.
RESERVE: Final = 0.05
# Each tenant gets an allowance of disk space for its newest sandboxes. With more tenants than this,
# the allowances shrink, so that their total stays the same.
MAX_ALLOWANCES: Final = 5


class Holding(NamedTuple):
    """Disk usage that is charged to a tenant because no `disk` allocation covers it.

    The usage comes from a completed sandbox, a running container, a volume or an image.
    """

    parts: tuple[str, ...]
    uid: int
    size: float
    age_s: float = 0.0
    published: bool = False
    # The usage that falls within a `disk` allocation. It is not included in `size`.
    covered: float = 0.0
    # Whether this is a run that keeps its results, or the results and logs of an ended one. Those
    # go last, and only if the agent could otherwise not stay in service.
    is_result: bool = False
    # Whether a run may be waiting to continue from these results. They go last among their user's.
    is_checkpoint: bool = False


class Relief(NamedTuple):
    """The sandboxes to remove and the containers to kill."""

    remove: list[Holding]
    evict: list[Holding]


class Ledger:
    """A snapshot of tenants' disk usage, from which to choose the data to remove.

    A tenant's load is the part of its usage that no `disk` allocation covers. Use each ledger for
    only one decision.

    Args:
        completed: The sandboxes of completed containers.
        running: The disk usage of running containers above their `disk` allocations.
        allowance: The space per tenant in which its newest sandboxes are kept as long as possible.
        unknown: Usage that has not been measured yet, and could belong to any tenant.
        kept: Images and volumes, which count toward the loads. The ledger never chooses them for
            removal.

    Attributes:
        surplus: The completed sandboxes, except results, that do not fit in their tenant's
            allowance.
    """

    def __init__(
        self,
        completed: Iterable[Holding],
        running: Iterable[Holding],
        allowance: float,
        unknown: float = 0.0,
        kept: Sequence[Holding] = (),
    ) -> None:
        self._running = sorted(running, key=lambda each: -each.size)
        self._allowance = allowance
        self._unknown = unknown
        self._excess = _totals(self._running)
        newest_first = sorted(completed, key=lambda each: each.age_s)
        self._loads = _totals([*newest_first, *self._running])
        shrink = MAX_ALLOWANCES / max(MAX_ALLOWANCES, len(self._loads))
        left = dict.fromkeys(self._loads, allowance * shrink)
        self._kept_holdings = kept
        self._kept = _totals(kept)
        self._covered = _totals(x._replace(size=x.covered) for x in (*self._running, *kept))
        for uid, size in self._kept.items():
            self._loads[uid] += size
        self._spared: list[Holding] = []
        self.surplus: list[Holding] = []
        results = (each for each in reversed(newest_first) if each.is_result)
        self._results = sorted(results, key=lambda each: each.is_checkpoint)
        for each in (each for each in newest_first if not each.is_result):
            if each.size < left[each.uid]:
                left[each.uid] -= each.size
                self._spared.append(each)
            else:
                self.surplus.append(each)
        for holdings in (self._spared, self.surplus):
            holdings.sort(key=lambda each: (each.published, -each.age_s))

    def aged(self, usage: float, limit_s: Callable[[float, bool], float]) -> list[Holding]:
        """Choose the sandboxes that have exceeded their maximum age.

        `limit_s(usage, published)` returns the maximum age, which falls as the disk fills. To
        protect light users, the usage is computed as if no tenant used more space than the
        sandbox's owner. For example, if Alice fills 85% of the disk and Bob 3%, Bob's sandboxes
        expire as if the disk were 6% full.

        There is one exception: if Bob's sandboxes exceed LARGE, the space that Alice uses within
        her `disk` allocations counts in full.
        """
        chosen = []
        for each in self._heaviest_first(self.surplus):
            own = self._loads[each.uid]
            others = {uid: load for uid, load in self._loads.items() if uid != each.uid}
            if not self._is_large(each.uid):
                others = {uid: load + self._covered[uid] for uid, load in others.items()}
            above = sum(max(0.0, load - own) for load in (self._unknown, *others.values()))
            if each.age_s >= limit_s(max(0.0, usage - above), each.published):
                chosen.append(each)
                self._loads[each.uid] -= each.size
                usage -= each.size
        return chosen

    def relieve(self, needed: float, margin: float, *, may_evict: bool) -> Relief:
        """Choose sandboxes to remove and containers to kill in order to free `needed` space.

        Up to `margin` more is freed, but only from the sandboxes of the largest disk users. Runs
        may be chosen even without `may_evict`.
        """
        relief = Relief([], [])

        def take(each: Holding, into: list[Holding]) -> None:
            nonlocal needed
            into.append(each)
            self._loads[each.uid] -= each.size
            needed -= each.size

        modest = []
        for each in self._heaviest_first(self.surplus):
            own = self._loads[each.uid]
            is_heaviest = own >= max(self._unknown, *self._loads.values())
            if needed + margin > 0 and (is_heaviest or self._is_large(each.uid)):
                take(each, relief.remove)
            else:
                modest.append(each)
        # `floor` is the largest amount of unremovable data that any tenant has. Tenants that use
        # less space than `floor` are exempt below, because they are not the main cause of the
        # shortage.
        stoppable = [each for each in self._running if may_evict or each.is_result]
        stoppable_excess = _totals(stoppable)
        fixed = (self._kept[x] + self._excess[x] - stoppable_excess[x] for x in self._loads)
        floor = max(fixed, default=0.0)

        def liable(group: list[Holding], least: float = floor) -> list[Holding]:
            return [each for each in group if self._loads[each.uid] >= least]

        stored, evictable = _totals(self._results), self._evictable(stoppable)
        victims = liable([x for x in evictable if not x.is_result], max([floor, *stored.values()]))
        runs = liable([each for each in evictable if each.is_result])
        # A run that is larger than its user's results is the cause of the shortage, and must not be
        # fed with those results. Otherwise, old results are worth less than the work of a run.
        causes = [each for each in runs if self._excess[each.uid] > stored[each.uid]]
        valuable = [*causes, *liable(self._results), *(x for x in runs if x not in causes)]
        last_resorts = [] if self._unknown else [liable(modest), liable(self._spared), valuable]
        if sum(each.size for group in (victims, *last_resorts) for each in group) < needed:
            return relief  # Other data fills the disk, so more removals would not free enough.
        for group in (victims, *last_resorts):
            for each in self._heaviest_first(group):
                if needed <= 0:
                    break
                take(each, relief.evict if each in evictable else relief.remove)
        # The last choice may be so large that earlier, smaller results can stay after all.
        remove = []
        for each in reversed(relief.remove):
            if each.is_result and needed + each.size <= 0:
                needed += each.size
            else:
                remove.append(each)
        return Relief(remove[::-1], relief.evict)

    def admit(self, uid: int, incoming: float, needed: float) -> list[Holding]:
        """Choose sandboxes to remove to free `needed` space for an image pull by tenant `uid`.

        Sandboxes are taken from `uid` itself, and from tenants that use more space than `uid` will
        use once the `incoming` data is stored. A tenant loses sandboxes only while their total size
        exceeds LARGE. Returns [] if that cannot free enough space.
        """
        chosen = []
        for each in self._heaviest_first(self.surplus):
            is_liable = each.uid == uid or self._loads[each.uid] > self._loads[uid] + incoming
            if needed > 0 and is_liable and self._is_large(each.uid):
                chosen.append(each)
                self._loads[each.uid] -= each.size
                needed -= each.size
        return chosen if needed <= 0 else []

    def overgrown(self, volumes: Collection[tuple[str, ...]]) -> list[Holding]:
        """Return those of `volumes` that may not grow into the disk's RESERVE.

        They belong to the tenant with the highest load, if that tenant's volumes exceed their
        allocations by more than LARGE.
        """
        found = [each for each in self._kept_holdings if each.size and each.parts in volumes]
        totals, highest = _totals(found), max([self._unknown, *self._loads.values()])
        return [x for x in found if totals[x.uid] > LARGE and self._loads[x.uid] >= highest]

    def _is_large(self, uid: int) -> bool:
        """Return whether the sandboxes of a tenant's ended tasks fill over LARGE of the disk."""
        return self._loads[uid] - self._excess[uid] - self._kept[uid] > LARGE

    def _evictable(self, running: list[Holding]) -> list[Holding]:
        """Return the containers to kill so that no tenant is far above its `disk` allocations."""
        excess, found = dict(self._excess), []
        for each in running:
            if each.size and excess[each.uid] > max(self._allowance, self._unknown):
                excess[each.uid] -= each.size
                found.append(each)
        return found

    def _heaviest_first(self, holdings: list[Holding]) -> Iterator[Holding]:
        """Yield `holdings`, always from the tenant whose unallocated disk usage is now highest.

        The ranking is rechecked before each item, because the caller updates the usage as it goes.
        """
        queues: dict[int, deque[Holding]] = defaultdict(deque)
        for each in holdings:
            queues[each.uid].append(each)
        while queues:
            uid = max(queues, key=self._loads.__getitem__)
            yield queues[uid].popleft()
            if not queues[uid]:
                del queues[uid]


def _totals(holdings: Iterable[Holding]) -> dict[int, float]:
    totals: dict[int, float] = defaultdict(float)
    for each in holdings:
        totals[each.uid] += each.size
    return totals
