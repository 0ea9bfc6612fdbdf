"""What `explain` says about a waiting need."""

import math

import pytest

from mesos_py.policy import RolePolicy
from tests.kit.master.revocable import (
    cluster,
    full,
    hog,
    need,
    victims,
    wants,
)


def waiting(ran_s=3600.0, cost=None, limit_s=math.inf, service="", **options):
    """Return a harness in which `hog` fills 4 CPUs, and `f` needs one of them."""
    h = cluster("cpus:4", **options)
    hog(h, "a0", "cpus:1", 4, ran_s=ran_s, cost=cost, limit_s=limit_s, service=service, min_ready=4)
    h.framework("f", needs=(need("cpus:1", name="job"),))
    return h


def why(h, framework_id="f"):
    h.round()
    (text,) = h.why(framework_id)
    return text


def test_reason_names_the_need_and_counts_the_tasks_that_are_preempted_for_it():
    h = waiting(cost=0.0)
    assert why(h) == "the next task of 'job': 1 task is being preempted for it"
    assert why(h).need == "job"
    wants(h, 2, "cpus:1", gang=True)
    h.advance(1.0)
    assert why(h) == "the 2 tasks that start together: 2 tasks are being preempted for it"


def test_reason_for_protected_work_gives_the_remaining_wait_and_suggests_a_guarantee():
    h = waiting(fair_share_wait_s=12 * 3600.0)
    h.round()
    h.advance(3600.0)
    text = why(h)
    assert "it is within its user's share (1 CPU)" in text
    assert "protected from preemption until it has waited another 11 h 0 min" in text
    assert "a guarantee for its role would start it at once" in text
    assert "starts when tasks without a time limit have ended" in text


def test_reason_gives_the_start_that_time_limits_determine():
    text = why(waiting(limit_s=3600.0 + 600.0))
    assert "starts in at most 10 min 0 s" in text
    assert "until it has waited" not in text


def test_reason_for_a_need_beyond_its_share_gives_the_share():
    h = waiting(cost=0.0)
    wants(h, 1, "cpus:3")
    text = why(h)
    assert "it would exceed its user's share (2 CPUs)" in text
    assert "--priority" not in text


def test_reason_suggests_a_priority_if_the_users_own_work_is_in_the_way():
    h = waiting()
    h.framework("second", "hog", user="hog", needs=(need("cpus:1", role="hog"),))
    h.remove_framework("f")
    assert "with a higher --priority, it would preempt the user's own tasks" in why(h, "second")


@pytest.mark.parametrize("cost", [0.0, None])
def test_reason_names_a_services_minimum(cost):
    assert "its minimum of ready instances" in why(
        waiting(cost=cost, service="web", fair_share_wait_s=0.0)
    )


def test_reason_announces_a_preemption_of_the_users_own_lower_priority_work():
    h = waiting(revocation_patience_s=5.0)
    h.framework("second", "hog", user="hog", needs=(need("cpus:1", role="hog", priority=1),))
    h.remove_framework("f")
    text = why(h, "second")
    assert "about to be preempted" in text
    assert "--priority" not in text


def test_reason_says_that_revocation_is_off():
    assert "--revocation off" in why(waiting(cost=0.0, victims="off"))


def test_reason_announces_a_preemption_during_the_patience():
    assert "about to be preempted" in why(waiting(cost=0.0, revocation_patience_s=5.0))


@pytest.mark.parametrize("size", [1, 3], ids=["reached", "too large"])
def test_reason_names_the_limit_of_the_role(size):
    h = cluster("cpus:8", policies={"r": RolePolicy(limit={"cpus": 2000})})
    h.framework("f", "r", needs=(need("cpus:1", 2, "r"), need(f"cpus:{size}", 1, "r")))
    h.fill("f", "a0", "cpus:1", 2, role="r")
    text = why(h)
    assert "role 'r' is limited to 2 CPUs" in text
    assert "(limit)" in text


def test_work_of_a_framework_that_has_just_suppressed_offers_is_not_called_impossible():
    h = waiting()
    h.round()
    h.framework("f", needs=(need("cpus:1", name="job"),), suppressed=frozenset({"*"}))
    h.round()
    assert "guarantees" not in str(h.why("f"))


def test_reason_names_the_guarantees_that_leave_too_little():
    h = cluster("cpus:4", policies={"q": RolePolicy(guarantee={"cpus": 3000})})
    h.framework("f", needs=(need("cpus:2"),))
    assert why(h).endswith("the guarantees of other roles leave too little for it (quota)")


def test_reason_names_the_booking_ahead_and_the_time_limit_that_would_backfill():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:2", 1, ran_s=100.0, cost=None, limit_s=700.0)
    h.framework("wide", "w", needs=(need("cpus:4", 1, "w"),))
    h.round()
    h.framework("f", "w", user="wide", needs=(need("cpus:1", 1, "w"),))
    text = why(h)
    assert "kept for framework 'WIDE' (wide), which starts in at most 10 min 0 s" in text
    assert text.endswith("with a --time-limit under 10 min 0 s, it could start now")


def test_reason_does_not_promise_the_start_of_a_booking_ahead_that_has_no_promise():
    h = cluster("cpus:4", policies={"w": RolePolicy(limit={"cpus": 100_000})})
    hog(h, "a0", "cpus:2", 1, ran_s=100.0, cost=None, limit_s=700.0)
    h.framework("wide", "w", needs=(need("cpus:4", 1, "w"),))
    h.round()
    h.framework("f", "w", user="wide", needs=(need("cpus:1", 1, "w"),))
    assert "(wide), which is expected to start in 10 min 0 s" in why(h)


def test_reason_says_that_the_framework_declined_the_room():
    h = cluster("cpus:4")
    h.framework("f", needs=(need("cpus:1"),))
    for grant in h.cycle():
        h.decline(grant, 3600.0)
    assert why(h).endswith("the framework declined the agents that have room for it")


def test_reason_for_a_lapsed_need_gives_the_next_attempt():
    h = waiting(cost=0.0, revocation_hold_s=30.0)
    h.carry_out(h.round())
    for _ in range(31):
        for grant in h.cycle():
            h.decline(grant, 3600.0)
        h.advance(1.0)
    assert "did not use the resources kept for it; the next attempt is in 4 min 59 s" in why(h)


def test_need_that_runs_has_no_reason():
    h = cluster("cpus:4")
    h.framework("f", needs=(need("cpus:1"),))
    h.task("f", "a0", "cpus:1")
    h.round()
    assert h.why("f") == []


def test_explaining_gives_no_notice_and_books_nothing():
    h = waiting(cost=0.0, revocation_patience_s=1.0)
    h.round()
    before = h.bookings()
    h.advance(1.0)
    assert h.why("f")
    assert (h.revocations(), h.bookings()) == ([], before)


def test_explain_names_the_framework_that_resources_are_held_for():
    h = full()
    wants(h, 1, "cpus:2;mem:128")
    h.end(victims(h.round())[0])
    h.framework("other", "o")
    assert h.cycle() == []
    (skip,) = h.allocator.explain("other", h.cluster, h.now_s)
    assert skip.code == "held"
    assert "'F' (f)" in skip.message


def test_explain_tells_a_framework_that_resources_are_held_for_it_during_revocation():
    h = full(tasks=7)
    wants(h, 1, "cpus:4;mem:256")
    h.round()
    skips = h.allocator.explain("f", h.cluster, h.now_s)
    assert {skip.code for skip in skips} == {"held"}
    assert "itself" in skips[0].message


def test_reason_names_the_booking_that_keeps_a_priority_from_preempting():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 4, ran_s=600.0, cost=None, limit_s=3600.0)
    h.framework("f", needs=(need("cpus:1", 4, gang=True),))
    h.round()
    h.advance(1.0)
    h.framework("urgent", "hog", user="hog", needs=(need("cpus:1", role="hog", priority=5),))
    text = why(h, "urgent")
    assert "kept for framework 'F' (f)" in text
    assert "with a --time-limit under 49 min 59 s" in text


def test_need_is_explained_right_after_the_last_framework_of_another_role_has_left():
    h = waiting()
    h.framework("late", "late", needs=(need("cpus:1", role="late"),))
    h.round()
    h.remove_framework("late")
    (text,) = h.why("f")
    assert "job" in text


def fragmented(agents, cpus=0.3, cost=0.0, **options):
    """Return a harness in which `hog` leaves a remainder of each agent, and `f` needs 1 CPU."""
    h = cluster(*["cpus:4"] * agents, **options)
    for agent_id in h.agents:
        hog(h, agent_id, f"cpus:{cpus}", int(4 / cpus), cost=cost)
    h.framework("f", "r", needs=(need("cpus:1", role="r"),))
    return h


@pytest.mark.parametrize(("agents", "cpus"), [(10, 0.3), (10, 1.7), (4, 0.3)])
def test_fragments_do_not_protect_preemptible_tasks(agents, cpus):
    h = fragmented(agents, cpus, 0.0)
    h.round()
    assert len(victims(h.open)) == (3 if cpus < 1 else 1)


@pytest.mark.parametrize(("agents", "cpus"), [(10, 0.3), (10, 1.7), (4, 0.3)])
def test_reason_names_fragmentation_and_promises_no_preemption(agents, cpus):
    # With four agents, `hog` may lose two tasks, but the need takes three.
    h = fragmented(agents, cpus, None, revocation_patience_s=5.0, fair_share_wait_s=12 * 3600.0)
    for step_s in (0.0, 10.0, 13 * 3600.0):
        h.advance(step_s)
        assert "below theirs, and the free resources are scattered" in why(h)
        assert not victims(h.open)


def test_reason_gives_the_remaining_wait_if_preemption_will_overcome_fragmentation():
    h = fragmented(2, cost=None, fair_share_wait_s=12 * 3600.0)
    assert "until it has waited another 12 h" in why(h)
    h.advance(12 * 3600.0)
    assert why(h).endswith("3 tasks are being preempted for it")


def test_guarantee_preempts_on_a_fragmented_cluster_as_the_reason_advises():
    h = fragmented(10, policies={"r": RolePolicy(guarantee={"cpus": 1000})})
    assert why(h).endswith("3 tasks are being preempted for it")


@pytest.mark.parametrize("wanted", [need("cpus:2"), need("cpus:1", 2, gang=True)])
def test_reason_announces_no_preemption_if_the_cheap_tasks_are_too_few(wanted):
    h = cluster("cpus:4", revocation_patience_s=5.0)
    hog(h, "a0", "cpus:1", 3, cost=None)
    hog(h, "a0", "cpus:1", 1)
    h.framework("f", needs=(wanted,))
    assert "the tasks in its way are not preemptible" in why(h)


def test_gang_that_a_limit_allows_only_in_part_is_told_of_the_limit():
    h = cluster("cpus:1", policies={"r": RolePolicy(limit={"cpus": 4000})}, victims="off")
    h.framework("other", "r")
    h.launch(h.cycle()[0], "cpus:1")
    h.suppress("other")
    h.agent("b1", "cpus:2")
    h.agent("b2", "cpus:2")
    h.framework("gang", "r", needs=(need("cpus:2", 2, "r", gang=True),))
    h.cycle()

    [reason] = h.allocator.explain_needs("gang", h.cluster, h.now_s)

    assert "role 'r' is limited to 4 CPUs" in reason
