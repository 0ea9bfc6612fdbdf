import pytest

from master.allocator.drf import DrfAllocator
from mesos_py.allocation import AllocatorOptions, Need
from mesos_py.constraints import Constraint, Host
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import (
    AllocatorHarness,
    RaisingConstraint,
    only_hosts,
    winners,
)


def harness(**policies: RolePolicy) -> AllocatorHarness:
    options = AllocatorOptions(policies=policies)
    return AllocatorHarness(DrfAllocator(options), options)


def needs(text: str, count: int = 1, role: str = "*", **fields) -> tuple[Need, ...]:
    return (Need(role, Resources.parse(text), count, mandatory=True, **fields),)


def why(h: AllocatorHarness, framework_id: str = "f") -> str:
    h.cycle()
    return h.allocator.waiting().get(framework_id, "")


def test_resource_need_above_cluster_capacity_is_explained_with_both_totals():
    h = harness()
    h.agent("a", "cpus:4;mem:100")
    h.framework("f", needs=needs("cpus:3", 2))
    assert why(h) == (
        "it needs 6 cpus, or 6 including other needs and guarantees, but active agents have 4"
    )


def test_resource_need_that_fits_no_single_agent_is_named_in_the_wait_reason():
    h = harness()
    for name in "ab":
        h.agent(name, "cpus:2;mem:100")
    h.framework("f", needs=needs("cpus:3", name="trainer"))
    assert why(h) == "1 of 1 x 'trainer' (cpus:3) do not fit on any eligible agent"


@pytest.mark.parametrize(
    ("resources", "fields"),
    [
        ("cpus:4;mem:100", {"constraints": {"*": only_hosts("b")}}),
        ("cpus:4;mem:100", {"constraints": {"*": RaisingConstraint(())}}),
        ("cpus:4;mem:100;gpus:1", {}),
    ],
)
def test_ineligible_agents_do_not_count_for_framework_admission(resources, fields):
    h = harness()
    h.agent("a", resources)
    h.framework("f", needs=needs("cpus:1"), **fields)
    assert "do not fit" in why(h)


def test_inactive_agent_does_not_count_for_framework_admission_until_reactivated():
    h = harness()
    h.agent("a", "cpus:4;mem:100", active=False)
    h.framework("f", needs=needs("cpus:1"))
    assert "active agents have 0" in why(h)
    h.change_agent("a", active=True)
    assert why(h) == ""


def test_framework_admission_fits_pinned_needs_first_and_only_on_their_agent():
    h = harness()
    h.agent("a", "cpus:4;mem:100")
    h.agent("b", "cpus:4;mem:100")
    h.framework("f", needs=needs("cpus:4"))
    h.framework("g", needs=needs("cpus:4", agent_id="a"))
    h.framework("x", needs=needs("cpus:1", agent_id="nowhere"))
    h.cycle()
    # `f` was first placed on agent a, and is moved.
    assert set(h.allocator.waiting()) == {"x"}
    assert "cpus" in h.allocator.waiting()["x"]


def test_framework_admission_checks_specific_ports_not_just_quantities():
    h = harness()
    h.agent("a", "cpus:4;mem:100;ports:[1-4]")
    h.framework("f", needs=needs("cpus:1;ports:[9-9]"))
    assert "ports:[9-9]" in why(h)
    h.change_framework("f", needs=needs("cpus:1;ports:[4-4]"))
    assert why(h) == ""
    h.change_framework("f", needs=needs("cpus:1;ports:[4-4]", 2))
    assert "1 of 2" in why(h)


def test_framework_admission_respects_the_limit_of_an_ancestor_role():
    h = harness(top=RolePolicy(limit={"cpus": 3000}))
    h.agent("a", "cpus:9;mem:100")
    h.framework("f", "top/x", needs=needs("cpus:2", role="top/x"))
    h.framework("g", "top/y", needs=needs("cpus:2", role="top/y"))
    assert why(h) == ""
    assert why(h, "g") == "4 cpus are mandatory in role 'top', which is limited to 3"
    h.rule("top", limit={"cpus": 4000})
    assert why(h, "g") == ""


def test_framework_admission_leaves_capacity_for_other_roles_guarantees():
    h = harness(r=RolePolicy(guarantee={"cpus": 3000}))
    h.agent("a", "cpus:4;mem:100")
    h.framework("f", "other", needs=needs("cpus:2", role="other"))
    h.framework("g", "r/x", needs=needs("cpus:2", role="r/x"))
    assert "or 5 including other needs and guarantees, but active agents have 4" in why(h)
    assert why(h, "g") == "", "what it needs is inside what its role is guaranteed"


def test_framework_admission_fits_a_roles_needs_on_its_dedicated_agent_first():
    h = harness(r=RolePolicy(agents=frozenset({"mine"})))
    h.agent("a", "cpus:4;mem:100")
    h.agent("mine", "cpus:4;mem:100")
    h.framework("f", "r", needs=needs("cpus:4", role="r"))
    h.framework("g", "s", needs=needs("cpus:4", role="s"))
    h.framework("x", "s", needs=needs("cpus:1", role="s"))
    h.cycle()
    assert set(h.allocator.waiting()) == {"x"}


def test_later_smaller_framework_is_admitted_ahead_of_one_that_does_not_fit():
    h = harness()
    h.agent("a", "cpus:4;mem:100")
    h.framework("f", needs=needs("cpus:5"))
    h.framework("g", needs=needs("cpus:4"))
    assert why(h)
    assert winners(h.held) == [("g", "a")]


def test_admission_wait_reason_counts_the_frameworks_admitted_earlier():
    h = harness()
    h.agent("a", "cpus:4;mem:100")
    h.agent("b", "cpus:4;mem:100")
    h.framework("f", needs=needs("cpus:3", 2))
    h.framework("g", needs=needs("cpus:2"))
    assert why(h, "g").endswith("given the needs of 1 framework admitted earlier")


def test_framework_admission_is_rechecked_when_resource_needs_grow_but_not_shrink():
    h = harness()
    h.agent("a", "cpus:4;mem:100")
    h.framework("f", needs=needs("cpus:1", 4))
    assert why(h) == ""
    h.change_agent("a", total=Resources.parse("cpus:4;mem:100"), active=False)
    h.change_framework("f", needs=needs("cpus:1", 3))
    assert why(h) == "", "what fits less is no reason to be put out"
    h.change_agent("a", active=True)
    h.change_framework("f", needs=needs("cpus:1", 5))
    assert why(h)


def test_not_admitted_explanation_is_the_same_before_and_after_an_allocation_cycle():
    h = harness()
    h.agent("a", "cpus:4;mem:100")
    h.framework("f", needs=needs("cpus:9"))
    # Explain before the first cycle, when no admission decision has been made.
    (skip,) = h.allocator.explain("f", h.cluster, h.now_s)
    assert skip.code == "not-admitted"
    assert why(h, "b") == ""
    assert h.cycle() == []
    assert skip.message.endswith(h.allocator.waiting()["f"])


class CountingConstraint(Constraint):
    """A constraint that allows every host and counts its evaluations."""

    asked = 0

    def allows(self, host: Host) -> bool:
        CountingConstraint.asked += 1
        return True


def test_admission_constraint_is_evaluated_per_agent_not_per_need():
    h = harness()
    for number in range(20):
        h.agent(f"a{number}", "cpus:4;mem:100")
    many = tuple(one for size in range(1, 41) for one in needs(f"cpus:1;mem:{size}"))
    CountingConstraint.asked = 0
    h.framework("f", needs=many, constraints={"*": CountingConstraint(((),))})
    assert why(h) == ""
    # The offers that follow also evaluate it, as does the harness that checks them.
    assert CountingConstraint.asked <= 3 * 20


def test_guarantee_covered_by_reservations_does_not_block_admission_of_others():
    options = AllocatorOptions(policies={"a": RolePolicy(guarantee={"cpus": 4000})})
    h = AllocatorHarness(DrfAllocator(options), options)
    h.agent("one", "cpus(a/x):4;mem(a/x):10")
    h.agent("two", "cpus:8;mem:1000")
    h.framework("b", "b", needs=(Need("b", Resources.parse("cpus:8;mem:10"), 1, "", True),))
    assert why(h, "b") == ""
    assert [grant.agent_id for grant in h.held] == ["two"]
