import pytest
from hypothesis import settings

from master.allocator.drf import DrfAllocator
from master.allocator.lottery import LotteryAllocator
from master.allocator.priority import PriorityAllocator
from mesos_py.allocation import Allocator, AllocatorOptions
from mesos_py.testing.allocator_contract import AllocatorContract
from mesos_py.testing.allocator_reserved_contract import AllocatorReservedContract
from mesos_py.testing.allocator_rules_contract import AllocatorRulesContract
from mesos_py.testing.allocator_volumes_contract import AllocatorVolumesContract

pytestmark = pytest.mark.long


class Contract(
    AllocatorContract, AllocatorRulesContract, AllocatorReservedContract, AllocatorVolumesContract
):
    # `make test-all` runs all seeds.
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
