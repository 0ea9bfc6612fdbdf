"""Work that waits for hours: lapsing bookings, the fair-share wait, and the queue's listing."""

import pytest

from master.allocator.scheduler.calendar import State
from tests.kit.master.revocable import cluster, hog, holder, need, victims

HOUR_S = 3600.0


def waiting(h, name, *needs):
    holder(h, name, watching=True, needs=needs)
    return h.round()


def later(h, hours):
    h.advance(hours * HOUR_S)
    return h.round()


def booked_agents(h):
    return sorted(each.agent_id for each in h.bookings() if each.state is State.FUTURE)


def queue(h):
    return h.allocator.queue(h.cluster, h.now_s)


def test_booking_of_two_agents_lapses_after_36_hours_and_lasts_longer_the_next_time():
    h = cluster("cpus:4", "cpus:4")
    [old] = hog(h, "a0", "cpus:1", 1, cost=None)
    waiting(h, "f", need("cpus:4", 2, gang=True))
    later(h, 35)
    assert booked_agents(h) == ["a0", "a1"]
    later(h, 2)
    assert booked_agents(h) == []
    later(h, 23)
    hog(h, "a1", "cpus:1", 1, cost=None)
    h.end(old)
    h.round()
    later(h, 59)
    assert booked_agents(h) == ["a0", "a1"]


def test_booking_of_one_agent_never_lapses_and_reports_what_it_keeps_idle():
    h = cluster("cpus:4")
    [old] = hog(h, "a0", "cpus:1", 1, cost=None)
    waiting(h, "f", need("cpus:4"))
    later(h, 1000)
    [entry] = queue(h)
    assert (entry.idle, [each.task_id for each in entry.waits_for]) == ({"cpus": 3000}, [old])
    assert h.now_s - entry.idle_since_s == pytest.approx(1000 * HOUR_S)


def test_wait_beside_a_booking_kills_long_work_only_after_72_hours():
    h = cluster("cpus:8")
    hog(h, "a0", "cpus:1", 7, cost=None)
    waiting(h, "wide", need("cpus:8"))
    waiting(h, "f", need("cpus:1"))
    assert later(h, 71) == []
    assert len(victims(later(h, 2))) == 1


@pytest.mark.parametrize(("limit_h", "kills"), [(20, 0), (30, 1)])
def test_fair_share_wait_spares_a_task_past_half_of_its_limit(limit_h, kills):
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 4, cost=None, limit_s=limit_h * HOUR_S)
    waiting(h, "f", need("cpus:1"))
    assert len(victims(later(h, 13))) == kills


@pytest.mark.parametrize(("was_waiting", "kills"), [(True, 0), (False, 1)])
def test_new_task_is_cheap_only_for_work_that_came_after_it(was_waiting, kills):
    h = cluster("cpus:4")
    holder(h, "hog", "hog", needs=(need("cpus:1", 4, "hog"),))
    old = hog(h, "a0", "cpus:1", 4, cost=None)
    waiting(h, "f", *[need("cpus:1")] * was_waiting)
    later(h, 1)
    h.end(old[0])
    hog(h, "a0", "cpus:1", 1, cost=None, ran_s=1.0)
    h.change_framework("f", needs=(need("cpus:1"),))
    assert len(victims(h.round())) == kills


def test_queue_lists_the_jobs_of_equal_users_in_turns():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 4, cost=None)
    for user in "ab":
        waiting(h, user, *(need("cpus:1", name=f"{user}{number}") for number in (1, 2)))
        h.advance(1)
    assert [each.need.name for each in queue(h)] == ["a1", "b1", "a2", "b2"]
    assert queue(h)[1].reason == "waits for the jobs ahead of it"


def test_task_counts_for_the_need_that_its_label_names():
    h = cluster("cpus:2")
    holder(h, "f", watching=True, needs=(need("cpus:1", 2, name="a"), need("cpus:2", name="b")))
    h.task("f", "a0", "cpus:2", need="b")
    h.round()
    assert [(each.need.name, each.count) for each in queue(h)] == [("a", 2)]
