"""Which running work a waiting need may preempt, and when."""

import math

import pytest

from master.allocator.drf import DrfAllocator
from master.allocator.priority import PriorityAllocator
from master.allocator.scheduler.rights import Claim
from mesos_py.policy import RolePolicy
from mesos_py.testing.allocator_harness import only_hosts
from tests.kit.master.revocable import (
    RevocableHarness,
    cluster,
    full,
    hog,
    holder,
    need,
    victims,
    wants,
)

HOUR_S = 3600.0


# ---- Fair shares ---------------------------------------------------------------------------------


def test_nothing_is_revoked_without_declared_resource_needs():
    h = full()
    assert h.round() == []
    assert h.allocator.next_wake_s() is None


def test_revocation_victim_is_never_reduced_below_its_guarantee():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 8),))
    assert len(victims(h.round())) == 4
    assert h.guaranteed("greedy") == 4


@pytest.mark.parametrize(
    "fields",
    [
        {"constraints": {"*": only_hosts("elsewhere")}},
        {"suppressed": frozenset({"*"})},
        {"active": False},
    ],
    ids=["constraint", "suppressed", "away"],
)
def test_nothing_is_revoked_for_a_framework_that_cannot_be_offered_the_agent(fields):
    h = full()
    h.change_framework("f", needs=(need("cpus:1"),), **fields)
    assert h.round() == []


def test_gpu_agent_is_not_revoked_for_a_framework_without_gpu_capability():
    h = full(agents=0)
    h.agent("gpu", "cpus:8;gpus:1")
    h.fill("greedy", "gpu", "cpus:1", 8, role="g")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert h.round() == []
    h.change_framework("f", gpu_capable=True)
    assert len(victims(h.round())) == 1


def test_tasks_on_an_inactive_agent_are_not_revoked():
    h = full(agents=2)
    h.change_agent("a0", active=False)
    h.change_framework("f", needs=(need("cpus:1"),))
    assert [one.agent_id for one in h.round()] == ["a1"]


def test_nothing_is_revoked_on_an_agent_where_the_claimant_declined_enough_resources():
    h = full(agents=1, tasks=0)
    h.change_framework("f", needs=(need("cpus:1"),))
    (grant,) = h.cycle()
    h.decline(grant, seconds=1000)
    h.fill("greedy", "a0", "cpus:1;mem:64", 8, role="g")
    assert h.round() == []


def test_declaring_resource_needs_clears_earlier_decline_filters():
    h = full(agents=1, tasks=0)
    (grant,) = h.cycle()
    h.decline(grant, seconds=1000)
    h.fill("greedy", "a0", "cpus:1;mem:64", 8, role="g")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert len(victims(h.round())) == 1


def test_claim_above_the_guarantee_does_not_revoke_tasks_that_others_need():
    h = full()
    h.change_framework("greedy", needs=(need("cpus:1", 6, "g"),))
    # The 4 guaranteed CPUs may come from what `greedy` needs; the rest may not.
    h.change_framework("f", needs=(need("cpus:1", 6),))
    h.carry_out(h.round())
    assert (h.held_by("greedy"), h.held_by("f")) == (4, 0)
    for grant in h.cycle():
        h.launch(grant, "cpus:1", 4)
    assert h.round() == []


def test_demand_within_the_guarantee_revokes_even_tasks_that_their_framework_needs():
    h = full()
    h.change_framework("greedy", needs=(need("cpus:1", 8, "g"),))
    h.change_framework("f", needs=(need("cpus:4"),))
    assert len(victims(h.round())) == 4


def test_request_for_one_task_above_the_guarantee_revokes_no_tasks_that_others_need():
    h = full()
    h.change_framework("greedy", needs=(need("cpus:1", 8, "g"),))
    h.change_framework("f", needs=(need("cpus:5"),))
    assert h.round() == []


def test_low_share_of_a_plentiful_resource_does_not_prevent_revocation():
    # `greedy` has all CPUs and hardly any memory, so it is below its memory share.
    h = full(size="cpus:1;mem:1", total="cpus:8;mem:8192")
    h.change_framework("f", needs=(need("cpus:1;mem:100", 2),))
    assert len(victims(h.round())) == 2


def test_tasks_in_a_role_their_framework_has_left_are_revocable():
    h = full()
    h.change_framework("greedy", roles=("elsewhere",), suppressed=frozenset())
    h.suppress("greedy")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert len(victims(h.round())) == 1


def test_huge_resource_need_revokes_only_up_to_the_guarantee():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 2**31), need("cpus:0.001", 2**31, role="x")))
    assert len(victims(h.round())) == 4


def test_nothing_is_revoked_when_revocation_is_off():
    h = full(victims="off")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert h.round() == []
    assert h.allocator.next_wake_s() is None


def test_guarantee_of_a_contended_resource_limits_revocation():
    h = full(tasks=0, total="cpus:8;mem:512")
    h.fill("greedy", "a0", "cpus:1;mem:64", 4, role="g")
    h.framework("other", "o", suppressed=frozenset({"o"}))
    h.fill("other", "a0", "cpus:0.1;mem:64", 4, role="o")
    # Memory is contended: a third of it is 170, and both holders have 256.
    h.change_framework("f", needs=(need("mem:128", 2),))
    found = h.round()
    assert sum(one.resources.scalar("mem") for one in found) == 128


def test_victim_keeps_its_share_even_if_it_declares_less_than_it_runs():
    h = full(policies={"g": RolePolicy(guarantee={"cpus": 1000})})
    h.change_framework("greedy", needs=(need("cpus:1", 3, "g"),))
    h.framework("h", "h")
    h.change_framework("f", needs=(need("cpus:1", 8),))
    assert len(victims(h.round())) == 4


@pytest.mark.parametrize("size", [2, 4])
def test_small_need_preempts_a_larger_cheap_task_that_is_only_partly_above_the_share(size):
    h = cluster("cpus:4")
    hog(h, "a0", f"cpus:{size}", 4 // size)
    h.framework("f", needs=(need("cpus:1"),))
    assert len(victims(h.round())) == 1


@pytest.mark.parametrize(("cost", "preempted"), [(None, 0), (0.0, 1)])
def test_small_need_takes_an_owners_only_large_task_only_if_it_is_declared_cheap(cost, preempted):
    h = cluster("cpus:4", fair_share_wait_s=0.0)
    hog(h, "a0", "cpus:4", 1, cost=cost)
    h.framework("f", needs=(need("cpus:1"),))
    assert len(victims(h.round())) == preempted


@pytest.mark.parametrize(("cost", "preempted"), [(0.0, 3), (None, 2)])
def test_remainder_of_a_share_preempts_only_preemptible_work(cost, preempted):
    h = cluster("cpus:8", fair_share_wait_s=0.0)
    hog(h, "a0", "cpus:1", 8, cost=cost)
    h.framework("whole", "w", needs=(need("cpus:8", 1, "w"),))
    h.framework("f", needs=(need("cpus:1", 8),))
    assert len(victims(h.round())) == preempted


def test_remainder_of_a_share_does_not_take_a_victim_below_its_share():
    h = cluster("cpus:5")
    hog(h, "a0", "cpus:1", 5, cost=0.0)
    h.framework("f", needs=(need("cpus:1", 5),))
    assert len(victims(h.round())) == 2


def test_pass_does_not_ask_about_every_task_when_none_may_be_preempted(monkeypatch):
    h = cluster("cpus:100")
    h.framework("engine", needs=(need("cpus:1", 200, preemptible=True),))
    h.fill("engine", "a0", "cpus:1", 50, role="*", cost=0.0)
    hog(h, "a0", "cpus:1", 50, cost=0.0)
    asked, right = [], Claim.right
    monkeypatch.setattr(Claim, "right", lambda *args: asked.append(args) or right(*args))
    assert h.round() == []
    assert 0 < len(asked) < 50


def test_task_with_a_precedence_is_not_preempted_for_a_fair_share():
    h = full()
    for name in list(h.tasks):
        h.change_task(name, precedence=1)
    wants(h, 1)
    assert h.round() == []


def test_two_greedy_frameworks_even_out_without_thrashing():
    h = RevocableHarness(revocation_interval_s=1.0, fair_share_wait_s=0.0)
    h.agent("a0", "cpus:8;mem:512")
    h.agent("a1", "cpus:8;mem:512")
    h.framework("x", "x", needs=(need("cpus:1;mem:64", 16, "x"),))
    for grant in h.cycle():
        h.launch(grant, "cpus:1;mem:64", 8)
    h.framework("y", "y", needs=(need("cpus:1;mem:64", 16, "y"),))
    killed = []
    for _ in range(50):
        killed.append(len(h.carry_out(h.round())))
        for grant in h.cycle():
            h.launch(grant, "cpus:1;mem:64", int(grant.resources.scalar("cpus")))
        h.advance(1.0)
    assert sum(killed) == 8
    assert not any(killed[5:])
    assert (h.held_by("x"), h.held_by("y")) == (8, 8)


def test_recent_revocation_victim_cannot_revoke_tasks_that_others_need():
    h = full()
    wants(h, 4)
    h.carry_out(h.round())
    for grant in h.cycle():
        h.launch(grant, "cpus:1;mem:64", 4)
    # A third framework joins: every guarantee shrinks, and `f` is above its own.
    h.framework("third", "t", needs=(need("cpus:1;mem:64", 1, "t"),))
    h.carry_out(h.round())
    h.change_framework("greedy", suppressed=frozenset(), needs=(need("cpus:1", 8, "g"),))
    h.cycle()
    for _ in range(3):
        assert [one for one in h.round() if one.beneficiary == "greedy"] == []
        h.advance(1.0)


def test_revocation_victim_can_later_reclaim_its_guarantee():
    h = full(revocation_hold_s=30.0)
    wants(h, 4)
    h.carry_out(h.round())
    (grant,) = h.cycle()
    h.launch(grant, "cpus:1;mem:64", 4, cost=0.0)
    # `greedy` releases the rest too, and `f` declares a need for all of it.
    for name in [one for one, task in h.tasks.items() if task.framework_id == "greedy"]:
        h.end(name)
    wants(h, 8)
    (grant,) = h.cycle()
    h.launch(grant, "cpus:1;mem:64", 4, cost=0.0)
    h.round()
    h.advance(31.0)
    h.change_framework("greedy", suppressed=frozenset(), needs=(need("cpus:1", 4, "g"),))
    assert len(victims(h.round())) == 4


# ---- Cheap and protected work --------------------------------------------------------------------


def busy(ran_s=HOUR_S, cost=None, **options):
    """Return a harness in which `hog` fills 4 CPUs, and `f` waits for one of them."""
    h = cluster("cpus:4", **options)
    hog(h, "a0", "cpus:1", 4, ran_s=ran_s, cost=cost)
    h.framework("f", needs=(need("cpus:1"),))
    return h


@pytest.mark.parametrize(
    ("ran_s", "cost", "is_cheap"),
    [
        (0.0, None, False),
        (59.0, None, False),
        (math.inf, None, False),
        (HOUR_S, 0.0, True),
        (HOUR_S, 59.0, True),
        (HOUR_S, 60.0, False),
    ],
)
def test_fair_share_preempts_only_work_that_was_declared_cheap(ran_s, cost, is_cheap):
    assert len(victims(busy(ran_s, cost).round())) == is_cheap


@pytest.mark.parametrize("wait_s", [600.0, 12 * HOUR_S])
def test_protected_work_is_preempted_once_the_claimant_has_waited_for_the_fair_share_wait(wait_s):
    h = busy(fair_share_wait_s=wait_s)
    start_s = h.now_s
    for _ in range(100):
        if h.round():
            break
        h.advance_to_wake()
    assert h.now_s - start_s == pytest.approx(wait_s)
    assert len(victims(h.open)) == 1


def test_zero_fair_share_wait_makes_all_work_cheap():
    assert len(victims(busy(fair_share_wait_s=0.0).round())) == 1


def test_time_spent_beyond_the_share_does_not_count_towards_the_fair_share_wait():
    h = cluster("cpus:4", fair_share_wait_s=600.0)
    hog(h, "a0", "cpus:1", 4, cost=None)
    h.framework("f", needs=(need("cpus:3"),))
    assert h.round() == []
    h.advance(HOUR_S)
    assert h.round() == []
    # A weight of 3 makes its share large enough.
    h.rule("*", weight=3.0)
    assert h.round() == []
    h.advance(600.0)
    assert len(victims(h.round())) == 3


def test_reconnecting_does_not_restart_the_fair_share_wait():
    h = busy(fair_share_wait_s=600.0)
    h.round()
    h.advance(500.0)
    for active in (False, True):
        h.change_framework("f", active=active)
        assert h.round() == []
    h.advance(100.0)
    assert len(victims(h.round())) == 1


# ---- Guarantees ----------------------------------------------------------------------------------


def test_guarantee_preempts_protected_work_at_once_but_only_up_to_the_guarantee():
    h = busy(policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    wants(h, 2, "cpus:1")
    assert len(victims(h.round())) == 1


def test_guarantee_does_not_preempt_work_within_another_guarantee():
    policies = {name: RolePolicy(guarantee={"cpus": 4000}) for name in ("*", "hog")}
    assert busy(policies=policies).round() == []


def test_guarantee_preempts_an_owner_above_its_share_before_cheaper_work_of_others():
    h = cluster("cpus:6", policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    above = hog(h, "a0", "cpus:1", 5, cost=None)
    holder(h, "modest", "m")
    h.task("modest", "a0", "cpus:1", 1.0, "m")
    h.framework("f", needs=(need("cpus:1"),))
    (victim,) = victims(h.round())
    assert victim in above


def test_guarantee_preempts_batch_work_before_a_younger_service():
    h = cluster("cpus:2", policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    hog(h, "a0", "cpus:1", 1, ran_s=1.0, cost=None, service="web")
    batch = hog(h, "a0", "cpus:1", 1, ran_s=HOUR_S, cost=None)
    h.framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == batch


def test_guarantee_preempts_the_only_instance_of_a_service_if_nothing_else_helps():
    h = cluster("cpus:1", policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    service = hog(h, "a0", "cpus:1", 1, cost=None, service="web")
    h.framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == service


# ---- Services ------------------------------------------------------------------------------------


def serving(min_ready=0, **options):
    """Return a harness whose 4 CPUs run preemptible instances of one service, and the instances."""
    h = cluster("cpus:4", policies={"*": RolePolicy(weight=100.0)}, **options)
    instances = hog(h, "a0", "cpus:1", 4, ran_s=9.0, cost=59.0, service="web", min_ready=min_ready)
    h.framework("f")
    return h, instances


@pytest.mark.parametrize(("min_ready", "preempted"), [(0, 3), (1, 3), (3, 1), (4, 0), (9, 0)])
def test_batch_work_leaves_a_service_its_minimum_of_ready_instances(min_ready, preempted):
    h, _ = serving(min_ready)
    wants(h, 4, "cpus:1")
    assert len(victims(h.round())) == preempted


def test_batch_work_never_preempts_the_only_instance_of_a_service():
    h = cluster("cpus:2", fair_share_wait_s=0.0)
    for name in ("web", "database"):
        hog(h, "a0", "cpus:1", 1, service=name)
    h.framework("f", needs=(need("cpus:1"),))
    assert h.round() == []


def test_instances_that_are_not_ready_do_not_count_towards_a_services_minimum():
    h, (starting, *_) = serving(min_ready=3)
    h.change_task(starting, ready=False)
    wants(h, 2, "cpus:1")
    assert victims(h.round()) == [starting]


@pytest.mark.parametrize("position", range(3))
def test_guarantee_preempts_an_unready_instance_before_younger_ready_ones(position):
    h = cluster("cpus:3", policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    ages = (9.0, 900.0, 9000.0)
    instances = [hog(h, "a0", "cpus:1", 1, ran_s=s, cost=None, service=f"s{s}")[0] for s in ages]
    h.change_task(instances[position], ready=False)
    h.framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == [instances[position]]


def test_guarantee_takes_what_services_can_spare_before_their_minimum():
    h = cluster("cpus:4", policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    hog(h, "a0", "cpus:1", 2, ran_s=9.0, cost=None, service="tight", min_ready=2)
    roomy = hog(h, "a0", "cpus:1", 2, ran_s=9000.0, cost=None, service="roomy", min_ready=1)
    h.framework("f", needs=(need("cpus:1"),))
    (victim,) = victims(h.round())
    assert victim in roomy


def test_guarantee_takes_the_only_instance_of_a_service_last():
    h = cluster("cpus:4", policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    hog(h, "a0", "cpus:1", 1, ran_s=9.0, cost=None, service="single", min_ready=1)
    several = hog(h, "a0", "cpus:1", 3, ran_s=9000.0, cost=None, service="several", min_ready=3)
    h.framework("f", needs=(need("cpus:1"),))
    (victim,) = victims(h.round())
    assert victim in several


def test_newest_instance_sets_the_minimum_of_a_service():
    h, (first, *_) = serving(min_ready=4)
    h.end(first)
    hog(h, "a0", "cpus:1", 1, ran_s=1.0, service="web", min_ready=2)
    wants(h, 3, "cpus:1")
    assert len(victims(h.round())) == 2


def test_service_may_take_another_service_below_its_minimum():
    h, _ = serving(min_ready=4)
    wants(h, 2, "cpus:1", service=True)
    assert len(victims(h.round())) == 2


@pytest.mark.parametrize("decoy", ["mem:1", "cpus:0.1", "cpus:1"])
def test_work_of_a_lower_priority_that_is_of_no_use_does_not_shield_its_owner(decoy):
    h = cluster("cpus:4", decoy, fair_share_wait_s=5.0)
    urgent = hog(h, "a0", "cpus:1", 4, cost=None, priority=1)
    hog(h, "a1", decoy, 1, cost=None)
    h.framework("f", needs=(need("cpus:1", agent="a0"),))
    assert h.round() == []
    h.advance(5.0)
    (victim,) = victims(h.round())
    assert victim in urgent


def test_owner_loses_batch_work_on_any_agent_before_a_service():
    h = cluster("cpus:2", "cpus:2")
    hog(h, "a0", "cpus:1", 2, ran_s=1.0, cost=59.0, service="web")
    batch = hog(h, "a1", "cpus:1", 2, ran_s=50.0, cost=59.0)
    h.framework("f", needs=(need("cpus:1", 2),))
    assert sorted(victims(h.round())) == batch


@pytest.mark.parametrize("labels", [{"service": "web"}, {"priority": 1}])
def test_young_task_is_spared_while_its_owner_runs_protected_work_of_a_lower_rank(labels):
    # The owner would kill that work to replace the task.
    h = cluster("cpus:2", "cpus:2")
    hog(h, "a0", "cpus:1", 2, ran_s=1.0, cost=None, **labels)
    hog(h, "a1", "cpus:1", 2, ran_s=HOUR_S, cost=None)
    h.framework("f", needs=(need("cpus:1"),))
    assert h.round() == []


# ---- One user's work -----------------------------------------------------------------------------


def own_work(ran_s=HOUR_S, cost=None, **labels):
    """Return a harness in which ann's framework `old` fills 4 CPUs, and her `f` holds nothing."""
    h = cluster("cpus:4")
    holder(h, "old", user="ann")
    h.fill("old", "a0", "cpus:1", 4, ran_s=ran_s, cost=cost, **labels)
    h.framework("f", user="ann")
    return h


@pytest.mark.parametrize(
    ("running", "waiting", "preempted"),
    [
        ({}, {}, 0),
        ({"ran_s": 1.0}, {}, 0),
        ({}, {"priority": 1}, 3),
        ({"priority": -1}, {}, 3),
        ({"priority": 2}, {"priority": 1}, 0),
        ({}, {"service": True}, 0),
        ({}, {"interactive": True}, 0),
        ({"cost": 0.0}, {"service": True}, 3),
        ({"priority": 1}, {"service": True}, 0),
        ({"service": "web"}, {"service": True}, 0),
        ({"cost": 0.0}, {"priority": -1}, 0),
    ],
    ids=str,
)
def test_users_own_work_is_preempted_only_for_a_higher_rank(running, waiting, preempted):
    h = own_work(**running)
    wants(h, 3, "cpus:1", **waiting)
    assert len(victims(h.round())) == preempted


def test_users_own_work_is_not_preempted_after_the_fair_share_wait():
    h = own_work()
    wants(h, 1, "cpus:1")
    h.round()
    h.advance(100 * HOUR_S)
    assert h.round() == []


def test_users_frameworks_share_the_work_that_is_declared_cheap():
    h = own_work(cost=0.0)
    wants(h, 4, "cpus:1", preemptible=True)
    assert len(victims(h.round())) == 2


def test_users_frameworks_share_cheap_work_while_protected_work_keeps_the_user_below_its_share():
    h = cluster("cpus:8")
    hog(h, "a0", "cpus:1", 6, ran_s=HOUR_S, cost=None)
    holder(h, "first", "*", user="ann", needs=(need("cpus:1", 8),))
    h.fill("first", "a0", "cpus:1", 2, role="*", cost=0.0)
    h.framework("second", user="ann", needs=(need("cpus:1", 8),))
    [revocation] = h.round()
    assert (revocation.framework_id, len(revocation.task_ids)) == ("first", 1)


def test_priority_does_not_preempt_another_users_protected_work():
    h = own_work()
    h.change_framework("f", user="bob")
    wants(h, 1, "cpus:1", priority=1000)
    assert h.round() == []


@pytest.mark.parametrize(
    ("running", "waiting", "preempted"),
    [
        ({"need": "sweep"}, {"priority": 1}, 1),
        ({"need": "sweep", "cost": 0.0}, {}, 1),
        ({"need": "sweep", "cost": 0.0}, {"preemptible": True}, 0),
        ({"need": "new"}, {"priority": 1}, 0),
        ({}, {"priority": 1}, 0),
    ],
    ids=["priority", "cheap", "both cheap", "same need", "no label"],
)
def test_need_preempts_its_own_frameworks_tasks_only_if_they_serve_another_need(
    running, waiting, preempted
):
    h = own_work(**running)
    needs = need("cpus:1", 4, name="running"), need("cpus:1", name="new", **waiting)
    h.change_framework("old", suppressed=frozenset(), needs=needs)
    assert len(victims(h.round())) == preempted


# ---- Priority preemption -------------------------------------------------------------------------


def prioritized(make=PriorityAllocator, preempt=True, priority=5, cost=None, **options):
    """Return a harness in which `low` fills an agent, by default with protected tasks."""
    policies = {"high": RolePolicy(priority=priority)}
    h = cluster("cpus:8;mem:512", make=make, policies=policies, preempt=preempt, **options)
    holder(h, "low", "low", needs=(need("cpus:1", 8, "low"),))
    h.fill("low", "a0", "cpus:1", 8, role="low", cost=cost)
    h.framework("high", "high")
    return h


def high_wants(h, count):
    h.change_framework("high", needs=(need("cpus:1", count, "high"),))


@pytest.mark.parametrize(
    ("options", "preempted"),
    [({}, 5), ({"preempt": False}, 3), ({"priority": 0}, 3), ({"make": DrfAllocator}, 3)],
    ids=["higher priority", "no preemption", "equal priority", "drf"],
)
def test_only_priority_preemption_takes_a_framework_beyond_its_own_share(options, preempted):
    h = prioritized(cost=0.0, **options)
    # Three roles want the agent, so each has a share of 2.667 CPUs, which rounds up to 3 tasks.
    h.framework("third", "third", needs=(need("cpus:8", 1, "third"),))
    high_wants(h, 5)
    assert len(victims(h.round())) == preempted


def test_priority_preempts_protected_work_at_once_but_not_below_its_share():
    h = prioritized()
    high_wants(h, 8)
    assert len(victims(h.round())) == 4
    assert h.guaranteed("low") == 4


def test_frameworks_of_one_role_preempt_by_their_own_priority():
    h = RevocableHarness(PriorityAllocator, preempt=True, fair_guarantee=False)
    h.framework("low", suppressed=frozenset({"*"}), needs=(need("cpus:1", 8),))
    h.agent("a", "cpus:8")
    h.fill("low", "a", "cpus:1", 8)
    h.framework("high", priority=1, needs=(need("cpus:1", 8),))
    assert len(victims(h.round())) == 8


def test_large_high_priority_need_preempts_tasks_on_a_single_agent():
    # Two agents are full with ten small low-priority tasks each; the need is 60 % of one.
    h = RevocableHarness(PriorityAllocator, preempt=True)
    h.framework("low", suppressed=frozenset({"*"}))
    for agent_id in ("a", "b"):
        h.agent(agent_id, "cpus:10;mem:1000")
        h.fill("low", agent_id, "cpus:1;mem:100", 10)
    h.framework("high", priority=9, needs=(need("cpus:6;mem:600"),))
    found = h.round()
    assert len(victims(found)) == 6
    assert len({one.agent_id for one in found}) == 1


def test_nothing_is_revoked_for_a_framework_that_a_higher_priority_preempted():
    h = prioritized()
    high_wants(h, 4)
    h.carry_out(h.round())
    h.revive("low")
    for grant in h.cycle():
        assert grant.framework_id == "high"
        h.launch(grant, "cpus:1", 4)
    for _ in range(5):
        h.advance(1.0)
        assert h.round() == []
