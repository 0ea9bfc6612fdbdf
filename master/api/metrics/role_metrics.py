"""Per-role and per-framework Prometheus metrics."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from prometheus_client.metrics_core import Metric

from master.api.metrics.catalog import family
from master.core.state.cluster import Cluster
from master.core.state.records import OfferStats
from mesos_py.allocation import Standing
from mesos_py.resources.vector import MILLI

# Bounds cardinality: each framework adds about twenty series.
MAX_FRAMEWORKS: Final = 1000
_COUNTS: Final = ("sent", "accepted", "declined", "expired", "rescinded")


def share_families(c: Cluster) -> list[Metric]:
    """Collect share and offer metrics for all roles and the oldest MAX_FRAMEWORKS frameworks."""
    shown = set(list(c.frameworks)[:MAX_FRAMEWORKS])
    standings = c.allocator.standings(c.ledger)
    of_roles = [each for each in standings if not each.framework_id]
    of_frameworks = [each for each in standings if each.framework_id in shown]
    offers = [
        ((framework_id, role), stats)
        for framework_id in shown
        for role, stats in c.frameworks[framework_id].offer_stats.items()
    ]
    return [
        *_share_metrics("role", [((each.role,), each) for each in of_roles]),
        *_offer_metrics("role", [((role,), stats) for role, stats in c.offer_stats.items()]),
        *_share_metrics("framework", [((s.framework_id, s.role), s) for s in of_frameworks]),
        *_offer_metrics("framework", offers),
    ]


def _share_metrics(
    owner: str, found: Sequence[tuple[tuple[str, ...], Standing]]
) -> Iterator[Metric]:
    for what in ("share", "weighted_share"):
        yield family(f"{owner}_{what}", [(labels, getattr(each, what)) for labels, each in found])
    for what in ("held", "guarantee", "lacking"):
        amounts = (
            ((*labels, name), milli / MILLI)
            for labels, each in found
            for name, milli in sorted(getattr(each, what).items())
        )
        yield family(f"{owner}_{what}", amounts)


def _offer_metrics(
    owner: str, found: Sequence[tuple[tuple[str, ...], OfferStats]]
) -> Iterator[Metric]:
    found = sorted(found, key=lambda item: item[0])
    counts = (((*labels, what), getattr(each, what)) for labels, each in found for what in _COUNTS)
    yield family(f"{owner}_offers_total", counts)
    yield family(f"{owner}_answer_seconds_total", [(labels, s.answer_s) for labels, s in found])
