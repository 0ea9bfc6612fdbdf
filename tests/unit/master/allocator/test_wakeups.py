"""Known faults of similar systems: waiting work that was never reconsidered."""

import random

import pytest

from master.allocator.drf import DrfAllocator
from master.allocator.lottery import LotteryAllocator
from master.allocator.priority import PriorityAllocator
from mesos_py.allocation import AllocatorOptions
from mesos_py.constraints import Host
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness, only_hosts, winners
from tests.unit.master.allocator.test_starvation import Counting

ALLOCATORS = [DrfAllocator, LotteryAllocator, PriorityAllocator]
ONE_CPU = [Resources.of(cpus=1)]
# Far above any actual usage: its presence must not matter.
LOOSE = RolePolicy(limit={"cpus": 100_000}, guarantee={"cpus": 1000})


@pytest.fixture(params=ALLOCATORS)
def h(request) -> AllocatorHarness:
    options = AllocatorOptions(policies={"mine": LOOSE, "tight": RolePolicy(limit={"cpus": 4000})})
    return AllocatorHarness(request.param(options), options)


def full_agent(h: AllocatorHarness, name: str, resources: str = "cpus:4;mem:400"):
    """Add an agent that another framework fills with two tasks."""
    h.framework(f"others-{name}", "others", constraints={"others": only_hosts(name)})
    h.agent(name, resources)
    half = "cpus:2;mem:200" + (";ports:[1-5]" if "ports" in resources else "")
    first = h.use(h.cycle()[0], half, seconds=0)
    second = h.cycle()[0]
    h.suppress(f"others-{name}")
    return first, second


def test_freed_cpu_is_offered_within_a_cycle_under_a_non_binding_quota(h):
    h.rule("mine", limit={"cpus": 100_000}, guarantee={})
    first, _ = full_agent(h, "a")
    h.rule("mine", limit={"cpus": 100_000}, guarantee={"cpus": 1000})
    h.framework("f", "mine", min_free={"mine": ONE_CPU})
    h.revive("others-a")
    assert h.cycles() == []
    h.give_back(first)
    # What is guaranteed comes first, and what is free beyond that is anybody's.
    got = [grant for grant in h.cycle() if grant.framework_id == "f"]
    assert got[0].resources.scalar("cpus") >= 1


def test_freed_ports_are_offered_to_a_waiting_framework_within_a_cycle(h):
    first, _ = full_agent(h, "a", "cpus:4;mem:400;ports:[1-9]")
    h.framework("f", "mine", min_free={"mine": [Resources.of(ports=[(3, 3)])]})
    assert h.cycles() == []
    h.give_back(first)
    assert winners(h.cycle()) == [("f", "a")]


def test_agent_is_offered_within_a_cycle_once_it_matches_the_constraint(h):
    first, _ = full_agent(h, "a")
    h.give_back(first)
    h.framework("f", "mine", constraints={"mine": only_hosts("renamed")})
    assert h.cycles() == []
    h.change_agent("a", host=Host("renamed", {}))
    assert winners(h.cycle()) == [("f", "a")]


def test_freed_role_limit_headroom_is_offered_on_another_agent_within_a_cycle(h):
    h.rule("mine")
    h.framework("f", "tight")
    h.framework("g", "tight/below", constraints={"tight/below": only_hosts("a")})
    h.agent("a", "cpus:4;mem:400")
    (task,) = h.cycle()
    h.suppress(task.framework_id)
    other = ({"f", "g"} - {task.framework_id}).pop()
    h.change_framework(other, constraints={})
    h.agent("b", "cpus:3;mem:300")
    assert h.cycles() == []
    h.change_agent("a", active=False)
    h.give_back(task)
    assert winners(h.cycle()) == [(other, "b")]


@pytest.mark.parametrize("limit_first", [True, False])
def test_agent_is_offered_once_both_the_role_limit_and_the_constraint_allow_it(h, limit_first):
    h.rule("mine")
    h.framework("f", "tight")
    h.agent("a", "cpus:4;mem:400")
    (task,) = h.cycle()
    h.change_framework("f", constraints={"tight": only_hosts("renamed")})
    h.agent("b", "cpus:3;mem:300")
    assert h.cycles() == []
    h.change_agent("a", active=False)
    causes = [
        lambda: h.give_back(task),
        lambda: h.change_agent("b", host=Host("renamed", {})),
    ]
    for cause in causes if limit_first else reversed(causes):
        assert h.cycles() == []
        cause()
    assert winners(h.cycle()) == [("f", "b")]


def test_resources_withheld_for_a_guarantee_are_offered_once_it_is_met(h):
    h.framework("f", "others")
    h.agent("a", "cpus:1;mem:100")
    assert h.cycles() == []
    h.framework("g", "mine", constraints={"mine": only_hosts("b")})
    h.agent("b", "cpus:1;mem:100")
    # One of the two CPUs is withheld: f gets agent a or nothing, g gets agent b.
    assert set(winners(h.cycles())) == {("f", "a"), ("g", "b")}


def test_resources_withheld_for_a_guarantee_are_offered_once_it_is_removed(h):
    h.framework("f", "others")
    h.agent("a", "cpus:1;mem:100")
    assert h.cycles() == []
    h.rule("mine")
    assert winners(h.cycle()) == [("f", "a")]


@pytest.mark.long
def test_random_workload_under_limits_never_leaves_an_eligible_framework_waiting(h):
    rng = random.Random(5)
    for number in range(5):
        h.agent(f"a{number}", "cpus:3;mem:300")
        h.framework(f"f{number}", rng.choice(("tight", "tight/x", "mine", "others")))
    for _ in range(300):
        h.cycles()
        assert h.left_out() == []
        if h.held:
            grant = rng.choice(h.held)
            if rng.random() < 0.5 and grant.resources.scalar("cpus") > 1:
                h.use(grant, "cpus:1", seconds=5)
            elif rng.random() < 0.7:
                h.give_back(grant)
            else:
                h.decline(grant)
        h.advance(1)


def test_allocation_after_a_task_exit_under_a_role_limit_examines_only_a_few_agents():
    options = AllocatorOptions(policies={"tight": RolePolicy(limit={"cpus": 4000})})
    h = AllocatorHarness(DrfAllocator(options), options)
    h.framework("f", "tight")
    for number in range(200):
        h.agent(f"a{number}", "cpus:1;mem:100")
    h.cycle()
    view = Counting(h)
    h.give_back(h.held[0])
    grants = h.allocator.allocate(view, h.now_s)
    assert len(grants) == 1
    assert view.looks <= 5, "once the limit is used up again nobody needs to be asked"


def test_allocator_examines_few_agents_when_resources_are_freed_with_guarantees_set():
    options = AllocatorOptions(policies={"r": RolePolicy(guarantee={"cpus": 50_000})})
    h = AllocatorHarness(DrfAllocator(options), options)
    h.framework("f", "others")
    for number in range(200):
        h.agent(f"a{number}", "cpus:1;mem:100")
    h.cycle()
    view = Counting(h)
    h.give_back(h.held[0])
    assert len(h.allocator.allocate(view, h.now_s)) == 1
    assert view.looks <= 5, "of 200"


def test_partly_granted_agent_is_reoffered_when_role_limit_headroom_returns(h):
    h.rule("mine")
    h.framework("f", "tight")
    h.agent("b", "cpus:2;mem:200")
    (elsewhere,) = h.cycle()
    # The limit leaves only two of the ten CPUs.
    h.agent("a", "cpus:10;mem:1000")
    assert winners(h.cycles()) == [("f", "a")]
    h.change_agent("b", active=False)
    assert h.cycles() == []
    h.give_back(elsewhere)
    assert winners(h.cycles()) == [("f", "a")]
