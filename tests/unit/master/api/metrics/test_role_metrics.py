"""Prometheus metrics of roles and frameworks."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from master.api.metrics import role_metrics
from mesos_py.allocation import AllocatorOptions, Standing
from mesos_py.telemetry.metrics import rendered
from tests.kit.master.core import World
from tests.kit.master.standings import FixedStandingsAllocator


@pytest.fixture
def allocator():
    return FixedStandingsAllocator(AllocatorOptions())


@pytest.fixture
def world(allocator):
    return World(allocator=allocator)


def numbers(world):
    text = rendered(role_metrics.share_families(world.cluster)).decode()
    return {
        (sample.name, *sample.labels.values()): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def test_share_and_offer_metrics_are_exported_per_role_and_framework(world, allocator):
    world.agent(resources="cpus:1;mem:100")
    framework = world.framework("f", role="web")
    (offer,) = framework.offers()
    world.advance(0.5)
    framework.decline(offer)
    held, lacking = {"cpus": 1500}, {"mem": 2_000}
    allocator.fixed_standings = (
        Standing("web", "", 0.5, 0.25, 2.0, 1, 1, held=held, guarantee={"cpus": 3000}),
        Standing("web", framework.id, 0.5, 0.5, 1.0, 1, 1, held=held, lacking=lacking),
    )
    found = numbers(world)
    assert found["mesos_py_master_role_share", "web"] == 0.5
    assert found["mesos_py_master_role_weighted_share", "web"] == 0.25
    assert found["mesos_py_master_role_guarantee", "cpus", "web"] == 3
    assert found["mesos_py_master_framework_share", framework.id, "web"] == 0.5
    assert found["mesos_py_master_framework_held", framework.id, "cpus", "web"] == 1.5
    assert found["mesos_py_master_framework_lacking", framework.id, "mem", "web"] == 2
    assert found["mesos_py_master_role_offers_total", "web", "sent"] == 1
    assert found["mesos_py_master_framework_offers_total", framework.id, "web", "declined"] == 1
    assert found["mesos_py_master_role_answer_seconds_total", "web"] == pytest.approx(0.5)


def test_per_framework_metrics_are_capped_at_max_frameworks(world, allocator, monkeypatch):
    monkeypatch.setattr(role_metrics, "MAX_FRAMEWORKS", 1)
    first, second = world.framework("f"), world.framework("g")
    allocator.fixed_standings = tuple(
        Standing("*", each.id, 0.5, 0.5, 1.0, 1, 2) for each in (first, second)
    )
    shown = {key[1] for key in numbers(world) if key[0] == "mesos_py_master_framework_share"}
    assert shown == {first.id}
