"""How resources are divided by role, user and framework."""

import pytest

from mesos_py.constraints import Where
from mesos_py.policy import RolePolicy
from tests.kit.master.revocable import (
    SLOT,
    RevocableHarness,
    cluster,
    full,
    hog,
    holder,
    need,
    victims,
    wants,
)


def two_agents(policies=None, resources="cpus:4;mem:4096", **options):
    return cluster(resources, resources, policies=policies or {}, **options)


def least_cpus(h):
    """Return the CPUs that each framework would get if all wanted everything."""
    return {one: m["cpus"] / 1000 for one, m in h.allocator.guarantees(h.cluster).items()}


def on_hosts(h, *agent_ids):
    return Where(frozenset(h.agents[each].host.hostname for each in agent_ids))


# ---- The shares that schedulers are told ---------------------------------------------------------


@pytest.mark.parametrize(("guarantee", "shares"), [(1, (4, 2, 2)), (4, (4, 2, 2)), (6, (6, 1, 1))])
def test_guarantee_is_a_floor_under_the_weighted_share(guarantee, shares):
    h = two_agents({"q": RolePolicy(weight=2.0, guarantee={"cpus": guarantee * 1000})})
    h.framework("f", "q")
    h.framework("g", "a")
    h.framework("h", "b")
    assert least_cpus(h) == dict(zip("fgh", shares, strict=True))
    # It gets a fair share of the resources that the guarantee does not mention.
    assert h.guaranteed("f", "mem") == 4096


def test_role_is_divided_by_user_and_then_by_framework():
    h = two_agents()
    h.framework("ann", user="ann")
    for number in range(4):
        h.framework(f"bob{number}", user="bob")
    assert least_cpus(h) == {"ann": 4, "bob0": 1, "bob1": 1, "bob2": 1, "bob3": 1}


def test_user_has_a_separate_share_in_each_role():
    h = two_agents()
    h.framework("f", "a", user="ann")
    h.framework("g", "b", user="ann")
    h.framework("h", "b", user="bob")
    assert least_cpus(h) == {"f": 4, "g": 2, "h": 2}


def test_share_above_a_roles_limit_goes_to_the_other_roles():
    h = two_agents({"a": RolePolicy(limit={"cpus": 1000})})
    h.framework("f", "a")
    h.framework("g", "b")
    assert least_cpus(h) == {"f": 1, "g": 7}


def test_guarantee_above_cluster_capacity_leaves_nothing_for_others():
    h = two_agents({"q": RolePolicy(guarantee={"cpus": 100_000})})
    h.framework("f", "q")
    h.framework("g", "a")
    assert h.guaranteed("f") == 8
    assert h.guaranteed("g") == 0


def test_gpus_are_not_divided_among_frameworks_that_neither_use_nor_need_them():
    policies = {"q": RolePolicy(guarantee={"gpus": 1000})}
    h = two_agents(policies, resources="cpus:4;mem:4096;gpus:2")
    h.framework("f", "q", gpu_capable=True)
    h.framework("g", "a", gpu_capable=True)
    assert h.guaranteed("f", "gpus") == 4
    assert "gpus" not in h.allocator.guarantees(h.cluster)["g"]


def test_guarantee_is_divided_down_the_role_tree():
    h = two_agents(
        {
            "org": RolePolicy(guarantee={"cpus": 6000}),
            "org/ads": RolePolicy(guarantee={"cpus": 2000}),
            "org/web": RolePolicy(weight=3.0),
        }
    )
    h.framework("f", "org/ads")
    h.framework("g", "org/web")
    h.framework("h", "org")
    h.framework("other", "else")
    # 6 less the 2 guaranteed to org/ads, split 3:1 between org/web and org's own frameworks.
    assert least_cpus(h) == {"f": 2, "g": 3, "h": 1, "other": 2}
    roles = {s.role: s.guarantee for s in h.allocator.standings(h.cluster) if not s.framework_id}
    assert roles["org"]["cpus"] == 6000
    assert roles["org/web"]["cpus"] == 3000


@pytest.mark.parametrize(("guarantee", "share"), [(2, 4), (6, 6)])
def test_nested_roles_guarantee_is_a_floor_for_its_ancestors_and_no_addition(guarantee, share):
    h = two_agents({"a/b/c": RolePolicy(guarantee={"cpus": guarantee * 1000})})
    h.framework("f", "a/b/c")
    h.framework("g", "z")
    assert least_cpus(h) == {"f": share, "g": 8 - share}


def test_error_reading_one_frameworks_holdings_does_not_affect_others():
    h = two_agents()
    h.framework("f", "a")
    h.framework("bad", "b", suppressed=frozenset({"b"}))
    original = h.cluster.held

    def held(framework_id, role):
        if framework_id == "bad":
            raise RuntimeError("it burst")
        return original(framework_id, role)

    h.cluster.held = held
    assert least_cpus(h) == {"f": 8}


def test_fair_guarantee_divides_each_resource_by_role_weight():
    h = two_agents({"b": RolePolicy(weight=3.0)})
    h.framework("f", "a")
    h.framework("g", "b")
    assert h.allocator.guarantees(h.cluster) == {
        "f": {"cpus": 2000, "mem": 2048000},
        "g": {"cpus": 6000, "mem": 6144000},
    }


def test_frameworks_in_a_role_get_equal_guarantees():
    h = two_agents()
    h.framework("f", "a")
    h.framework("g", "a")
    h.framework("h", "b")
    assert least_cpus(h) == {"f": 2, "g": 2, "h": 4}


def test_a_framework_in_two_roles_has_both_guarantees():
    h = two_agents()
    h.framework("f", "a", "b")
    h.framework("g", "a")
    assert least_cpus(h) == {"f": 6, "g": 2}


def test_suppressed_framework_without_tasks_or_needs_gets_no_guarantee():
    h = two_agents()
    h.framework("f", "a")
    for name, role in (("idle", "b"), ("holder", "c"), ("needy", "d")):
        h.framework(name, role, suppressed=frozenset({role}))
    assert least_cpus(h) == {"f": 8}
    h.task("holder", "a0", "cpus:1", role="c")
    assert least_cpus(h) == {"f": 4, "holder": 4}
    h.change_framework("needy", needs=(need("cpus:1", role="d"),))
    assert set(least_cpus(h)) == {"f", "holder", "needy"}


def test_unused_operator_guarantee_is_not_redistributed():
    h = two_agents({"q": RolePolicy(guarantee={"cpus": 6000})})
    h.framework("g", "a")
    assert least_cpus(h) == {"g": 2}


def test_only_operator_guarantees_apply_when_fair_guarantees_are_off():
    h = two_agents({"q": RolePolicy(guarantee={"cpus": 2000})}, fair_guarantee=False)
    h.framework("f", "q")
    h.framework("g", "a")
    assert h.allocator.guarantees(h.cluster) == {"f": {"cpus": 2000}}


def test_nested_roles_share_the_guarantee_of_their_top_level_role():
    h = two_agents()
    h.framework("f", "a/b/c")
    h.framework("g", "a/d")
    h.framework("h", "z")
    assert least_cpus(h) == {"f": 2, "g": 2, "h": 4}


@pytest.mark.parametrize("weight", [1e308, 5e-324])
def test_equal_extreme_weights_divide_the_cluster_evenly(weight):
    h = two_agents({"a": RolePolicy(weight=weight), "b": RolePolicy(weight=weight)})
    h.framework("f", "a")
    h.framework("g", "b")
    assert least_cpus(h) == {"f": 4, "g": 4}


def test_huge_weight_leaves_other_roles_no_guarantee():
    h = two_agents({"a": RolePolicy(weight=1e308)})
    h.framework("f", "a")
    h.framework("g", "b")
    assert least_cpus(h) == {"f": 8}


# ---- The shares that preemption restores ---------------------------------------------------------


def test_agents_that_no_framework_can_use_do_not_count_towards_shares():
    h = cluster("cpus:4", "cpus:12;gpus:2")
    hog(h, "a0", "cpus:1", 4)
    h.change_framework("hog", gpu_capable=False)
    h.framework("f", needs=(need("cpus:1", 4),))

    assert (h.guaranteed("hog"), h.guaranteed("f")) == (2, 2)
    assert len(victims(h.round())) == 2


def test_need_pinned_to_a_host_revokes_all_tasks_there_if_within_the_fair_share():
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 4)
    pinned_tasks = hog(h, "a1", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", 4, where=on_hosts(h, "a1")),))

    assert sorted(victims(h.round())) == sorted(pinned_tasks)


def test_resource_need_pinned_to_an_unknown_host_gets_no_share_and_revokes_nothing():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", 2, where=Where(frozenset({"typo"}))),))

    assert h.round() == []
    assert h.guaranteed("hog") == 4


def test_gpus_are_shared_in_whole_units_among_frameworks_that_need_them():
    h = cluster("cpus:64;gpus:3")
    hog(h, "a0", "cpus:1;gpus:1", 3)
    h.framework("cpu-only", gpu_capable=True, needs=(need("cpus:1"),))
    h.framework("f", "ml", gpu_capable=True, needs=(need("cpus:1;gpus:1", 3, "ml"),))

    assert len(victims(h.round())) == 1
    assert (h.guaranteed("f", "gpus"), h.guaranteed("cpu-only", "gpus")) == (1, 0)


def test_many_small_frameworks_together_get_their_roles_share():
    h = cluster("cpus:8")
    hog(h, "a0", "cpus:1", 8)
    for number in range(10):
        h.framework(f"f{number}", "ml", needs=(need("cpus:1", 1, "ml"),))

    assert len(victims(h.round())) == 4


def test_share_that_a_framework_does_not_need_is_divided_among_the_others():
    h = cluster("cpus:11", "cpus:1", revocation_cap=1.0)
    hog(h, "a0", "cpus:1", 11)
    h.framework("small", "small", needs=(need("cpus:1", 1, "small"),))
    h.fill("small", "a1", "cpus:1", 1, role="small")
    h.framework("f", needs=(need("cpus:1", 12),))

    assert h.guaranteed("f") == 4
    assert len(victims(h.round())) == 5


def test_small_guarantee_does_not_expose_a_roles_fair_share_to_preemption():
    h = full(tasks=4, policies={"g": RolePolicy(guarantee={"cpus": 1000})})
    h.fill("f", "a0", SLOT, 4)
    wants(h, 8)
    assert h.round() == []


def test_role_with_a_small_guarantee_preempts_up_to_its_fair_share():
    h = full(policies={"*": RolePolicy(guarantee={"cpus": 1000})})
    wants(h, 8)
    assert len(victims(h.round())) == 4


@pytest.mark.parametrize("frameworks", [1, 2, 8])
def test_more_frameworks_get_a_user_no_larger_share(frameworks):
    h = cluster("cpus:8")
    holder(h, "ann", user="ann")
    h.fill("ann", "a0", "cpus:1", 8)
    for number in range(frameworks):
        h.framework(f"bob{number}", user="bob", needs=(need("cpus:1", 8 // frameworks),))
    assert len(victims(h.round())) == 4


def test_need_that_can_never_run_does_not_lower_the_shares_of_others():
    h = full()
    h.framework("huge", "huge", needs=(need("cpus:9", 5, "huge"),))
    wants(h, 8)
    assert len(victims(h.round())) == 4


# ---- Resources that are free, but that a rule withholds ------------------------------------------


TASK = "cpus:1;mem:32"
# Preemptible tasks would count as free for a guarantee, so these tests preempt ordinary ones.
ORDINARY = {"cost": None, "fair_share_wait_s": 0.0}


def two_subroles(agents, tasks, cost=0.0, **options):
    """Build agents of these sizes, with that many tasks of x on each. Both x and y need 8."""
    h = RevocableHarness(**options)
    for name in "xy":
        h.framework(name, f"eng/{name}", needs=(need(TASK, 8, f"eng/{name}"),))
    for number, (cpus, count) in enumerate(zip(agents, tasks, strict=True)):
        h.agent(f"a{number}", f"cpus:{cpus};mem:4096")
        h.fill("x", f"a{number}", TASK, count, "eng/x", cost=cost)
    return h


def settle(h):
    """Run until stable; return the CPUs of x and y and the number of killed tasks."""
    killed = []
    for _ in range(12):
        for grant in h.cycle():
            fitting = int(min(grant.resources.scalar("cpus"), grant.resources.scalar("mem") / 32))
            h.launch(grant, TASK, fitting if grant.max_task_s is None else 0)
        killed += h.carry_out(h.open)
        h.revocations()
        h.advance(1.0)
    assert not h.allocator.failures()
    return h.held_by("x"), h.held_by("y"), len(killed)


def test_reduced_need_does_not_cancel_a_revocation_that_is_still_required():
    h = two_subroles([8], [4], revocation_cap=1.0, **ORDINARY)
    h.rule("prod", guarantee={"cpus": 4000})
    assert len(victims(h.round())) == 2
    h.change_framework("y", needs=(need(TASK, 1, "eng/y"),))
    h.round()
    assert not h.stopped


@pytest.mark.parametrize("guarantee", [{"cpus": 4000}, {"cpus": 4000, "mem": 2048000}])
@pytest.mark.parametrize(
    ("agents", "tasks"), [([8], [4]), ([4, 4], [2, 2]), ([4, 4], [4, 0]), ([2] * 4, [1] * 4)]
)
def test_revocation_equalizes_roles_despite_an_unused_guarantee(agents, tasks, guarantee):
    h = two_subroles(agents, tasks, **ORDINARY)
    h.rule("prod", guarantee=guarantee)
    assert settle(h) == (2, 2, 2)


@pytest.mark.parametrize(("agents", "tasks"), [([8], [8]), ([8], [6]), ([2] * 4, [2] * 4)])
def test_unused_guarantee_on_a_busy_cluster_causes_no_extra_revocations(agents, tasks):
    h = two_subroles(agents, tasks, **ORDINARY)
    h.rule("prod", guarantee={"cpus": 4000})
    assert settle(h) == (sum(tasks) - 2, 2, 2)


def test_idle_capacity_set_aside_for_short_tasks_does_not_prevent_revocation():
    # The tasks are preemptible, so both get half of the 6 CPUs that long tasks may use.
    assert settle(two_subroles([8], [6], short_share=0.25)) == (3, 3, 3)


def test_revocation_equalizes_roles_despite_an_idle_dedicated_agent():
    h = two_subroles([4, 4], [4, 0])
    h.rule("prod", agents=frozenset({"a1"}))
    assert settle(h) == (2, 2, 2)


def test_revocation_equalizes_roles_under_a_shared_limit_and_spares_other_roles():
    h = two_subroles([16], [4])
    h.rule("eng", limit={"cpus": 4000})
    h.framework("other", suppressed=frozenset({"*"}))
    for _ in range(10):
        h.task("other", "a0", TASK)
    assert settle(h) == (2, 2, 2)
