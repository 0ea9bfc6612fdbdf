import math
from dataclasses import replace

import pytest

from master.allocator.roles import MAX_RECENT_GRANTS, Contender, Roster
from mesos_py.allocation import AllocatorOptions, FrameworkRow
from mesos_py.constraints import Constraint, Host
from mesos_py.errors import InvalidValue
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import only_hosts

ROW = FrameworkRow("f", "name", ("r", "s"))


@pytest.fixture
def roster() -> Roster:
    return Roster(AllocatorOptions())


def roles(contenders) -> list[str]:
    return [contender.role for contender in contenders]


def test_new_framework_competes_for_offers_in_each_of_its_roles(roster):
    assert roles(roster.change(ROW).woken) == ["r", "s"]
    assert list(roster.roles) == ["r", "s"]


def test_duplicate_role_in_a_framework_counts_once(roster):
    assert roles(roster.change(replace(ROW, roles=("r", "r"))).woken) == ["r"]
    assert roles(roster.remove("f").deactivated) == ["r"]


def test_unchanged_framework_is_not_reconsidered_for_offers(roster):
    roster.change(replace(ROW, constraints={"r": only_hosts("a")}))
    shift = roster.change(replace(ROW, constraints={"r": only_hosts("a")}))
    assert (shift.woken, shift.deactivated) == ([], [])


@pytest.mark.parametrize(
    ("changes", "woken"),
    [
        ({"constraints": {"r": only_hosts("a")}}, ["r"]),
        ({"min_free": {"s": [Resources.of(cpus=1)]}}, ["s"]),
        ({"gpu_capable": True}, ["r", "s"]),
        ({"roles": ("r", "s", "t")}, ["t"]),
        ({"name": "another"}, []),
    ],
)
def test_updated_framework_is_reconsidered_for_offers_only_in_roles_that_may_accept_more(
    roster, changes, woken
):
    roster.change(ROW)
    shift = roster.change(replace(ROW, **changes))
    assert roles(shift.woken) == woken
    assert shift.deactivated == []


def test_changed_inactive_framework_is_not_reconsidered_for_offers(roster):
    roster.change(replace(ROW, active=False))
    shift = roster.change(replace(ROW, active=False, gpu_capable=True))
    assert (shift.woken, shift.deactivated) == ([], [])
    assert roles(roster.change(replace(ROW, gpu_capable=True)).woken) == ["r", "s"]


def test_suppression_applies_per_role(roster):
    roster.change(ROW)
    assert roles(roster.change(replace(ROW, suppressed=frozenset({"s"}))).deactivated) == ["s"]
    assert list(roster.roles["r"].contending) == ["f"]
    assert list(roster.roles["s"].contending) == []
    assert roles(roster.change(ROW).woken) == ["s"]


def test_framework_reactivation_clears_the_declined_flag_but_keeps_the_last_grant_time(roster):
    roster.change(ROW)
    contender = roster.contender("f", "r")
    contender.declined = True
    contender.granted_at = 9
    roster.change(replace(ROW, active=False))
    roster.change(ROW)
    assert roster.contender("f", "r") is contender
    assert (contender.declined, contender.granted_at) == (False, 9)


def test_allocator_forgets_dropped_roles_and_removed_frameworks(roster):
    roster.change(ROW)
    assert roles(roster.change(replace(ROW, roles=("s",))).deactivated) == ["r"]
    assert list(roster.roles) == ["s"]
    assert roles(roster.remove("f").deactivated) == ["s"]
    assert roster.roles == {}
    assert roster.row("f") is None
    assert list(roster.all_contenders()) == []
    assert roster.remove("f").deactivated == []


def test_removed_framework_stops_competing_for_offers(roster):
    roster.change(ROW)
    contender = roster.contender("f", "r")
    roster.remove("f")
    assert not contender.contending


def test_weighted_role_is_kept_after_its_last_framework_leaves():
    roster = Roster(AllocatorOptions(policies={"r": RolePolicy(weight=3.0)}))
    roster.change(ROW)
    assert roster.roles["r"].weight == 3.0
    roster.remove("f")
    assert list(roster.roles) == ["r"]
    assert roster.roles["r"].weight == 3.0


@pytest.mark.parametrize("weight", [0.0, -1.0, math.nan, math.inf])
def test_non_positive_or_non_finite_weight_is_rejected(weight):
    with pytest.raises(InvalidValue, match=r"weights\[r\]"):
        Roster(AllocatorOptions(policies={"r": RolePolicy(weight=weight)}))


def test_role_is_marked_declined_once_all_its_active_frameworks_decline_offers(roster):
    roster.change(ROW)
    roster.change(FrameworkRow("g", "g", ("r",)))
    roster.change(FrameworkRow("h", "h", ("r",), active=False))
    roster.contender("f", "r").declined = True
    assert not roster.roles["r"].declined()
    roster.contender("g", "r").declined = True
    assert roster.roles["r"].declined()


def test_offer_constraint_result_is_cached_until_the_host_or_constraint_changes(roster):
    asked = []

    class Asked(Constraint):
        def allows(self, host):
            asked.append(host.hostname)
            return True

    host = Host("a", {})
    roster.change(replace(ROW, constraints={"r": Asked(())}))
    contender = roster.contender("f", "r")
    assert contender.allows("a", host)
    assert contender.allows("a", host)
    assert asked == ["a"]
    assert contender.allows("a", Host("renamed", {}))
    assert asked == ["a", "renamed"]
    roster.change(replace(ROW, constraints={"r": only_hosts("b")}))
    assert not contender.allows("a", host)


def test_forgetting_an_agent_clears_its_cached_grants_and_constraint_results(roster):
    roster.change(replace(ROW, constraints={"r": only_hosts("a")}))
    contender = roster.contender("f", "r")
    contender.allows("a", Host("a", {}))
    contender.granted["a"] = Resources.of(cpus=1)
    contender.forget_agent("a")
    assert contender.granted == {}
    assert contender._allowed == {}  # only visible internally


def test_role_tree_includes_implicit_parent_roles(roster):
    roster.change(replace(ROW, roles=("a/b/c", "a")))
    assert list(roster.roles) == ["a/b/c", "a"]
    assert list(roster.tree) == ["a", "a/b", "a/b/c"]
    node = roster.tree["a/b/c"]
    assert (node.parent.name, node.parent.parent.name) == ("a/b", "a")
    assert node.parent.parent.parent is roster.root
    assert roster.tree["a"] is roster.roles["a"]


def test_role_tree_counts_the_frameworks_competing_for_offers_in_each_subtree(roster):
    roster.change(replace(ROW, roles=("a", "a/b/c")))
    roster.change(FrameworkRow("g", "g", ("a/b/c",)))
    roster.change(FrameworkRow("h", "h", ("a/b",), active=False))

    def competing():
        return {name: node.competing for name, node in roster.tree.items()}

    assert competing() == {"a": 3, "a/b": 2, "a/b/c": 2}
    assert roster.root.competing == 3
    roster.change(replace(ROW, roles=("a", "a/b/c"), suppressed=frozenset({"a/b/c"})))
    assert competing() == {"a": 2, "a/b": 1, "a/b/c": 1}
    roster.remove("g")
    roster.remove("h")
    assert competing() == {"a": 1, "a/b": 0, "a/b/c": 0}
    roster.remove("f")
    assert roster.root.competing == 0


def test_role_is_a_branch_node_only_while_a_subrole_competes_for_offers(roster):
    roster.change(replace(ROW, roles=("a", "a/b")))
    assert roster.tree["a"].branches
    roster.change(replace(ROW, roles=("a", "a/b"), suppressed=frozenset({"a/b"})))
    assert not roster.tree["a"].branches
    assert not roster.tree["a/b"].branches


def test_removing_a_role_prunes_its_unused_implicit_parents(roster):
    roster.change(replace(ROW, roles=("a/b/c", "a/d")))
    roster.change(replace(ROW, roles=("a/d",)))
    assert list(roster.tree) == ["a", "a/d"]
    roster.remove("f")
    assert (roster.tree, roster.root.children) == ({}, {})


def test_parent_role_policy_applies_and_outlives_its_frameworks(roster):
    roster.set_policy("a", RolePolicy(weight=2.0))
    roster.change(replace(ROW, roles=("a/b",)))
    assert roster.tree["a/b"].parent.weight == 2.0
    roster.set_policy("a", RolePolicy())
    assert list(roster.roles) == ["a/b"]
    assert list(roster.tree) == ["a", "a/b"]
    roster.set_policy("a", RolePolicy(weight=3.0))
    roster.remove("f")
    assert list(roster.tree) == ["a"]


def test_last_resource_grant_time_is_recorded_along_the_role_path(roster):
    roster.change(replace(ROW, roles=("a", "a/b", "a/c")))
    contender = roster.contender("f", "a/b")
    contender.declined = True
    roster.granted(contender, 7)
    assert (contender.granted_at, contender.declined) == (7, False)
    roster.granted(roster.contender("f", "a"), 9)
    numbers = {n: (node.granted_at, node.own_granted_at) for n, node in roster.tree.items()}
    assert numbers == {"a": (9, 9), "a/b": (7, 7), "a/c": (0, 0)}


def test_parent_role_is_marked_declined_only_once_its_subroles_also_decline_offers(roster):
    roster.change(replace(ROW, roles=("a", "a/b/c")))
    roster.contender("f", "a").declined = True
    assert roster.tree["a"].own_declined()
    assert not roster.tree["a"].declined()
    roster.contender("f", "a/b/c").declined = True
    assert roster.tree["a"].declined()


def test_role_nested_a_thousand_levels_deep_can_be_added_and_removed(roster):
    deep = "/".join("x" * 1000)
    roster.change(replace(ROW, roles=(deep,)))
    assert roster.root.competing == 1
    assert not roster.tree["x"].declined()
    roster.remove("f")
    assert roster.tree == {}


def test_allocator_remembers_only_a_frameworks_most_recent_grants():
    contender = Contender("f", "*")
    some = Resources.parse("cpus:1")
    for number in range(MAX_RECENT_GRANTS + 500):
        contender.record_grant(f"a{number}", some)
        contender.record_grant("often", some)
    assert len(contender.granted) == MAX_RECENT_GRANTS
    assert {"often", f"a{MAX_RECENT_GRANTS + 499}"} < contender.granted.keys()
    assert contender.granted_short == {}
