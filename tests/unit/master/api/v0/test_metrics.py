"""/metrics/snapshot: the metric names that existing alerts use, with their Mesos meanings."""

import pytest

from master.api.v0.metrics import snapshot
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


def numbers(world, *, leading=True):
    return snapshot(world.cluster, uptime_s=12.5, leading=leading)


def test_empty_cluster_reports_all_metrics_without_dividing_by_zero(world):
    found = numbers(world)
    assert (found["master/elected"], found["master/uptime_secs"]) == (1.0, 12.5)
    for kind in ("cpus", "mem", "disk", "gpus"):
        assert found[f"master/{kind}_total"] == found[f"master/{kind}_percent"] == 0.0
    without = snapshot(None, uptime_s=12.5, leading=False)
    assert without["master/elected"] == 0.0
    assert set(without) == set(found)
    assert all(isinstance(value, float) for value in found.values())
    assert found["system/cpus_total"] >= 1.0
    assert found["system/mem_total_bytes"] >= found["system/mem_free_bytes"] > 0.0


def test_metrics_report_resource_usage_and_task_states(world):
    agent = world.agent(resources="cpus:4;mem:4096")
    framework = world.framework("it")
    world.settle()
    framework.launch(framework.offers()[0], world.task("t1"), world.task("t2"))
    agent.report("t1", pb.TASK_RUNNING, framework)
    uuid = agent.report("t2", pb.TASK_FAILED, framework)
    framework.acknowledge(agent, "t2", uuid)
    found = numbers(world)
    assert found["master/cpus_total"] == 4.0
    assert found["master/cpus_used"] == 1.0
    assert found["master/cpus_percent"] == 0.25
    assert found["master/tasks_running"] == 1.0
    assert found["master/tasks_staging"] == 0.0
    assert found["master/tasks_failed"] == 1.0
    assert found["master/slave_registrations"] == 1.0
    prefix = f"master/frameworks/it/{framework.id}/"
    assert found[prefix + "subscribed"] == 1.0
    assert found[prefix + "tasks/active/task_running"] == 1.0
    assert found[prefix + "offers/accepted"] == 1.0
    assert found[prefix + "roles/*/suppressed"] == 0.0


def test_disconnected_and_unreachable_agents_are_counted_separately(world):
    agents = [world.agent() for _ in range(3)]
    agents[0].disconnect()
    world.advance(world.cluster.options.agent_timeout_s + 1)
    agents[1].disconnect()
    found = numbers(world)
    states = ("active", "inactive", "connected", "disconnected", "unreachable")
    assert [found[f"master/slaves_{each}"] for each in states] == [1.0, 1.0, 1.0, 1.0, 1.0]
    assert found["master/slave_unreachable_completed"] == 1.0
