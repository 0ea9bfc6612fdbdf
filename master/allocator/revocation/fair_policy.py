"""The rules for holds for large work when resources are shared by guarantees and fair shares."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice, zip_longest

from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.needs import Bundle, Demand, allocated
from master.allocator.revocation.quantities import Quantities, add, repeated, subtract
from master.allocator.revocation.reach import MAX_KINDS, Reach
from master.allocator.revocation.rights import Right, right_of
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import Shares
from mesos_py.allocation import ClusterView
from mesos_py.policy import ancestors, is_under


@dataclass(frozen=True, slots=True)
class FairPolicy:
    """A `large_work.Policy` that orders by priority, and then by weighted dominant share.

    Attributes:
        revokes: Whether shares are enforced. If not, nothing is owed to anyone.
        unadmitted: The IDs of the frameworks whose mandatory needs do not fit.
    """

    view: ClusterView
    roster: Roster
    demands: Mapping[str, Mapping[str, Demand]]
    guarantees: Guarantees
    reach: Reach
    shares: Shares
    has_priority: Callable[[Contender, Contender], bool]
    revokes: bool
    unadmitted: Collection[str]

    def outranks(self, one: Contender, other: Contender) -> bool:
        return self.has_priority(one, other)

    def compare(self, one: Contender, other: Contender) -> int:
        if by_priority := self.outranks(other, one) - self.outranks(one, other):
            return by_priority
        if one.role == other.role:
            mine, theirs = (self.shares.of(allocated(self.view, each)) for each in (one, other))
        else:
            paths = zip_longest(reversed(ancestors(one.role)), reversed(ancestors(other.role)))
            roles = next(pair for pair in paths if pair[0] != pair[1])
            mine, theirs = self._share(one, roles[0]), self._share(other, roles[1])
        return (mine > theirs) - (mine < theirs)

    def _share(self, contender: Contender, role: str | None) -> float:
        """Return the share of a role, or of the contender's role without subroles if it is None."""
        if role is None:
            return self.shares.of(self.view.held_by_role(contender.role))
        return self.shares.of(self.held_under(role, contender), self.roster.tree[role].weight)

    def held_under(self, role: str, member: Contender) -> Quantities:
        """Return what a role holds without a member's offers, which a gang may be collecting."""
        view = self.view
        offered = subtract(view.held(member.framework_id, member.role), allocated(view, member))
        return subtract(view.held_under(role), offered)

    def allows(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        if contender.framework_id in self.unadmitted:
            return False
        held = allocated(self.view, contender)
        return all(
            held.get(name, 0) + count * milli <= self.guarantees.ceiling(contender.role, name)
            for name, milli in bundle.resources.scalars.items()
        )

    def excluded(self, contender: Contender, bundle: Bundle) -> Collection[str]:
        return ()

    def right(self, contender: Contender, bundle: Bundle, count: int) -> Right:
        """Return the shares that would cover the contender with that much more."""
        more, held = repeated(bundle.resources, count).scalars, allocated(self.view, contender)
        under = partial(self.held_under, member=contender)
        return right_of(contender, more, held, under, self.guarantees)

    def is_entitled(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        return self.right(contender, bundle, count).entitled

    def fits_beside_others(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        if not self.revokes:
            return True
        area = self.reach.of_bundle(contender, bundle)
        inside = dict(repeated(bundle.resources, count).scalars)
        anywhere = dict(inside)
        add(anywhere, allocated(self.view, contender))
        for other in self.roster.all_contenders():
            demand = self.demands.get(other.framework_id, {}).get(other.role)
            held = allocated(self.view, other)
            if other is contender or (demand is not None and not demand.lacking(held)):
                continue
            share = self.guarantees.of(other.framework_id, other.role)
            wanted = held if demand is None else demand.total
            owed = {name: min(milli, share.get(name, 0)) for name, milli in wanted.items()}
            foreign = [r for r in ancestors(other.role) if not is_under(contender.role, r)]
            for name, milli in owed.items():
                # The ceiling below already excludes what an operator has guaranteed to others.
                if not any(self.guarantees.is_explicit(role, name) for role in foreign):
                    add(anywhere, {name: milli})
            if demand is not None and self.reach.of_needs(other, demand.bundles) | area == area:
                add(inside, owed)
        return all(
            inside[name] <= self.reach.capacity(area).get(name, 0)
            and anywhere[name] <= self.reach.capacity(self.reach.everywhere).get(name, 0)
            and anywhere[name] <= self.guarantees.ceiling(contender.role, name, limited=False)
            for name in bundle.resources.scalars
        )

    def replaceable(self, contender: Contender, waiting: Mapping[Bundle, int]) -> Quantities:
        # A first task beyond its share must not keep out work that is within its own.
        if not self._has_claim(contender) and any(
            map(self._has_claim, self.roster.all_contenders())
        ):
            return {}
        return self.owed(contender, waiting)

    def _has_claim(self, contender: Contender) -> bool:
        demand = self.demands.get(contender.framework_id, {}).get(contender.role)
        lacking = demand.lacking(allocated(self.view, contender)) if demand is not None else {}
        return any(
            self.is_entitled(contender, bundle, count if bundle.gang else 1)
            for bundle, count in islice(lacking.items(), MAX_KINDS)
        )

    def owed(self, contender: Contender, waiting: Mapping[Bundle, int]) -> Quantities:
        found: dict[str, int] = {}
        if not self.revokes:
            return found
        own = self.guarantees.of(contender.framework_id, contender.role)
        for bundle, count in waiting.items():
            scalars, least = bundle.resources.scalars, count if bundle.gang else 1
            right = self.right(contender, bundle, least)
            if not right.entitled and not (right.first and least == 1 and not found):
                continue
            shares = [(own, allocated(self.view, contender))]
            shares += [
                (self.guarantees.of_role(r), self.held_under(r, contender)) for r in right.roles
            ]
            fitting = max(
                min(
                    ((share[n] - held.get(n, 0)) // m for n, m in scalars.items() if n in share),
                    default=0,
                )
                for share, held in shares
            )
            add(found, scalars, max(least, min(count, fitting)))
        return found
