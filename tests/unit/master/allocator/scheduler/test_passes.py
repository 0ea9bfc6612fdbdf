"""Passes in large clusters, with many needs, and with records that cannot be read."""

import pytest

from master.allocator.engine import MAX_AGENTS
from mesos_py.constraints import Host
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import RaisingConstraint, only_hosts
from tests.kit.master.revocable import SLOT, RevocableHarness, full, need, victims, wants

# ---- Isolation of faults -------------------------------------------------------------------------


def test_ledger_error_on_one_agent_does_not_affect_revocation_on_other_agents():
    h = full(agents=2)
    original = h.cluster.tenants

    def tenants(agent_id):
        if agent_id == "a0":
            raise RuntimeError("it burst")
        return original(agent_id)

    h.cluster.tenants = tenants
    h.change_framework("f", needs=(need("cpus:1"),))
    assert {one.agent_id for one in h.round()} == {"a1"}
    assert "it burst" in h.allocator.failures()["a0"].reason


def test_ledger_error_for_one_framework_does_not_block_revocation_for_others():
    h = full()
    h.framework("bad", "b", needs=(need("cpus:1", role="b"),))
    original = h.cluster.held

    def held(framework_id, role):
        if framework_id == "bad":
            raise RuntimeError("it burst")
        return original(framework_id, role)

    h.cluster.held = held
    h.change_framework("f", needs=(need("cpus:1"),))
    assert {one.beneficiary for one in h.round()} == {"f"}
    assert h.allocator.failures()["bad"].count >= 1


def test_offer_constraint_that_raises_does_not_block_revocation_for_others():
    h = full()
    h.framework("bad", "b", constraints={"b": RaisingConstraint(())}, needs=(need(SLOT, 1, "b"),))
    wants(h, 1)
    assert {one.beneficiary for one in h.round()} == {"f"}
    assert "constraint failed" in h.allocator.failures()["bad"].reason


def test_unsatisfiable_resource_need_does_not_block_revocation_for_other_frameworks():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(5):
        h.agent(f"a{number}", "cpus:4;mem:256")
        h.fill("greedy", f"a{number}", "cpus:2;mem:128", 2, role="g")
    # Both hold nothing; the first by name has a minimum offer larger than any agent.
    h.framework("first", "a")
    ask = need("cpus:1;mem:64", role="a")
    h.change_framework("first", needs=(ask,), min_free={"a": [Resources.parse("cpus:5")]})
    h.framework("second", "b", needs=(need("cpus:1;mem:64", role="b"),))
    beneficiaries = set()
    for _ in range(3):
        beneficiaries |= {one.beneficiary for one in h.round()}
        h.advance(1.0)
    assert beneficiaries == {"second"}


@pytest.mark.long
def test_thousand_distinct_needs_do_not_delay_other_claimants():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(100):
        h.agent(f"a{number}", "cpus:2;mem:128")
        h.fill("greedy", f"a{number}", "cpus:1;mem:64", 2, role="g")
    kinds = tuple(need(f"cpus:1;mem:{129 + kind}", role="a") for kind in range(1000))
    h.framework("first", "a", needs=kinds)
    h.framework("second", "b", needs=(need("cpus:1;mem:64", role="b"),))
    assert {one.beneficiary for one in h.round()} == {"second"}


# ---- Large clusters ------------------------------------------------------------------------------


def test_first_revocation_round_finds_the_only_matching_agent_in_a_large_cluster():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(1100):
        h.agent(f"a{number}", "cpus:1")
        h.task("greedy", f"a{number}", "cpus:1", 1.0, "g", cost=0.0)
    h.change_agent("a1099", host=Host("last", {}))
    h.framework("f", constraints={"*": only_hosts("last")}, needs=(need("cpus:1"),))
    assert {one.agent_id for one in h.round()} == {"a1099"}


def test_revocation_rounds_rotate_through_a_large_cluster_until_they_find_a_victim():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.framework("modest", "m", suppressed=frozenset({"m"}))
    h.rule("m", guarantee={"cpus": 1_000_000})
    for number in range(1100):
        h.agent(f"a{number}", "cpus:1")
        owner = "modest" if number < 1000 else "greedy"
        h.task(owner, f"a{number}", "cpus:1", 1.0, owner[0], cost=0.0)
    h.framework("f", needs=(need("cpus:1"),))
    found = []
    for _ in range(4):
        found += h.round()
        h.advance(1.0)
    assert [one.framework_id for one in found] == ["greedy"]


@pytest.mark.long
def test_very_large_need_is_met_in_batches_over_several_revocation_rounds():
    h = full(agents=500, tasks=1, total="cpus:1;mem:64")
    h.change_framework("f", needs=(need("cpus:1;mem:64", 250),))
    taken = []
    for _ in range(5):
        taken.append(len(victims(h.round())))
        h.advance(1.0)
    assert taken[0] >= 50
    assert sum(taken) == 250


@pytest.mark.long
def test_successive_revocation_rounds_meet_the_needs_of_many_frameworks():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(60):
        h.agent(f"a{number}", "cpus:10")
        h.fill("greedy", f"a{number}", "cpus:1", 10, role="g")
    for number in range(30):
        h.framework(f"f{number}", f"r{number}", needs=(need("cpus:1", 2, f"r{number}"),))
    served = set()
    for _ in range(3):
        h.advance(1.0)
        served |= {one.beneficiary for one in h.round()}
    assert len(served) == 30


def test_nothing_is_revoked_for_a_framework_that_declined_a_free_agent_in_a_large_cluster():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(600):
        h.agent(f"a{number}", "cpus:1;mem:64")
        if number < 599:
            h.task("greedy", f"a{number}", "cpus:1;mem:64", 5.0, "g", cost=0.0)
    h.framework("f", needs=(need("cpus:1;mem:64"),))
    (grant,) = [grant for _ in range(600 // MAX_AGENTS + 1) for grant in h.cycle()]
    h.decline(grant, 600.0)
    assert victims(h.round()) == []
    # The free agent is offered again, and one task is revoked for the second slot.
    h.change_framework("f", needs=(need("cpus:1;mem:64", 2),))
    assert len(h.cycle()) == 1
    assert len(victims(h.revocations())) == 1
