"""The role tree and the frameworks that compete for offers in each role."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from master.allocator.filters import FilterTable
from master.allocator.needs import needs_in
from master.allocator.past_usage import Past
from mesos_py.allocation import AllocatorOptions, FrameworkRow, Need
from mesos_py.constraints import Constraint, Host
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors
from mesos_py.resources import Resources

# Maximum number of recent grants remembered per contender.
MAX_RECENT_GRANTS: Final = 1000


@dataclass(slots=True)
class SkipStats:
    """How often a contender was skipped for one reason, with the latest time and agent."""

    count: int
    last_s: float
    agent_id: str


class Contender:
    """Allocator state for one framework in one of its roles.

    The state survives suppression and disconnection, so reconnecting does not improve a framework's
    rank. `contending` is true while the framework may receive offers.
    """

    __slots__ = (
        "_allowed",
        "_enough",
        "constraint",
        "contending",
        "declined",
        "framework_id",
        "gpu_capable",
        "granted",
        "granted_at",
        "granted_short",
        "launched",
        "min_free",
        "name",
        "needs",
        "pair",
        "priority",
        "refines",
        "refusals",
        "role",
        "skips",
        "user",
        "uses_gpu_surplus",
        "watching",
    )

    def __init__(self, framework_id: str, role: str) -> None:
        self.framework_id = framework_id
        self.role = role
        self.pair = framework_id, role
        self.user = framework_id
        self.name = ""
        self.needs: list[Need] = []
        # By `Need` name, the number of tasks that transactions have launched since the framework
        # last declared its needs.
        self.launched: dict[str, int] = {}
        self.priority = 0
        self.contending = False
        self.watching = False
        self.gpu_capable = False
        self.uses_gpu_surplus = False
        self.refines = False
        self.constraint: Constraint | None = None
        self.min_free: tuple[Resources, ...] = ()
        # Whether the last grant was declined in full.
        self.declined = False
        # Sequence number of the last grant; 0 if there was none.
        self.granted_at = 0
        # Last regular and short-task grant on each agent.
        self.granted: dict[str, Resources] = {}
        self.granted_short: dict[str, Resources] = {}
        self.refusals: FilterTable = {}
        # Skip statistics by skip code.
        self.skips: dict[str, SkipStats] = {}
        self._allowed: dict[str, tuple[Host, bool]] = {}
        # The last offer that reached `min_free`. Consecutive agents usually have the same object.
        self._enough: Resources | None = None

    def update(self, row: FrameworkRow, default_min: tuple[Resources, ...]) -> bool:
        """Apply the framework's settings; return True if more agents may now be eligible."""
        constraint = row.constraints.get(self.role)
        min_free = tuple(row.min_free.get(self.role, default_min))
        contending = row.active and self.role not in row.suppressed
        changed = contending and (
            not self.contending
            or constraint != self.constraint
            or min_free != self.min_free
            or row.gpu_capable != self.gpu_capable
            or row.uses_gpu_surplus != self.uses_gpu_surplus
            or row.refines != self.refines
        )
        if constraint != self.constraint:
            self._allowed.clear()
        if (needs := needs_in(row, self.role)) != self.needs:
            self.needs, self.launched = needs, {}
        self.user = row.user or row.framework_id
        self.name = row.name
        self.priority = row.priority
        self.contending = contending
        self.watching = row.watching
        self.gpu_capable = row.gpu_capable
        self.uses_gpu_surplus = row.uses_gpu_surplus
        self.refines = row.refines
        self.constraint = constraint
        self.min_free, self._enough = min_free, None
        return changed

    @property
    def owner(self) -> tuple[str, str]:
        """The (role, user) pair. All frameworks with the same pair divide one fair share."""
        return self.role, self.user

    def granted_for(self, max_task_s: float | None) -> dict[str, Resources]:
        """Return the last grant per agent: regular if `max_task_s` is None, else short-task."""
        return self.granted if max_task_s is None else self.granted_short

    def record_grant(
        self, agent_id: str, resources: Resources, max_task_s: float | None = None
    ) -> None:
        """Remember a grant, evicting the oldest so that memory does not grow with the cluster."""
        known = self.granted_for(max_task_s)
        known.pop(agent_id, None)
        known[agent_id] = resources
        if len(known) > MAX_RECENT_GRANTS:
            del known[next(iter(known))]

    def is_enough(self, offered: Resources) -> bool:
        """Return whether the resources contain one of the amounts in `min_free`."""
        if offered is not self._enough:
            if not any(map(offered.plain.contains, self.min_free)):
                return False
            self._enough = offered
        return True

    def allows(self, agent_id: str, host: Host) -> bool:
        """Return whether the host satisfies the constraint. Cached, as pattern matching is slow."""
        if self.constraint is None:
            return True
        known = self._allowed.get(agent_id)
        if known is None or known[0] is not host:
            known = self._allowed[agent_id] = (host, self.constraint.allows(host))
        return known[1]

    def record_skip(self, code: str, agent_id: str, now_s: float) -> None:
        """Record that the contender was skipped on an agent."""
        stats = self.skips.get(code)
        if stats is None:
            self.skips[code] = SkipStats(1, now_s, agent_id)
            return
        stats.count += 1
        stats.last_s = now_s
        stats.agent_id = agent_id

    def forget_agent(self, agent_id: str) -> None:
        self.granted.pop(agent_id, None)
        self.granted_short.pop(agent_id, None)
        self._allowed.pop(agent_id, None)


class Role:
    """A node in the role tree, where "a/b" is a child of "a".

    A node without frameworks or a policy exists only while it has descendants.
    """

    __slots__ = (
        "children",
        "competing",
        "contending",
        "granted_at",
        "members",
        "name",
        "own_granted_at",
        "parent",
        "policy",
        "users",
    )

    def __init__(self, name: str, parent: Role | None = None) -> None:
        self.name = name
        self.parent = parent
        self.children: dict[str, Role] = {}
        self.policy = DEFAULT_POLICY
        # By framework ID: all subscribers of the role, and those that may receive offers.
        self.members: dict[str, Contender] = {}
        self.contending: dict[str, Contender] = {}
        # The number of frameworks that each user has in this role.
        self.users: dict[str, int] = {}
        # Number of active contenders in this subtree.
        self.competing = 0
        # Sequence number of the last grant to the subtree, and to the role's own frameworks.
        self.granted_at = 0
        self.own_granted_at = 0

    @property
    def weight(self) -> float:
        return self.policy.weight

    @property
    def branches(self) -> bool:
        """Whether any descendant role has active contenders."""
        return self.competing > len(self.contending)

    @property
    def has_user_level(self) -> bool:
        """Whether the role has several users, and at least one of them has several frameworks.

        Only then does sharing by user differ from sharing by framework.
        """
        return 1 < len(self.users) < len(self.members)

    def count_user(self, user: str, change: int) -> None:
        if count := self.users.pop(user, 0) + change:
            self.users[user] = count

    def declined(self) -> bool:
        """Return whether all active contenders in the subtree declined their last grant."""
        if not self.branches:
            return self.own_declined()
        return all(node.own_declined() for node in self.subtree())

    def own_declined(self) -> bool:
        for contender in self.contending.values():
            if not contender.declined:
                return False
        return True

    def subtree(self) -> Iterator[Role]:
        """Yield the role and the descendants whose subtrees have active contenders."""
        waiting = [self]
        while waiting:
            node = waiting.pop()
            yield node
            if node.branches:
                waiting += [child for child in node.children.values() if child.competing]


@dataclass(slots=True)
class RosterChange:
    """The contenders that a framework update made eligible or deactivated."""

    woken: list[Contender] = field(default_factory=list)
    deactivated: list[Contender] = field(default_factory=list)


class Roster:
    """All frameworks and roles known to the allocator.

    `root` is the unnamed parent of the top-level roles.
    """

    def __init__(self, options: AllocatorOptions) -> None:
        self._default_min = tuple(options.min_offer)
        self._rows: dict[str, FrameworkRow] = {}
        # `roles` have a framework or a policy; `tree` also includes their ancestors.
        self.roles: dict[str, Role] = {}
        self.tree: dict[str, Role] = {}
        # Roles with a framework: there may be far more that only have a policy.
        self._populated: dict[str, Role] = {}
        self.root = Role("")
        self.with_needs: dict[Contender, None] = {}
        # The policies that set `user_limit` or `user_jobs`, by role.
        self.user_caps: dict[str, RolePolicy] = {}
        self.past = Past({})
        # Whether work that had booked a start before a restart has yet to be declared again.
        self.awaits_places = False
        # Incremented when the active contenders or a policy change.
        self.version = 0
        for role, policy in options.policies.items():
            self.set_policy(role, policy)

    def row(self, framework_id: str) -> FrameworkRow | None:
        return self._rows.get(framework_id)

    def is_alone(self) -> bool:
        """Return whether there is at most one framework."""
        return len(self._rows) < 2

    def rows(self) -> list[FrameworkRow]:
        """Return all frameworks in registration order."""
        return list(self._rows.values())

    def contender(self, framework_id: str, role: str) -> Contender | None:
        known = self.roles.get(role)
        return known.members.get(framework_id) if known is not None else None

    def contenders_of(self, framework_id: str) -> list[Contender]:
        row = self._rows.get(framework_id)
        found = []
        for name in dict.fromkeys(row.roles) if row is not None else ():
            contender = self.contender(framework_id, name)
            if contender is not None:
                found.append(contender)
        return found

    def all_contenders(self) -> Iterator[Contender]:
        for role in self._populated.values():
            yield from role.members.values()

    def change(self, row: FrameworkRow) -> RosterChange:
        change = RosterChange()
        for member in self.contenders_of(row.framework_id):
            if member.role not in row.roles:
                self._drop(member, change)
        self._rows[row.framework_id] = row
        for name in row.roles:
            role = self._populated[name] = self._ensure_role(name)
            known = role.members.get(row.framework_id)
            contender = known if known is not None else Contender(row.framework_id, name)
            role.members[row.framework_id] = contender
            was, user = contender.contending, contender.user
            if known is None:
                role.count_user(user, 1)
            if contender.update(row, self._default_min):
                change.woken.append(contender)
            if contender.user != user:
                role.count_user(user, -1)
                role.count_user(contender.user, 1)
                self.version += 1
            if contender.needs:
                self.with_needs[contender] = None
            else:
                self.with_needs.pop(contender, None)
            if contender.contending and not was:
                # Reactivation signals new demand, so forget the last decline.
                contender.declined = False
                role.contending[row.framework_id] = contender
                self._count(role, 1)
            elif was and not contender.contending:
                del role.contending[row.framework_id]
                self._count(role, -1)
            if (was or contender.refusals) and not contender.contending and not row.silent:
                # A framework paused for unanswered offers keeps its filters.
                change.deactivated.append(contender)
        return change

    def remove(self, framework_id: str) -> RosterChange:
        change = RosterChange()
        for contender in self.contenders_of(framework_id):
            self._drop(contender, change)
        self._rows.pop(framework_id, None)
        return change

    def set_policy(self, role: str, policy: RolePolicy) -> None:
        """Set the role's policy. Raises the errors of `RolePolicy.check`."""
        policy.check(role)
        known = self._ensure_role(role)
        known.policy = policy
        self.user_caps.pop(role, None)
        if policy.user_limit or policy.user_jobs is not None:
            self.user_caps[role] = policy
        self.version += 1
        self._prune(known)

    def granted(self, winner: Contender, number: int) -> None:
        """Record a grant's sequence number on the winner, its role and all ancestors."""
        winner.granted_at = number
        winner.declined = False
        role = self.roles[winner.role]
        role.own_granted_at = number
        node: Role | None = role
        while node is not None:
            node.granted_at = number
            node = node.parent

    def _ensure_role(self, name: str) -> Role:
        role = self.roles.get(name)
        if role is not None:
            return role
        parent = self.root
        for above in reversed(ancestors(name)):
            node = self.tree.get(above)
            if node is None:
                node = self.tree[above] = parent.children[above] = Role(above, parent)
            parent = node
        self.roles[name] = parent
        return parent

    def _drop(self, contender: Contender, change: RosterChange) -> None:
        role = self.roles[contender.role]
        del role.members[contender.framework_id]
        role.count_user(contender.user, -1)
        self.with_needs.pop(contender, None)
        if not role.members:
            del self._populated[role.name]
        if role.contending.pop(contender.framework_id, None) is not None:
            self._count(role, -1)
        contender.contending = False
        change.deactivated.append(contender)
        self._prune(role)

    def _prune(self, role: Role) -> None:
        if not role.members and role.policy.is_default:
            del self.roles[role.name]
        node = role
        while node.parent is not None and not node.children and node.name not in self.roles:
            del self.tree[node.name]
            del node.parent.children[node.name]
            node = node.parent

    def _count(self, role: Role, change: int) -> None:
        self.version += 1
        node: Role | None = role
        while node is not None:
            node.competing += change
            node = node.parent
