"""Short work borrows the CPUs of batch tasks, which are slowed instead of killed."""

import math

import pytest

from mesos_py.allocation import Window
from mesos_py.resources import Resources
from tests.kit.master.revocable import SLOT, cluster, hog, holder, need, victims, wants

OLD_S = 3600.0


def busy(agents=1, tasks=4, size=SLOT, total="cpus:4;mem:1024", options=None, **more):
    """Return a cluster that `hog` has filled with old, pausable tasks; `f` holds nothing."""
    h = cluster(*[total] * agents, **(options or {}))
    more = {"ran_s": OLD_S, "cost": None, "pausable": True, **more}
    for agent_id in h.agents:
        hog(h, agent_id, size, tasks, **more)
    h.framework("f")
    return h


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


def paused(h):
    return sorted(each.task_id for each in h.cluster.paused())


def start_short(h, count=1, limit_s=300.0, size=SLOT):
    wants(h, count, size, max_task_s=limit_s)
    (offer,) = settle(h)
    names = h.launch(offer, size, count, limit_s=limit_s)
    settle(h)
    return names


def test_short_need_gets_the_cpus_of_paused_tasks_for_its_time_limit_and_nothing_is_killed():
    h = busy()
    wants(h, 2, max_task_s=300.0)
    (offer,) = settle(h)
    assert (offer.framework_id, offer.resources.scalar("cpus"), offer.max_task_s) == ("f", 2, 300)
    assert len(paused(h)) == 2
    assert h.revocations() == []


def test_paused_task_resumes_when_the_short_task_ends_and_nobody_else_gets_its_cpu():
    h = busy()
    (short,) = start_short(h)
    h.framework("other", "o")
    h.change_framework("f", needs=())
    assert settle(h) == []
    assert len(paused(h)) == 1
    h.end(short)
    assert settle(h) == []
    assert paused(h) == []


def test_next_short_task_reuses_the_loan():
    h = busy()
    (short,) = start_short(h)
    (before,) = h.cluster.paused()
    h.advance(200.0)
    h.end(short)
    assert any(each.max_task_s for each in settle(h))
    (after,) = h.cluster.paused()
    assert (after.task_id, after.paused_since_s) == (before.task_id, before.paused_since_s)
    assert after.resumes_s > h.now_s + 300.0


def test_rest_of_a_large_paused_task_goes_only_to_short_work():
    h = busy(tasks=1, size="cpus:4;mem:64")
    start_short(h)
    h.framework("long", "l", needs=(need(SLOT, role="l"),))
    h.framework("short", "s", needs=(need(SLOT, role="s", max_task_s=60.0),))
    assert [each.framework_id for each in settle(h)] == ["short"]


@pytest.mark.parametrize(
    "tasks",
    [{"pausable": False}, {"service": "web"}],
    ids=["opted-out", "service"],
)
def test_task_that_does_not_allow_pausing_is_left_running(tasks):
    h = busy(**tasks)
    wants(h, 1, max_task_s=300.0)
    settle(h)
    assert paused(h) == []


@pytest.mark.parametrize(
    ("size", "limit_s"),
    [(SLOT, None), (SLOT, 700.0), ("cpus:3;mem:64", 300.0), ("cpus:1;mem:800", 300.0)],
    ids=["no-limit", "long-limit", "beyond-share", "lacks-memory"],
)
def test_need_without_the_right_to_borrow_pauses_nothing(size, limit_s):
    h = busy()
    wants(h, 1, size, max_task_s=limit_s)
    settle(h)
    assert paused(h) == []


def test_burst_borrows_no_more_than_its_share():
    h = busy()
    wants(h, 10, max_task_s=60.0)
    settle(h)
    assert len(paused(h)) == 2


def test_young_task_is_paused_rather_than_killed():
    h = busy(ran_s=5.0)
    start_short(h)
    assert (len(paused(h)), h.revocations()) == (1, [])


def test_role_within_its_guarantee_is_not_paused():
    h = busy()
    h.rule("hog", guarantee={"cpus": 4000})
    wants(h, 1, max_task_s=300.0)
    settle(h)
    assert paused(h) == []


def test_short_need_borrows_although_the_free_cpus_are_guaranteed_to_an_idle_role():
    h = busy()
    h.agent("spare", "cpus:1;mem:1024")
    h.rule("idle", guarantee={"cpus": 1000})
    wants(h, 1, max_task_s=300.0)
    offers = settle(h)
    assert len(paused(h)) == 1
    assert [each.resources.scalar("cpus") for each in offers if each.max_task_s] == [1]


def test_nothing_is_paused_with_revocation_off():
    h = busy(options={"victims": "off"})
    wants(h, 1, max_task_s=300.0)
    settle(h)
    assert paused(h) == []


@pytest.mark.parametrize(("priority", "count"), [(0, 0), (1, 1)])
def test_own_task_is_paused_only_for_a_higher_priority(priority, count):
    h = cluster("cpus:2;mem:1024")
    holder(h, "old", user="alice")
    h.fill("old", "a0", SLOT, 2, ran_s=OLD_S, cost=None, pausable=True)
    h.framework("f", user="alice", needs=(need(SLOT, max_task_s=60.0, priority=priority),))
    settle(h)
    assert (len(paused(h)), h.revocations()) == (count, [])


def test_gang_is_paused_and_resumed_whole():
    h = busy(agents=2, gang="g")
    (short,) = start_short(h)
    assert len(paused(h)) == 8
    h.change_framework("f", needs=())
    h.end(short)
    settle(h)
    assert paused(h) == []


def test_gang_resumes_whole_if_one_member_could_not_be_paused():
    h = busy(agents=2, gang="g")
    start_short(h)
    h.change_task("t8", paused_since_s=None, can_pause=False)
    h.change_agent("a1")
    settle(h)
    assert paused(h) == []


def test_short_gang_pauses_nothing_unless_all_of_it_then_fits():
    h = busy(agents=2)
    for name in ("t5", "t6", "t7", "t8"):
        h.change_task(name, can_pause=False)
    wants(h, 2, gang=True, per_agent=1, max_task_s=60.0)
    settle(h)
    assert paused(h) == []


@pytest.mark.long
def test_endless_short_work_borrows_for_at_most_a_fifth_of_any_hour():
    h = busy(tasks=1, size="cpus:4;mem:64", ran_s=1e6, options={"fair_share_wait_s": math.inf})
    h.advance(100.0)
    wants(h, 1, max_task_s=120.0)
    for _ in range(200):
        offers = [each for each in settle(h) if each.max_task_s]
        names = [name for each in offers for name in h.launch(each, SLOT, limit_s=120.0)]
        settle(h)
        h.advance(100.0)
        for name in names:
            h.end(name)
    h.change_framework("f", needs=())
    settle(h)
    (task,) = h.cluster.tasks["a0"]
    spans = task.recent_loans
    hours = [sum(max(0, min(b, end) - max(a, end - 3600)) for a, b in spans) for _, end in spans]
    assert 550 < max(hours) <= 720
    assert task.paused_s > 5 * 550


def test_task_is_not_paused_past_the_start_of_maintenance_that_it_would_have_ended_before():
    h = busy(limit_s=OLD_S + 900.0)
    h.change_agent("a0", windows=(Window("", "", h.now_s + 1000.0, math.inf),))
    wants(h, 1, max_task_s=300.0)
    settle(h)
    assert paused(h) == []


def test_guarantee_kills_enough_although_the_cheapest_victim_only_borrows_its_cpu():
    h = busy()
    start_short(h)
    h.rule("g", guarantee={"cpus": 1000})
    h.framework("owner", "g", needs=(need(SLOT, role="g"),))
    assert len(h.carry_out(h.round())) == 2
    assert [each.framework_id for each in settle(h)] == ["owner"]
    assert victims(h.revocations()) == []


def test_claim_gets_borrowed_cpus_only_within_the_time_limit_of_its_need():
    h = busy()
    h.change_framework("f", suppressed=frozenset("*"), watching=True)
    wants(h, 1, max_task_s=300.0, name="quick")
    settle(h)

    def refusal(limit_s):
        gate = h.allocator.claim_gate("f", "*", h.cluster, h.now_s)
        gate.serve_need("quick")
        gate.limit_duration(limit_s)
        return gate.check("a0", Resources.parse(SLOT), h.cluster.free("a0"))

    assert refusal(math.inf).code == "held"
    assert refusal(300.0) is None


@pytest.mark.parametrize("pausable", [True, False])
def test_explanation_suggests_a_time_limit_only_if_that_would_start_the_need(pausable):
    h = busy(pausable=pausable)
    wants(h, 1)
    settle(h)
    assert ("--time-limit 10m would start it now" in h.why("f")[0]) == pausable
    assert paused(h) == []


def test_short_task_does_not_borrow_where_a_free_cpu_is_kept_for_a_guarantee():
    h = busy(tasks=3)
    h.rule("idle", guarantee={"cpus": 1000})
    wants(h, 1, max_task_s=300.0)
    assert (settle(h), paused(h), h.revocations()) == ([], [], [])


def test_task_past_its_bound_stays_paused_only_for_the_work_that_started_before():
    h = busy(tasks=2, size="cpus:2;mem:64", ran_s=100.0)
    (early,) = start_short(h, size="cpus:2;mem:64", limit_s=600.0)
    (first,) = paused(h)
    h.advance(200.0)
    h.rule("s", weight=100.0)
    h.framework("late", "s", needs=(need(SLOT, role="s", max_task_s=600.0),))
    (offer,) = settle(h)
    h.launch(offer, SLOT, limit_s=600.0)
    settle(h)
    assert len(paused(h)) == 2
    h.change_framework("f", needs=())
    h.end(early)
    settle(h)
    assert paused(h) == list({"t1", "t2"} - {first})


def test_short_need_that_only_services_block_causes_no_polling():
    h = busy(service="web")
    wants(h, 1, max_task_s=300.0)
    h.advance(1000.0)
    settle(h)
    h.advance(1000.0)
    settle(h)
    assert h.allocator.scheduler.wake_s > h.now_s + 60.0


def test_need_preempts_on_another_agent_than_one_whose_cpus_are_overdrawn():
    h = busy()
    start_short(h, 2)
    for name in paused(h):
        h.change_task(name, paused_since_s=None)
    for name in h.tasks:
        h.change_task(name, can_pause=False, cost=1.0)
    h.agent("a1", "cpus:4;mem:1024")
    hog(h, "a1", SLOT, 4, cost=1.0)
    h.framework("g", "g", needs=(need(SLOT, role="g"),))
    assert [(each.agent_id, len(each.task_ids)) for each in h.round()] == [("a1", 1)]


def test_idle_cpus_of_a_paused_task_are_no_headroom_for_a_guarantee():
    h = busy(tasks=1, size="cpus:4;mem:64")
    h.agent("spare", "cpus:1;mem:1024")
    h.rule("idle", guarantee={"cpus": 1000})
    start_short(h)
    h.framework("other", "o")
    assert settle(h) == []


@pytest.mark.parametrize(("starts_in_s", "lenders"), [(800, 0), (1000, 1)])
def test_no_loan_begins_in_the_quarter_hour_before_maintenance(starts_in_s, lenders):
    h = busy()
    h.change_agent("a0", windows=(Window("", "", h.now_s + starts_in_s, math.inf),))
    wants(h, 1, max_task_s=60.0)
    settle(h)
    assert len(paused(h)) == lenders


@pytest.mark.parametrize(("count", "is_advised"), [(2, True), (4, False)])
def test_explanation_suggests_a_time_limit_to_a_gang_that_could_borrow_on_one_host(
    count, is_advised
):
    h = busy(agents=2)
    for name in ("t1", "t5"):
        h.change_task(name, can_pause=False)
    wants(h, count, gang=True, same="hostname")
    settle(h)
    assert ("--time-limit 10m" in h.why("f")[0]) == is_advised
