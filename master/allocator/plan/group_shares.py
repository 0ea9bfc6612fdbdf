"""Compute fair shares across a resource group that is split into several `Book` objects.

Each owner's hosts have a separate `Book`. The targets in one book depend on where tasks happen to
run, and waiting tasks count as demand in every book.

Suppose that consumer `a` fills a borrowed host, consumer `b` fills an unowned agent of the same
size, and both want more. Each consumer is below its target in the other's book, but preempting
would only swap their places. To prevent such swaps, fair-share preemption follows only the
shares of the whole group.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cached_property, partial

from master.allocator.plan.book import Book
from master.allocator.plan.survey import Retargeting, Survey
from master.allocator.quantities import Quantities, add, least, subtract
from master.allocator.roles import Contender
from master.allocator.scheduler.demand import Want, fill
from master.allocator.scheduler.shares import Key, Node, ShareTree

# The relative tolerance for rounding a sum of targets to a whole number of tasks.
_ROUNDING_ERROR = 0.002


class GroupShares:
    """The group-wide fair shares of consumers, users and frameworks, for one scheduling pass."""

    def __init__(self, policy: Retargeting, surveys: Sequence[Survey]) -> None:
        self._policy = policy
        self._surveys = surveys

    def apply(self, survey: Survey) -> None:
        """Replace the shares in one `Book` with what the group-wide shares leave for the book."""
        # Group-wide shares protect nobody on the hosts that their owner waits for. Otherwise the
        # owner could not reclaim its hosts for a gang that also needs other agents.
        waiting = (survey.book.leaf(wait.contender.role).path for wait in self._policy.at_home)
        is_reclaimed = survey.book.owner in waiting
        others = [each.shares.nodes for each in self._surveys if each is not survey]
        for key, node in survey.shares.nodes.items():
            elsewhere = [nodes[key] for nodes in others if key in nodes]
            protected = _Rest(node.share, partial(self._protected, key, elsewhere))
            node.protected = node.protected or node.share if is_reclaimed else protected
            node.share = _Rest(node.share, partial(self._claimable, key, elsewhere))

    def _claimable(self, key: Key, elsewhere: Sequence[Node], name: str) -> int:
        share = self._tree.nodes[key].share.get(name, 0) if key in self._tree.nodes else 0
        return share - sum(node.held.get(name, 0) for node in elsewhere)

    def _protected(self, key: Key, elsewhere: Sequence[Node], name: str) -> int:
        share = self._tree.nodes[key].protected_share(name) if key in self._tree.nodes else 0
        return share - sum(node.running(name) for node in elsewhere)

    @cached_property
    def _tree(self) -> ShareTree:
        """The group's share tree, built on first use."""
        policy, first = self._policy, self._surveys[0]
        agents = sum(survey.agents for survey in self._surveys)
        tree = first.shares.empty_copy(policy.reach.capacity(agents))
        holdings: dict[Contender, dict[str, int]] = {}
        inferred: dict[Contender, Want] = {}
        for survey in self._surveys:
            for pair, held in survey.ownerless.items():
                tree.add(*pair, held, held)
            for contender, held in survey.holdings.items():
                add(holdings.setdefault(contender, {}), held)
            for contender, more in survey.inferred.items():
                want = inferred.setdefault(contender, Want(contender, 0, {}))
                want.agents |= policy.reach.of_contender(contender) & survey.agents
                add(amounts := dict(want.amounts), more)
                want.amounts = amounts
        wants = [*inferred.values(), *policy.declared_wants(agents, holdings)]
        fill(tree, holdings, wants, policy.reach, agents)
        consumers = {first.book.tree.by_path[n.key.consumer].index: n for n in tree.root.children}
        for index, target in self._targets(consumers).items():
            tree.divide(consumers[index], consumers[index].want | target)
        return tree

    def _targets(self, consumers: Mapping[int, Node]) -> dict[int, dict[str, int]]:
        """Return the group-wide target of each leaf consumer, by leaf index.

        Demand is assigned to one `Book` after another, so that each task counts only once. The
        books are taken in placement order: a consumer's own hosts, its ancestors' hosts, unowned
        agents, and borrowed hosts.
        """
        surveys = sorted(self._surveys, key=lambda survey: _position(survey.book))
        names = {name for survey in surveys for name in survey.book.names}
        found = {index: dict.fromkeys(names, 0) for index in consumers}
        left = {
            index: {name: min(node.demand(name), self._limit(index, name)) for name in names}
            for index, node in consumers.items()
        }
        at_home: dict[tuple[Book, int], Quantities] = {}
        for survey in surveys:
            if (owner := survey.book.tree.owner) is not None and owner.index in consumers:
                home = least(self._wanted_at_home(survey, owner.index), left[owner.index])
                at_home[survey.book, owner.index] = home
                add(left[owner.index], home, -1)
        for survey in surveys:
            book = survey.book
            wants: dict[int, Quantities] = {}
            for index in consumers:
                usable = least(left[index], self._could_use(survey, index))
                wants[index] = at_home.get((book, index), usable)
            for index, target in book.exact_targets_for(wants).items():
                add(found[index], target)
                if (book, index) not in at_home:
                    add(left[index], target, -1)
        grains = {name: grain for each in surveys for name, grain in each.book.grains.items()}
        return {
            index: {name: _snapped(milli, grains[name]) for name, milli in target.items()}
            for index, target in found.items()
        }

    def _limit(self, index: int, name: str) -> int:
        columns = (column for survey in self._surveys for column in survey.book.columns)
        return max(column.limit[index] for column in columns if column.name == name)

    def _could_use(self, survey: Survey, index: int) -> Quantities:
        """Return a leaf consumer's demand in one `Book`, plus its usage elsewhere in the group."""
        book = survey.book
        found = subtract(self._held.get(index, {}), survey.held_by_leaf.get(index, {}))
        add(found, {n: each.want[index] for n, each in zip(book.names, book.targets, strict=True)})
        return found

    def _wanted_at_home(self, survey: Survey, index: int) -> Quantities:
        """Return how much of its own hosts a consumer would use if its running tasks moved there.

        Waiting tasks that can run on those hosts are included.
        """
        book = survey.book
        found = dict(self._held.get(index, {}))
        for wait in (each for each in self._policy.waits if not each.is_guess):
            is_here = self._policy.agents_for(wait) & survey.agents
            if is_here and book.leaf(wait.contender.role).index == index:
                add(found, wait.size, wait.count)
        return least(book.total if index in book.unbounded else found, book.total)

    @cached_property
    def _held(self) -> dict[int, dict[str, int]]:
        """Each leaf consumer's usage in the group at the start of the scheduling pass."""
        found: dict[int, dict[str, int]] = {}
        for survey in self._surveys:
            for index, held in survey.held_by_leaf.items():
                add(found.setdefault(index, {}), held)
        return found


class _Rest(Mapping[str, int]):
    """A share that is computed on each use, because a pass changes the usage in other books."""

    def __init__(self, names: Collection[str], amount_of: Callable[[str], int]) -> None:
        self._names = names
        self._amount_of = amount_of

    def __getitem__(self, name: str) -> int:
        return self._amount_of(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)


def _position(book: Book) -> int:
    """Return a sort key that puts hosts owned by parent consumers first, deepest owner first."""
    owner = book.tree.owner
    return 0 if owner is None else -owner.index if owner.children else 1


def _snapped(milli: int, grain: int) -> int:
    """Round a sum of targets to a multiple of `grain` if it differs only by rounding error."""
    nearest = round(milli / grain) * grain
    return nearest if abs(nearest - milli) <= _ROUNDING_ERROR * nearest else milli
