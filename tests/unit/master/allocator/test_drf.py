import math
from types import SimpleNamespace

import pytest

from master.allocator.drf import DrfAllocator
from master.allocator.filters import MAX_PER_AGENT
from mesos_py.allocation import AllocatorOptions, PolicyChanged, Refusal
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness, winners


def harness(**options) -> AllocatorHarness:
    chosen = AllocatorOptions(**options)
    return AllocatorHarness(DrfAllocator(chosen), chosen)


def test_default_allocator_offers_an_agent_to_a_framework():
    h = AllocatorHarness(DrfAllocator())
    h.agent("a")
    h.framework("f")
    assert winners(h.cycle()) == [("f", "a")]


def test_first_eligible_framework_is_offered_the_whole_agent():
    h = harness()
    h.framework("f")
    h.framework("g")
    h.agent("a", "cpus:64;mem:1000;ports:[1-9];names:{x,y}")
    (grant,) = h.cycle()
    assert grant.resources == Resources.parse("cpus:64;mem:1000;ports:[1-9];names:{x,y}")


def test_resources_marked_unfair_do_not_count_towards_the_dominant_share():
    for unfair, second in ((frozenset(), "g"), (frozenset({"gpus"}), "f")):
        h = harness(unfair=unfair)
        h.agent("a", "cpus:1;gpus:8")
        h.framework("f", gpu_capable=True)
        h.cycle()
        h.framework("g", gpu_capable=True)
        h.agent("b", "cpus:100")
        h.use(h.cycle()[0], "cpus:50", seconds=0)
        (grant,) = h.cycle()
        assert grant.framework_id == second


def test_changed_weight_takes_effect_in_the_next_cycle():
    h = harness()
    h.framework("f", "r")
    h.framework("g", "s")
    for number in range(4):
        h.agent(f"a{number}")
    h.cycle()
    h.allocator.tell(PolicyChanged("r", RolePolicy(weight=3.0)))
    assert h.allocator.shares(h.cluster) == {"r": 0.5 / 3, "s": 0.5}
    for number in range(4, 8):
        h.agent(f"a{number}")
    assert [name for name, _ in winners(h.cycle())] == ["f", "f", "f", "f"]


def test_partly_used_offer_does_not_count_as_a_decline():
    h = harness()
    h.agent("a", "cpus:4;mem:400")
    h.framework("f")
    h.framework("g")
    (grant,) = h.cycle()
    assert grant.framework_id == "f"
    task = h.use(grant, "cpus:1;mem:100")
    (grant,) = h.cycle()
    assert grant.framework_id == "g"
    h.decline(grant, seconds=0)
    h.give_back(task)
    # Both hold nothing; g got the last offer and declined it.
    (grant,) = h.cycle()
    assert grant.framework_id == "f"


def test_accepted_offer_clears_the_decline_penalty():
    h = harness()
    h.agent("a")
    h.framework("f")
    h.framework("g")
    for name in ("f", "g"):
        (grant,) = h.cycle()
        assert grant.framework_id == name
        h.decline(grant, seconds=0)
    (grant,) = h.cycle()
    assert grant.framework_id == "f"
    h.give_back(grant)
    # f used the whole offer and has finished; g's last response is still a decline.
    (grant,) = h.cycle()
    assert grant.framework_id == "f"


def test_revive_clears_the_decline_penalty():
    h = harness()
    h.agent("a")
    h.framework("f")
    h.framework("g")
    for name in ("f", "g"):
        (grant,) = h.cycle()
        assert grant.framework_id == name
        h.decline(grant, seconds=0)
    h.revive("g")
    assert winners(h.cycle()) == [("g", "a")]


@pytest.mark.parametrize("until_s", [math.nan, math.inf, -1.0])
def test_nan_or_past_filter_expiry_blocks_nothing_and_infinite_blocks_forever(until_s):
    h = harness()
    h.agent("a")
    h.framework("f")
    h.cycles()
    for grant in list(h.held):
        h.give_back(grant)
    h.allocator.tell(Refusal("f", "*", "a", Resources.parse("cpus:4;mem:4096"), until_s))
    assert h.allocator.next_wake_s() == (None if math.isnan(until_s) else until_s)
    assert len(h.allocator.allocate(h.cluster, h.now_s)) == (0 if until_s == math.inf else 1)


def test_agent_assignment_varies_among_equally_ranked_frameworks():
    h = harness()
    h.framework("f")
    h.framework("g")
    h.agent("big", "cpus:8;mem:100")
    h.agent("small", "cpus:1;mem:100")
    got_big = set()
    for _ in range(20):
        for grant in h.cycle():
            if grant.agent_id == "big":
                got_big.add(grant.framework_id)
        for grant in list(h.held):
            h.give_back(grant)
    assert got_big == {"f", "g"}


# A view that fails on any question about agents or frameworks. Every cycle lists the CPU loans.
ONLY_LOANS = SimpleNamespace(paused=tuple)


def test_allocation_cycle_without_events_does_not_read_the_cluster():
    h = harness()
    h.agent("a")
    h.framework("f")
    h.cycle()
    assert h.allocator.allocate(ONLY_LOANS, h.now_s) == []


def test_allocator_schedules_no_wake_up_without_an_active_decline_filter():
    h = harness()
    h.framework("f")
    h.agent("a")
    assert h.allocator.next_wake_s() is None
    h.decline(h.cycle()[0])
    assert h.allocator.next_wake_s() is not None
    h.suppress("f")
    assert h.allocator.next_wake_s() is None


def test_revive_followed_by_suppress_does_not_trigger_allocation_work():
    h = harness()
    h.agent("a")
    h.framework("f")
    h.suppress("f")
    assert h.cycle() == []
    h.revive("f")
    h.suppress("f")
    assert h.allocator.allocate(ONLY_LOANS, h.now_s) == []


def test_revive_yields_an_offer_even_as_another_frameworks_decline_filter_expires():
    h = harness()
    h.agent("a", "cpus:4")
    h.framework("f")
    h.framework("g")
    for seconds in (5, 1000):
        (grant,) = h.cycle()
        h.decline(grant, seconds)
    # f has further filters, and still cannot use the agent when the first one expires.
    h.allocator.tell(Refusal("f", "*", "a", Resources.of(cpus=4, mem=1), h.now_s + 3))
    h.allocator.tell(Refusal("f", "*", "a", Resources.of(cpus=5), h.now_s + 4))
    assert h.cycle() == []
    h.advance(4)
    h.revive("g")
    assert winners(h.cycle()) == [("g", "a")]


def test_evicted_decline_filter_stops_blocking_offers_in_the_next_cycle():
    h = harness()
    h.agent("a", "cpus:4")
    h.framework("f")
    h.decline(h.cycle()[0], seconds=5)
    assert h.cycle() == []
    for number in range(MAX_PER_AGENT):
        other = Resources.of(cpus=1 + number / 100, mem=100 - number)
        h.allocator.tell(Refusal("f", "*", "a", other, h.now_s + 1000))
    assert [grant.framework_id for grant in h.allocator.allocate(h.cluster, h.now_s)] == ["f"]


def test_allocator_ignores_unknown_event_types():
    h = harness()
    h.allocator.tell(object())  # type: ignore[arg-type]
    assert h.cycle() == []


def test_evicted_decline_filter_of_a_removed_framework_is_harmless():
    h = harness()
    h.agent("a", "cpus:4")
    h.framework("f")
    h.decline(h.cycle()[0], seconds=5)
    assert h.cycle() == []
    for number in range(MAX_PER_AGENT):
        other = Resources.of(cpus=1 + number / 100, mem=100 - number)
        h.allocator.tell(Refusal("f", "*", "a", other, h.now_s + 1000))
    h.remove_framework("f")
    assert h.cycle() == []
