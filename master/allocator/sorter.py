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
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from operator import attrgetter, itemgetter
from typing import Final, Protocol, TypeAlias

from master.allocator.past_usage import Past, with_past
from master.allocator.quantities import add
from master.allocator.roles import Contender, Role
from mesos_py.allocation import ClusterView
from mesos_py.policy import ancestors
from mesos_py.resources import Resources

# Level (the lowest first), share, has declined, number of the last grant, name.
Key: TypeAlias = tuple[int, float, bool, int, str]
Tie: TypeAlias = tuple[bool, int, str]
# Callback that receives a framework ID and the exception that its record raised.
OnFailure: TypeAlias = Callable[[str, Exception], None]

_by_key: Final = attrgetter("key")
# (role, framework ID) -> (position, number of contenders). An empty ID denotes the role.
Positions: TypeAlias = Mapping[tuple[str, str], tuple[int, int]]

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
        self._scaled: dict[float, Mapping[str, float]] = {}

    def scaled(self, weight: float) -> Mapping[str, float]:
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


def dominant(held: Mapping[str, int], totals: Mapping[str, float]) -> float:
    share = 0.0
    if held:
        for name, total in totals.items():
            if (fraction := held.get(name, 0) / total) > share:
                share = fraction
    return share


class Node:
    """The share and sort key of a role or framework during a cycle."""

    __slots__ = ("_held", "_own", "_totals", "key", "share")

    def __init__(
        self, held: Mapping[str, int], totals: Mapping[str, float], level: int, tie: Tie
    ) -> None:
        self._held = held
        self._own: dict[str, int] | None = None
        self._totals = totals
        self.share = share = dominant(held, totals)
        self.key: Key = (level, share, tie[0], tie[1], tie[2])

    def charge(self, granted: Iterable[tuple[str, int]], number: int) -> None:
        # Copy on write: the mapping belongs to the view.
        held = self._own
        if held is None:
            held = self._own = dict(self._held)
        share, totals = self.share, self._totals
        for name, milli in granted:
            held[name] = amount = held.get(name, 0) + milli
            if name in totals and (fraction := amount / totals[name]) > share:
                share = fraction
        self.share = share
        self.key = (self.key[0], share, False, number, self.key[4])


class FrameworkNode(Node):
    """A framework's node in the sorter; `group` is the node of its role."""

    __slots__ = ("contender", "group")

    contender: Contender
    group: RoleNode


class RoleNode(Node):
    """A node of the sorter's tree that groups frameworks.

    The node normally stands for a role with all its subroles. If `own` is set, it excludes the
    subroles. If `members` is set, it stands for the frameworks of one user in the role.
    """

    __slots__ = ("below", "branches", "frameworks", "members", "own", "parent", "role", "siblings")

    members: list[Contender] | None

    role: Role
    own: bool
    branches: bool
    parent: RoleNode | None
    # The sorted list that contains this node.
    siblings: list[RoleNode]
    # The sorted children, built lazily. If `branches` is set, the children are subroles or users,
    # stored in `below`. Otherwise the children are stored in `frameworks`.
    below: list[RoleNode] | None
    frameworks: list[FrameworkNode] | None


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
    """

    def __init__(
        self,
        root: Role,
        view: ClusterView,
        shares: Shares,
        grants_made: int,
        on_failure: OnFailure,
    ) -> None:
        self._view = view
        self._shares = shares
        self._past = shares.past
        self._totals = shares.scaled(1.0)
        self._on_failure = on_failure
        self._number = grants_made
        self._size = root.competing
        # `_own` has the virtual leaves for the direct frameworks of roles with subroles.
        self._by_role: dict[str, RoleNode] = {}
        self._own: dict[str, RoleNode] = {}
        self._by_user: dict[tuple[str, str], RoleNode] = {}
        self._by_contender: dict[Contender, FrameworkNode] = {}
        self._top = self._children(root, None)

    # --- Hooks for subclasses --------------------------------------------------------------------

    def level_of_role(self, role: Role) -> int:
        """Return the role's level. Lower levels sort first among siblings, regardless of share."""
        return 0

    def level_of(self, contender: Contender) -> int:
        """Return the framework's level. Lower levels sort first within a role."""
        return 0

    def level_text(self, winner: int, other: int) -> str:
        """Explain an ordering that was decided by level."""
        return f"level {winner} before {other}"

    # --- Order -----------------------------------------------------------------------------------

    def walk(
        self, only: Collection[Contender] | None = None, agent_id: str = ""
    ) -> Iterator[Contender]:
        if only is not None and len(only) * _SPARSE < self._size:
            yield from self._sorted(only)
            return
        waiting = [iter(self._top)]
        while waiting:
            for node in waiting[-1]:
                if node.branches:
                    waiting.append(iter(self._below(node)))
                    break
                for leaf in node.frameworks or self._frameworks(node):
                    if only is None or leaf.contender in only:
                        yield leaf.contender
            else:
                waiting.pop()

    def charge(self, contender: Contender, granted: Resources) -> None:
        """Add a grant to the shares of the framework and its roles, and re-sort them."""
        self._number = number = self._number + 1
        leaf = self._by_contender.get(contender) or self._node_of(contender)
        if leaf is None:
            return
        scalars = granted.plain.scalars.items()
        frameworks = leaf.group.frameworks or self._frameworks(leaf.group)
        # The framework that got the grant is usually first, so check that before a binary search.
        del frameworks[
            0 if frameworks[0] is leaf else bisect_left(frameworks, leaf.key, key=_by_key)
        ]
        leaf.charge(scalars, number)
        insort(frameworks, leaf, key=_by_key)
        node: RoleNode | None = leaf.group
        while node is not None:
            siblings = node.siblings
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
            text = self.level_text(theirs.key[0], mine.key[0])
        elif theirs.share == mine.share:
            text = f"the same usage, {mine.share:.1%}, and waiting longer"
        if isinstance(theirs, RoleNode) and isinstance(mine, RoleNode):
            names = theirs.role.name, mine.role.name
            if theirs.members is not None:
                text += ", comparing their users"
            elif names != (winner.role, contender.role):
                text += f", comparing role {names[0]!r} and role {names[1]!r}"
        return text

    def positions(self) -> Positions:
        found: dict[tuple[str, str], tuple[int, int]] = {}
        waiting = [self._top]
        while waiting:
            siblings = waiting.pop()
            for position, node in enumerate(siblings, 1):
                if not node.own:
                    found[node.role.name, ""] = position, len(siblings)
                if node.branches and not self._has_users(node):
                    waiting.append(self._below(node))
                    continue
                groups = self._below(node) if node.branches else [node]
                frameworks = [leaf for group in groups for leaf in self._frameworks(group)]
                for own_position, leaf in enumerate(frameworks, 1):
                    key = node.role.name, leaf.contender.framework_id
                    found[key] = own_position, len(frameworks)
        return found

    # --- The tree --------------------------------------------------------------------------------

    def _below(self, node: RoleNode) -> list[RoleNode]:
        if node.below is None:
            is_users = self._has_users(node)
            node.below = self._users(node) if is_users else self._children(node.role, node)
        return node.below

    def _has_users(self, node: RoleNode) -> bool:
        """Return whether the children of a branching node are users, and not subroles."""
        return node.own or not node.role.branches

    def _users(self, parent: RoleNode) -> list[RoleNode]:
        role, siblings = parent.role, list[RoleNode]()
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
            tie = all(m.declined for m in members), max(m.granted_at for m in members), user
            usage = with_past(held[user], self._past.of_owner.get((role.name, user)))
            node = RoleNode(usage, self._totals, min(map(self.level_of, members)), tie)
            self._link(node, role, parent, siblings, own=True, branches=False)
            node.members, self._by_user[role.name, user] = members, node
        siblings.sort(key=_by_key)
        return siblings

    def _children(self, role: Role, parent: RoleNode | None) -> list[RoleNode]:
        siblings: list[RoleNode] = []
        for child in role.children.values():
            if child.competing:
                self._add(child, parent, siblings)
        if role.contending:
            self._add(role, parent, siblings, own=True)
        siblings.sort(key=_by_key)
        return siblings

    def _add(
        self, role: Role, parent: RoleNode | None, siblings: list[RoleNode], own: bool = False
    ) -> None:
        try:
            if own:
                leaf = RoleNode(
                    with_past(
                        self._view.held_by_role(role.name), self._past.in_role.get(role.name)
                    ),
                    self._totals,
                    0,
                    (role.own_declined(), role.own_granted_at, role.name + "/."),
                )
            else:
                leaf = RoleNode(
                    with_past(
                        self._view.held_under(role.name), self._past.under_role.get(role.name)
                    ),
                    self._shares.scaled(role.weight),
                    self.level_of_role(role),
                    (role.declined(), role.granted_at, role.name),
                )
        except Exception as error:
            for node in (role,) if own else role.subtree():
                for framework_id in node.contending:
                    self._on_failure(framework_id, error)
            return
        branches = (not own and role.branches) or role.has_user_level
        self._link(leaf, role, parent, siblings, own, branches)
        (self._own if own else self._by_role)[role.name] = leaf

    @staticmethod
    def _link(
        node: RoleNode,
        role: Role,
        parent: RoleNode | None,
        siblings: list[RoleNode],
        own: bool,
        branches: bool,
    ) -> None:
        node.role = role
        node.own = own
        node.branches = branches
        node.parent = parent
        node.siblings = siblings
        node.below = node.frameworks = node.members = None
        siblings.append(node)

    def _frameworks(self, node: RoleNode) -> list[FrameworkNode]:
        if node.frameworks is None:
            node.frameworks = []
            for contender in node.members or node.role.contending.values():
                framework_id = contender.framework_id
                try:
                    held = self._view.held(framework_id, contender.role)
                    if self._past.of_owner and len(node.role.users) > 1 and node.members is None:
                        # Each user in this role has one framework, so there are no user nodes. Add
                        # the user's past usage to the framework's node instead.
                        held = with_past(held, self._past.of_owner.get(contender.owner))
                    leaf = FrameworkNode(
                        held,
                        self._totals,
                        self.level_of(contender),
                        (contender.declined, contender.granted_at, framework_id),
                    )
                except Exception as error:
                    self._on_failure(framework_id, error)
                    continue
                leaf.contender = contender
                leaf.group = node
                node.frameworks.append(leaf)
                self._by_contender[contender] = leaf
            node.frameworks.sort(key=_by_key)
        return node.frameworks

    # --- Node lookup -----------------------------------------------------------------------------

    def _node_of(self, contender: Contender) -> FrameworkNode | None:
        """Return the contender's node, or None if it is inactive or a share is unreadable."""
        leaf = self._by_contender.get(contender)
        if leaf is None:
            node = self._group(contender)
            if node is not None:
                self._frameworks(node)
            leaf = self._by_contender.get(contender)
        return leaf

    def _group(self, contender: Contender) -> RoleNode | None:
        node = None
        for name in reversed(ancestors(contender.role)):
            node = self._by_role.get(name)
            if node is None:
                return None
            if node.branches:
                self._below(node)
        if node is not None and node.role.branches:
            node = self._own.get(contender.role)
        if node is None or not node.branches:
            return node
        self._below(node)
        return self._by_user.get(contender.owner)

    def _path(self, contender: Contender) -> list[Node]:
        """Return the nodes from the top-level role to the framework; empty if it has no node."""
        leaf = self._node_of(contender)
        if leaf is None:
            return []
        path: list[Node] = [leaf]
        parent: RoleNode | None = leaf.group
        while parent is not None:
            path.append(parent)
            parent = parent.parent
        return path[::-1]

    def _sorted(self, only: Collection[Contender]) -> list[Contender]:
        found: list[tuple[tuple[Key, ...], Contender]] = []
        for contender in only:
            leaf = self._node_of(contender)
            if leaf is None:
                continue
            if leaf.group.parent is None:
                found.append(((leaf.group.key, leaf.key), contender))
            else:
                found.append((tuple(each.key for each in self._path(contender)), contender))
        found.sort(key=itemgetter(0))
        return [contender for _, contender in found]


class PrioritySorter(DrfSorter):
    """A sorter that orders by descending priority, then by weighted DRF."""

    def level_of_role(self, role: Role) -> int:
        return -role.policy.priority

    def level_of(self, contender: Contender) -> int:
        return -contender.priority

    def level_text(self, winner: int, other: int) -> str:
        return f"priority {-winner} before {-other}"
