import pytest
from hypothesis import settings

from master.allocator.drf import DrfAllocator
from master.allocator.lottery import LotteryAllocator
from master.allocator.plan.allocator import PlanAllocator
from master.allocator.priority import PriorityAllocator
from mesos_py.allocation import Allocator, AllocatorOptions, Need
from mesos_py.resources import Resources
from mesos_py.testing.allocator_contract import AllocatorContract
from mesos_py.testing.allocator_harness import AllocatorHarness
from mesos_py.testing.allocator_reserved_contract import AllocatorReservedContract
from mesos_py.testing.allocator_rules_contract import AllocatorRulesContract
from mesos_py.testing.allocator_volumes_contract import AllocatorVolumesContract
from tests.kit.master.plans import load_plan

pytestmark = pytest.mark.long


class Contract(
    AllocatorContract, AllocatorRulesContract, AllocatorReservedContract, AllocatorVolumesContract
):
    # `make release-check` runs all seeds.
    if settings().max_examples < 100:
        seeds = AllocatorContract.seeds[:1]
        ruled_seeds = AllocatorRulesContract.ruled_seeds[:3]


class TestDrf(Contract):
    def make(self, options: AllocatorOptions) -> Allocator:
        return DrfAllocator(options)


class TestLottery(Contract):
    def make(self, options: AllocatorOptions) -> Allocator:
        return LotteryAllocator(options)


class TestPriority(Contract):
    def make(self, options: AllocatorOptions) -> Allocator:
        return PriorityAllocator(options)


class TestPlanAllocatorWithoutAPlan(Contract):
    def make(self, options: AllocatorOptions) -> Allocator:
        return PlanAllocator(options)


@pytest.mark.extended
class TestPlanAllocatorWithOneConsumer(Contract):
    def make(self, options: AllocatorOptions) -> Allocator:
        allocator = PlanAllocator(options)
        allocator.set_plan(load_plan({}, 'units = "resources"'))
        return allocator


class TestPlanAllocatorWithAConsumerPerRole(Contract):
    """The consumers own nothing, so no resource stays idle."""

    # These expect one role to get a whole agent, but a plan splits it among consumers.
    test_frameworks_in_a_tree_of_roles_are_all_reached = None
    test_shares_are_told_of_roles_with_a_framework_or_a_weight = None
    test_what_one_leaves_is_there_for_the_other = None

    def make(self, options: AllocatorOptions) -> Allocator:
        consumers = dict.fromkeys(("r", "s", "a", "a/b", "a/b/c", "a/c", "b", "c"), "")
        allocator = PlanAllocator(options)
        allocator.set_plan(load_plan(consumers, 'units = "resources"'))
        return allocator

    def test_explanation_ignores_the_booking_of_a_withdrawn_need(self):
        options = AllocatorOptions()
        h = AllocatorHarness(self.make(options), options)
        h.agent("a1", "cpus:2;mem:64")
        need = Need("r", Resources.of(cpus=1, mem=32), 2, gang=True)
        h.framework("gang", "r", needs=(need,))
        h.framework("other", "r")
        h.change_framework("gang", watching=True, suppressed=frozenset({"r"}))
        assert h.cycle() == []

        h.change_framework("gang", needs=())

        assert h.allocator.explain("other", h.cluster, h.now_s) == []
        assert [each.framework_id for each in h.cycle()] == ["other"]
