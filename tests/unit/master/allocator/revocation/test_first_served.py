"""Offer priority for frameworks whose unmet needs are within their guarantee."""

from master.allocator.drf import DrfAllocator
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import winners
from tests.kit.master.revocable import RevocableHarness, need

SLOT = "cpus:1;mem:64"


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


def got(grants, framework_id):
    return sum(one.resources.scalar("cpus") for one in grants if one.framework_id == framework_id)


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


def test_framework_with_unmet_needs_is_served_first_only_up_to_its_guarantee():
    h = RevocableHarness()
    h.framework("poor", "p")
    h.agent("a", "cpus:8;mem:512")
    h.fill("f", "a", SLOT, 2)
    # Its guarantee of 4 covers only 2 of the 3 slots that it still needs.
    h.framework("f", needs=(need(SLOT, 5),))
    grants = h.cycle()
    assert got(grants, "f") == 2
    assert got(grants, "poor") == 4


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


def test_unmet_resource_need_is_served_in_full_before_others_despite_max_offer():
    h, (one, two, three) = beside_a_greedy_one(3, max_offer=Resources.parse(SLOT))
    h.revive("greedy")
    for name in (one, two, three):
        h.end(name)
    grants = h.cycle()
    assert winners(grants) == [("f", "a")]
    assert got(grants, "f") == 3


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
    assert isinstance(h.allocator, DrfAllocator)
    assert h.allocator.revoker.progress.holds.total_held("a")["cpus"] == 2000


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
