"""Computation of unmet needs."""

from master.allocator.revocation.needs import Bundle, demands
from mesos_py.allocation import FrameworkRow
from mesos_py.resources import Resources
from tests.kit.master.revocable import need


def demand(*needs):
    return demands(FrameworkRow("f", "F", ("*",), needs=needs))["*"]


def test_unmet_resource_need_is_cached_until_the_allocation_changes():
    asked = demand(need("cpus:1", 2), need("cpus:2"))
    held = {"cpus": 1000}
    lacking = asked.lacking(held)
    assert asked.lacking({"cpus": 1000}) is lacking
    held["cpus"] = 2000
    assert asked.lacking(held) == {Bundle(Resources.parse("cpus:2")): 1}
    assert lacking == {Bundle(Resources.parse("cpus:1")): 1, Bundle(Resources.parse("cpus:2")): 1}


def test_equal_resource_demands_stay_equal_after_one_caches_its_unmet_needs():
    one, other = demand(need("cpus:1")), demand(need("cpus:1"))
    one.lacking({})
    assert one == other
