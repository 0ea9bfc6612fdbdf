"""Pausing, advance reservations, maintenance, the GPU surplus and past usage under a plan."""

import math
from collections import Counter

import pytest

from master.allocator.plan.allocator import PlanAllocator
from master.allocator.scheduler import windows
from master.allocator.scheduler.calendar import State
from mesos_py.allocation import PastUsage, Window
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from tests.kit.master.plans import load_plan
from tests.kit.master.revocable import (
    SLOT,
    RevocableHarness,
    cpus_of,
    hog,
    holder,
    need,
    victims,
)

HOUR_S = 3600.0
AGENT = "cpus:4;mem:1024"
OLD = {"ran_s": HOUR_S, "cost": None}
UNITS = pytest.mark.parametrize("units", ["", 'units = "resources"'], ids=["slots", "resources"])


def planned(consumers, options="", agents=(AGENT,), tables=""):
    """Return a harness with the agents a0, a1 and so on, and a plan in force."""
    h = RevocableHarness(PlanAllocator, revocation_interval_s=1.0)
    for number, size in enumerate(agents):
        h.agent(f"a{number}", size)
    h.allocator.set_plan(load_plan(consumers, f"reclaim_delay = 0\n{options}", tables))
    return h


def wanting(h, role, count, size=SLOT, fields=None, **more):
    h.framework(role, role, needs=(need(size, count, role, **more),), **(fields or {}))


def watching(h, role, count, fields=None, **more):
    watcher = {"suppressed": frozenset({role}), "watching": True, **(fields or {})}
    wanting(h, role, count, fields=watcher, **more)


def settle(h):
    """Run cycles as the master would. Decline the offers without CPUs, and return the others."""
    grants = []
    for _ in range(3):
        for each in h.cycle():
            if "cpus" in each.resources.scalars:
                grants.append(each)
            else:
                h.decline(each)
        h.apply_pauses()
    return grants


def booked(h):
    settle(h)
    found = Counter()
    for each in h.bookings():
        found[each.agent_id] += each.count if each.state is State.READY else 0
    return +found


def claim(h, role, agent_id, limit_s=None):
    """Return the skip code for a claim of one slot, or ""."""
    gate = h.allocator.claim_gate(role, role, h.cluster, h.now_s)
    if limit_s is not None:
        gate.limit_duration(limit_s)
    skip = gate.check(agent_id, Resources.parse(SLOT), h.cluster.free(agent_id))
    return skip.code if skip else ""


def paused(h):
    return Counter(each.agent_id for each in h.cluster.paused())


# --- Pausing -------------------------------------------------------------------------------------


@UNITS
def test_no_task_lends_its_cpus_under_a_plan(units):
    h = planned({"hog": "", "ci": ""}, units)
    hog(h, "a0", SLOT, 4, pausable=True, **OLD)
    wanting(h, "ci", 4, max_task_s=300.0)
    assert (settle(h), paused(h), h.revocations()) == ([], {}, [])


# --- Advance reservations ------------------------------------------------------------------------


def reserve(h, agent_id="a0", text="", in_s=0.0, role="course"):
    start_s = h.now_s + in_s
    resources = Resources.parse(text) if text else EMPTY
    window = Window("exam", role, start_s, start_s + HOUR_S, resources, start_s)
    h.change_agent(agent_id, windows=(window,))


OWNERSHIP = pytest.mark.parametrize(
    "owner", ['owned = "100%"', 'owned_hosts = ["a0"]', 'owned = "100%", lend = true']
)


@UNITS
@OWNERSHIP
def test_reservation_starts_on_time_on_resources_that_their_owner_uses(owner, units):
    h = planned({"hog": f'{owner}, reclaim_grace = "1h"', "course": ""}, units)
    hog(h, "a0", SLOT, 4, **OLD)
    reserve(h, text="cpus:2", in_s=HOUR_S)
    wanting(h, "course", 3)
    start_s = h.now_s + HOUR_S
    while not (found := h.round()):
        h.advance_to_wake()
    assert h.now_s == start_s - h.options.revocation_grace_s
    assert (len(victims(found)), {each.grace_s for each in found}) == (2, {None})
    h.carry_out(found)
    assert cpus_of(settle(h)) == {"course": 2}


def test_pace_of_reclaim_does_not_delay_a_reservation():
    h = planned({"hog": "", "course": ""}, "max_kills_per_s = 1")
    hog(h, "a0", SLOT, 4, **OLD)
    reserve(h)
    wanting(h, "course", 4)
    assert len(victims(h.round())) == 4


def test_reservation_does_not_wait_for_a_task_that_ends_within_its_consumers_long_grace():
    h = planned({"hog": 'reclaim_grace = "1h"', "course": ""})
    hog(h, "a0", SLOT, 4, limit_s=1.5 * HOUR_S, **OLD)
    reserve(h)
    wanting(h, "course", 4)
    assert len(victims(h.round())) == 4


@OWNERSHIP
@pytest.mark.parametrize("has_needs", [True, False])
def test_reservation_opens_only_the_reserved_part_of_what_an_idle_owner_keeps(owner, has_needs):
    h = planned({"web": owner, "course": ""})
    reserve(h, text="cpus:3")
    if has_needs:
        wanting(h, "course", 4)
    else:
        h.framework("course", "course")
    assert cpus_of(settle(h)) == {"course": 3}


def test_transaction_can_claim_a_reservation_of_an_unplanned_role_on_an_owned_host():
    h = planned({"web": 'owned_hosts = ["a0"]'})
    reserve(h)
    holder(h, "course", "course", watching=True)
    assert claim(h, "course", "a0") == ""
    h.advance(HOUR_S)
    assert claim(h, "course", "a0") == "plan"


@pytest.mark.parametrize("consumers", [{"lab": "limit = 3"}, {"lab": "limit = 3", "lab/a": ""}])
def test_consumers_limit_applies_within_its_reservation(consumers):
    h = planned({"web": 'owned = "100%"', **consumers})
    reserve(h, role="lab")
    wanting(h, "lab/a", 4)
    assert cpus_of(settle(h)) == {"lab/a": 3}


def test_gang_starts_in_a_reservation_although_the_plan_leaves_its_consumer_nothing():
    h = planned({"web": 'owned = "100%"', "course": ""}, agents=[AGENT] * 2)
    for agent_id in h.agents:
        reserve(h, agent_id)
    watching(h, "course", 8, gang=True)
    assert booked(h) == {"a0": 4, "a1": 4}


def test_other_consumers_divide_only_what_an_idle_reservation_leaves():
    h = planned({"hog": "", "b": "", "course": ""}, agents=[AGENT] * 2)
    hog(h, "a1", SLOT, 4)
    reserve(h)
    wanting(h, "b", 4)
    assert len(victims(h.round())) == 2


def test_tasks_within_a_reservation_survive_rebalancing_and_their_hosts_owner():
    h = planned({"hog": "", "web": ""})
    reserve(h, text="cpus:2", role="hog")
    hog(h, "a0", SLOT, 4)
    consumers = {"hog": "", "web": 'owned_hosts = ["a0"]'}
    h.allocator.set_plan(load_plan(consumers, 'switch = "rebalance"\nreclaim_delay = 0'))
    assert len(h.carry_out(h.round())) == 2
    h.advance(1.0)
    wanting(h, "web", 4)
    assert (cpus_of(settle(h)), h.revocations()) == ({"web": 2}, [])


def test_lender_does_not_reclaim_tasks_within_a_reservation_to_use_another_agent():
    consumers = {"hog": "borrow = true", "web": "owned = 4, lend = true", "db": "owned = 4"}
    h = planned(consumers, agents=[AGENT] * 2)
    reserve(h, role="hog")
    hog(h, "a0", SLOT, 4, **OLD)
    wanting(h, "web", 4)
    assert victims(h.round()) == []


# --- Maintenance ---------------------------------------------------------------------------------


def maintain(h, agent_id):
    h.change_agent(agent_id, windows=(Window("", "", h.now_s + HOUR_S, math.inf),))


@pytest.mark.parametrize("settings", ["", 'owned = "100%"', 'owned_hosts = ["a0"]'])
@pytest.mark.parametrize(("limit_s", "agents"), [(HOUR_S, {"a0", "a1"}), (2 * HOUR_S, {"a1"})])
def test_maintenance_keeps_a_task_whose_limit_reaches_it_away(settings, limit_s, agents):
    h = planned({"web": settings}, agents=[AGENT] * 2)
    maintain(h, "a0")
    wanting(h, "web", 8, max_task_s=limit_s)
    assert {each.agent_id for each in settle(h)} == agents


def test_maintenance_applies_to_a_framework_whose_needs_are_met():
    # Without a waiting need there are no bookings, so whole agents are offered on the fast path.
    h = planned({"web": ""}, agents=[AGENT] * 2)
    maintain(h, "a0")
    wanting(h, "web", 1, max_task_s=2 * HOUR_S)
    h.task("web", "a1", SLOT, role="web")
    assert {each.agent_id for each in settle(h)} == {"a1"}
    assert claim(h, "web", "a0", 2 * HOUR_S) == "booked"


def test_owner_whose_host_is_booked_is_offered_the_other_agents():
    h = planned({"web": 'owned_hosts = ["a0"]', "course": ""}, agents=[AGENT] * 2)
    reserve(h)
    h.framework("web", "web")
    assert [each.agent_id for each in settle(h)] == ["a1"]


def test_owner_gets_its_share_of_the_other_agents_for_tasks_that_maintenance_keeps_off_its_host():
    h = planned({"web": 'owned_hosts = ["a0"]', "hog": ""}, agents=[AGENT] * 2)
    maintain(h, "a0")
    hog(h, "a1", SLOT, 4)
    wanting(h, "web", 4, max_task_s=2 * HOUR_S)
    assert len(victims(h.round())) == 2


# --- The GPU surplus -----------------------------------------------------------------------------

GPU_AGENT = "cpus:8;mem:800;gpus:4"
ONE_GPU = "cpus:1;mem:100;gpus:1"
SURPLUS = {"uses_gpu_surplus": True}


@UNITS
def test_cpu_work_is_offered_only_the_surplus_of_a_gpu_agent(units):
    h = planned({"hog": "", "cpu": ""}, units, [GPU_AGENT])
    hog(h, "a0", ONE_GPU, 2)
    h.framework("cpu", "cpu", **SURPLUS)
    grants = h.allocator.allocate(h.cluster, h.now_s)
    assert [each.resources for each in grants] == [Resources.parse("cpus:4;mem:400")]


@pytest.mark.parametrize(
    ("owner", "cpu", "count"),
    [
        ("", "", 4),
        ("", "limit = 1", 1),
        ('owned_hosts = ["a0"]', "", 0),
        ('owned_hosts = ["a0"], lend = true', "borrow = true", 4),
    ],
)
def test_need_that_fits_only_the_gpu_surplus_starts_within_the_plans_rules(owner, cpu, count):
    h = planned({"hog": owner, "cpu": cpu}, agents=[GPU_AGENT])
    hog(h, "a0", ONE_GPU, 2)
    watching(h, "cpu", 8, SURPLUS)
    assert (booked(h).total(), h.revocations()) == (count, [])


# --- Past usage ----------------------------------------------------------------------------------


def user_wanting(h, user, role, count=8):
    h.framework(user, role, user=user, needs=(need(SLOT, count, role),))


@pytest.mark.parametrize("settings", ["", 'owned_hosts = ["a0"]'])
def test_past_usage_divides_a_consumers_target_among_its_users(settings):
    h = planned({"lab": settings}, agents=[AGENT] * 2)
    h.allocator.tell(PastUsage({("lab", "alice"): {"cpus": 4000}}))
    user_wanting(h, "alice", "lab")
    user_wanting(h, "bob", "lab")
    assert (cpus_of(h.cycle()), h.revocations()) == ({"alice": 2, "bob": 6}, [])


@pytest.mark.parametrize("heavy", ["alice", "bob"])
def test_past_usage_orders_the_offers_within_a_consumer(heavy):
    h = planned({"lab": ""})
    for user in ("alice", "bob"):
        h.framework(user, "lab", user=user)
    h.allocator.tell(PastUsage({("lab", heavy): {"cpus": 1000}}))
    assert set(cpus_of(h.cycle())) == {"alice", "bob"} - {heavy}


def test_past_usage_does_not_change_the_targets_of_consumers():
    h = planned({"a": "", "b": ""}, agents=[AGENT] * 2)
    h.allocator.tell(PastUsage({("a", "alice"): {"cpus": 8000}}))
    user_wanting(h, "alice", "a")
    user_wanting(h, "bob", "b")
    assert cpus_of(h.cycle()) == {"alice": 4, "bob": 4}


# --- Large clusters ------------------------------------------------------------------------------


def calls_of(monkeypatch, owner, name):
    calls, function = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *args: calls.append(args) or function(*args))
    return calls


def test_reservations_of_a_role_are_looked_up_once_for_all_of_its_needs(monkeypatch):
    h = planned({"ci": ""}, agents=[AGENT] * 10)
    for agent_id in h.agents:
        h.change_agent(agent_id, windows=(Window("", "", h.now_s + HOUR_S, math.inf),))
    h.framework("ci", "ci", needs=tuple(need("cpus:1", 1, "ci", name=f"n{n}") for n in range(30)))
    calls = calls_of(monkeypatch, windows, "open_to")
    h.cycle()
    assert len(calls) < 10 * 30
