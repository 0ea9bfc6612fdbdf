"""A thin wrapper around prometheus-client.

There is no global registry, so that several masters in one process do not share counters.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, TypeVar

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.metrics import MetricWrapperBase
from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from mesos_py.version import VERSION

CONTENT_TYPE: Final = CONTENT_TYPE_LATEST

# In seconds, from one event loop iteration to a noticeably slow call.
LATENCY_BUCKETS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0)

# Bounds label cardinality in case a caller passes a non-constant reason.
MAX_DROP_REASONS: Final = 200
OTHER: Final = "other"
_BUILD_INFO_HELP: Final = "Always 1; the label is the mesos-py version"

M = TypeVar("M", bound=MetricWrapperBase)


class Metrics:
    """A factory and cache for the metrics of one registry.

    Requesting a name again returns the existing metric, or raises ValueError if the type or labels
    differ.
    """

    def __init__(self, registry: CollectorRegistry | None = None, prefix: str = "") -> None:
        self.registry = CollectorRegistry() if registry is None else registry
        self._prefix = prefix
        self._metrics: dict[str, tuple[MetricWrapperBase, tuple[str, ...]]] = {}
        self._drops = self.counter("drops_total", "Inputs that were ignored", ("reason",))
        self._reasons: dict[str, Counter] = {}

    def counter(self, name: str, help: str, labels: Sequence[str] = ()) -> Counter:
        """Get or create a counter. `name` must end in _total."""
        if not name.endswith("_total"):
            raise ValueError(f"a counter name must end in _total: {name!r}")
        return self._metric(
            Counter,
            name,
            labels,
            lambda full: Counter(full, help, tuple(labels), registry=self.registry),
        )

    def gauge(self, name: str, help: str, labels: Sequence[str] = ()) -> Gauge:
        """Get or create a gauge."""
        return self._metric(
            Gauge,
            name,
            labels,
            lambda full: Gauge(full, help, tuple(labels), registry=self.registry),
        )

    def histogram(
        self,
        name: str,
        help: str,
        labels: Sequence[str] = (),
        buckets: Sequence[float] = LATENCY_BUCKETS,
    ) -> Histogram:
        """Get or create a histogram. The default buckets are for latencies in seconds."""
        return self._metric(
            Histogram,
            name,
            labels,
            lambda full: Histogram(
                full, help, tuple(labels), registry=self.registry, buckets=tuple(buckets)
            ),
        )

    def watch(self, name: str, help: str, read: Callable[[], float]) -> None:
        """Register a gauge that calls `read` on each scrape and reports NaN if it raises."""

        def guarded() -> float:
            try:
                return float(read())
            except Exception:
                # One failing gauge must not break the whole scrape.
                return float("nan")

        self.gauge(name, help).set_function(guarded)

    def report_version(self) -> None:
        """Add the `build_info` metric of a daemon."""
        self.gauge("build_info", _BUILD_INFO_HELP, ("version",)).labels(VERSION).set(1)

    def drop(self, reason: str, count: int = 1) -> None:
        """Count ignored inputs. `reason` becomes a label, so it must be a constant string."""
        child = self._reasons.get(reason)
        if child is None:
            label = reason if len(self._reasons) < MAX_DROP_REASONS else OTHER
            child = self._drops.labels(label)
            if label == reason:
                self._reasons[reason] = child
        child.inc(count)

    def snapshot(self) -> dict[str, float]:
        """Return sample values by series, such as `drops_total{reason="unknown task"}`.

        Histograms contribute only their count and sum. NaN values are omitted.
        """
        samples: dict[str, float] = {}
        for metric in self.registry.collect():
            for sample in metric.samples:
                if sample.name.endswith(("_created", "_bucket")) or sample.value != sample.value:
                    continue
                labels = ",".join(f'{key}="{value}"' for key, value in sample.labels.items())
                samples[f"{sample.name}{{{labels}}}" if labels else sample.name] = sample.value
        return samples

    def render(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        return generate_latest(_WithoutCreated(self.registry))

    def _metric(
        self, kind: type[M], name: str, labels: Sequence[str], make: Callable[[str], M]
    ) -> M:
        known = self._metrics.get(name)
        if known is None:
            metric = make(self._prefix + name)
            self._metrics[name] = (metric, tuple(labels))
            return metric
        found, found_labels = known
        if not isinstance(found, kind) or found_labels != tuple(labels):
            raise ValueError(f"metric {name!r} exists as another type or with other labels")
        return found


def build_info(prefix: str) -> Metric:
    """Return the `build_info` metric for a daemon that has no Prometheus registry."""
    family = GaugeMetricFamily(f"{prefix}build_info", _BUILD_INFO_HELP, labels=("version",))
    family.add_metric((VERSION,), 1)
    return family


def rendered(families: Iterable[Metric]) -> bytes:
    """Render metric families that have no registry in the Prometheus text format."""
    return generate_latest(_StaticRegistry(families))


class _StaticRegistry(CollectorRegistry):
    def __init__(self, families: Iterable[Metric]) -> None:
        super().__init__()
        self._families = list(families)

    def collect(self) -> Iterable[Metric]:
        return self._families


class _WithoutCreated(CollectorRegistry):
    """A view of a registry without the `_created` series, which double the output.

    prometheus-client can leave them out only for the whole process.
    """

    def __init__(self, inner: CollectorRegistry) -> None:
        super().__init__()
        self._inner = inner

    def collect(self) -> Iterable[Metric]:
        for metric in self._inner.collect():
            metric.samples = [each for each in metric.samples if not each.name.endswith("_created")]
            yield metric
