"""Maintenance of real machines, announced to frameworks and started and stopped by an operator."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from mesos_py.errors import Conflict, InvalidValue
from mesos_py.model.task_states import TASK_KILLED, TASK_LOST
from mesos_py.resources import Resources
from mesos_py.v1.maintenance_pb2 import InverseOfferStatus, Schedule
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, pid_of
from tests.kit.master.operators import machine, window
from tests.kit.waiting import gone

AT = 2_000_000_000


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    with Cluster(tmp_path, agent_reregister_timeout="300ms") as made:
        yield made


@pytest.fixture
def framework(cluster) -> Iterator[Framework]:
    with Framework(cluster.address) as made:
        yield made


def answers(cluster: Cluster) -> list[str]:
    """Return the frameworks' inverse offer responses for the first draining machine."""
    [first] = cluster.operator.maintenance_status().draining_machines
    return [InverseOfferStatus.Status.Name(each.status) for each in first.statuses]


def shown(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the rows of `mesos-py maintenance status`."""
    rows: list[dict[str, Any]] = json.loads(cluster.cli("maintenance", "status", "--json").out)
    return rows


def test_scheduled_maintenance_sends_an_inverse_offer_and_records_the_reply(cluster, framework):
    cluster.start_agents("a", "b", registration_backoff="50ms")
    running = framework.run("exec sleep 600", host="a")
    rest = framework.offer("a")
    schedule = Schedule(windows=[window("A", start_s=AT, duration_s=3600)])
    cluster.operator.update_maintenance_schedule(schedule)
    assert framework.wait_for("rescinded") == rest.id.value
    [asked] = framework.wait_for("inverse offers")
    assert asked.agent_id == running.agent_id
    assert Resources.from_proto("held", asked.resources) == Resources.parse("cpus:0.1;mem:16")
    assert asked.unavailability.start.nanoseconds == AT * 10**9
    assert framework.offer("a").unavailability == asked.unavailability
    assert not framework.offer("b").HasField("unavailability")
    assert answers(cluster) == ["UNKNOWN"]
    framework.driver.accept_inverse_offers(asked, filters=600)
    cluster.wait_until(lambda: answers(cluster) == ["ACCEPT"])
    with pytest.raises(Conflict, match="maintenance schedule"):
        cluster.operator.drain_agent(running.agent_id.value)
    framework.driver.kill_task(running.task_id.value)
    framework.status(running.task_id.value, TASK_KILLED)


def test_restarted_master_resends_inverse_offers(cluster, framework):
    cluster.start_agent("a", registration_backoff="50ms")
    framework.run("exec sleep 600")
    cluster.operator.update_maintenance_schedule(Schedule(windows=[window("a", start_s=AT)]))
    [first] = framework.wait_for("inverse offers")
    cluster.restart_master()
    [second] = framework.wait_for("inverse offers", count=2)
    assert second.id != first.id
    framework.driver.decline_inverse_offers(second, filters=600)
    cluster.wait_until(lambda: answers(cluster) == ["DECLINE"])
    assert len(cluster.operator.maintenance_schedule().windows) == 1
    cluster.operator.update_maintenance_schedule(Schedule())
    # The earlier offer is rescinded, which the framework learns a moment later.
    cluster.wait_until(
        lambda: [o.HasField("unavailability") for o in framework.live_offers()] == [False]
    )


def test_maintenance_start_returns_only_after_the_tasks_have_exited(cluster, framework, tmp_path):
    cluster.start_agent("a")
    script = f"cd {tmp_path}; trap 'sleep 1; touch saved; exit' TERM; sleep 600 >up & wait"
    running = framework.run(script, kill_grace_s=600)
    cluster.wait_until((tmp_path / "up").exists)
    cluster.operator.update_maintenance_schedule(Schedule(windows=[window("a")]))

    assert cluster.cli("maintenance", "start", "a", "--deadline", "1s").code == 0

    assert (tmp_path / "saved").exists()
    killed = framework.status(running.task_id.value, TASK_KILLED)
    assert killed.reason == TaskStatus.REASON_AGENT_DRAINING
    assert cluster.agents[0].wait() == 1


def test_agent_is_shut_down_and_refused_until_maintenance_stops(cluster, framework):
    agent = cluster.start_agent("a", registration_backoff="50ms")
    cluster.start_agent("b")
    running = framework.run("exec sleep 600", host="a")
    with pytest.raises(InvalidValue, match="'a': is not in the schedule"):
        cluster.operator.start_maintenance([machine("a")])
    cluster.operator.update_maintenance_schedule(Schedule(windows=[window("a")]))
    assert cluster.cli("maintenance", "start", "a", "--force").code == 0
    lost = framework.status(running.task_id.value, TASK_LOST)
    assert lost.reason == TaskStatus.REASON_AGENT_REMOVED
    assert "down for maintenance" in lost.message
    assert agent.wait() == 1
    assert gone(pid_of(running))
    assert "shut down: its machine is down for maintenance" in agent.log
    assert "--recover cleanup" not in agent.log
    # Restarted as by a supervisor, the agent waits, even across a master restart.
    agent.launch()
    cluster.wait_until(lambda: "machine a is down for maintenance" in agent.log)
    cluster.restart_master()
    [row] = shown(cluster)
    assert (row["machine"], row["state"]) == ("a", "down")
    assert agent.alive
    assert cluster.cli("maintenance", "stop", "a").code == 0
    agent.ready()
    assert shown(cluster) == []
    assert not framework.offer("a").HasField("unavailability")
