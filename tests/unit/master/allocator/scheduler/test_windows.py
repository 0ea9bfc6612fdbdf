"""Advance reservations and maintenance keep resources free for their start."""

import math

import pytest

from mesos_py.allocation import Window
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from tests.kit.master.revocable import SLOT, cluster, cpus_of, hog, holder, need, victims, wants

HOUR_S = 3600.0
SIZE = "cpus:8;mem:1024"


def reserve(h, agent_id="a0", text="", in_s=HOUR_S, lead_s=math.inf, role="course"):
    start_s = h.now_s + in_s
    resources = Resources.parse(text) if text else EMPTY
    window = Window("exam", role, start_s, start_s + HOUR_S, resources, start_s - lead_s)
    h.change_agent(agent_id, windows=(*h.agents[agent_id].windows, window))


def maintain(h, agent_id="a0", in_s=HOUR_S):
    h.change_agent(agent_id, windows=(Window("", "", h.now_s + in_s, h.now_s + in_s + HOUR_S),))


def course(h, count, **more):
    h.framework("course", "course", needs=(need(SLOT, count, role="course", **more),))


def test_reserved_agent_is_offered_to_others_only_after_the_reservation_has_ended():
    h = cluster(SIZE)
    reserve(h)
    h.framework("f")
    end_s = h.now_s + 2 * HOUR_S
    while not (grants := h.cycle()):
        h.advance_to_wake()
    assert (cpus_of(grants), h.now_s) == ({"f": 8}, end_s)


def test_tasks_without_a_limit_may_start_until_the_lead_time():
    h = cluster(SIZE)
    reserve(h, lead_s=600.0)
    h.framework("f")
    (offer,) = h.cycle()
    h.advance(HOUR_S - 600.0)
    h.give_back(offer)
    assert h.cycle() == []


def test_partial_reservation_keeps_only_what_ending_tasks_do_not_supply():
    h = cluster(SIZE)
    hog(h, "a0", "cpus:4;mem:64", 1, ran_s=0.0, limit_s=600.0)
    reserve(h, text="cpus:6")
    h.framework("f")
    assert cpus_of(h.cycle()) == {"f": 2}


def test_overlapping_reservations_add_up():
    h = cluster(SIZE)
    reserve(h, text="cpus:3")
    reserve(h, text="cpus:4", in_s=1.5 * HOUR_S, role="demo")
    h.framework("f")
    assert cpus_of(h.cycle()) == {"f": 1}


@pytest.mark.parametrize("book", [reserve, maintain])
@pytest.mark.parametrize(("limit_s", "cpus"), [(HOUR_S, {"f": 2}), (HOUR_S + 1, {})])
def test_limited_task_starts_only_if_it_ends_before_the_window(book, limit_s, cpus):
    h = cluster(SIZE)
    book(h)
    h.framework("f")
    wants(h, 2, max_task_s=limit_s)
    booked = [each for each in h.cycle() if book is maintain or each.max_task_s == limit_s]
    assert {name: min(2, amount) for name, amount in cpus_of(booked).items()} == cpus


@pytest.mark.parametrize(
    ("book", "what"), [(reserve, "advance reservation 'exam'"), (maintain, "maintenance")]
)
def test_claim_and_explanation_name_the_window_in_the_way(book, what):
    h = cluster(SIZE)
    book(h)
    h.framework("f")
    wants(h, 1, max_task_s=2 * HOUR_S)
    h.cycle()
    gate = h.allocator.claim_gate("f", "*", h.cluster, h.now_s)
    gate.limit_duration(2 * HOUR_S)
    skip = gate.check("a0", Resources.parse(SLOT), h.cluster.free("a0"))
    assert (skip.code, f"{what} starts in 1 h" in skip.message) == ("booked", True)
    assert f"a0 has room, but {what} starts in 1 h" in h.why("f")[0]
    assert [each.code for each in h.allocator.explain("f", h.cluster, h.now_s)] == ["booked"]


def test_maintenance_does_not_keep_offers_from_a_framework_without_time_limits():
    h = cluster(SIZE)
    maintain(h)
    h.framework("f")
    assert cpus_of(h.cycle()) == {"f": 8}


def test_task_without_a_limit_is_booked_on_the_agent_without_maintenance():
    h = cluster("cpus:2;mem:1024", SIZE)
    maintain(h)
    h.framework("f", suppressed=frozenset("*"), watching=True)
    wants(h, 1)
    h.cycle()
    assert [each.agent_id for each in h.bookings()] == ["a1"]


def test_waiting_work_of_the_reservation_gives_notice_so_that_the_kill_falls_on_the_start():
    h = cluster(SIZE, SIZE)
    on_reserved = hog(h, "a0", SLOT, 8, cost=None)
    hog(h, "a1", SLOT, 8, cost=None, ran_s=70.0)
    reserve(h, text="cpus:2")
    course(h, 3)
    start_s = h.now_s + HOUR_S
    while not (found := h.round()):
        h.advance_to_wake()
    assert h.now_s == start_s - h.options.revocation_grace_s
    assert len(victims(found)) == 2
    assert set(victims(found)) <= set(on_reserved)
    assert "advance reservation" in found[0].reason
    h.carry_out(found)
    assert cpus_of(h.cycle()) == {"course": 2}


def test_nothing_is_killed_for_an_idle_reservation():
    h = cluster(SIZE)
    hog(h, "a0", SLOT, 8, cost=None)
    reserve(h, in_s=0.0)
    assert h.round() == []


def test_task_that_reaches_its_limit_just_after_the_start_is_not_killed():
    h = cluster(SIZE)
    hog(h, "a0", SLOT, 8, cost=None, ran_s=100.0, limit_s=107.0)
    reserve(h, in_s=5.0)
    course(h, 8)
    assert h.round() == []


def test_tasks_within_a_reservation_are_not_preempted_even_for_a_guarantee():
    h = cluster(SIZE)
    reserve(h, in_s=0.0, role="hog")
    hog(h, "a0", SLOT, 8, pausable=True)
    h.rule("g", guarantee={"cpus": 4000})
    h.framework("owner", "g", needs=(need(SLOT, 4, role="g", max_task_s=60.0),))
    assert (h.round(), h.apply_pauses()) == ([], [])


def test_reservation_starts_although_its_cpus_are_the_headroom_of_an_idle_guarantee():
    h = cluster(SIZE)
    hog(h, "a0", SLOT, 4, cost=None)
    h.rule("idle", guarantee={"cpus": 4000})
    reserve(h, text="cpus:4", in_s=0.0)
    course(h, 4)
    assert cpus_of(h.allocator.allocate(h.cluster, h.now_s)) == {"course": 4}


def test_other_roles_share_what_an_idle_reservation_leaves():
    h = cluster(SIZE, fair_share_wait_s=0.0)
    hog(h, "a0", SLOT, 4, cost=None)
    reserve(h, text="cpus:4", in_s=0.0)
    h.framework("f")
    wants(h, 4)
    assert len(victims(h.round())) == 2


def test_gang_that_cannot_end_before_maintenance_books_nothing_and_lets_short_work_start():
    h = cluster(SIZE)
    hog(h, "a0", SLOT, 1, cost=None, ran_s=0.0, limit_s=60.0)
    maintain(h)
    h.framework("gang", "g", needs=(need(SLOT, 8, "g", gang=True, max_task_s=2 * HOUR_S),))
    h.framework("f")
    wants(h, 7, max_task_s=1800.0)
    assert cpus_of(h.cycle()) == {"f": 7}


def test_task_of_a_subrole_does_not_fill_both_its_own_and_its_parents_reservation():
    h = cluster(SIZE)
    reserve(h, text="cpus:2", in_s=0.0, role="ml")
    reserve(h, text="cpus:2", in_s=0.0, role="ml/train")
    holder(h, "train", "ml/train")
    h.task("train", "a0", "cpus:2", role="ml/train")
    h.framework("f")
    assert cpus_of(h.cycle()) == {"f": 4}


def test_explanation_names_the_upcoming_reservation_of_the_needs_own_role():
    h = cluster(SIZE)
    hog(h, "a0", SLOT, 8, cost=None)
    reserve(h)
    course(h, 1)
    h.cycle()
    assert "its role's advance reservation 'exam' starts in 1 h" in h.why("course")[0]


@pytest.mark.parametrize(("is_booked", "kills"), [(False, 0), (True, 2)])
def test_reservation_preempts_unless_free_cpus_elsewhere_are_open_to_its_work(is_booked, kills):
    h = cluster(SIZE, SIZE)
    hog(h, "a0", SLOT, 8, cost=None)
    hog(h, "a1", SLOT, 6, cost=None, limit_s=HOUR_S)
    if is_booked:
        h.framework("wide", "w", needs=(need("cpus:8", role="w", agent="a1"),))
        h.cycle()
    reserve(h, text="cpus:2", in_s=0.0)
    course(h, 2)
    assert len(victims(h.round())) == kills
