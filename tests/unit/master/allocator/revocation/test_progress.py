"""Holds on freed resources, until the claimant uses them or the hold ends."""

from master.allocator.engine import MAX_AGENTS
from mesos_py.testing.allocator_harness import winners
from tests.kit.master.revocable import RevocableHarness, need, victims


def taken_back(**options):
    """Return a harness in which `greedy` filled an agent and `f` runs on a CPU revoked for it."""
    h = RevocableHarness(**options)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 8, role="g")
    h.framework("f")
    h.change_framework("f", needs=(need("cpus:1;mem:64"),))
    h.carry_out(h.round())
    (grant,) = h.cycle()
    return h, h.launch(grant, "cpus:1;mem:64")[0]


def test_declining_an_offer_long_after_a_revocation_does_not_block_the_next_one():
    h, mine = taken_back(revocation_hold_s=30.0)
    h.advance(3600.0)
    h.end(mine)
    (grant,) = h.cycle()
    h.decline(grant)
    h.task("greedy", "a", "cpus:1;mem:64", role="g")
    h.advance(6.0)
    assert len(victims(h.round())) == 1


def test_declining_an_older_offer_does_not_cancel_a_new_revocation():
    h, mine = taken_back(revocation_hold_s=30.0)
    h.advance(3600.0)
    h.end(mine)
    (grant,) = h.cycle()
    h.change_framework("f", needs=(need("cpus:1;mem:64", 3),))
    found = h.round()
    assert len(victims(found)) == 2
    h.decline(grant)
    h.revocations()
    assert h.stopped == []


def test_freed_resources_are_offered_without_waiting_for_other_revocations():
    h = RevocableHarness(revocation_hold_s=30.0)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 8, role="g")
    h.framework("f", needs=(need("cpus:2;mem:128"),))
    first = h.round()
    h.advance(1.0)
    h.framework("e", needs=(need("cpus:2;mem:128"),))
    second = h.round()
    assert len(victims(first)) == len(victims(second)) == 2
    # The victims of the second revocation take their time to exit.
    h.carry_out(first)
    assert winners(h.cycle()) == [("f", "a")]
    assert h.held_by("f") == 2
    h.carry_out(second)
    assert winners(h.cycle()) == [("e", "a")]


def test_later_revocation_claimant_cannot_take_resources_held_for_an_earlier_one():
    h = RevocableHarness(revocation_hold_s=30.0)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 8, role="g")
    h.framework("f", needs=(need("cpus:3;mem:192"),))
    first = h.round()
    h.advance(1.0)
    h.framework("e", needs=(need("cpus:1;mem:64"),))
    second = h.round()
    h.end(victims(first)[0])
    assert h.cycle() == []
    h.carry_out(second)
    assert h.cycle() == []
    h.carry_out(first)
    assert sorted(winners(h.cycle())) == [("e", "a"), ("f", "a")]
    assert (h.held_by("f"), h.held_by("e")) == (3, 1)


def test_nothing_is_revoked_for_a_framework_that_declined_a_free_agent_in_a_large_cluster():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(600):
        h.agent(f"a{number}", "cpus:1;mem:64")
        if number < 599:
            h.task("greedy", f"a{number}", "cpus:1;mem:64", 5.0, "g")
    h.framework("f", needs=(need("cpus:1;mem:64"),))
    (grant,) = [grant for _ in range(600 // MAX_AGENTS + 1) for grant in h.cycle()]
    h.decline(grant, 600.0)
    assert victims(h.round()) == []
    # The free agent is offered again, and one task is revoked for the second slot.
    h.change_framework("f", needs=(need("cpus:1;mem:64", 2),))
    assert len(h.cycle()) == 1
    assert len(victims(h.revocations())) == 1
