import pytest

from master.allocator.quota import Cap, Quota
from mesos_py.policy import RolePolicy


class View:
    def __init__(self, **held):
        self.held = held

    def held_under(self, role):
        found = self.held.get(role, {})
        if isinstance(found, Exception):
            raise found
        return found


def quota(free, policies, **held):
    made = Quota(policies)
    made.begin(View(**held), {"": {"cpus": free}} if isinstance(free, int) else free)
    return made


def test_no_allocation_caps_apply_without_guarantees_or_limits():
    made = Quota({"r": RolePolicy(weight=2.0)})
    assert not made
    made.begin(View(), {})
    assert made.caps("r", own=False) == {}
    assert not made.has_unmet_guarantee


def test_role_is_capped_at_its_guarantee_plus_unguaranteed_capacity():
    policies = {"r": RolePolicy(guarantee={"cpus": 4})}
    made = quota(10, policies)
    assert made.caps("r", own=False) == {"cpus": Cap(10, "quota")}
    assert made.caps("s", own=False) == {"cpus": Cap(6, "quota")}
    assert made.owed("r/below") == {"cpus": 4}
    assert made.owed("s") == {}


def test_overcommitted_guarantees_cap_each_role_at_its_own_guarantee():
    policies = {role: RolePolicy(guarantee={"cpus": 8}) for role in "rs"}
    made = quota(10, policies)
    assert made.caps("x", own=False) == {"cpus": Cap(0, "quota")}
    assert made.caps("r", own=False) == {"cpus": Cap(8, "quota")}


def test_other_roles_guarantees_do_not_cap_a_role_on_its_dedicated_agents():
    policies = {"r": RolePolicy(guarantee={"cpus": 9})}
    assert quota(10, policies).caps("s", own=True) == {}


def test_subrole_guarantees_are_set_aside_within_the_parent_limit():
    policies = {"r": RolePolicy(limit={"cpus": 10}), "r/x": RolePolicy(guarantee={"cpus": 4})}
    made = quota(100, policies, r={"cpus": 3})
    assert made.caps("r/y", own=False)["cpus"] == Cap(3, "limit", "r")
    assert made.caps("r/x", own=False)["cpus"] == Cap(7, "limit", "r")
    assert made.caps("r", own=False)["cpus"] == Cap(3, "limit", "r")


def test_parent_limit_below_the_sum_of_guarantees_is_usable_only_by_guaranteed_subroles():
    policies = {
        "r": RolePolicy(limit={"cpus": 2}),
        "r/x": RolePolicy(guarantee={"cpus": 2}),
        "r/y": RolePolicy(guarantee={"cpus": 2}),
    }
    made = quota(100, policies)
    assert made.surplus("cpus") == (100, 2)
    assert made.caps("r/x", own=False)["cpus"].maximum == 2
    assert made.caps("r/z", own=False)["cpus"].maximum == 0


def test_free_dedicated_agents_count_towards_the_guarantees_of_role_and_ancestors():
    policies = {
        "r": RolePolicy(guarantee={"cpus": 6}),
        "r/x": RolePolicy(guarantee={"cpus": 4}),
    }
    made = quota({"": {"cpus": 10}, "r/x": {"cpus": 3}}, policies)
    assert made.surplus("cpus") == (10, 3)
    made.charge("r/x", {"cpus": 2, "mem": 7}, "r/x")
    assert made.surplus("cpus") == (10, 3)
    made.charge("r/x", {"cpus": 1}, "")
    assert made.surplus("cpus") == (9, 2)


def test_error_reading_a_roles_usage_affects_only_its_subtree():
    policies = {"r": RolePolicy(guarantee={"cpus": 4}), "s": RolePolicy(limit={"cpus": 4})}
    made = quota(10, policies, r=OSError("not now"))
    with pytest.raises(OSError, match="not now"):
        made.caps("r/x", own=False)
    assert made.caps("s", own=False)["cpus"].maximum == 4
    assert made.caps("t", own=False)["cpus"].maximum == 6, "all of it is kept"
