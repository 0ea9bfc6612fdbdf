"""Resources that are set aside for a waiting need: now, after a preemption, or later."""

import math

import pytest

from master.allocator.scheduler.waits import LAPSE_S
from mesos_py.allocation import Outlook
from mesos_py.policy import RolePolicy
from mesos_py.testing.allocator_harness import only_hosts, winners
from tests.kit.master.revocable import (
    SLOT,
    RevocableHarness,
    cluster,
    cpus_of,
    full,
    hog,
    holder,
    need,
    victims,
    wants,
)


def rival(h, name="other", role="o"):
    """Add a framework that holds less than `f` and would be offered resources before it."""
    h.framework(name, role)
    return h


# ---- After a preemption --------------------------------------------------------------------------


def test_freed_memory_is_booked_with_enough_free_cpus_for_the_claimants_tasks():
    h = cluster("cpus:4;mem:300")
    holder(h, "greedy", "g")
    holder(h, "low", "l")
    h.fill("greedy", "a0", "cpus:2;mem:100", 1, role="g")
    h.fill("low", "a0", "cpus:0.25;mem:100", 2, role="l")
    h.framework("f", needs=(need("cpus:0.5;mem:50", 2),))
    # `low` holds too much memory, while 1.5 CPUs are free.
    (found,) = h.round()
    assert found.framework_id == "low"
    rival(h)
    h.cycle()
    h.carry_out([found])
    h.cycle()
    assert (h.held_by("f"), h.held_by("f", "mem")) == (1, 100)


@pytest.mark.long
def test_expired_hold_on_revoked_resources_wakes_the_allocator_to_offer_them_to_others():
    h = full(revocation_hold_s=30.0)
    wants(h, 2)
    found = h.round()
    rival(h)
    # The claimant uses transactions, and never claims the resources.
    h.change_framework("f", suppressed=frozenset({"*"}), watching=True)
    h.carry_out(found)
    assert h.cycle() == []
    ends_s = h.now_s + 30.0
    while h.now_s < ends_s:
        assert h.cycle() == []
        h.revocations()
        wake_s = h.allocator.next_wake_s()
        assert wake_s is not None
        assert wake_s <= ends_s + 0.05
        h.now_s = wake_s
    assert winners(h.cycle() or h.cycle()) == [("other", "a0")]


def test_revoked_resources_go_to_the_claimant():
    h = full()
    wants(h, 2)
    revocations = h.round()
    h.revive("greedy")
    rival(h)
    assert h.cycle() == []
    h.carry_out(revocations)
    assert winners(h.cycle()) == [("f", "a0")]
    assert h.held_by("f") == 2


def test_revoked_resources_go_to_the_claimant_even_if_others_rank_higher():
    h = full(tasks=6)
    h.fill("f", "a0", "cpus:1;mem:64", 2)
    rival(h)
    wants(h, 3)
    h.change_framework("greedy", suppressed=frozenset())
    found = h.round()
    assert len(victims(found)) == 1
    h.carry_out(found)
    # `other` holds nothing and therefore has the lower share.
    assert winners(h.cycle()) == [("f", "a0")]


def test_revoked_resources_are_held_until_the_need_fits():
    h = full()
    wants(h, 1, "cpus:4;mem:256")
    found = h.round()
    rival(h)
    one, two, three, four = victims(found)
    h.end(one)
    # The claimant needs all of it, so it is not offered a part either.
    assert h.cycle() == []
    for name in (two, three, four):
        h.end(name)
    h.answer(found[0], freed=True)
    assert winners(h.cycle()) == [("f", "a0")]


def test_revoked_resources_beyond_the_claimants_need_are_offered_to_others():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a0", "cpus:9;mem:900")
    h.fill("greedy", "a0", "cpus:3;mem:300", 3, role="g")
    h.framework("f")
    h.framework("other", "o")
    wants(h, 1, "cpus:1;mem:100")
    found = h.round()
    assert len(victims(found)) == 1
    h.carry_out(found)
    first, second = h.cycle()
    assert first.framework_id == "f"
    assert first.resources.scalar("cpus") == 1
    assert second.framework_id == "other"
    assert second.resources.scalar("cpus") == 2


def test_hold_on_revoked_resources_ends_when_the_claimant_withdraws_its_need():
    h = full()
    wants(h, 2)
    found = h.round()
    rival(h)
    h.carry_out(found)
    h.change_framework("f", needs=())
    h.suppress("f")
    assert winners(h.cycle()) == [("other", "a0")]


def test_hold_on_revoked_resources_ends_when_the_claimant_is_removed():
    h = full()
    wants(h, 2)
    found = h.round()
    rival(h)
    h.carry_out(found)
    h.remove_framework("f")
    assert winners(h.cycle()) == [("other", "a0")]


def test_inactive_claimant_keeps_its_hold_on_revoked_resources_only_briefly():
    h = full(revocation_patience_s=1.0)
    wants(h, 2)
    h.round()
    h.advance(1.0)
    h.carry_out(h.round())
    rival(h)
    h.change_framework("f", active=False)
    left_s = h.now_s
    while not (grants := h.cycle()) and h.now_s < left_s + 5:
        h.advance_to_wake()
    assert winners(grants) == [("other", "a0")]
    assert h.now_s - left_s == pytest.approx(1.0, abs=0.1)


def test_resources_revoked_from_a_long_task_are_offered_without_a_time_limit():
    h = RevocableHarness(short_share=0.5, policies={"b": RolePolicy(weight=4.0)})
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a0", "cpus:8;mem:800")
    h.fill("greedy", "a0", "cpus:1;mem:100", 4, role="g")
    h.framework("brief", "b")
    (grant,) = h.cycle()
    h.launch(grant, "cpus:1;mem:100", 4)
    h.framework("f", needs=(need("cpus:1;mem:64"),))
    assert h.carry_out(h.round()) == ["t1"]
    grant, rest = h.cycle()
    assert (grant.framework_id, grant.max_task_s) == ("f", None)
    assert grant.resources.scalar("cpus") == 1
    assert rest.resources.scalar("cpus") == 0


def test_freed_resources_are_offered_without_waiting_for_other_revocations():
    h = RevocableHarness(revocation_hold_s=30.0)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 8, role="g")
    h.framework("f", needs=(need("cpus:2;mem:128"),))
    first = h.round()
    h.advance(1.0)
    h.framework("e", needs=(need("cpus:2;mem:128"),))
    second = h.round()
    assert len(victims(first)) == len(victims(second)) == 2
    # The victims of the second revocation take their time to exit.
    h.carry_out(first)
    assert winners(h.cycle()) == [("f", "a")]
    assert h.held_by("f") == 2
    h.carry_out(second)
    assert winners(h.cycle()) == [("e", "a")]


def test_later_revocation_claimant_cannot_take_resources_held_for_an_earlier_one():
    h = RevocableHarness(revocation_hold_s=30.0)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 8, role="g")
    h.framework("f", needs=(need("cpus:3;mem:192"),))
    first = h.round()
    h.advance(1.0)
    h.framework("e", needs=(need("cpus:1;mem:64"),))
    second = h.round()
    h.end(victims(first)[0])
    assert h.cycle() == []
    h.carry_out(second)
    assert h.cycle() == []
    h.carry_out(first)
    assert sorted(winners(h.cycle())) == [("e", "a"), ("f", "a")]
    assert (h.held_by("f"), h.held_by("e")) == (3, 1)


def test_resources_held_on_an_inactive_agent_do_not_reduce_offers_elsewhere():
    h = RevocableHarness(policies={"p": RolePolicy(guarantee={"cpus": 1000})})
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.framework("guaranteed", "p", suppressed=frozenset({"p"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 7, role="g")
    h.fill("guaranteed", "a", "cpus:1;mem:64", 1, role="p")
    h.framework("f", needs=(need("cpus:1;mem:64", 2),), constraints={"*": only_hosts("a")})
    assert len(h.carry_out(h.round())) == 2
    h.change_agent("a", active=False)
    h.framework("other", "o")
    h.agent("b", "cpus:3;mem:300")
    (grant,) = h.cycle()
    assert (grant.framework_id, grant.agent_id) == ("other", "b")
    assert grant.resources.scalar("cpus") == 3


def test_gang_respects_its_per_agent_limit_and_is_offered_only_when_complete():
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 4)
    hog(h, "a1", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", 4, gang=True, per_agent=2),))
    first, second = h.round()

    h.carry_out([first])
    assert h.cycle() == []
    h.carry_out([second])
    assert {g.agent_id: str(g.resources) for g in h.cycle()} == {"a0": "cpus:2", "a1": "cpus:2"}


# ---- Lapses --------------------------------------------------------------------------------------


def unused_booking():
    """Return a harness in which `f` has declined for 30 s what was preempted for it."""
    h = full(revocation_hold_s=30.0, revocation_interval_s=1.0)
    wants(h, 2)
    h.carry_out(h.round())
    rival(h)
    end_s = h.now_s + 30.0
    while h.now_s <= end_s:
        for grant in h.cycle():
            assert grant.framework_id == "f"
            h.decline(grant, 5.0)
        assert h.revocations() == []
        assert h.allocator.next_wake_s() > h.now_s
        h.advance(1.0)
    return h


def test_unused_booking_goes_to_others_and_its_need_preempts_nothing_for_five_minutes():
    h = unused_booking()
    h.suppress("other")
    h.cycle()
    assert h.bookings() == []
    for grant in list(h.held):
        h.decline(grant, 0.0)
    h.fill("greedy", "a0", SLOT, 2, role="g")
    h.advance(LAPSE_S - 2)
    assert h.round() == []
    h.advance_to_wake()
    assert len(victims(h.round())) == 2


def test_lapsed_booking_is_offered_to_others():
    assert winners(unused_booking().cycle()) == [("other", "a0")]


def test_changed_count_ends_a_lapse():
    h = unused_booking()
    h.fill("greedy", "a0", SLOT, 2, role="g")
    assert h.round() == []
    wants(h, 1)
    assert len(victims(h.round())) == 1


# ---- Future starts -------------------------------------------------------------------------------


def half_busy(ran_s=10.0, limit_s=math.inf, service="", **options):
    """Return a harness in which `hog` runs on 2 of 4 CPUs, and `wide` waits for all of them."""
    h = cluster("cpus:4", **{"victims": "off", **options})
    hog(h, "a0", "cpus:1", 2, ran_s=ran_s, cost=None, limit_s=limit_s, service=service)
    h.framework("wide", "w", needs=(need("cpus:4", 1, "w"),))
    for grant in h.cycle():
        h.decline(grant, 3600.0)
    h.advance(1.0)
    return h


def test_nothing_is_booked_if_all_waiting_work_fits_with_room_to_spare():
    h = cluster(*["cpus:4"] * 4, revocation_patience_s=1.0)
    for name in ("f", "g"):
        h.framework(name, name, needs=(need("cpus:1", 1, name),))
    assert set(cpus_of(h.cycle())) == {"f", "g"}
    assert h.bookings() == []


def test_blocked_unit_keeps_its_booking_until_it_starts():
    h = half_busy(limit_s=100.0)
    h.framework("f", needs=(need("cpus:1", 100),))
    for task in list(h.tasks):
        assert h.cycle() == []
        h.end(task)
    assert cpus_of(h.cycle()) == {"wide": 4}


@pytest.mark.parametrize(("limit_s", "starts"), [(89.0, True), (90.0, False), (None, False)])
def test_need_backfills_only_if_its_time_limit_ends_by_the_booked_start(limit_s, starts):
    h = half_busy(limit_s=100.0)
    h.framework("f", needs=(need("cpus:1", max_task_s=limit_s),))
    offers = [(each.framework_id, each.max_task_s, each.backfill) for each in h.cycle()]
    assert offers == [("f", limit_s, True)] * starts


def test_resources_that_a_booking_will_not_need_are_offered_without_a_time_limit():
    h = half_busy(limit_s=100.0)
    h.change_framework("wide", needs=(need("cpus:3", 1, "w"),))
    h.framework("f")
    (grant,) = (each for each in h.cycle() if each.framework_id == "f")
    assert (grant.resources.scalar("cpus"), grant.max_task_s) == (1, None)


def test_booking_never_counts_on_the_end_of_a_service():
    h = half_busy(service="web")
    h.framework("f", needs=(need("cpus:1", 2),))
    assert cpus_of(h.cycle()) == {"f": 2}


@pytest.mark.parametrize("ran_s", [10.0, 3600.0])
def test_unit_beyond_its_share_books_behind_tasks_of_any_age(ran_s):
    h = half_busy(ran_s)
    h.framework("f", needs=(need("cpus:1", 2),))
    assert cpus_of(h.cycle()) == {}


def test_unit_within_its_share_books_behind_old_tasks_without_a_limit():
    h = half_busy(3600.0, policies={"w": RolePolicy(weight=10.0)})
    h.change_framework("wide", needs=(need("cpus:3", 1, "w"),))
    h.cycle()
    h.framework("f", needs=(need("cpus:1", 2),))
    assert cpus_of(h.cycle()) == {}


def test_unit_beyond_its_share_books_once_it_has_waited_twice_as_long_as_the_tasks_have_run():
    h = half_busy(3600.0)
    h.advance(7200.0)
    for task in list(h.tasks):
        h.change_task(task, since_s=h.now_s - 3500.0)
    h.cycle()
    h.framework("f", needs=(need("cpus:1", 2),))
    assert cpus_of(h.cycle()) == {}


def test_booking_does_not_delay_a_guarantee():
    h = half_busy(limit_s=100.0)
    h.rule("*", guarantee={"cpus": 1000})
    h.framework("f", needs=(need("cpus:1"),))
    assert cpus_of(h.cycle())["f"] == 1


@pytest.mark.parametrize(("priority", "expected"), [(0, 0), (1, 1)])
def test_booking_yields_to_the_same_users_work_only_if_that_ranks_higher(priority, expected):
    h = half_busy(limit_s=100.0)
    h.framework("f", "w", user="wide", needs=(need("cpus:1", 1, "w", priority=priority),))
    assert cpus_of(h.cycle()).get("f", 0) == expected


def test_backlog_within_its_share_does_not_pass_the_booking_of_a_user_that_holds_nothing():
    h = half_busy(limit_s=100.0, policies={"*": RolePolicy(weight=3.0)})
    h.framework("f", needs=(need("cpus:2", 100),))
    for task in list(h.tasks):
        assert h.cycle() == []
        h.end(task)
    assert cpus_of(h.cycle()) == {"wide": 4}


def test_ready_booking_is_not_taken_by_an_older_need_that_books_the_next_start():
    h = cluster("cpus:2", victims="off")
    first, _ = hog(h, "a0", "cpus:1", 2, ran_s=0.0, cost=None, limit_s=100.0)
    for name in ("older", "newer"):
        # Frameworks that use transactions take a while to claim a booking.
        holder(h, name, name, watching=True, needs=(need("cpus:1", 1, name),))
        h.cycle()
        h.advance(1.0)
    h.change_framework("older", needs=(need("cpus:1", 9, "older"),))
    h.end(first)
    h.cycle()
    task = h.task("older", "a0", "cpus:1", role="older", limit_s=10.0)
    h.advance(1.0)
    h.cycle()
    h.advance(1.0)
    h.end(task)
    for _ in range(3):
        h.cycle()
        assert h.allocator.outlooks()["newer"].ready == {"": {"a0": 1}}
        h.advance(1.0)


def test_later_unit_books_agents_that_the_first_cannot_use():
    h = half_busy(limit_s=100.0)
    h.agent("a1", "cpus:2")
    hog(h, "a1", "cpus:1", 1, ran_s=0.0, cost=None, limit_s=100.0)
    h.framework("f", needs=(need("cpus:2", agent="a1"),))
    rival(h)
    assert h.cycle() == []
    assert {(b.owner.framework_id, b.agent_id) for b in h.bookings()} == {
        ("wide", "a0"),
        ("f", "a1"),
    }


def test_future_booking_ends_when_its_need_is_withdrawn():
    h = half_busy(limit_s=100.0)
    rival(h)
    assert h.cycle() == []
    h.change_framework("wide", needs=(), suppressed=frozenset({"w"}))
    assert cpus_of(h.cycle()) == {"other": 2}


# ---- Frameworks that use transactions ------------------------------------------------------------


def booked_for_a_watcher():
    """Return a harness with 1 free CPU, which is booked for the need "first" of `f`."""
    h = cluster("cpus:2", victims="off")
    hog(h, "a0", "cpus:1", 1, cost=None, service="web")
    holder(h, "f", watching=True, needs=tuple(need("cpus:1", name=n) for n in ("first", "second")))
    holder(h, "other", "o", watching=True)
    h.cycle()
    return h


def test_outlook_lists_the_ready_and_the_blocked_needs():
    outlook = booked_for_a_watcher().allocator.outlooks()["f"]
    assert outlook == Outlook({"first": {"a0": 1}}, frozenset({"second"}))


def test_outlook_blocks_the_whole_of_a_long_queue():
    h = cluster("cpus:1")
    hog(h, "a0", "cpus:1", 1, cost=None)
    names = {f"job{number}" for number in range(250)}
    holder(h, "f", watching=True, needs=tuple(need("cpus:1", name=name) for name in names))
    h.cycle()
    assert h.allocator.outlooks()["f"].blocked == names


def test_large_task_books_while_a_place_is_handed_to_the_next_of_many_small_needs():
    h = cluster("cpus:2")
    first, _ = hog(h, "a0", "cpus:1", 2, cost=None, limit_s=3600.0)
    queue = tuple(need("cpus:1", name=f"job{n}", role="s", max_task_s=3600.0) for n in range(3))
    holder(h, "small", "s", watching=True, needs=queue)
    h.cycle()
    h.advance(5.0)
    holder(h, "f", watching=True, needs=(need("cpus:2"),))
    h.cycle()
    h.end(first)
    h.cycle()
    booked = [(b.owner.framework_id, b.state.name) for b in h.allocator.scheduler.calendar]
    assert booked == [("small", "READY"), ("f", "FUTURE")]


def test_need_that_other_roles_guarantees_leave_no_room_for_is_blocked_in_the_outlook():
    h = cluster("cpus:4", policies={"q": RolePolicy(guarantee={"cpus": 3000})})
    holder(h, "f", watching=True, needs=(need("cpus:1", 2, name="gang", gang=True),))
    h.cycle()
    assert h.allocator.outlooks()["f"].blocked == {"gang"}
