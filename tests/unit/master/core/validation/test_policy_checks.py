"""Consistency rules for role policies, one by one."""

import pytest

from master.core.validation.policy_checks import find_violations
from mesos_py.policy import RolePolicy


def guaranteed(cpus, **more):
    return RolePolicy(guarantee={"cpus": cpus * 1000}, **more)


def limited(cpus):
    return RolePolicy(limit={"cpus": cpus * 1000})


def kept(*agents):
    return RolePolicy(agents=frozenset(agents))


def found(policies, total=0, hosts=None):
    """Return each violation as described for each role involved."""
    listed = find_violations(policies, {"cpus": total * 1000}, hosts or {})
    return [f"{s.role} {s.field} {s.value}: {s.reason}" for p in listed for s in p.sides]


@pytest.mark.parametrize(
    "policies",
    [
        {},
        {"a": guaranteed(10)},
        {"a": guaranteed(6), "b": guaranteed(4)},
        {"a": guaranteed(10), "a/b": guaranteed(6), "a/c": guaranteed(4)},
        {"a/b": guaranteed(6), "a/c": guaranteed(4)},
        {"a": limited(10), "a/b": guaranteed(6), "a/c": guaranteed(4)},
        {"a": limited(5), "a/b": limited(5), "ab": limited(9)},
        {"a": RolePolicy(limit={"cpus": 1}), "a/b": RolePolicy(limit={"mem": 10**6})},
        {"a": kept("h1"), "a/b": kept("h1"), "a/b/c": kept("h1")},
        {"a": kept("h1"), "b": kept("h2")},
    ],
)
def test_consistent_role_policies_have_no_violations(policies):
    assert found(policies, total=10) == []


def test_child_guarantees_above_the_parent_guarantee_are_a_violation():
    policies = {"a": guaranteed(9), "a/b": guaranteed(6), "a/c": guaranteed(4)}
    assert found(policies, total=100) == [
        "a/b guarantees.cpus 6: the guarantees below a come to 10 cpus, a has 9",
        "a/c guarantees.cpus 4: the guarantees below a come to 10 cpus, a has 9",
        "a guarantees.cpus 9: the guarantees below it come to 10 cpus",
    ]


def test_guarantee_is_checked_against_the_nearest_guaranteed_ancestor():
    policies = {"a": guaranteed(9), "a/b/c": guaranteed(6), "a/d": guaranteed(4)}
    assert len(found(policies, total=100)) == 3
    between = {**policies, "a/b": guaranteed(5)}
    assert found(between, total=100)[0] == (
        "a/b/c guarantees.cpus 6: the guarantees below a/b come to 6 cpus, a/b has 5"
    )


def test_parent_guarantee_of_another_resource_does_not_cover_the_child():
    policies = {"a": RolePolicy(guarantee={"mem": 1}), "a/b": guaranteed(6)}
    assert found(policies, total=5)[0].startswith("a/b guarantees.cpus 6: all guarantees come to 6")


def test_descendant_guarantees_above_a_roles_limit_are_a_violation():
    policies = {
        "a": limited(9),
        "a/b": guaranteed(6),
        "a/c/d": guaranteed(4),
        "a/c/d/e": limited(1),
    }
    assert found(policies, total=100) == [
        "a/b guarantees.cpus 6: the guarantees below a come to 10 cpus, its limit is 9",
        "a/c/d guarantees.cpus 4: the guarantees below a come to 10 cpus, its limit is 9",
        "a limits.cpus 9: the guarantees below it come to 10 cpus",
    ]


def test_force_can_override_only_role_policy_violations_of_cluster_capacity():
    (problem,) = find_violations({"a": guaranteed(6), "b": guaranteed(5)}, {"cpus": 10_000}, {})
    assert (problem.name, problem.wanted, problem.available) == ("cpus", 11_000, 10_000)
    assert problem.forceable
    assert problem.excess == 1000
    assert problem.sides[1].reason == "all guarantees come to 11 cpus, the cluster has 10"
    policies = {"a": guaranteed(1), "a/b": guaranteed(2)}
    assert not any(each.forceable for each in find_violations(policies, {"cpus": 10_000}, {}))


def test_guarantee_of_a_resource_absent_from_the_cluster_is_a_violation():
    (problem,) = find_violations({"a": RolePolicy(guarantee={"tapes": 1500})}, {"cpus": 10_000}, {})
    assert problem.sides[0].reason == "all guarantees come to 1.5 tapes, the cluster has 0"


def test_limit_above_an_ancestors_limit_is_a_violation():
    policies = {"a": limited(5), "a/b/c": limited(6)}
    assert found(policies) == [
        "a/b/c limits.cpus 6: is above the limit of a, 5",
        "a limits.cpus 5: is below the limit of a/b/c, 6",
    ]


def test_agent_dedicated_to_two_unrelated_roles_is_a_violation():
    assert found({"a": kept("h1", "h2"), "b": kept("h2"), "ab": kept("h3")}) == [
        "b agents h2: is reserved for a",
        "a agents h2: is reserved for b",
    ]


def test_dedicated_agent_conflict_is_detected_across_id_and_hostname():
    policies = {"a": kept("h1"), "b": kept("S7")}
    assert found(policies, hosts={"h1": ["S6", "S7"]})[0] == "b agents S7: is reserved for a"
    assert found(policies, hosts={"h1": ["S6"], "h2": ["S7"]}) == []


def test_multi_agent_host_dedicated_to_two_roles_yields_one_violation():
    policies = {"a": kept("h1"), "b": kept("h1")}
    assert len(list(find_violations(policies, {}, {"h1": ["S1", "S2", "S3"]}))) == 1
