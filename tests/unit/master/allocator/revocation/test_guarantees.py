import pytest

from mesos_py.policy import RolePolicy
from tests.kit.master.revocable import RevocableHarness, need


def cluster(policies=None, agents=2, resources="cpus:4;mem:4096", **options):
    h = RevocableHarness(policies=policies or {}, **options)
    for number in range(agents):
        h.agent(f"a{number}", resources)
    return h


def cpus(h):
    return {one: m["cpus"] / 1000 for one, m in h.allocator.guarantees(h.cluster).items()}


def test_fair_guarantee_divides_each_resource_by_role_weight():
    h = cluster({"b": RolePolicy(weight=3.0)})
    h.framework("f", "a")
    h.framework("g", "b")
    assert h.allocator.guarantees(h.cluster) == {
        "f": {"cpus": 2000, "mem": 2048000},
        "g": {"cpus": 6000, "mem": 6144000},
    }


def test_frameworks_in_a_role_get_equal_guarantees():
    h = cluster()
    h.framework("f", "a")
    h.framework("g", "a")
    h.framework("h", "b")
    assert cpus(h) == {"f": 2, "g": 2, "h": 4}


def test_a_framework_in_two_roles_has_both_guarantees():
    h = cluster()
    h.framework("f", "a", "b")
    h.framework("g", "a")
    assert cpus(h) == {"f": 6, "g": 2}


def test_suppressed_framework_without_tasks_or_needs_gets_no_guarantee():
    h = cluster()
    h.framework("f", "a")
    for name, role in (("idle", "b"), ("holder", "c"), ("needy", "d")):
        h.framework(name, role, suppressed=frozenset({role}))
    assert cpus(h) == {"f": 8}
    h.task("holder", "a0", "cpus:1", role="c")
    assert cpus(h) == {"f": 4, "holder": 4}
    h.change_framework("needy", needs=(need("cpus:1", role="d"),))
    assert set(cpus(h)) == {"f", "holder", "needy"}


def test_operator_guarantee_is_deducted_first_and_the_rest_is_shared():
    h = cluster({"q": RolePolicy(guarantee={"cpus": 2000})})
    h.framework("f", "q")
    h.framework("g", "a")
    h.framework("h", "b")
    assert cpus(h) == {"f": 2, "g": 3, "h": 3}
    # It gets a fair share of the resources that the guarantee does not mention.
    assert h.guaranteed("f", "mem") == pytest.approx(8192 / 3, abs=0.001)


def test_unused_operator_guarantee_is_not_redistributed():
    h = cluster({"q": RolePolicy(guarantee={"cpus": 6000})})
    h.framework("g", "a")
    assert cpus(h) == {"g": 2}


def test_guarantee_above_cluster_capacity_leaves_nothing_for_others():
    h = cluster({"q": RolePolicy(guarantee={"cpus": 100_000})})
    h.framework("f", "q")
    h.framework("g", "a")
    assert h.guaranteed("f") == 100
    assert h.guaranteed("g") == 0


def test_only_operator_guarantees_apply_when_fair_guarantees_are_off():
    h = cluster({"q": RolePolicy(guarantee={"cpus": 2000})}, fair_guarantee=False)
    h.framework("f", "q")
    h.framework("g", "a")
    assert h.allocator.guarantees(h.cluster) == {"f": {"cpus": 2000}}


def test_scarce_resources_such_as_gpus_get_no_fair_guarantee():
    policies = {"q": RolePolicy(guarantee={"gpus": 1000})}
    h = cluster(policies, resources="cpus:4;mem:4096;gpus:2")
    h.framework("f", "q", gpu_capable=True)
    h.framework("g", "a", gpu_capable=True)
    assert h.guaranteed("f", "gpus") == 1
    assert "gpus" not in h.allocator.guarantees(h.cluster)["g"]


def test_guarantee_is_divided_down_the_role_tree():
    h = cluster(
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
    assert cpus(h) == {"f": 2, "g": 3, "h": 1, "other": 2}
    roles = h.allocator.guaranteed(h.cluster)
    assert roles.of_role("org")["cpus"] == 6000
    assert roles.of_role("org/web")["cpus"] == 3000


def test_nested_roles_share_the_guarantee_of_their_top_level_role():
    h = cluster()
    h.framework("f", "a/b/c")
    h.framework("g", "a/d")
    h.framework("h", "z")
    assert cpus(h) == {"f": 2, "g": 2, "h": 4}


def test_nested_role_guarantee_gives_its_ancestors_no_extra_fair_share():
    h = cluster({"a/b/c": RolePolicy(guarantee={"cpus": 2000})})
    h.framework("f", "a/b/c")
    h.framework("g", "z")
    assert cpus(h) == {"f": 2, "g": 6}


def test_error_reading_one_frameworks_holdings_does_not_affect_others():
    h = cluster()
    h.framework("f", "a")
    h.framework("bad", "b", suppressed=frozenset({"b"}))
    original = h.cluster.held

    def held(framework_id, role):
        if framework_id == "bad":
            raise RuntimeError("it burst")
        return original(framework_id, role)

    h.cluster.held = held
    assert cpus(h) == {"f": 8}
    assert "it burst" in h.allocator.failures()["bad"].reason


@pytest.mark.parametrize("weight", [1e308, 5e-324])
def test_equal_extreme_weights_divide_the_cluster_evenly(weight):
    h = cluster({"a": RolePolicy(weight=weight), "b": RolePolicy(weight=weight)})
    h.framework("f", "a")
    h.framework("g", "b")
    assert cpus(h) == {"f": 4, "g": 4}


def test_huge_weight_leaves_other_roles_no_guarantee():
    h = cluster({"a": RolePolicy(weight=1e308)})
    h.framework("f", "a")
    h.framework("g", "b")
    assert cpus(h) == {"f": 8}
