"""Free resources held for the claimant together with the revoked ones."""

from master.allocator.drf import DrfAllocator
from tests.kit.master.revocable import RevocableHarness, need


def test_revoked_memory_is_held_with_enough_free_cpus_for_the_claimants_tasks():
    h = RevocableHarness()
    h.agent("a", "cpus:4;mem:300")
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.framework("low", "l", suppressed=frozenset({"l"}))
    h.task("greedy", "a", "cpus:2;mem:100", 100.0, role="g")
    h.task("low", "a", "cpus:0.4;mem:100", 100.0, role="l")
    h.task("low", "a", "cpus:0.1;mem:100", 100.0, role="l")
    h.framework("f", needs=(need("cpus:0.5;mem:50", 2),))
    # `low` holds too much memory. It falls below its 1.33 CPUs, while 1.5 are free.
    (found,) = h.round()
    assert found.framework_id == "low"
    assert isinstance(h.allocator, DrfAllocator)
    assert h.allocator.revoker.progress.holds.total_held("a")["cpus"] == 1000
