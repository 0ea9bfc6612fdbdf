"""Resources held for a framework on inactive agents."""

from mesos_py.policy import RolePolicy
from mesos_py.testing.allocator_harness import only_hosts
from tests.kit.master.revocable import RevocableHarness, need


def test_resources_held_on_an_inactive_agent_do_not_reduce_offers_elsewhere():
    h = RevocableHarness(policies={"p": RolePolicy(guarantee={"cpus": 1000})})
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.framework("guaranteed", "p", suppressed=frozenset({"p"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 7, role="g")
    h.fill("guaranteed", "a", "cpus:1;mem:64", 1, role="p")
    h.framework("f", needs=(need("cpus:1;mem:64", 2),), constraints={"*": only_hosts("a")})
    assert len(h.carry_out(h.round())) == 2
    h.change_agent("a", active=False)
    h.framework("other", "o")
    h.agent("b", "cpus:3;mem:300")
    (grant,) = h.cycle()
    assert (grant.framework_id, grant.agent_id) == ("other", "b")
    assert grant.resources.scalar("cpus") == 3
