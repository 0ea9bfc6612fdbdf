import math

from mesos_py.allocation import Tenant
from mesos_py.resources import Resources
from mesos_py.testing.victims_contract import VictimsContract
from mesos_py.victims import POLICIES, Victim, cost, most_over, youngest


class TestYoungest(VictimsContract):
    policy = staticmethod(youngest)


class TestMostOver(VictimsContract):
    policy = staticmethod(most_over)


class TestCost(VictimsContract):
    policy = staticmethod(cost)


def victim(ran_s=10.0, over=0.0, declared=None):
    tenant = Tenant("f", "*", "t", Resources.of(cpus=1), 0.0, declared)
    return Victim(tenant, ran_s, 0.1, over)


def test_youngest_victim_policy_prefers_the_most_recently_launched_task():
    assert youngest(victim(1.0)) < youngest(victim(2.0)) < youngest(victim(math.inf))


def test_most_over_victim_policy_prefers_the_task_whose_owner_most_exceeds_its_guarantee():
    assert most_over(victim(over=0.5)) < most_over(victim(over=0.1))


def test_cost_victim_policy_uses_the_declared_cost_or_else_the_run_time():
    assert cost(victim(100.0, declared=0.0)) < cost(victim(2.0)) < cost(victim(1.0, declared=3.0))


def test_built_in_victim_policy_names_match_the_flag_values():
    assert set(POLICIES) == {"least-work", "youngest", "most-over", "cost"}
