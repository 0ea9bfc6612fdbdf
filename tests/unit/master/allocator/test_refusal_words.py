from dataclasses import replace

from master.allocator.drf import DrfAllocator
from mesos_py.allocation import AllocatorOptions
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness, only_hosts


def harness(**options) -> AllocatorHarness:
    chosen = AllocatorOptions(**options)
    return AllocatorHarness(DrfAllocator(chosen), chosen)


def explained_reasons(h: AllocatorHarness, framework_id: str = "f") -> list[tuple[str, str]]:
    skips = h.allocator.explain(framework_id, h.cluster, h.now_s)
    return [(skip.code, skip.message) for skip in skips]


def test_role_limit_explanation_names_the_role_and_its_usage():
    h = harness(policies={"top": RolePolicy(limit={"cpus": 4000})})
    h.framework("f", "top/x")
    h.agent("a", "cpus:4;mem:100")
    h.cycle()
    h.agent("b", "cpus:4;mem:100")
    assert explained_reasons(h)[1] == ("limit", "b: role 'top' is limited to 4 CPUs and uses 4")


def test_explain_names_the_subrole_guarantees_that_exhaust_a_role_limit():
    policies = {
        "top": RolePolicy(limit={"cpus": 4000}),
        "top/y": RolePolicy(guarantee={"cpus": 4000}),
        "elsewhere": RolePolicy(guarantee={"cpus": 1000}),
    }
    h = harness(policies=policies)
    h.framework("f", "top/x")
    h.agent("a", "cpus:9;mem:100")
    assert explained_reasons(h) == [
        (
            "limit",
            "a: role 'top' is limited to 4 CPUs and uses 0, 4 are set aside for the guarantees of "
            "its subroles: role 'top/y' lacks 4 of 4",
        )
    ]


def test_quota_explanation_names_the_role_with_the_unmet_guarantee():
    h = harness(policies={"r": RolePolicy(guarantee={"cpus": 8000})})
    h.framework("f", "other")
    h.agent("a", "cpus:4;mem:100")
    assert explained_reasons(h) == [
        (
            "quota",
            "a: the cluster has 4 CPUs free, and guarantees promise 8: role 'r' lacks 8 of 8",
        )
    ]


def test_quota_explanation_lists_the_largest_guarantees_and_counts_the_rest():
    policies = {f"r{n}": RolePolicy(guarantee={"cpus": 1000 * n}) for n in range(1, 6)}
    h = harness(policies=policies)
    h.framework("f", "other")
    h.agent("a", "cpus:4;mem:100")
    ((_, text),) = explained_reasons(h)
    assert "role 'r5' lacks 5 of 5, role 'r4' lacks 4 of 4, role 'r3'" in text
    assert text.endswith("2 more roles have unmet guarantees")


def test_reserved_agent_explanation_names_the_owning_role():
    h = harness(policies={"r": RolePolicy(agents=frozenset({"a"}))})
    h.framework("f", "other")
    h.agent("a")
    assert explained_reasons(h) == [("reserved", "a: reserved for role 'r' and its subroles")]


def test_offer_too_small_explanation_states_the_minimum_offer_share():
    h = harness(min_offer_share=0.5)
    h.framework("f")
    h.agent("a", "cpus:4;mem:400")
    h.use(h.cycle()[0], "cpus:3;mem:100", seconds=0)
    assert explained_reasons(h) == [
        ("too-small", "a: cpus:1;mem:300 is free; the minimum offer is 50% of cpus:4;mem:400")
    ]


def test_offer_too_small_explanation_excludes_other_roles_reservations():
    h = harness(min_offer_share=0.5)
    h.framework("f")
    h.agent("a", "cpus:4;mem:400;cpus(b):8;mem(b):100")
    h.use(h.cycle()[0], "cpus:3;mem:100", seconds=0)
    assert explained_reasons(h) == [
        ("too-small", "a: cpus:1;mem:300 is free; the minimum offer is 50% of cpus:4;mem:400")
    ]


def test_offer_too_small_explanation_shows_the_roles_free_reserved_resources():
    h = harness(min_offer_share=0.5)
    h.framework("f", "b", min_free={"b": [Resources.of(cpus=2)]})
    h.agent("a", "cpus:4;mem:400;cpus(b):2")
    grant = h.cycle()[0]
    h.give_back(grant)
    used = Resources.parse_reserved("cpus:4;mem:100;cpus(b):1")
    h.cluster.hold(replace(grant, resources=used))
    assert explained_reasons(h) == [
        ("too-small", "a: at most cpus(b):1 can be offered at a time; the minimum offer is cpus:2")
    ]


def test_explanation_reports_a_minimum_offer_above_max_offer():
    h = harness(max_offer=Resources.of(cpus=2))
    h.framework("f", min_free={"*": [Resources.of(cpus=3)]})
    h.agent("a", "cpus:4;mem:400")
    assert explained_reasons(h) == [
        (
            "too-small",
            "a: at most cpus:2;mem:400 can be offered at a time; the minimum offer is cpus:3",
        )
    ]


def test_explanation_reports_capacity_restricted_to_short_tasks():
    h = harness(short_share=0.5, short_max_s=30.0)
    h.framework("f", min_free={"*": [Resources.of(cpus=3)]})
    h.agent("a", "cpus:4;mem:400")
    assert explained_reasons(h) == [
        (
            "short-only",
            "a: cpus:4;mem:400 is free, part of it for tasks of at most 30 s only, "
            "cpus:2;mem:200 for longer ones",
        )
    ]


def test_declined_partial_offer_is_explained_with_its_remaining_time():
    h = harness(policies={"r": RolePolicy(limit={"cpus": 2000})})
    h.framework("f", "r")
    h.agent("a", "cpus:4;mem:100")
    h.decline(h.cycle()[0], seconds=7)
    ((code, text),) = explained_reasons(h)
    assert code == "filtered"
    assert "offered again in 7.0 s" in text


def test_explain_reports_outranked_when_another_framework_would_use_up_the_role_limit():
    h = harness(policies={"r": RolePolicy(limit={"cpus": 1000})})
    h.framework("a-first", "r")
    h.framework("f", "r")
    h.agent("a", "cpus:1;mem:100")
    h.agent("b", "cpus:4;mem:100")
    codes = {code for code, _ in explained_reasons(h)}
    assert codes == {"outranked"}


def test_framework_granted_all_unguaranteed_resources_is_not_counted_as_skipped():
    h = harness(policies={"r": RolePolicy(guarantee={"cpus": 1000})})
    h.framework("g", "r", constraints={"r": only_hosts("elsewhere")})
    h.framework("f", "other")
    h.agent("a", "cpus:4;mem:100")
    (grant,) = h.cycle()
    assert (grant.framework_id, grant.resources.scalar("cpus")) == ("f", 3)
    assert h.allocator.passed_over("f") == []
