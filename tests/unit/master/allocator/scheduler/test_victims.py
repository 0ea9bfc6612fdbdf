"""Which of the tasks that a need may preempt are chosen."""

import math

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import winners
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

# ---- How many ------------------------------------------------------------------------------------


def test_only_as_many_tasks_as_needed_are_revoked():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 3),))
    (revocation,) = h.round()
    assert len(revocation.task_ids) == 3
    assert revocation.resources == Resources.parse("cpus:3;mem:192")
    assert (revocation.framework_id, revocation.role) == ("greedy", "g")
    assert (revocation.agent_id, revocation.beneficiary) == ("a0", "f")
    assert "'F' (f)" in revocation.reason


def test_free_resources_are_counted_before_tasks_are_revoked():
    h = full(tasks=6)
    h.change_framework("f", needs=(need("cpus:1", 3),))
    assert len(victims(h.round())) == 1


def test_running_tasks_count_towards_a_frameworks_resource_need():
    h = full(tasks=6)
    h.task("f", "a0", "cpus:2")
    h.change_framework("f", needs=(need("cpus:1", 2),))
    assert h.round() == []


def test_outstanding_offer_counts_towards_a_frameworks_resource_need():
    h = full(tasks=6)
    h.change_framework("f", needs=(need("cpus:1", 2),))
    h.cycle()
    assert h.held_by("f") == 2
    assert h.revocations() == []


def test_nothing_is_revoked_for_a_mandatory_need_that_running_tasks_cover():
    h = full(tasks=4)
    h.fill("f", "a0", "cpus:1", 4)
    # The 4 CPUs that it holds cover the mandatory need; 2 tasks of one CPU are unmet.
    h.change_framework("f", needs=(need("cpus:1", 2), need("cpus:4", mandatory=True)))
    assert h.round() == []
    h.end("t5")
    assert h.held_by("f") == 3


def test_revocation_victims_for_one_large_task_are_all_on_one_agent():
    # Two agents are full with ten small tasks each; the need is 60 % of one agent.
    h = full(agents=2, tasks=10, size="cpus:1", total="cpus:10")
    h.change_framework("f", needs=(need("cpus:6"),))
    found = h.round()
    assert {one.agent_id for one in found} in ({"a0"}, {"a1"})
    assert len(victims(found)) == 6


def test_request_larger_than_any_agent_revokes_nothing():
    h = full(agents=2, tasks=10, size="cpus:1", total="cpus:10")
    h.change_framework("f", needs=(need("cpus:11"),))
    assert h.round() == []


def test_nothing_is_revoked_if_the_agent_lacks_a_needed_resource_type():
    h = full()
    h.change_framework("f", needs=(need("cpus:1;disk:1"),))
    assert h.round() == []


def test_resource_need_pinned_to_an_agent_revokes_only_there():
    h = full(agents=3)
    h.change_framework("f", needs=(need("cpus:2", agent="a2"),))
    assert {one.agent_id for one in h.round()} == {"a2"}


def test_several_claimants_get_distinct_revocation_victims_in_one_round():
    h = full(agents=1)
    h.framework("second", "s")
    h.change_framework("second", needs=(need("cpus:1", 2, "s"),))
    h.change_framework("f", needs=(need("cpus:1", 2),))
    found = h.round()
    assert {one.beneficiary: len(one.task_ids) for one in found} == {"f": 2, "second": 2}
    assert len(set(victims(found))) == 4


def test_revocation_cap_limits_each_round_to_a_fraction_of_the_cluster():
    h = full(revocation_cap=0.25)
    h.change_framework("f", needs=(need("cpus:1", 4),))
    assert len(victims(h.round())) == 2
    h.advance(0.1)
    assert len(victims(h.round())) == 2
    h.advance(0.1)
    assert h.round() == []


def test_tiny_revocation_cap_still_allows_enough_victims_for_one_need():
    h = full(revocation_cap=0.01)
    h.change_framework("f", needs=(need("cpus:4"),))
    assert len(victims(h.round())) == 4


def test_task_holding_a_needed_port_is_revoked():
    h = full(tasks=0, total="cpus:8;ports:[31000-31009]")
    h.fill("greedy", "a0", "cpus:1", 6, role="g")
    web = h.task("greedy", "a0", "cpus:2;ports:[31003-31004]", 50.0, "g", cost=59.0)
    h.change_framework("f", needs=(need("cpus:1;ports:[31004-31004]"),))
    assert victims(h.round()) == [web]


@pytest.mark.parametrize(("count", "killed"), [(4, 4), (5, 0)])
def test_revocation_for_a_gang_is_all_or_nothing(count, killed):
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 4)
    hog(h, "a1", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", count, gang=True),))

    assert len(victims(h.round())) == killed


# ---- Which ---------------------------------------------------------------------------------------


def test_youngest_tasks_are_revoked_first():
    h = full(tasks=0, fair_share_wait_s=0.0)
    ages = [50.0, 10.0, 70.0, 30.0, 60.0, 20.0, 80.0, 40.0]
    names = {age: h.task("greedy", "a0", "cpus:1;mem:64", age, "g") for age in ages}
    h.change_framework("f", needs=(need("cpus:1", 2),))
    assert set(victims(h.round())) == {names[10.0], names[20.0]}


def test_agent_with_the_least_lost_work_is_chosen_for_revocation():
    h = full(agents=2, tasks=0, fair_share_wait_s=0.0, total="cpus:8")
    for agent_id, ran_s in (("a0", 50.0), ("a1", 40.0)):
        for _ in range(8):
            h.task("greedy", agent_id, "cpus:1", ran_s, "g")
    h.change_framework("f", needs=(need("cpus:4"),))
    assert {one.agent_id for one in h.round()} == {"a1"}


@pytest.mark.parametrize(
    ("policy", "large_s", "is_large_chosen"),
    [("least-work", 9.0, True), ("least-work", 11.0, False), ("youngest", 11.0, True)],
)
def test_default_cost_of_a_victim_is_its_size_times_its_age(policy, large_s, is_large_chosen):
    h = cluster("cpus:2", "cpus:1", "cpus:9", victims=policy)
    large = hog(h, "a0", "cpus:2", 1, ran_s=large_s, cost=None)
    small = hog(h, "a1", "cpus:1", 1, ran_s=20.0, cost=None)
    hog(h, "a2", "cpus:1", 9, cost=None)
    h.framework("f", needs=(need("cpus:1"),))
    h.rule("*", guarantee={"cpus": 2000})
    assert victims(h.round()) == (large if is_large_chosen else small)


def test_declared_cost_caps_the_work_that_an_old_task_would_lose():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 3, ran_s=10.0, cost=None)
    old = hog(h, "a0", "cpus:1", 1, ran_s=1e6, cost=5.0)
    h.framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == old


def test_youngest_policy_picks_the_agent_with_fewer_larger_victims():
    h = full(agents=2, tasks=0, victims="youngest")
    h.fill("greedy", "a0", "cpus:0.5", 16, role="g")
    h.fill("greedy", "a1", "cpus:2", 4, role="g")
    h.change_framework("f", needs=(need("cpus:4"),))
    (revocation,) = h.round()
    assert revocation.agent_id == "a1"
    assert revocation.resources.scalar("cpus") == 4


def test_youngest_policy_takes_one_large_task_rather_than_six_small_ones_of_similar_age():
    h = full(tasks=0, fair_share_wait_s=0.0, victims="youngest", total="cpus:16")
    large = h.task("greedy", "a0", "cpus:6", 30.0, "g")
    for _ in range(10):
        h.task("greedy", "a0", "cpus:1", 29.0, "g")
    h.change_framework("f", needs=(need("cpus:6"),))
    assert victims(h.round()) == [large]


def test_small_task_is_not_revoked_when_a_larger_victim_frees_enough():
    h = full(tasks=0, total="cpus:9")
    h.task("greedy", "a0", "cpus:1", 1.0, "g", cost=59.0)
    large = h.task("greedy", "a0", "cpus:4", 50.0, "g", cost=59.0)
    h.fill("greedy", "a0", "cpus:1", 4, role="g", cost=None)
    h.change_framework("f", needs=(need("cpus:4"),))
    assert victims(h.round()) == [large]


def test_task_started_before_this_leader_term_is_revoked_last():
    h = full(tasks=0, fair_share_wait_s=0.0)
    for _ in range(7):
        h.task("greedy", "a0", "cpus:1", math.inf, "g")
    known = h.task("greedy", "a0", "cpus:1", 1e6, "g")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == [known]


def test_most_over_victim_policy_revokes_from_frameworks_furthest_above_their_guarantee():
    h = RevocableHarness(victims="most-over")
    h.agent("a", "cpus:12")
    for name, tasks in (("x", 6), ("y", 4), ("z", 2)):
        h.framework(name, name, suppressed=frozenset({name}))
        h.fill(name, "a", "cpus:1", tasks, role=name)
    h.framework("f", "f", needs=(need("cpus:1", 3, "f"),))
    taken = {one.framework_id: len(one.task_ids) for one in h.round()}
    # With guarantees of 3 each, x is 3 above and y is 1 above: they go from 6 and 4 to 4 and 3, or
    # to 3 and 4.
    assert sum(taken.values()) == 3
    assert taken["x"] >= 2
    assert "z" not in taken


def test_cost_policy_revokes_the_tasks_with_the_lowest_cost():
    h = full(tasks=0, fair_share_wait_s=0.0, victims="cost")
    for cost in (5.0, 3.0, 9.0, 1.0):
        h.task("greedy", "a0", "cpus:1", 1.0, "g", cost)
    # Without a declared cost, the cost is the run time in seconds.
    old, young = (h.task("greedy", "a0", "cpus:1", ran_s, "g") for ran_s in (100.0, 2.0))
    h.task("greedy", "a0", "cpus:2", 1000.0, "g")
    h.change_framework("f", needs=(need("cpus:1", 2),))
    found = victims(h.round())
    assert young in found
    assert old not in found
    assert len(found) == 2


def test_custom_victim_policy_selects_the_victim():
    h = full(victims="mine", victim_policy=lambda victim: -int(victim.tenant.task_id[1:]) + 100)
    h.change_framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == ["t8"]


def test_victim_policy_exception_spares_the_task_and_is_recorded():
    def policy(victim):
        if victim.tenant.task_id != "t5":
            raise RuntimeError("it burst")
        return 1.0

    h = full(victims="mine", victim_policy=policy)
    h.change_framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == ["t5"]
    assert "it burst" in h.allocator.failures()["greedy"].reason


def test_unknown_victim_policy_is_rejected():
    with pytest.raises(InvalidValue, match="youngest"):
        RevocableHarness(victims="oldest")


# ---- Gangs as victims ----------------------------------------------------------------------------


def with_gang(ran_s=1.0, singles=6, **options):
    """Return a harness in which `hog` runs a gang on a0 and a1, and single tasks on a2."""
    h = cluster("cpus:1", "cpus:1", f"cpus:{singles}", **{"fair_share_wait_s": 0.0} | options)
    gang = [hog(h, a, "cpus:1", 1, ran_s=ran_s, cost=None, gang="g")[0] for a in ("a0", "a1")]
    others = hog(h, "a2", "cpus:1", singles, ran_s=30.0, cost=None)
    h.framework("f")
    return h, gang, others


def test_all_members_of_a_gang_get_notice_and_free_their_agents_for_the_claimant():
    h, gang, _ = with_gang()
    wants(h, 2, "cpus:1")
    assert sorted(h.carry_out(h.round())) == gang
    assert sorted(winners(h.cycle())) == [("f", "a0"), ("f", "a1")]


@pytest.mark.parametrize(("ran_s", "is_gang_chosen"), [(14.0, True), (16.0, False)])
def test_cost_of_a_gang_is_the_sum_of_its_members(ran_s, is_gang_chosen):
    h, gang, others = with_gang(ran_s, policies={"*": RolePolicy(guarantee={"cpus": 2000})})
    wants(h, 1, "cpus:1")
    assert sorted(victims(h.round())) == (gang if is_gang_chosen else others[:1])


def test_gang_is_not_preempted_if_its_owner_would_fall_well_below_its_share():
    h = cluster("cpus:8")
    hog(h, "a0", "cpus:1", 8, gang="g", cost=None, ran_s=1.0)
    h.framework("f", needs=(need("cpus:1", 8),))
    assert h.round() == []


def test_gang_is_protected_by_its_oldest_member():
    h, gang, _ = with_gang()
    h.change_task(gang[1], since_s=h.now_s - 100.0)
    wants(h, 2, "cpus:1", agent="a0")
    assert h.round() == []


def test_gangs_of_different_frameworks_may_have_the_same_name():
    h = cluster("cpus:4", policies={"*": RolePolicy(guarantee={"cpus": 2000})})
    young = hog(h, "a0", "cpus:1", 2, ran_s=1.0, cost=None, gang="g")
    holder(h, "other", "hog", user="bob")
    h.fill("other", "a0", "cpus:1", 2, "hog", 30.0, None, gang="g")
    h.framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == young


# ---- Time limits ---------------------------------------------------------------------------------


@pytest.mark.parametrize(("left_s", "preempted"), [(4.0, 0), (6.0, 1)])
def test_nothing_is_preempted_if_a_time_limit_frees_the_resources_within_the_grace_period(
    left_s, preempted
):
    h = cluster("cpus:4", revocation_grace_s=5.0)
    hog(h, "a0", "cpus:1", 3)
    hog(h, "a0", "cpus:1", 1, ran_s=100.0, cost=None, limit_s=100.0 + left_s)
    h.framework("f", needs=(need("cpus:1"),))
    assert len(victims(h.round())) == preempted


def test_only_what_time_limits_do_not_free_is_preempted():
    h = cluster("cpus:4", revocation_grace_s=5.0)
    cheap = hog(h, "a0", "cpus:1", 3)
    hog(h, "a0", "cpus:1", 1, ran_s=100.0, cost=None, limit_s=101.0)
    h.framework("f", needs=(need("cpus:2"),))
    assert victims(h.round()) == cheap[:1]
