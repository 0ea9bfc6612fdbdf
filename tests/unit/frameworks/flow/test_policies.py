"""Placement under each policy."""

import numpy as np
import pytest

from frameworks.flow.core.network import CLUSTER
from frameworks.flow.core.planner import HOLD_S, REFRESH_S
from frameworks.flow.core.policies.base import Policy, Preferences
from frameworks.flow.core.policies.network import NetworkAware
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.core.policies.spread import Spread
from frameworks.flow.core.traffic import MEASURE_S
from mesos_py.resources import Resources
from tests.kit.flow.cell import Cell, reads


def occupy(cell, host, **amounts):
    """Give resources to another framework."""
    agent = cell.agents[host]
    cell.agents[host] = agent._replace(free=agent.free - Resources.of(**amounts))


@pytest.mark.parametrize("policy", [Spread, Quincy, NetworkAware, Policy])
def test_placement_gives_identical_agents_equal_task_counts(policy):
    cell = Cell(policy(), a="cpus:8", b="cpus:8", c="cpus:8", d="cpus:8")
    cell.submit("j", instances=8)
    cell.settle()
    assert cell.counts() == {"a": 2, "b": 2, "c": 2, "d": 2}


def test_spread_policy_accounts_for_agent_size_and_other_frameworks_usage():
    cell = Cell(Spread(), a="cpus:4;mem:512", b="cpus:12;mem:1536", c="cpus:4;mem:512")
    occupy(cell, "c", cpus=2, mem=256)
    cell.submit("j", instances=8)
    cell.settle()
    assert cell.counts() == {"a": 2, "b": 6}


def test_flow_network_merges_equal_tasks_and_keeps_the_cheapest_slots():
    cell = Cell(Spread(), **{f"a{n}": "cpus:100" for n in range(200)})
    cell.submit("j", instances=30, cpus=0.01, mem=1)
    cell.round()
    (network,) = cell.networks
    assert network.supply.tolist() == [30]
    assert network.slots.capacity.tolist() == [1] * 30


def test_placement_respects_every_resource_type():
    cell = Cell(
        Spread(), a="cpus:8;mem:300;fpga:9", b="cpus:8;fpga:1", c="cpus:8", d="cpus:1;fpga:9"
    )
    job = cell.submit("j", instances=9, resources={"fpga": 1})
    cell.settle()
    assert cell.counts() == {"a": 2, "b": 1, "d": 1}
    assert (cell.state(job)["waiting"], cell.rejected) == (5, 0)


def test_inactive_and_excluded_agents_are_not_used_for_placement():
    cell = Cell(Spread(), a="cpus:4", b="cpus:4", c="cpus:4", d="cpus:4")
    cell.round()
    cell.agents["a"] = cell.agents["a"]._replace(inactive="draining")
    cell.agents["b"] = cell.agents["b"]._replace(roles=())
    cell.submit("j", instances=9, hosts=["a", "b", "c"])
    cell.settle()
    assert cell.counts() == {"c": 4}


@pytest.mark.parametrize("policy", [Spread, Quincy])
def test_tasks_of_mixed_sizes_start_by_priority_and_then_by_age(policy):
    cell = Cell(policy(), a="cpus:5")
    cell.submit("urgent-small", priority=9)
    cell.submit("old-small", instances=1)
    cell.now_s += 1
    cell.submit("new-small", instances=4)
    cell.submit("urgent-large", cpus=3, priority=5)
    cell.settle()
    assert set(cell.places()) == {"urgent-small.0", "urgent-large.0", "old-small.0"}


def test_quincy_arc_costs_equal_the_data_transfer_cost():
    cell = Cell(Quincy(), a1="cpus:1", a2="cpus:1", b1="cpus:1", c1="cpus:1")
    inputs = reads("3GB", "a1") + reads("1GB", "a2", "b1") + reads("100MB", "c1")
    job = cell.submit("j", inputs=inputs)
    cell.round()
    costs = {each["to"]: each["arc_cost"] for each in cell.explain(job)["options"]}
    # 100 per GB within a rack and 200 across racks. c1 holds less than a tenth.
    expected = {"a1": 120, "a2": 320, "rack a": 420, "b1": 620, "rack b": 720, "any agent": 820}
    assert costs == expected


def test_quincy_finds_the_optimum_where_greedy_placement_fails():
    cell = Cell(Quincy(), a="cpus:1", b="cpus:1", c="cpus:1")
    cell.submit("first", inputs=reads("9GB", "a", "b"))
    cell.submit("second", inputs=reads("1GB", "b", "c"))
    cell.submit("third", inputs=reads("1GB", "a"))
    cell.settle()
    assert cell.places() == {"first.0": "b", "second.0": "c", "third.0": "a"}


def test_quincy_prefers_the_same_rack_when_the_data_host_is_full():
    cell = Cell(Quincy(), a1="cpus:1", a2="cpus:1", b1="cpus:9")
    cell.submit("j", instances=3, inputs=reads("1GB", "a1"))
    cell.settle()
    assert cell.counts() == {"a1": 1, "a2": 1, "b1": 1}


def test_agents_sharing_a_hostname_are_both_local_to_its_data():
    cell = Cell(Quincy(), x="cpus:1", y="cpus:1", z="cpus:9")
    cell.agents["x"].info.hostname = cell.agents["y"].info.hostname = "127.50.0.2"
    cell.submit("j", instances=2, inputs=reads("1GB", "agent-2", "127.50.0.2"))
    cell.settle()
    assert cell.counts() == {"x": 1, "y": 1}


@pytest.mark.parametrize(("restartable", "policy"), [(False, Quincy), (True, Spread)])
def test_only_restartable_tasks_under_a_preempting_policy_are_killed(restartable, policy):
    cell = Cell(policy(), a="cpus:2")
    cell.submit("low", instances=2, restartable=restartable)
    cell.settle()
    cell.submit("same", priority=20)
    cell.submit("large", priority=20, cpus=2)
    cell.settle(100)
    assert set(cell.running) == {"low.0", "low.1"}


def test_youngest_task_is_preempted_and_restarted_without_using_a_retry():
    cell = Cell(Quincy(), a="cpus:2")
    cell.submit("old", restartable=True)
    cell.settle()
    young = cell.submit("young", restartable=True)
    cell.settle(60)
    cell.submit("urgent", priority=1)
    cell.settle(1)
    assert set(cell.running) == {"old.0", "urgent.0"}
    assert young.tasks[0].note == "preempted on a"
    cell.end("urgent.0")
    cell.settle()
    assert set(cell.running) == {"old.0", "young.0-r1"}
    assert (young.tasks[0].attempt, cell.queue.preemptions, cell.rejected) == (0, 1, 0)


def test_a_large_task_preempts_only_the_smaller_ones_that_it_needs():
    cell = Cell(Quincy(), a="cpus:6")
    cell.submit("keep", restartable=True, priority=3)
    cell.submit("tiny", restartable=True, cpus=0.5, instances=2)
    cell.submit("wide", restartable=True, cpus=4, priority=1)
    cell.settle()
    cell.submit("urgent", cpus=3.5, priority=2)
    cell.settle(1)
    assert set(cell.running) == {"keep.0", "tiny.0", "tiny.1", "urgent.0"}
    assert cell.queue.preemptions == 1


def test_nothing_is_preempted_unless_that_frees_enough_capacity():
    cell = Cell(Quincy(), a="cpus:4")
    cell.submit("fixed", cpus=2)
    cell.submit("low", restartable=True, instances=2)
    cell.settle()
    cell.submit("urgent", cpus=3, priority=9)
    cell.settle(1)
    assert cell.queue.preemptions == 0


def test_a_task_that_has_waited_long_enough_preempts_a_new_one():
    cell = Cell(Quincy(), a="cpus:2")
    cell.submit("fixed")
    cell.settle()
    cell.submit("large", cpus=2)
    cell.settle(100)
    cell.submit("new", restartable=True)
    cell.settle()
    cell.end("fixed.0")
    cell.settle(1)
    assert set(cell.running) == {"large.0"}


def test_resources_are_held_for_the_preemptor_while_the_victim_exits():
    cell = Cell(Quincy(), a="cpus:2")
    cell.submit("low", restartable=True, cpus=1.5)
    cell.settle()
    urgent = cell.submit("urgent", priority=1, cpus=2)
    assert cell.queue.schedule(cell.view(), cell.now_s, cell.solve) == []
    assert cell.queue.take_kills() == [("low.0", "a")]
    cell.submit("filler", cpus=0.5)
    for _ in range(3):
        cell.settle(HOLD_S)
    assert set(cell.running) == {"low.0"}
    assert "assigned to a" in cell.explain(urgent)["reasons"][0]
    cell.end("low.0")
    cell.settle()
    assert set(cell.running) == {"urgent.0"}


def test_preempting_task_is_placed_elsewhere_if_another_framework_takes_the_freed_resources():
    cell = Cell(Quincy(), a="cpus:1")
    cell.submit("low", restartable=True)
    cell.settle()
    cell.submit("urgent", priority=1)
    cell.round()
    occupy(cell, "a", cpus=1)
    cell.round()
    cell.add("b", "cpus:1")
    cell.agents["b"] = cell.agents["b"]._replace(inactive="not yet")
    cell.settle(HOLD_S)
    cell.agents["b"] = cell.agents["b"]._replace(inactive="")
    cell.settle()
    assert cell.places() == {"urgent.0": "b"}


@pytest.mark.parametrize(("size", "host"), [("6GB", "b"), ("6.01GB", "a")])
def test_task_migrates_only_if_the_saving_exceeds_its_restart_cost(size, host):
    cell = Cell(Quincy(), a="cpus:1", b="cpus:1")
    cell.submit("blocker", hosts=["a"])
    cell.submit("j", restartable=True, inputs=reads(size, "a"))
    cell.settle()
    cell.end("blocker.0")
    # After 10 s, the restart costs 12 s, as does reading 6 GB across racks.
    cell.settle(10)
    assert cell.places() == {"j.0": host}
    assert cell.queue.migrations == (host == "a")


def test_tasks_never_migrate_between_equal_cost_agents():
    class Restless(Quincy):
        def restart_costs(self, running_s):
            return 0 * running_s

    cell = Cell(Restless(), a1="cpus:3", a2="cpus:3", b1="cpus:3", b2="cpus:3")
    cell.submit("j", instances=5, restartable=True, inputs=reads("1GB", *cell.agents))
    for number in range(8):
        cell.submit(f"k{number}", restartable=True)
        cell.settle(1)
        cell.end(next(iter(cell.running)))
    assert cell.queue.migrations == cell.queue.preemptions == 0


def test_waiting_and_running_tasks_use_data_local_agents_that_join_later():
    cell = Cell(Quincy(), a="cpus:1")
    cell.submit("running", restartable=True, inputs=reads("1TB", "b"))
    cell.settle()
    cell.submit("waiting", inputs=reads("1GB", "c"))
    cell.settle()
    for host in "dcb":
        cell.add(host, "cpus:1")
    cell.settle()
    cell.settle(REFRESH_S)
    assert cell.places() == {"running.0": "b", "waiting.0": "c"}


def test_network_placement_avoids_busy_links_and_never_overbooks_one():
    cell = Cell(NetworkAware(), a="cpus:9", b="cpus:9", c="cpus:9")
    for host, used in {"a": 900, "b": 450, "c": 0}.items():
        cell.report_network(host, used, 1000)
    cell.submit("first", instances=2, bandwidth=200)
    cell.settle()
    assert cell.counts() == {"c": 2}
    job = cell.submit("more", instances=9, bandwidth=200)
    cell.settle()
    assert cell.counts() == {"b": 2, "c": 5}
    assert "3 lack bandwidth" in cell.explain(job, 8)["reasons"][0]
    # Once their traffic is measured, the tasks must not count twice.
    cell.now_s += 20
    cell.report_network("b", 400, 1000)
    cell.settle()
    assert cell.counts() == {"b": 5, "c": 5}


def test_finished_tasks_bandwidth_is_released_before_the_next_measurement():
    cell = Cell(NetworkAware(), a="cpus:9")
    cell.report_network("a", 300, 1000)
    cell.submit("j", instances=3, bandwidth=600)
    cell.settle()
    cell.now_s += 5
    cell.report_network("a", 900, 1000)
    cell.settle()
    assert list(cell.running) == ["j.0"]
    cell.end("j.0")
    cell.settle()
    assert list(cell.running) == ["j.1"]


def test_traffic_that_outlasts_a_task_counts_as_background_traffic():
    cell = Cell(NetworkAware(), a="cpus:9")
    cell.report_network("a", 0, 1000)
    cell.submit("idle", bandwidth=900)
    cell.settle()
    cell.now_s += 20
    cell.report_network("a", 900, 1000)
    cell.settle()
    cell.end("idle.0")
    cell.settle()
    cell.settle(MEASURE_S + 1)
    cell.submit("j", bandwidth=200)
    cell.settle()
    assert not cell.running


def test_link_of_unknown_speed_imposes_no_bandwidth_limit():
    cell = Cell(NetworkAware(), a="cpus:4", b="cpus:4")
    cell.report_network("a", 50_000, 0)
    cell.submit("j", instances=6, bandwidth=100)
    cell.settle()
    assert cell.counts() == {"a": 2, "b": 4}


@pytest.mark.parametrize(
    ("cost", "message"), [(lambda: 1 // 0, "ZeroDivisionError"), (lambda: -1, "`cost` must")]
)
def test_a_policy_that_fails_on_one_job_fails_only_that_job(cost, message):
    class Fragile(Policy):
        def preferences(self, demands, machines):
            costs = [cost() if each.job.labels else 0 for each in demands]
            return Preferences(np.arange(len(costs)), np.full(len(costs), CLUSTER), costs)

    cell = Cell(Fragile(), a="cpus:4")
    bad = cell.submit("bad", labels={"x": "y"}, instances=2)
    cell.submit("good")
    cell.settle()
    assert (set(cell.running), bad.exit_code) == ({"good.0"}, 4)
    assert message in bad.tasks[1].note
