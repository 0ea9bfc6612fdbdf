"""Work that waits for hours: near and far starts, promises, and the queue's listing."""

import pytest

from master.allocator.scheduler.calendar import State
from mesos_py.allocation import Window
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


def idle(h):
    return queue(h)[0].idle


def starts_on(h, name):
    return sorted(
        b.agent_id for b in h.bookings() if b.owner.name == name.upper() and b.is_offerable
    )


@pytest.mark.parametrize(("age_h", "kept"), [(3.9, {"cpus": 3000}), (4.1, {})])
def test_booking_keeps_resources_idle_only_if_its_start_is_expected_within_four_hours(age_h, kept):
    h = cluster("cpus:4")
    [old] = hog(h, "a0", "cpus:1", 1, cost=None, ran_s=age_h * HOUR_S)
    waiting(h, "wide", need("cpus:4"))
    [entry] = queue(h)
    assert (entry.idle, [each.task_id for each in entry.waits_for]) == (kept, [old])
    waiting(h, "f", need("cpus:1"))
    assert starts_on(h, "f") == ([] if kept else ["a0"])


def test_booking_opens_by_itself_once_the_running_task_is_four_hours_old():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, ran_s=0.0)
    start_s = h.now_s
    waiting(h, "wide", need("cpus:4", submitted_s=start_s - 70 * HOUR_S))
    waiting(h, "f", need("cpus:1"))
    while not starts_on(h, "f"):
        h.advance_to_wake()
        h.round()
    assert h.now_s - start_s == pytest.approx(4 * HOUR_S, abs=120)


@pytest.mark.parametrize(("waited_h", "kept"), [(199, {}), (201, {"cpus": 3000})])
def test_near_start_grows_to_a_twentieth_of_the_time_since_submission(waited_h, kept):
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, ran_s=10 * HOUR_S)
    waiting(h, "wide", need("cpus:4", submitted_s=h.now_s - waited_h * HOUR_S))
    assert idle(h) == kept


def test_gang_with_a_far_start_keeps_its_place_and_collects_once_the_long_task_has_ended():
    h = cluster("cpus:4", "cpus:4")
    [old] = hog(h, "a0", "cpus:1", 1, cost=None)
    waiting(h, "f", need("cpus:4", 2, gang=True))
    later(h, 1000)
    assert (booked_agents(h), idle(h)) == (["a0", "a1"], {})
    hog(h, "a1", "cpus:1", 1, cost=None)
    h.end(old)
    h.round()
    assert idle(h) == {"cpus": 7000}


def test_other_work_uses_the_agent_of_a_far_booking_only_if_it_fits_nowhere_else():
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:3", 1, cost=None, ran_s=10 * HOUR_S)
    hog(h, "a1", "cpus:1", 1, cost=None, ran_s=20 * HOUR_S)
    waiting(h, "wide", need("cpus:4"))
    waiting(h, "f", need("cpus:1"))
    assert (booked_agents(h), starts_on(h, "f")) == (["a0"], ["a1"])


def test_near_booking_stays_on_its_agent_although_another_agent_has_younger_tasks():
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, ran_s=2 * HOUR_S)
    [old] = hog(h, "a1", "cpus:1", 1, cost=None, ran_s=3 * HOUR_S)
    waiting(h, "wide", need("cpus:4"))
    hog(h, "a1", "cpus:1", 1, cost=None, ran_s=1.0)
    h.end(old)
    h.round()
    assert booked_agents(h) == ["a0"]
    later(h, 3)
    assert booked_agents(h) == ["a1"]


def test_start_that_time_limits_guarantee_is_kept_however_far_and_whatever_is_estimated():
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, ran_s=0.0, limit_s=48 * HOUR_S)
    [old] = hog(h, "a1", "cpus:1", 1, cost=None, ran_s=100 * HOUR_S)
    waiting(h, "wide", need("cpus:4"))
    hog(h, "a1", "cpus:1", 1, cost=None, ran_s=1.0)
    h.end(old)
    h.round()
    [entry] = queue(h)
    assert (booked_agents(h), entry.is_certain, entry.idle) == (["a0"], True, {"cpus": 3000})


def test_queue_still_shows_a_promised_start_in_the_last_seconds_before_it():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, ran_s=0.0, limit_s=HOUR_S)
    waiting(h, "wide", need("cpus:4"))
    start_s = queue(h)[0].start_s
    h.advance(HOUR_S - 2)
    [entry] = queue(h)
    assert (entry.start_s, entry.is_certain) == (start_s, True)


@pytest.mark.parametrize(("holds", "is_certain"), [(0, True), (1, False)])
def test_small_task_is_promised_a_start_only_if_no_user_can_hold_less(holds, is_certain):
    h = cluster("cpus:2")
    hog(h, "a0", "cpus:1", 2 - holds, cost=None, limit_s=HOUR_S)
    holder(h, "f", watching=True, needs=(need("cpus:1", 1 + holds),))
    h.fill("f", "a0", "cpus:1", holds, cost=None, limit_s=2 * HOUR_S)
    h.round()
    assert queue(h)[0].is_certain == is_certain


def test_no_start_is_promised_for_a_time_at_which_the_task_would_run_into_maintenance():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, ran_s=0.0, limit_s=HOUR_S)
    h.change_agent("a0", windows=(Window("", "", h.now_s + 1.5 * HOUR_S, h.now_s + 9 * HOUR_S),))
    waiting(h, "wide", need("cpus:4", max_task_s=HOUR_S))
    assert not queue(h)[0].is_certain


def test_work_keeps_its_place_while_its_framework_declares_it_in_two_parts():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, limit_s=HOUR_S)
    waiting(h, "wide", need("cpus:4", 2, name="job"))
    places = h.allocator.places()
    h.change_framework("wide", needs=(need("cpus:4", name="job"),) * 2)
    later(h, 0.1)
    assert len(places) == 1
    assert h.allocator.places() == places


def test_preemptible_work_beyond_its_share_books_nothing():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 1, cost=None, limit_s=HOUR_S)
    waiting(h, "wide", need("cpus:4", preemptible=True))
    assert booked_agents(h) == []


def test_no_wait_preempts_work_that_is_not_preemptible():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 4, cost=None, ran_s=1.0)
    assert waiting(h, "f", need("cpus:1")) == []
    assert later(h, 10_000) == []
    assert "the tasks in its way are not preemptible" in h.why("f")[0]


def test_fair_share_wait_preempts_a_task_however_close_it_is_to_its_limit():
    h = cluster("cpus:4", fair_share_wait_s=12 * HOUR_S)
    hog(h, "a0", "cpus:1", 4, cost=None, limit_s=14 * HOUR_S)
    waiting(h, "f", need("cpus:1"))
    assert len(victims(later(h, 13))) == 1


def test_users_who_hold_equally_much_go_in_the_order_of_their_submission_times():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 4, cost=None)
    for user, ago_s in (("a", 10.0), ("b", 30.0), ("c", 20.0)):
        holder(h, user, watching=True, needs=(need("cpus:1", submitted_s=h.now_s - ago_s),))
    h.round()
    assert [(e.framework_id, h.now_s - e.since_s) for e in queue(h)] == [
        ("b", 30.0),
        ("c", 20.0),
        ("a", 10.0),
    ]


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
