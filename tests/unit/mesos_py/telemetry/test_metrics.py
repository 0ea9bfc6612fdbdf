from __future__ import annotations

import pytest
from prometheus_client import CollectorRegistry

from mesos_py.telemetry.metrics import CONTENT_TYPE, MAX_DROP_REASONS, Metrics


def test_registering_a_name_twice_returns_the_same_metric() -> None:
    metrics = Metrics()
    metrics.counter("offers_total", "Offers").inc()
    metrics.counter("offers_total", "Offers").inc(2)
    assert metrics.snapshot()["offers_total"] == 3


def test_metrics_instances_are_independent() -> None:
    first, second = Metrics(), Metrics()
    first.counter("offers_total", "Offers").inc()
    second.counter("offers_total", "Offers")
    assert second.snapshot()["offers_total"] == 0


def test_metrics_register_in_the_given_registry_with_the_prefix() -> None:
    registry = CollectorRegistry()
    Metrics(registry, prefix="mesos_py_master_").gauge("agents", "Agents").set(3)
    assert registry.get_sample_value("mesos_py_master_agents") == 3


@pytest.mark.parametrize("labels", [(), ("other",)])
def test_reregistering_a_metric_with_another_type_or_labels_raises(labels: tuple[str, ...]) -> None:
    metrics = Metrics()
    metrics.gauge("agents", "Agents", ("role",))
    with pytest.raises(ValueError, match="agents"):
        metrics.gauge("agents", "Agents", labels)
    with pytest.raises(ValueError, match="agents"):
        metrics.histogram("agents", "Agents", ("role",))


def test_counter_metric_name_must_end_in_total() -> None:
    with pytest.raises(ValueError, match="_total"):
        Metrics().counter("offers", "Offers")


def test_metrics_snapshot_keys_include_the_labels() -> None:
    metrics = Metrics()
    metrics.gauge("free", "Free", ("resource", "role")).labels("cpus", "*").set(1.5)
    assert metrics.snapshot()['free{resource="cpus",role="*"}'] == 1.5


def test_snapshot_of_a_histogram_is_its_count_and_sum() -> None:
    metrics = Metrics()
    histogram = metrics.histogram("cycle_seconds", "Cycle", buckets=(1.0,))
    histogram.observe(0.5)
    histogram.observe(2)
    assert metrics.snapshot() == {"cycle_seconds_count": 2, "cycle_seconds_sum": 2.5}


def test_callback_metric_is_evaluated_at_snapshot_time() -> None:
    metrics = Metrics()
    tasks: list[int] = []
    metrics.watch("tasks", "Tasks", lambda: len(tasks))
    tasks.append(1)
    assert metrics.snapshot()["tasks"] == 1


def test_failing_metric_callback_does_not_affect_other_metrics() -> None:
    metrics = Metrics()
    metrics.watch("broken", "Broken", lambda: 1 / 0)
    metrics.gauge("fine", "Fine").set(1)
    assert metrics.snapshot() == {"fine": 1}
    assert b"broken NaN" in metrics.render()


def test_drops_total_metric_is_labelled_by_reason() -> None:
    metrics = Metrics()
    metrics.drop("unknown agent")
    metrics.drop("unknown agent", 2)
    metrics.drop("late")
    snapshot = metrics.snapshot()
    assert snapshot['drops_total{reason="unknown agent"}'] == 3
    assert snapshot['drops_total{reason="late"}'] == 1


def test_drop_reasons_beyond_the_limit_are_counted_as_other() -> None:
    metrics = Metrics()
    for number in range(MAX_DROP_REASONS + 50):
        metrics.drop(f"unknown task {number}")
    snapshot = metrics.snapshot()
    assert snapshot['drops_total{reason="other"}'] == 50
    assert len(snapshot) == MAX_DROP_REASONS + 1


def test_metrics_render_as_prometheus_text_without_created_series() -> None:
    metrics = Metrics()
    metrics.counter("offers_total", "Offers sent").inc()
    metrics.histogram("cycle_seconds", "Cycle").observe(0.01)
    lines = metrics.render().decode().splitlines()
    assert "# HELP offers_total Offers sent" in lines
    assert "offers_total 1.0" in lines
    assert 'cycle_seconds_bucket{le="+Inf"} 1.0' in lines
    assert not [line for line in lines if "_created" in line]
    assert CONTENT_TYPE.startswith("text/plain")
