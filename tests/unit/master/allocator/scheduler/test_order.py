"""The order in which free resources go to waiting work."""

import pytest

from master.allocator.drf import DrfAllocator
from master.allocator.lottery import LotteryAllocator
from master.allocator.priority import PriorityAllocator
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import winners
from tests.kit.master.revocable import SLOT, RevocableHarness, cluster, cpus_of, hog, holder, need

ALLOCATORS = [DrfAllocator, PriorityAllocator]


def beside_a_greedy_one(count, disk=0, **options):
    """Return a harness in which `f` runs the `count` tasks that it needs and `greedy` runs all
    others.
    """
    h = RevocableHarness(**options)
    h.framework("greedy", "g")
    h.agent("a", f"cpus:8;mem:512;disk:{disk}" if disk else "cpus:8;mem:512")
    h.fill("greedy", "a", SLOT, 8 - count, role="g")
    names = h.fill("f", "a", SLOT, count)
    h.framework("f", needs=(need(SLOT, count),))
    for grant in h.cycle():
        h.decline(grant, 3600.0)
    return h, names


# ---- Frameworks with and without needs -----------------------------------------------------------


def test_framework_with_unmet_needs_is_served_first_only_up_to_its_guarantee():
    h = RevocableHarness()
    h.framework("poor", "p")
    h.agent("a", "cpus:8;mem:512")
    h.fill("f", "a", SLOT, 2)
    # Its guarantee of 4 covers only 2 of the 3 slots that it still needs.
    h.framework("f", needs=(need(SLOT, 5),))
    assert cpus_of(h.cycle()) == {"f": 2, "poor": 4}


def test_unmet_resource_need_is_served_in_full_before_others_despite_max_offer():
    h, (one, two, three) = beside_a_greedy_one(3, max_offer=Resources.parse(SLOT))
    h.revive("greedy")
    for name in (one, two, three):
        h.end(name)
    grants = h.cycle()
    assert winners(grants) == [("f", "a")]
    assert cpus_of(grants) == {"f": 3}


def test_revocation_holds_both_free_and_revoked_resources_for_the_claimant():
    h = RevocableHarness()
    h.agent("a", "cpus:7;mem:448")
    h.fill("greedy", "a", "cpus:2;mem:128", 3, role="g")
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.framework("f", needs=(need(SLOT, 2),))
    (grant,) = h.cycle()
    h.decline(grant, 3600.0)
    # One slot is free, although `f` declined it on its own, so one task must be revoked.
    (found,) = h.round()
    assert len(found.task_ids) == 1
    h.carry_out([found])
    h.framework("other", "o")
    h.cycle()
    assert cpus_of(h.held) == {"f": 2, "other": 1}


def test_framework_with_unmet_resource_needs_keeps_offer_priority_despite_holding_all_disk():
    h, (one, two) = beside_a_greedy_one(2, disk=1000)
    h.end(one)
    h.change_framework("greedy", suppressed=frozenset({"g"}))
    (grant,) = h.cycle()
    # `f` keeps that offer, so its share of the disk is now 1.
    assert grant.resources.scalar("disk") == 1000
    h.change_framework("greedy", suppressed=frozenset())
    h.end(two)
    assert winners(h.cycle()) == [("f", "a")]


def test_resources_too_small_for_a_frameworks_need_are_offered_to_the_next_framework():
    h = RevocableHarness()
    h.framework("poor", "p")
    h.agent("a", "cpus:8;mem:512")
    h.fill("f", "a", SLOT, 2)
    h.fill("poor", "a", SLOT, 1, role="p")
    h.fill("g", "a", SLOT, 4, role="g")
    h.framework("f", needs=(need("cpus:2;mem:64", 2),))
    assert winners(h.cycle()) == [("poor", "a")]


def test_declined_resources_are_reoffered_once_a_resource_need_becomes_unmet():
    h, (one, _) = beside_a_greedy_one(2)
    h.end("t1")
    (grant,) = [each for each in h.cycle() if each.framework_id == "f"]
    h.decline(grant, 3600.0)
    (grant,) = h.cycle()
    assert grant.framework_id == "greedy"
    h.launch(grant, SLOT)
    h.cycle()
    h.end(one)
    # The offer that `f` declined was just as large.
    assert h.hindrance("f", "*", "a", Resources.parse(SLOT)) == "refused by the framework"
    assert winners(h.cycle()) == [("f", "a")]


def test_framework_declining_needed_resources_does_not_starve_others():
    h, (one, _) = beside_a_greedy_one(2)
    h.revive("greedy")
    h.end(one)
    (grant,) = h.cycle()
    assert grant.framework_id == "f"
    h.decline(grant, 3600.0)
    assert winners(h.cycles()) == [("greedy", "a")]


def test_reserved_resources_offered_on_one_agent_reduce_the_unmet_need_on_the_next():
    # With this seed, the cycle starts with the reserved agent.
    h = RevocableHarness(max_offer=Resources.parse(SLOT), seed=1)
    h.agent("reserved", "cpus(r):4;mem(r):256")
    h.agent("plain", "cpus:8;mem:512")
    h.framework("f", "r", needs=(need(SLOT, 4, role="r"),))
    grants = h.cycle()
    assert [(one.agent_id, one.resources.plain) for one in grants] == [
        ("reserved", Resources.parse("cpus:4;mem:256")),
        ("plain", Resources.parse(SLOT)),
    ]


def test_resource_need_met_from_reservations_gives_no_offer_priority_on_other_agents():
    h = RevocableHarness(seed=1)
    h.agent("reserved", "cpus(r):4;mem(r):256")
    h.agent("plain", "cpus:8;mem:512")
    h.framework("f", "r", needs=(need(SLOT, 4, role="r"),))
    h.framework("g", "g")
    assert winners(h.cycle()) == [("f", "reserved"), ("g", "plain")]


# ---- Roles and users -----------------------------------------------------------------------------


def one_free_cpu(**options):
    """Return a harness in which ann holds 3 of 8 CPUs, bob holds 4 and nothing is preempted."""
    h = cluster("cpus:8", victims="off", **options)
    holder(h, "ann", user="ann")
    holder(h, "bob", user="bob")
    h.fill("ann", "a0", "cpus:1", 3)
    h.fill("bob", "a0", "cpus:1", 4)
    return h


@pytest.mark.parametrize("make", ALLOCATORS)
@pytest.mark.parametrize("declares", [False, True])
def test_free_resources_go_to_the_user_that_holds_less_and_not_to_a_new_framework(make, declares):
    h = one_free_cpu(make=make)
    h.framework("bob2", user="bob", needs=(need("cpus:1"),) * declares)
    h.change_framework("ann", suppressed=frozenset(), needs=(need("cpus:1", 4),) * declares)
    assert cpus_of(h.cycle()) == {"ann": 1}


@pytest.mark.parametrize(
    ("make", "tolerance"), [(DrfAllocator, 0), (PriorityAllocator, 0), (LotteryAllocator, 20)]
)
def test_offers_are_divided_equally_between_users_whatever_their_number_of_frameworks(
    make, tolerance
):
    h = cluster(*["cpus:1"] * 200, make=make)
    h.framework("ann", user="ann")
    for number in range(4):
        h.framework(f"bob{number}", user="bob")
    got = cpus_of(h.cycles())
    assert got["ann"] == pytest.approx(100, abs=tolerance)
    assert [got[f"bob{n}"] for n in range(4)] == pytest.approx([25] * 4, abs=tolerance)


def test_free_resources_are_divided_among_needs_by_role_weight():
    h = cluster("cpus:8", policies={"heavy": RolePolicy(weight=3.0)})
    for name in ("light", "heavy"):
        h.framework(name, name, needs=(need("cpus:1", 8, name),))
    assert cpus_of(h.cycle()) == {"light": 2, "heavy": 6}


def test_priority_of_a_need_does_not_pass_another_user():
    h = one_free_cpu()
    h.framework("bob2", user="bob", needs=(need("cpus:1", priority=1000, service=True),))
    h.framework("ann2", user="ann", needs=(need("cpus:1", priority=-1000),))
    assert cpus_of(h.cycle()) == {"ann2": 1}


def test_need_within_a_guarantee_goes_before_a_role_that_holds_less():
    h = cluster("cpus:4", victims="off", policies={"q": RolePolicy(guarantee={"cpus": 4000})})
    h.framework("poor", needs=(need("cpus:1"),))
    h.framework("f", "q", needs=(need("cpus:1", 4, "q"),))
    h.fill("f", "a0", "cpus:1", 3, role="q")
    assert cpus_of(h.cycle()) == {"f": 1}


# ---- One user's work -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("older", "newer", "first"),
    [
        ({}, {}, "older"),
        ({}, {"priority": 1}, "newer"),
        ({"priority": -1}, {}, "newer"),
        ({}, {"service": True}, "newer"),
        ({"priority": 1}, {"service": True}, "older"),
        ({"service": True}, {"priority": 1}, "newer"),
    ],
)
def test_users_work_goes_by_priority_then_services_then_age(older, newer, first):
    h = cluster("cpus:1", victims="off")
    (task,) = hog(h, "a0", "cpus:1", 1)
    for name, fields in (("older", older), ("newer", newer)):
        h.framework(name, user="ann", needs=(need("cpus:1", **fields),))
        h.cycle()
        h.advance(1.0)
    h.end(task)
    assert cpus_of(h.cycle()) == {first: 1}


@pytest.mark.parametrize(
    ("preemptible", "expected"), [(False, {"older": 8}), (True, {"older": 4, "newer": 4})]
)
def test_users_frameworks_share_free_resources_only_if_they_are_preemptible(preemptible, expected):
    h = cluster("cpus:8", victims="off")
    (task,) = hog(h, "a0", "cpus:8", 1)
    for name in ("older", "newer"):
        h.framework(name, user="ann", needs=(need("cpus:1", 8, preemptible=preemptible),))
        h.cycle()
        h.advance(1.0)
    h.end(task)
    assert cpus_of(h.cycle()) == expected


@pytest.mark.parametrize(("shell_holds", "first"), [(1, "shell"), (2, "sweep")])
def test_interactive_work_goes_first_only_among_users_who_hold_the_same(shell_holds, first):
    h = cluster(f"cpus:{1 + shell_holds}")
    holder(h, "sweep", watching=True, needs=(need("cpus:1", 9, name="sweep"),))
    h.fill("sweep", "a0", "cpus:1", 1, cost=None)
    holder(h, "shell", watching=True)
    h.fill("shell", "a0", "cpus:1", shell_holds, cost=None)
    h.round()
    h.advance(60.0)
    wanted = need("cpus:1", shell_holds + 1, name="shell", interactive=True)
    h.change_framework("shell", needs=(wanted,))
    h.round()
    assert h.allocator.queue(h.cluster, h.now_s)[0].need.name == first
