"""The priority allocator: strict priorities, with weighted DRF among equals.

Sibling roles are ordered by `RolePolicy.priority` and the frameworks of a role by
`FrameworkRow.priority`, highest first and regardless of current usage. The default is 0. A role's
own frameworks compete with its subroles at priority 0.

Higher priorities can starve lower ones by design. Running tasks are preempted by priority only with
`AllocatorOptions.preempt`.
"""

from __future__ import annotations

from itertools import zip_longest

from master.allocator.engine import Engine
from master.allocator.scheduler.policy import FrameworkRole
from mesos_py.policy import ancestors


class PriorityAllocator(Engine):
    """An allocator that offers resources to the highest-priority role and framework first."""

    by_priority = True

    def outranks(self, one: FrameworkRole, other: FrameworkRole) -> bool:
        if one.role == other.role:
            return self._priority(one) > self._priority(other)
        # Compare the siblings where the two role paths diverge. A path that ends there competes
        # with its subroles at priority 0.
        paths = zip_longest(reversed(ancestors(one.role)), reversed(ancestors(other.role)))
        mine, theirs = next(pair for pair in paths if pair[0] != pair[1])
        return self._role_priority(mine) > self._role_priority(theirs)

    def _priority(self, member: FrameworkRole) -> int:
        row = self.roster.row(member.framework_id)
        return row.priority if row is not None else 0

    def _role_priority(self, role: str | None) -> int:
        known = self.roster.roles.get(role) if role is not None else None
        return known.policy.priority if known is not None else 0
