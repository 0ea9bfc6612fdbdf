"""Per-role and per-framework Prometheus metrics."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from master.core.state.cluster import Cluster
from master.core.state.records import OfferStats
from mesos_py.allocation import Standing
from mesos_py.resources.vector import MILLI

# Bounds cardinality: each framework adds about twenty series.
MAX_FRAMEWORKS: Final = 1000
_COUNTS: Final = ("sent", "accepted", "declined", "expired", "rescinded")


def share_families(c: Cluster, prefix: str) -> list[Metric]:
    """Collect share and offer metrics for all roles and the oldest MAX_FRAMEWORKS frameworks."""
    shown = set(list(c.frameworks)[:MAX_FRAMEWORKS])
    standings = c.allocator.standings(c.ledger)
    of_roles = [each for each in standings if not each.framework_id]
    of_frameworks = [each for each in standings if each.framework_id in shown]
    return [
        *_share_metrics(f"{prefix}role", ("role",), [((each.role,), each) for each in of_roles]),
        *_offer_metrics(f"{prefix}role", ("role",), [((r,), n) for r, n in c.offer_stats.items()]),
        *_share_metrics(
            f"{prefix}framework",
            ("framework", "role"),
            [((each.framework_id, each.role), each) for each in of_frameworks],
        ),
        *_offer_metrics(
            f"{prefix}framework",
            ("framework", "role"),
            [
                ((framework_id, role), stats)
                for framework_id in shown
                for role, stats in c.frameworks[framework_id].offer_stats.items()
            ],
        ),
    ]


def _share_metrics(
    prefix: str, labels: tuple[str, ...], found: list[tuple[tuple[str, ...], Standing]]
) -> Iterator[Metric]:
    share = GaugeMetricFamily(f"{prefix}_share", "Dominant share, offers included", labels=labels)
    weighted = GaugeMetricFamily(
        f"{prefix}_weighted_share", "Dominant share divided by the weight", labels=labels
    )
    amounts = {
        what: GaugeMetricFamily(f"{prefix}_{what}", help, labels=(*labels, "resource"))
        for what, help in (
            ("held", "Allocated and offered resources"),
            ("guarantee", "Guaranteed resources"),
            ("lacking", "Unmet part of the declared needs"),
        )
    }
    for values, standing in found:
        share.add_metric(values, standing.share)
        weighted.add_metric(values, standing.weighted_share)
        for what, family in amounts.items():
            for name, milli in sorted(getattr(standing, what).items()):
                family.add_metric((*values, name), milli / MILLI)
    yield from (share, weighted, *amounts.values())


def _offer_metrics(
    prefix: str, labels: tuple[str, ...], found: list[tuple[tuple[str, ...], OfferStats]]
) -> Iterator[Metric]:
    offers = CounterMetricFamily(f"{prefix}_offers", "Offers by outcome", labels=(*labels, "what"))
    seconds = CounterMetricFamily(
        f"{prefix}_answer_seconds", "Total time taken to respond to offers", labels=labels
    )
    for values, stats in sorted(found, key=lambda item: item[0]):
        for what in _COUNTS:
            offers.add_metric((*values, what), getattr(stats, what))
        seconds.add_metric(values, stats.answer_s)
    yield from (offers, seconds)
