"""Compute fair shares across a resource group that is split into several `Book` objects.

Each owner's hosts have a separate `Book`. The targets in one book depend on where tasks happen to
run, and waiting tasks count as demand in every book.

Suppose that consumer `a` fills a borrowed host, consumer `b` fills an unowned agent of the same
size, and both want more. Each consumer is below its target in the other's book, but preempting
would only swap their places. To prevent such swaps, fair-share preemption must also be justified by
the shares of the whole group.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

from master.allocator.plan.book import Book
from master.allocator.plan.survey import Retargeting, Survey
from master.allocator.quantities import Quantities, add, least, subtract
from master.allocator.roles import Contender
from master.allocator.scheduler.demand import Want, fill
from master.allocator.scheduler.entitlement import has_room
from master.allocator.scheduler.shares import Key, Node, ShareTree
from master.allocator.scheduler.waits import Wait

# The relative tolerance for rounding a sum of targets to a whole number of tasks.
_ROUNDING_ERROR = 0.002


class GroupShares:
    """The group-wide fair shares of consumers, users and frameworks, for one scheduling pass."""

    def __init__(self, policy: Retargeting, surveys: Sequence[Survey]) -> None:
        self._policy = policy
        self._surveys = surveys

    def protect(self, survey: Survey) -> None:
        """Protect the tasks in one `Book` from preemption, up to their group-wide fair share."""
        others = [each.shares.nodes for each in self._surveys if each is not survey]
        for key, node in survey.shares.nodes.items():
            if any(node.held.values()):
                elsewhere = [nodes[key] for nodes in others if key in nodes]
                node.protected = _Protected(self, node, elsewhere)

    def covers(self, wait: Wait, level: int, *, rounds_up: bool) -> bool:
        """Return whether one more task of `wait` is within the group-wide fair shares.

        The framework's path in the share tree is checked from depth `level` downwards. With
        `rounds_up`, the shares only have to cover a part of the task.
        """
        pair = wait.contender.pair
        path = self._tree.path(*pair)
        # Sum the usage again, because the scheduling pass records placements and preemptions only
        # in the share tree of each `Book`.
        for node, *parts in zip(path, *(s.shares.path(*pair) for s in self._surveys), strict=True):
            node.held = {}
            for part in parts:
                add(node.held, part.held)
        if level == 0 and not path[0].holds_any(wait.size):
            # Always allow a consumer's first task. Its share is not rounded, and may be smaller.
            return True
        nodes = path[level:-1] or path[-1:]
        if rounds_up:
            return all(node.is_short_of_share(wait.size) for node in nodes)
        return has_room(nodes, wait)

    def protected_share(self, key: Key, name: str) -> int:
        """Return how much a share-tree node may hold in the group without exceeding its share."""
        node = self._tree.nodes.get(key)
        return 0 if node is None else node.protected_share(name)

    @cached_property
    def _tree(self) -> ShareTree:
        """The group's share tree, built only when the scheduling pass considers a preemption."""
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

        Waiting tasks that fit on those hosts are included.
        """
        book = survey.book
        found = dict(self._held.get(index, {}))
        for wait, count in self._policy.at_home.items():
            is_here = self._policy.agents_for(wait) & survey.agents
            if is_here and book.leaf(wait.contender.role).index == index:
                add(found, wait.size, count)
        return least(book.total if index in book.unbounded else found, book.total)

    @cached_property
    def _held(self) -> dict[int, dict[str, int]]:
        """Each leaf consumer's usage in the group at the start of the scheduling pass."""
        found: dict[int, dict[str, int]] = {}
        for survey in self._surveys:
            for index, held in survey.held_by_leaf.items():
                add(found.setdefault(index, {}), held)
        return found


class _Protected(Mapping[str, int]):
    """The resources of a share-tree node that are protected from preemption in one `Book`.

    The amount grows as the scheduling pass preempts the node's tasks elsewhere in the group.
    """

    def __init__(self, group: GroupShares, node: Node, elsewhere: Sequence[Node]) -> None:
        self._group = group
        self._key = node.key
        self._in_book = node.share if node.protected is None else node.protected
        self._elsewhere = elsewhere

    def __getitem__(self, name: str) -> int:
        running = sum(node.running(name) for node in self._elsewhere)
        return max(self._in_book[name], self._group.protected_share(self._key, name) - running)

    def __iter__(self) -> Iterator[str]:
        return iter(self._in_book)

    def __len__(self) -> int:
        return len(self._in_book)


def _position(book: Book) -> int:
    """Return a sort key that puts hosts owned by parent consumers first, deepest owner first."""
    owner = book.tree.owner
    return 0 if owner is None else -owner.index if owner.children else 1


def _snapped(milli: int, grain: int) -> int:
    """Round a sum of targets to a multiple of `grain` if it differs only by rounding error."""
    nearest = round(milli / grain) * grain
    return nearest if abs(nearest - milli) <= _ROUNDING_ERROR * nearest else milli
