"""The engine shared by all allocators: a cycle examines a limited number of agents and defers the
rest.
"""

import math

import pytest

from master.allocator.drf import DrfAllocator
from master.allocator.engine import MAX_AGENTS
from mesos_py.allocation import AllocatorOptions
from mesos_py.testing.allocator_harness import AllocatorHarness, only_hosts

MANY = 2 * MAX_AGENTS + 10


@pytest.fixture
def h():
    options = AllocatorOptions()
    made = AllocatorHarness(DrfAllocator(options), options)
    for number in range(MANY):
        made.agent(f"a{number}")
    return made


def test_many_changed_agents_are_spread_over_back_to_back_allocation_cycles(h):
    h.framework("f")
    sizes = []
    while True:
        sizes.append(len(h.cycle()))
        if h.allocator.next_wake_s() is None:
            break
        assert h.allocator.next_wake_s() == -math.inf
    assert sizes == [MAX_AGENTS, MAX_AGENTS, 10]


def test_agents_deferred_to_a_later_allocation_cycle_are_also_offered_to_new_frameworks(h):
    h.framework("f")
    h.cycle()
    h.framework("g")
    grants = h.cycle() + h.cycle()
    assert {grant.framework_id for grant in grants} == {"f", "g"}
    # The new framework held nothing, and gets agents until it has caught up.
    assert abs(sum(1 if g.framework_id == "g" else -1 for g in h.held)) <= 1


def test_removed_agent_deferred_to_a_later_allocation_cycle_is_not_offered(h):
    h.framework("f")
    offered = {grant.agent_id for grant in h.cycle()}
    left = next(f"a{n}" for n in range(MANY) if f"a{n}" not in offered)
    h.remove_agent(left)
    later = {grant.agent_id for _ in range(3) for grant in h.cycle()}
    assert len(offered | later) == MANY - 1
    assert left not in later


def test_new_frameworks_are_offered_all_unallocated_agents_over_several_cycles(h):
    h.framework("f", constraints={"*": only_hosts("nowhere")})
    for _ in range(3):
        assert h.cycle() == []
    h.framework("g")
    h.framework("i")
    grants = [grant for _ in range(3) for grant in h.cycle()]
    assert len(grants) == MANY
    assert h.left_out() == []


def test_framework_added_during_a_multi_cycle_agent_scan_is_offered_all_agents(h):
    nowhere = {"*": only_hosts("nowhere")}
    h.framework("f", constraints=nowhere)
    for _ in range(3):
        h.cycle()
    h.change_framework("f", constraints={"*": only_hosts("elsewhere")})
    assert h.cycle() == []  # the rest is deferred, for this framework only
    h.framework("g")
    grants = [grant for _ in range(4) for grant in h.cycle()]
    assert len(grants) == MANY
    assert {grant.framework_id for grant in grants} == {"g"}
