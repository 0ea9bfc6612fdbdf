"""Offer outcome metrics, by framework and role."""

import pytest

from master.core.offers import offer_metrics
from master.core.state.cluster import Options
from master.core.state.records import OfferStats
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.master.core import World


@pytest.fixture
def world():
    return World(Options(offer_timeout_s=10.0))


def record(framework):
    return framework.world.cluster.frameworks[framework.id]


def test_accepts_declines_and_response_time_are_counted_per_role(world):
    world.agent(resources="cpus:1;mem:100")
    framework = world.framework("a", role="web")
    (offer,) = framework.offers()
    world.advance(0.5)
    framework.decline(offer, refuse_s=0.0)
    (offer,) = framework.offers()
    world.advance(0.25)
    framework.launch(offer, world.task("t", text="cpus:1;mem:100"))
    numbers = world.cluster.offer_stats["web"]
    assert numbers == record(framework).offer_stats["web"]
    assert (numbers.sent, numbers.declined, numbers.accepted) == (2, 1, 1)
    # Offers are created only after the allocation window, which shortens their age.
    assert numbers.answer_s == pytest.approx(0.75, abs=0.05)
    assert (numbers.expired, numbers.rescinded) == (0, 0)


def test_expired_offer_counts_as_rescinded_and_adds_no_response_time(world):
    world.agent(resources="cpus:1;mem:100")
    framework = world.framework("a", role="web")
    framework.offers()
    world.advance(10.5)
    numbers = record(framework).offer_stats["web"]
    assert (numbers.expired, numbers.rescinded, numbers.answer_s) == (1, 1, 0.0)


def test_role_offer_metrics_survive_framework_teardown(world):
    world.agent(resources="cpus:1;mem:100")
    framework = world.framework("a", role="web")
    framework.offers()
    framework.call(type=sched.Call.TEARDOWN)
    assert not world.cluster.frameworks
    assert world.cluster.offer_stats["web"].sent == 1


def test_metrics_of_unused_roles_are_dropped_at_the_role_limit(world):
    old = {f"r{number}": OfferStats(sent=1) for number in range(offer_metrics.MAX_ROLES)}
    world.cluster.offer_stats.update(old)
    world.agent(resources="cpus:1;mem:100")
    world.framework("a", role="web").offers()
    assert list(world.cluster.offer_stats) == ["web"]
