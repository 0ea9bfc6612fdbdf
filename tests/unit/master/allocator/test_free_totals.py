from master.allocator.free_totals import SHARED, UNCOUNTED, FreeTotals
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


def test_free_resource_totals_follow_changes_to_an_agents_pool_and_resources():
    sums = FreeTotals()
    sums.put("a", SHARED, Resources({"cpus": 4000, "mem": 100}))
    sums.put("b", SHARED, Resources({"cpus": 1000}))
    sums.put("c", "role", Resources({"cpus": 500}))
    assert sums.pools == {"": {"cpus": 5000, "mem": 100}, "role": {"cpus": 500}}
    sums.put("a", SHARED, Resources({"cpus": 2000}))
    sums.put("b", "role", Resources({"cpus": 1000}))
    assert sums.pools == {"": {"cpus": 2000}, "role": {"cpus": 1500}}


def test_free_resource_totals_omit_removed_and_excluded_agents():
    sums = FreeTotals()
    sums.put("a", SHARED, Resources({"cpus": 4000}))
    sums.put("a", UNCOUNTED, Resources({"cpus": 4000}))
    assert sums.pools == {}
    sums.put("b", SHARED, Resources({"cpus": 1}))
    sums.drop("b")
    sums.drop("b")
    sums.drop("a")
    assert sums.pools == {}


def test_roles_without_reservations_are_removed_from_reserved_resource_totals():
    sums = FreeTotals()
    sums.put("a", SHARED, Resources.parse_reserved("cpus(x):2;mem(x):5;cpus(y):1"))
    sums.put("b", SHARED, Resources.parse_reserved("cpus(x):1"))
    assert sums.reserved == {"x": {"cpus": 3000, "mem": 5000}, "y": {"cpus": 1000}}
    sums.put("a", SHARED, EMPTY)
    assert sums.reserved == {"x": {"cpus": 1000}}
    sums.put("b", SHARED, EMPTY)
    assert sums.reserved == {}
