"""Victim selection: which tasks are revoked, for which framework, and when none are."""

import math

import pytest

from mesos_py.constraints import Host
from mesos_py.errors import InvalidValue
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import only_hosts
from tests.kit.master.revocable import RevocableHarness, need, victims


def full(agents=1, tasks=8, size="cpus:1;mem:64", total="cpus:8;mem:512", **options):
    """Return a harness whose agents the framework `greedy` has filled; `f` holds nothing."""
    h = RevocableHarness(**options)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(agents):
        h.agent(f"a{number}", total)
        h.fill("greedy", f"a{number}", size, tasks, role="g")
    h.framework("f")
    return h


def test_only_as_many_tasks_as_needed_are_revoked():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 3),))
    (revocation,) = h.round()
    assert len(revocation.task_ids) == 3
    assert revocation.resources == Resources.parse("cpus:3;mem:192")
    assert (revocation.framework_id, revocation.role) == ("greedy", "g")
    assert (revocation.agent_id, revocation.beneficiary) == ("a0", "f")
    assert "'F' (f)" in revocation.reason


def test_nothing_is_revoked_without_declared_resource_needs():
    h = full()
    assert h.round() == []
    assert h.allocator.next_wake_s() is None


def test_revocation_victim_is_never_reduced_below_its_guarantee():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 8),))
    assert len(victims(h.round())) == 4
    assert h.guaranteed("greedy") == 4


def test_free_resources_are_counted_before_tasks_are_revoked():
    h = full(tasks=6)
    h.change_framework("f", needs=(need("cpus:1", 3),))
    assert len(victims(h.revocations())) == 1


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


def test_revocation_picks_the_agent_with_fewer_larger_victims_for_a_multi_core_need():
    h = full(agents=2, tasks=0)
    h.fill("greedy", "a0", "cpus:0.5", 16, role="g")
    h.fill("greedy", "a1", "cpus:2", 4, role="g")
    h.change_framework("f", needs=(need("cpus:4"),))
    (revocation,) = h.round()
    assert revocation.agent_id == "a1"
    assert revocation.resources.scalar("cpus") == 4


def test_nothing_is_revoked_if_the_agent_lacks_a_needed_resource_type():
    h = full()
    h.change_framework("f", needs=(need("cpus:1;disk:1"),))
    assert h.round() == []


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


def test_resource_need_pinned_to_an_agent_revokes_only_there():
    h = full(agents=3)
    h.change_framework("f", needs=(need("cpus:2", agent="a2"),))
    assert {one.agent_id for one in h.round()} == {"a2"}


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


def test_youngest_tasks_are_revoked_first():
    h = full(tasks=0)
    ages = [50.0, 10.0, 70.0, 30.0, 60.0, 20.0, 80.0, 40.0]
    names = {age: h.task("greedy", "a0", "cpus:1;mem:64", age, "g") for age in ages}
    h.change_framework("f", needs=(need("cpus:1", 2),))
    assert set(victims(h.round())) == {names[10.0], names[20.0]}


def test_agent_with_the_least_lost_work_is_chosen_for_revocation():
    h = full(agents=2, tasks=0, total="cpus:8")
    for agent_id, ran_s in (("a0", 50.0), ("a1", 40.0)):
        for _ in range(8):
            h.task("greedy", agent_id, "cpus:1", ran_s, "g")
    h.change_framework("f", needs=(need("cpus:4"),))
    assert {one.agent_id for one in h.round()} == {"a1"}


def test_one_large_task_is_revoked_rather_than_six_small_ones_of_similar_age():
    h = full(tasks=0, total="cpus:16")
    large = h.task("greedy", "a0", "cpus:6", 30.0, "g")
    for _ in range(10):
        h.task("greedy", "a0", "cpus:1", 29.0, "g")
    h.change_framework("f", needs=(need("cpus:6"),))
    assert victims(h.round()) == [large]


def test_small_task_is_not_revoked_when_a_larger_victim_frees_enough():
    h = full(tasks=0, total="cpus:9")
    h.task("greedy", "a0", "cpus:1", 1.0, "g")
    large = h.task("greedy", "a0", "cpus:4", 50.0, "g")
    h.fill("greedy", "a0", "cpus:1", 4, role="g")
    h.change_framework("f", needs=(need("cpus:4"),))
    assert victims(h.round()) == [large]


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
    h = full(tasks=0, victims="cost")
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


def test_nothing_is_revoked_when_revocation_is_off():
    h = full(victims="off")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert h.round() == []
    assert h.allocator.next_wake_s() is None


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


def test_tasks_beyond_their_frameworks_needs_are_revoked_even_for_unguaranteed_demand():
    h = full(policies={"g": RolePolicy(guarantee={"cpus": 1000})})
    h.change_framework("greedy", needs=(need("cpus:1", 3, "g"),))
    h.framework("h", "h")
    # The fair share is (8 - 1) / 2. Taking 5 exceeds it, and `greedy` keeps the 3 that it needs.
    h.change_framework("f", needs=(need("cpus:1", 8),))
    assert len(victims(h.round())) == 5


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


def test_guarantee_of_a_contended_resource_limits_revocation():
    h = full(tasks=0, total="cpus:8;mem:512")
    h.fill("greedy", "a0", "cpus:1;mem:64", 4, role="g")
    h.framework("other", "o", suppressed=frozenset({"o"}))
    h.fill("other", "a0", "cpus:0.1;mem:64", 4, role="o")
    # Memory is contended: a third of it is 170, and both holders have 256.
    h.change_framework("f", needs=(need("mem:128", 2),))
    found = h.revocations()
    assert sum(one.resources.scalar("mem") for one in found) == 128
    assert {len(one.task_ids) for one in found} == {1}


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


def test_revocations_in_progress_are_not_planned_twice():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 2),))
    assert len(victims(h.round())) == 2
    for _ in range(3):
        h.advance(1)
        assert h.round() == []
    h.change_framework("f", needs=(need("cpus:1", 3),))
    assert len(victims(h.round())) == 1
    assert len(set(victims(h.open))) == 3


def test_offers_are_rescinded_before_tasks_are_killed():
    h = full(tasks=6)
    h.change_framework("f", suppressed=frozenset({"*"}))
    h.revive("greedy")
    (grant,) = h.cycle()
    assert grant.framework_id == "greedy"
    h.change_framework("f", suppressed=frozenset(), needs=(need("cpus:1", 3),))
    found = h.round()
    by_kind = {bool(one.task_ids): one for one in found}
    assert by_kind[False].resources.scalar("cpus") == 2
    assert len(by_kind[True].task_ids) == 1
    h.suppress("greedy")
    h.carry_out(found)
    assert [(one.framework_id, one.resources.scalar("cpus")) for one in h.cycle()] == [("f", 3)]


def test_recent_offer_is_rescinded_only_after_a_grace_period():
    h = full(tasks=6, revocation_patience_s=1.0)
    made_s = h.now_s + 0.9
    h.since = lambda grant: made_s
    h.change_framework("f", suppressed=frozenset({"*"}))
    h.revive("greedy")
    h.cycle()
    h.change_framework("f", suppressed=frozenset(), needs=(need("cpus:1"),))
    assert h.round() == []
    h.advance(1.0)
    assert h.round() == []
    h.advance(1.0)
    (revocation,) = h.round()
    assert revocation.task_ids == ()


def test_task_started_before_this_leader_term_is_revoked_last():
    h = full(tasks=0)
    for _ in range(7):
        h.task("greedy", "a0", "cpus:1", math.inf, "g")
    known = h.task("greedy", "a0", "cpus:1", 1e6, "g")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert victims(h.round()) == [known]


def test_task_holding_a_needed_port_is_revoked():
    h = full(tasks=0, total="cpus:8;ports:[31000-31009]")
    h.fill("greedy", "a0", "cpus:1", 4, role="g")
    web = h.task("greedy", "a0", "cpus:2;ports:[31003-31004]", 500.0, "g")
    h.change_framework("f", needs=(need("cpus:1;ports:[31004-31004]"),))
    assert victims(h.revocations()) == [web]


def test_tasks_in_a_role_their_framework_has_left_are_revocable():
    h = full()
    h.change_framework("greedy", roles=("elsewhere",), suppressed=frozenset())
    h.suppress("greedy")
    h.change_framework("f", needs=(need("cpus:1"),))
    assert len(victims(h.round())) == 1


def test_ledger_error_on_one_agent_does_not_affect_revocation_on_other_agents():
    h = full(agents=2)
    original = h.cluster.tenants

    def tenants(agent_id):
        if agent_id == "a0":
            raise RuntimeError("it burst")
        return original(agent_id)

    h.cluster.tenants = tenants
    h.change_framework("f", needs=(need("cpus:1"),))
    assert {one.agent_id for one in h.round()} == {"a1"}
    assert "it burst" in h.allocator.failures()["a0"].reason


def test_ledger_error_for_one_framework_does_not_block_revocation_for_others():
    h = full()
    h.framework("bad", "b", needs=(need("cpus:1", role="b"),))
    original = h.cluster.held

    def held(framework_id, role):
        if framework_id == "bad":
            raise RuntimeError("it burst")
        return original(framework_id, role)

    h.cluster.held = held
    h.change_framework("f", needs=(need("cpus:1"),))
    assert {one.beneficiary for one in h.round()} == {"f"}
    assert h.allocator.failures()["bad"].count >= 1


def test_huge_resource_need_revokes_only_up_to_the_guarantee():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 2**31), need("cpus:0.001", 2**31, role="x")))
    assert len(victims(h.round())) == 4


def test_nothing_is_revoked_for_a_mandatory_need_that_running_tasks_cover():
    h = full(tasks=4)
    h.fill("f", "a0", "cpus:1", 4)
    # The 4 CPUs that it holds cover the mandatory need; 2 tasks of one CPU are unmet.
    h.change_framework("f", needs=(need("cpus:1", 2), need("cpus:4", mandatory=True)))
    assert h.round() == []
    h.end("t5")
    assert h.held_by("f") == 3


def test_first_revocation_round_finds_the_only_matching_agent_in_a_large_cluster():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(1100):
        h.agent(f"a{number}", "cpus:1")
        h.task("greedy", f"a{number}", "cpus:1", 1.0, "g")
    h.change_agent("a1099", host=Host("last", {}))
    h.framework("f", constraints={"*": only_hosts("last")}, needs=(need("cpus:1"),))
    assert {one.agent_id for one in h.round()} == {"a1099"}


def test_revocation_rounds_rotate_through_a_large_cluster_until_they_find_a_victim():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.framework("modest", "m", suppressed=frozenset({"m"}))
    h.rule("m", guarantee={"cpus": 1_000_000})
    for number in range(1100):
        h.agent(f"a{number}", "cpus:1")
        owner = "modest" if number < 1000 else "greedy"
        h.task(owner, f"a{number}", "cpus:1", 1.0, owner[0])
    h.framework("f", needs=(need("cpus:1"),))
    found = []
    for _ in range(4):
        found += h.round()
        h.advance(1.0)
    assert [one.framework_id for one in found] == ["greedy"]


@pytest.mark.long
def test_successive_revocation_rounds_meet_the_needs_of_many_frameworks():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(60):
        h.agent(f"a{number}", "cpus:10")
        h.fill("greedy", f"a{number}", "cpus:1", 10, role="g")
    for number in range(30):
        h.framework(f"f{number}", f"r{number}", needs=(need("cpus:1", 2, f"r{number}"),))
    first = {one.beneficiary for one in h.round()}
    assert 0 < len(first) < 30
    served = set(first)
    for _ in range(20):
        h.advance(1.0)
        served |= {one.beneficiary for one in h.round()}
    assert len(served) == 30


def test_very_large_need_is_met_in_batches_over_several_revocation_rounds():
    h = full(agents=500, tasks=1, total="cpus:1;mem:64")
    h.change_framework("f", needs=(need("cpus:1;mem:64", 250),))
    taken = []
    for _ in range(5):
        taken.append(len(victims(h.round())))
        h.advance(1.0)
    assert taken[0] >= 50
    assert sum(taken) == 250
