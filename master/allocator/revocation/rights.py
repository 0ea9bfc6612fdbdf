"""Decide what a need may take from others, given the share that it stays within."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import IntEnum, auto
from typing import NamedTuple

from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.quantities import Quantities
from master.allocator.roles import Contender
from mesos_py.policy import ancestors, is_under


class Floor(IntEnum):
    """What a victim keeps, from the most protective rule to the least."""

    # The larger of its guarantee and its needs.
    NEEDS = auto()
    GUARANTEE = auto()
    # It must be above its guarantee, but one large task may take it below.
    CROSSED = auto()
    # Only what an operator has guaranteed to its roles.
    EXPLICIT = auto()


class Scope(IntEnum):
    """Which of a framework's needs a round serves, from the best claim to the weakest."""

    OWN_SHARE = auto()
    ROLE_SHARE = auto()
    ALL = auto()


class Right(NamedTuple):
    """The shares that would still cover a framework if it got more resources.

    Attributes:
        own: Whether its own guarantee does.
        roles: Its role and the ancestors whose guarantees do.
        explicit: Those of `roles` with an operator's guarantee.
        first: Whether it holds nothing yet. Its share may be smaller than a single task.
    """

    own: bool
    roles: tuple[str, ...]
    explicit: tuple[str, ...]
    first: bool

    @property
    def entitled(self) -> bool:
        """Whether any share covers the framework."""
        return self.own or bool(self.roles)

    @property
    def scope(self) -> Scope:
        """The narrowest scope that includes the need."""
        if self.own or self.first:
            return Scope.OWN_SHARE
        return Scope.ROLE_SHARE if self.roles else Scope.ALL

    def reaches(self, floor: Floor) -> bool:
        """Return whether any victim could be taken down to a floor."""
        if floor is Floor.EXPLICIT:
            return bool(self.explicit)
        return floor <= Floor.GUARANTEE or self.entitled

    def floor(self, victim_role: str, lowest: Floor) -> Floor:
        """Return the floor of a victim in a role, but not below `lowest`."""
        if any(not is_under(victim_role, role) for role in self.explicit):
            return lowest
        if self.own or any(not is_under(victim_role, role) for role in self.roles):
            return min(lowest, Floor.CROSSED)
        return Floor.GUARANTEE if self.first else Floor.NEEDS


def right_of(
    contender: Contender,
    more: Quantities,
    held: Quantities,
    held_under: Callable[[str], Quantities],
    guarantees: Guarantees,
) -> Right:
    """Determine the right of a framework that holds `held` to get `more`."""
    own = guarantees.of(contender.framework_id, contender.role)
    roles = tuple(
        role
        for role in ancestors(contender.role)
        if _is_within(more, held_under(role), guarantees.of_role(role))
    )
    explicit = tuple(r for r in roles if any(guarantees.is_explicit(r, name) for name in more))
    shares = [own[name] for name in more if name in own]
    first = not any(held.values()) and bool(shares) and all(shares)
    return Right(_is_within(more, held, own), roles, explicit, first)


class Level(NamedTuple):
    """The multiple of its share of a resource that a framework holds."""

    multiple: float
    name: str


def level_of(held: Quantities, share: Quantities, names: Iterable[str]) -> Level | None:
    """Return a framework's highest level, or None if it has no share of these resources."""
    return max((Level(held.get(n, 0) / share[n], n) for n in names if share.get(n)), default=None)


def _is_within(more: Quantities, held: Quantities, guarantee: Quantities) -> bool:
    concerned = [name for name in more if name in guarantee]
    return bool(concerned) and all(held.get(n, 0) + more[n] <= guarantee[n] for n in concerned)
