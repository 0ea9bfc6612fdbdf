"""Count offer outcomes per framework and role, for metrics and EXPLAIN."""

from __future__ import annotations

from typing import Literal

from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Offer, OfferStats
from mesos_py.base.clock import Now

# Beyond this, the statistics of roles without frameworks are dropped.
MAX_ROLES = 1000
type Outcome = Literal["accepted", "declined", "expired", "rescinded"]


def record_sent(c: Cluster, framework: Framework, offer: Offer) -> None:
    own, of_role = _stats_for(c, framework, offer.role)
    own.sent += 1
    of_role.sent += 1


def record_outcome(c: Cluster, offer: Offer, how: Outcome, now: Now) -> None:
    """Count an offer's outcome and, if it was accepted or declined, its response time."""
    took_s = now.monotonic_s - offer.made_s if now.monotonic_s > offer.made_s else 0.0
    for stats in _stats_for(c, c.frameworks[offer.framework_id], offer.role):
        if how == "accepted":
            stats.accepted += 1
            stats.answer_s += took_s
        elif how == "declined":
            stats.declined += 1
            stats.answer_s += took_s
        elif how == "expired":
            stats.expired += 1
        else:
            stats.rescinded += 1


def _stats_for(c: Cluster, framework: Framework, role: str) -> tuple[OfferStats, OfferStats]:
    own = framework.offer_stats.get(role)
    if own is None:
        own = framework.offer_stats[role] = OfferStats()
    of_role = c.offer_stats.get(role)
    if of_role is None:
        if len(c.offer_stats) >= MAX_ROLES:
            _prune(c)
        of_role = c.offer_stats[role] = OfferStats()
    return own, of_role


def _prune(c: Cluster) -> None:
    used = {role for framework in c.frameworks.values() for role in framework.roles}
    for role in [role for role in c.offer_stats if role not in used]:
        del c.offer_stats[role]
