"""Order frameworks by weighted dominant resource fairness (DRF).

A dominant share is the largest fraction of any one cluster resource that is offered or allocated to
a holder (Ghodsi et al., NSDI 2011, section 4). Sibling roles are ordered by the share of their
subtree divided by their weight, lowest first. The users of a role, and then the frameworks of a
user, are ordered by their own dominant shares. A role's own frameworks compete with its subroles as
one more sibling of weight 1 (the virtual leaf "." in Mesos, sorter/drf/sorter.cpp).

With `--usage-half-life`, the past usage of a role or user is added to what it holds.

On equal shares, contenders that declined their last grant in full come last. Remaining ties go to
the least recent grant, then to the name. Roles are compared by their whole subtree.

Mesos breaks ties by grant count instead. That favours a new framework until its count catches up,
and ranks idle frameworks whose filters keep expiring ahead of busy ones.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Collection, Iterator, Mapping
from operator import attrgetter, itemgetter
from typing import Final, Literal, Protocol

from master.allocator.past_usage import Past, with_past
from master.allocator.quantities import add
from master.allocator.roles import Contender, Role
from mesos_py.allocation import ClusterView
from mesos_py.model.messages import Message, role_name
from mesos_py.policy import ancestors
from mesos_py.resources import Resources

# Level (the negated priority, or 0), share, has declined, number of the last grant, name.
type Key = tuple[int, float, bool, int, str]
type Tie = tuple[bool, int, str]
type Kind = Literal["role", "own", "user", "framework"]
# Callback that receives a framework ID and the exception that its record raised.
type OnFailure = Callable[[str, Exception], None]

_by_key: Final = attrgetter("key")
# (role, framework ID) -> (position, number of contenders). An empty ID denotes the role.
type Positions = Mapping[tuple[str, str], tuple[int, int]]

# Sort a subset directly if it is this many times smaller than the full set.
_SPARSE: Final = 8


class Shares:
    """A calculator of dominant shares against a snapshot of the cluster totals."""

    def __init__(
        self, totals: Mapping[str, int], unfair: Collection[str], past: Past | None = None
    ) -> None:
        self.past = past or Past({})
        self._totals = {
            name: total for name, total in totals.items() if total > 0 and name not in unfair
        }
        self._scaled: dict[float, dict[str, float]] = {}

    def scaled(self, weight: float) -> dict[str, float]:
        """Return the totals multiplied by `weight`.

        A weighted share then needs one division, which preserves ties for integer weights.
        """
        known = self._scaled.get(weight)
        if known is None:
            known = {name: total * weight for name, total in self._totals.items()}
            self._scaled[weight] = known
        return known

    def of(self, held: Mapping[str, int], weight: float = 1.0) -> float:
        return dominant(held, self.scaled(weight))


def dominant(held: Mapping[str, int], totals: dict[str, float]) -> float:
    share = 0.0
    if held:
        for name, total in totals.items():
            if (fraction := held.get(name, 0) / total) > share:
                share = fraction
    return share


class Node:
    """A framework or a group of frameworks, with its share and sort key during a cycle.

    Attributes:
        kind: "role" includes the subroles, and "own" has only the role's own frameworks.
        members: The frameworks of a "user" node.
        contender: The framework of a "framework" node.
        children: The sorted nodes of the next level, which are built on first use.
    """

    def __init__(
        self,
        kind: Kind,
        role: Role,
        parent: Node | None,
        held: Mapping[str, int],
        totals: dict[str, float],
        level: int,
        tie: Tie,
    ) -> None:
        self.kind = kind
        self.role = role
        self.parent = parent
        self.members: list[Contender] | None = None
        self.contender: Contender | None = None
        self.children: list[Node] | None = None
        self._held = held
        self._own: dict[str, int] | None = None
        self._totals = totals
        self.share = share = dominant(held, totals)
        self.key: Key = (level, share, tie[0], tie[1], tie[2])

    def charge(self, granted: dict[str, int], number: int) -> None:
        # Copy on write: the mapping belongs to the view.
        held = self._own
        if held is None:
            held = self._own = dict(self._held)
        share, totals = self.share, self._totals
        for name, milli in granted.items():
            held[name] = amount = held.get(name, 0) + milli
            if name in totals and (fraction := amount / totals[name]) > share:
                share = fraction
        self.share = share
        self.key = (self.key[0], share, False, number, self.key[4])


class Sorter(Protocol):
    """The order in which frameworks receive offers during one cycle."""

    def walk(
        self, only: Collection[Contender] | None = None, agent_id: str = ""
    ) -> Iterator[Contender]:
        """Yield contenders in offer order for an agent, optionally restricted to `only`.

        The next `charge` invalidates the iterator.
        """
        ...

    def charge(self, contender: Contender, granted: Resources) -> None:
        """Account for a grant that the cluster view does not reflect yet."""
        ...

    def explain_rank(self, contender: Contender, winner: Contender) -> str:
        """Explain why `winner` ranks higher, as text to follow "comes first: "."""
        ...

    def positions(self) -> Positions:
        """Return the rank of each role and framework among its siblings. Not for hot paths."""
        ...


class DrfSorter:
    """A hierarchical DRF sorter that keeps contenders ordered as grants are made.

    Usage is read from the view lazily, once per cycle. Grants are added locally because the ledger
    records them only after the cycle. No external state is modified.

    With `by_priority`, siblings are ordered by descending priority before their shares count.
    """

    def __init__(
        self,
        root: Role,
        view: ClusterView,
        shares: Shares,
        grants_made: int,
        on_failure: OnFailure,
        by_priority: bool = False,
    ) -> None:
        self._view = view
        self._shares = shares
        self._past = shares.past
        self._totals = shares.scaled(1.0)
        self._on_failure = on_failure
        self._number = grants_made
        self._size = root.competing
        self._priority_sign = -1 if by_priority else 0
        # The nodes built so far. Groups are keyed by kind, role and user.
        self._groups: dict[tuple[str, str, str], Node] = {}
        self._leaves: dict[Contender, Node] = {}
        self._top = self._children(Node("role", root, None, {}, {}, 0, (False, 0, "")))

    # --- Order -----------------------------------------------------------------------------------

    def walk(
        self, only: Collection[Contender] | None = None, agent_id: str = ""
    ) -> Iterator[Contender]:
        if only is not None and len(only) * _SPARSE < self._size:
            return iter(self._sorted(only))
        return self._walk(self._top, only)

    def _sorted(self, only: Collection[Contender]) -> list[Contender]:
        found: list[tuple[list[Key], Contender]] = []
        for contender in only:
            # This is `_path` inlined, because a plan sorts a consumer's frameworks for each grant.
            keys: list[Key] = []
            node = self._leaves.get(contender) or self._leaf(contender)
            while node is not None and node.parent is not None:
                keys.insert(0, node.key)
                node = node.parent
            if keys:
                found.append((keys, contender))
        found.sort(key=itemgetter(0))
        return [contender for _, contender in found]

    def _walk(self, nodes: list[Node], only: Collection[Contender] | None) -> Iterator[Contender]:
        waiting = [iter(nodes)]
        while waiting:
            for node in waiting[-1]:
                if node.contender is None:
                    waiting.append(iter(node.children or self._children(node)))
                    break
                if only is None or node.contender in only:
                    yield node.contender
            else:
                waiting.pop()

    def charge(self, contender: Contender, granted: Resources) -> None:
        """Add a grant to the shares of the framework and its roles, and re-sort them."""
        self._number = number = self._number + 1
        scalars = granted.plain.scalars
        node = self._leaves.get(contender) or self._leaf(contender)
        while node is not None and node.parent is not None:
            siblings = node.parent.children or []
            # The node that got the grant is usually first, so check that before a binary search.
            del siblings[0 if siblings[0] is node else bisect_left(siblings, node.key, key=_by_key)]
            node.charge(scalars, number)
            insort(siblings, node, key=_by_key)
            node = node.parent

    def explain_rank(self, contender: Contender, winner: Contender) -> str:
        pairs = zip(self._path(winner), self._path(contender), strict=False)
        for theirs, mine in pairs:
            if theirs is not mine:
                break
        else:
            return "its record is valid"
        text = f"usage {theirs.share:.1%} against {mine.share:.1%}"
        if self._past:
            text = f"current plus past {text}"
        if theirs.key[0] != mine.key[0]:
            text = f"priority {-theirs.key[0]} before {-mine.key[0]}"
        elif theirs.share == mine.share:
            text = f"the same usage, {mine.share:.1%}, and waiting longer"
        names = theirs.role.name, mine.role.name
        if theirs.kind == "user":
            text += ", comparing their users"
        elif names != (winner.role, contender.role):
            return Message(text, ", comparing ", role_name(names[0]), " and ", role_name(names[1]))
        return text

    def positions(self) -> Positions:
        found: dict[tuple[str, str], tuple[int, int]] = {}
        waiting = [self._top]
        while waiting:
            siblings = waiting.pop()
            for position, node in enumerate(siblings, 1):
                if node.kind == "role":
                    found[node.role.name, ""] = position, len(siblings)
                if node.kind == "role" and node.role.branches:
                    waiting.append(self._children(node))
                    continue
                frameworks = list(self._walk([node], None))
                for own_position, each in enumerate(frameworks, 1):
                    found[each.role, each.framework_id] = own_position, len(frameworks)
        return found

    # --- The tree --------------------------------------------------------------------------------

    def _children(self, node: Node) -> list[Node]:
        if node.children is None:
            if node.kind == "role" and node.role.branches:
                node.children = self._subroles(node)
            elif node.kind != "user" and node.role.has_user_level:
                node.children = self._users(node)
            else:
                node.children = self._frameworks(node)
            node.children.sort(key=_by_key)
        return node.children

    def _subroles(self, parent: Node) -> list[Node]:
        found, own = [], [parent.role] if parent.role.contending else []
        for role in [each for each in parent.role.children.values() if each.competing] + own:
            try:
                found.append(node := self._role_node(role, parent))
                self._groups[node.kind, role.name, ""] = node
            except Exception as error:
                for broken in own if role is parent.role else list(role.subtree()):
                    for framework_id in broken.contending:
                        self._on_failure(framework_id, error)
        return found

    def _role_node(self, role: Role, parent: Node) -> Node:
        name = role.name
        if role is parent.role:
            held = with_past(self._view.held_by_role(name), self._past.in_role.get(name))
            tie = role.own_declined(), role.own_granted_at, name + "/."
            return Node("own", role, parent, held, self._totals, 0, tie)
        held = with_past(self._view.held_under(name), self._past.under_role.get(name))
        level = self._priority_sign * role.policy.priority
        tie = role.declined(), role.granted_at, name
        return Node("role", role, parent, held, self._shares.scaled(role.weight), level, tie)

    def _users(self, parent: Node) -> list[Node]:
        role, found = parent.role, []
        held: dict[str, dict[str, int]] = {}
        active: dict[str, list[Contender]] = {}
        for contender in role.members.values():
            try:
                add(held.setdefault(contender.user, {}), self._view.held(*contender.pair))
            except Exception as error:
                self._on_failure(contender.framework_id, error)
                continue
            if contender.contending:
                active.setdefault(contender.user, []).append(contender)
        for user, members in active.items():
            level = min([self._priority_sign * each.priority for each in members])
            tie = all(m.declined for m in members), max(m.granted_at for m in members), user
            usage = with_past(held[user], self._past.of_owner.get((role.name, user)))
            found.append(node := Node("user", role, parent, usage, self._totals, level, tie))
            node.members, self._groups["user", role.name, user] = members, node
        return found

    def _frameworks(self, parent: Node) -> list[Node]:
        role, found = parent.role, []
        for contender in parent.members or role.contending.values():
            try:
                held = self._view.held(contender.framework_id, role.name)
                if self._past.of_owner and len(role.users) > 1 and parent.kind != "user":
                    # Each user in this role has one framework, so there are no user nodes. Add the
                    # user's past usage to the framework's node instead.
                    held = with_past(held, self._past.of_owner.get(contender.owner))
                level = self._priority_sign * contender.priority
                tie = contender.declined, contender.granted_at, contender.framework_id
                leaf = Node("framework", role, parent, held, self._totals, level, tie)
            except Exception as error:
                self._on_failure(contender.framework_id, error)
                continue
            leaf.contender, self._leaves[contender] = contender, leaf
            found.append(leaf)
        return found

    def _leaf(self, contender: Contender) -> Node | None:
        """Build the nodes down to a framework. Return None if it is inactive or unreadable."""
        keys = [("role", name, "") for name in reversed(ancestors(contender.role))]
        keys += [("own", contender.role, ""), ("user", contender.role, contender.user)]
        for key in keys:
            if key in self._groups:
                self._children(self._groups[key])
        return self._leaves.get(contender)

    def _path(self, contender: Contender) -> list[Node]:
        """Return the nodes from the top-level role to the framework; empty if it has no node."""
        path, node = [], self._leaves.get(contender) or self._leaf(contender)
        while node is not None and node.parent is not None:
            path.append(node)
            node = node.parent
        return path[::-1]
