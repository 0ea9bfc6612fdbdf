"""Where a pass puts work: packing, spreading, the surplus of GPU agents, and topology."""

import math
from collections import Counter

import pytest

from master.allocator.scheduler.calendar import State
from mesos_py.resources import Resources
from tests.kit.master.revocable import (
    SLOT,
    RevocableHarness,
    cluster,
    cpus_of,
    hog,
    need,
    victims,
    wants,
)

GPU_AGENT = "cpus:8;mem:800;gpus:4"
ONE_GPU = "cpus:1;mem:100;gpus:1"


def watcher(h, **fields):
    h.framework("f", suppressed=frozenset("*"), watching=True, **fields)
    h.framework("rival", "r", suppressed=frozenset("r"))


def booked(h, state=State.READY):
    h.cycle()
    found = Counter()
    for each in h.bookings():
        found[each.agent_id] += each.count * (each.state is state)
    return dict(+found)


def test_batch_task_goes_to_the_fullest_agent_that_has_room():
    h = cluster("cpus:8;mem:800", "cpus:2;mem:800", "cpus:4;mem:800")
    watcher(h)
    wants(h, 3)
    assert booked(h) == {"a1": 2, "a2": 1}


def test_gpu_task_goes_to_the_agent_with_the_fewest_free_gpus():
    h = cluster(GPU_AGENT, "cpus:16;mem:800;gpus:4")
    hog(h, "a1", ONE_GPU, 1)
    watcher(h, gpu_capable=True)
    wants(h, 2, ONE_GPU)
    assert booked(h) == {"a1": 2}


def test_service_is_spread_over_the_agents():
    h = cluster(*["cpus:8;mem:800"] * 3)
    watcher(h)
    wants(h, 6, service=True)
    assert booked(h) == {"a0": 2, "a1": 2, "a2": 2}


# ---- The surplus of GPU agents -------------------------------------------------------------------


@pytest.mark.parametrize(
    ("busy", "offers"), [(0, ["cpus:4;mem:400"]), (2, ["cpus:2;mem:500"]), (3, ["cpus:1;mem:550"])]
)
def test_cpu_work_is_offered_what_the_free_gpus_do_not_keep(busy, offers):
    h = cluster(GPU_AGENT)
    hog(h, "a0", "cpus:2;mem:50;gpus:1", busy)
    h.framework("f", uses_gpu_surplus=True)
    grants = h.allocator.allocate(h.cluster, h.now_s)
    assert [each.resources for each in grants] == list(map(Resources.parse, offers))


def test_framework_that_did_not_ask_for_the_surplus_gets_nothing_on_a_gpu_agent():
    h = cluster(GPU_AGENT)
    hog(h, "a0", ONE_GPU, 4)
    h.framework("f")
    assert h.cycle() == []


def test_cpu_work_fills_agents_without_gpus_first_and_then_the_surplus():
    h = cluster(GPU_AGENT, "cpus:3;mem:800")
    hog(h, "a0", ONE_GPU, 2)
    watcher(h, uses_gpu_surplus=True)
    wants(h, 8)
    assert booked(h) == {"a1": 3, "a0": 4}
    assert h.revocations() == []


def test_claim_beyond_the_surplus_is_refused():
    h = cluster(GPU_AGENT)
    hog(h, "a0", ONE_GPU, 2)
    watcher(h, uses_gpu_surplus=True)
    gate = h.allocator.claim_gate("f", "*", h.cluster, h.now_s)
    assert gate.excludes("a0") is None
    assert gate.check("a0", Resources.of(cpus=4), h.cluster.free("a0")) is None
    assert gate.check("a0", Resources.of(cpus=5), h.cluster.free("a0")).code == "gpu-only"


# ---- Topology ------------------------------------------------------------------------------------


def racks(**sizes):
    """Return a cluster with the given number of two-CPU agents in each rack."""
    h = RevocableHarness()
    for rack, count in sizes.items():
        for number in range(count):
            h.agent(f"{rack}{number}", "cpus:2;mem:800", rack=rack)
    watcher(h)
    return h


def test_gang_starts_in_the_smallest_rack_that_holds_it():
    h = racks(a=1, b=3, c=2)
    wants(h, 4, gang=True, same="rack")
    assert booked(h) == {"c0": 2, "c1": 2}


@pytest.mark.parametrize(("is_preferred", "started"), [(False, 0), (True, 4)])
def test_gang_that_fits_only_across_racks_starts_only_if_one_rack_is_a_preference(
    is_preferred, started
):
    h = racks(a=2, b=2)
    for agent_id in ("a0", "b0"):
        hog(h, agent_id, SLOT, 1, cost=None)
    wants(h, 4, gang=True, same="rack", same_is_preferred=is_preferred)
    assert sum(booked(h).values()) == started


def test_gang_books_the_rack_that_is_free_first():
    h = racks(a=2, b=2)
    for agent_id, limit_s in (("a0", 900.0), ("a1", 200.0), ("b0", 500.0), ("b1", 600.0)):
        hog(h, agent_id, SLOT, 1, cost=None, limit_s=limit_s)
    wants(h, 4, gang=True, same="rack")
    assert booked(h, State.FUTURE) == {"b0": 2, "b1": 2}


def test_gang_preempts_in_the_one_rack_where_that_is_cheapest_and_then_starts_there():
    h = racks(a=2, b=2)
    ages = {"a0": 1.0, "a1": 50.0, "b0": 10.0, "b1": 10.0}
    tasks = {a: hog(h, a, SLOT, 2, cost=59.0, ran_s=ran_s) for a, ran_s in ages.items()}
    wants(h, 4, gang=True, same="rack")
    found = h.round()
    assert sorted(victims(found)) == sorted(tasks["b0"] + tasks["b1"])
    h.advance(1.0)
    assert (h.round(), h.stopped) == ([], [])
    h.carry_out(found)
    assert booked(h) == {"b0": 2, "b1": 2}


@pytest.mark.parametrize("attribute", ["rack", "row"])
def test_gang_that_no_single_value_can_hold_books_and_preempts_nothing(attribute):
    h = racks(a=2, b=2)
    hog(h, "a0", SLOT, 2)
    wants(h, 5, gang=True, same=attribute)
    assert (h.round(), h.bookings()) == ([], [])


# ---- Bookings of tasks with several GPUs ---------------------------------------------------------


def scattered(limit_s):
    """Return 16 agents that each run one task of one GPU, and six users who want a whole agent."""
    h = cluster(*[GPU_AGENT] * 16)
    for agent_id in h.agents:
        hog(h, agent_id, ONE_GPU, 1, cost=None, limit_s=limit_s)
    for number in range(6):
        h.framework(f"u{number}", gpu_capable=True, needs=(need("cpus:1;gpus:4"),))
    return h


@pytest.mark.parametrize("limit_s", [3600.0, math.inf])
def test_only_the_first_task_with_several_gpus_books_an_agent(limit_s):
    assert list(booked(scattered(limit_s), State.FUTURE).values()) == [1]


def test_gang_that_needs_all_agents_is_not_overtaken_by_further_tasks_with_several_gpus():
    h = scattered(3600.0)
    h.change_framework("u1", needs=(need("cpus:1;gpus:4", 16, gang=True),))
    h.cycle()
    assert {each.owner.framework_id for each in h.bookings()} == {"u0"}


def test_reserved_gpus_keep_their_cpus_from_work_without_gpus():
    h = cluster("cpus:8;mem:800;gpus(ml):4")
    h.framework("f", uses_gpu_surplus=True)
    assert cpus_of(h.allocator.allocate(h.cluster, h.now_s)) == {"f": 4}
