"""Count offer outcomes per framework and role, for metrics and EXPLAIN."""

from __future__ import annotations

from typing import Literal, TypeAlias

from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Offer, OfferNumbers
from mesos_py.base.clock import Now

# Beyond this, the statistics of roles without frameworks are dropped.
MAX_ROLES = 1000
End: TypeAlias = Literal["accepted", "declined", "expired", "rescinded"]


def sent(c: Cluster, framework: Framework, offer: Offer) -> None:
    for numbers in _both(c, framework, offer.role):
        numbers.sent += 1


def ended(c: Cluster, offer: Offer, how: End, now: Now) -> None:
    """Count an offer's outcome and, if it was accepted or declined, its response time."""
    framework = c.frameworks[offer.framework_id]
    for numbers in _both(c, framework, offer.role):
        setattr(numbers, how, getattr(numbers, how) + 1)
        if how in ("accepted", "declined"):
            numbers.answer_s += max(0.0, now.monotonic_s - offer.made_s)


def _both(c: Cluster, framework: Framework, role: str) -> tuple[OfferNumbers, OfferNumbers]:
    own = framework.numbers.get(role)
    if own is None:
        own = framework.numbers[role] = OfferNumbers()
    of_role = c.offer_numbers.get(role)
    if of_role is None:
        if len(c.offer_numbers) >= MAX_ROLES:
            _prune(c)
        of_role = c.offer_numbers[role] = OfferNumbers()
    return own, of_role


def _prune(c: Cluster) -> None:
    used = {role for framework in c.frameworks.values() for role in framework.roles}
    for role in [role for role in c.offer_numbers if role not in used]:
        del c.offer_numbers[role]
