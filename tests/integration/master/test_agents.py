"""Real agents: partitions, missed pings, re-registration, removal and master restarts."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from mesos_py.model.task_states import (
    TASK_DROPPED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    TASK_STARTING,
    TASK_UNREACHABLE,
)
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit.cluster import PLENTY, Cluster, Daemon
from tests.kit.framework import Framework, offer_resources, pid_of
from tests.kit.proxy import Proxy
from tests.kit.waiting import gone, until

# Short for a test, long enough for a busy machine.
PINGS = {"agent_ping_interval": "500ms", "max_agent_ping_timeouts": "4"}
BACK_SOON = {"registration_backoff": "50ms"}


@contextmanager
def behind_a_way(cluster: Cluster, name: str = "a", **flags: str) -> Iterator[Proxy]:
    """Start an agent behind a proxy that can cut its connection to the master."""
    with Proxy(cluster.address) as way:
        cluster.start_agent(name, master=way.address, **BACK_SOON, **flags)
        yield way


def back(status: TaskStatus) -> bool:
    return status.reason == TaskStatus.REASON_AGENT_REREGISTERED


# --- the link -----------------------------------------------------------------------


def test_agent_disconnect_rescinds_offers_and_reconnect_restores_them(tmp_path):
    with Cluster(tmp_path) as cluster, behind_a_way(cluster) as way:
        with Framework(cluster.address) as framework:
            running = framework.run("exec sleep 600")
            offer = framework.offer()
            agent_id = cluster.agent_id("a")
            way.cut()
            cluster.wait_for_agent("a", "disconnected")
            assert framework.wait_for("rescinded") == offer.id.value
            way.restore()
            cluster.wait_for_agent("a", "connected")
            assert cluster.agent_id("a") == agent_id
            assert offer_resources(framework.offer()) == offer_resources(offer)
            assert framework.states(running.task_id.value) == ["STARTING", "RUNNING"]
            assert not gone(pid_of(running))


@pytest.mark.parametrize("aware", [True, False])
def test_agent_is_marked_unreachable_and_its_tasks_resume_on_reregistration(tmp_path, aware):
    with Cluster(tmp_path, agent_reregister_timeout="300ms") as cluster:
        with behind_a_way(cluster) as way:
            with Framework(cluster.address, partition_aware=aware) as framework:
                running = framework.run("exec sleep 600")
                task_id, agent_id = running.task_id.value, cluster.agent_id("a")
                way.cut()
                given_up = framework.status(task_id, TASK_UNREACHABLE if aware else TASK_LOST)
                assert given_up.reason == TaskStatus.REASON_AGENT_REMOVED
                assert given_up.message == "agent unreachable: disconnected for 0.3 s"
                assert framework.wait_for("agent lost") == agent_id
                assert cluster.agent_row("a").state == "unreachable"
                assert cluster.used() == {}
                way.restore()
                returned = framework.status(task_id, TASK_RUNNING, back)
                assert returned.source == TaskStatus.SOURCE_MASTER
                assert cluster.agent_id("a") == agent_id
                allocated = cluster.agent_row("a").allocated_resources
                assert Resources.from_proto("row", allocated) == Resources.parse("cpus:0.1;mem:16")
                assert not gone(pid_of(running))
                framework.driver.kill_task(task_id)
                framework.status(task_id, TASK_KILLED)


def test_updates_and_kills_are_delivered_after_the_agent_reconnects(tmp_path):
    with Cluster(tmp_path) as cluster, behind_a_way(cluster) as way:
        with Framework(cluster.address) as framework:
            ends = framework.run(f"while ! [ -e {tmp_path}/go ]; do sleep 0.02; done")
            dies = framework.run("exec sleep 600")
            way.cut()
            cluster.wait_for_agent("a", "disconnected")
            (tmp_path / "go").touch()
            until(lambda: gone(pid_of(ends)))
            framework.driver.kill_task(dies.task_id)
            way.restore()
            framework.status(ends.task_id.value, TASK_FINISHED)
            framework.status(dies.task_id.value, TASK_KILLED)


def test_launch_lost_in_transit_is_reported_as_task_dropped(tmp_path):
    """Drop the launch command, so that reconciliation finds the task unknown to the agent."""
    with Cluster(tmp_path) as cluster, behind_a_way(cluster) as way:
        with Framework(cluster.address) as framework:
            offer = framework.offer()
            way.block()
            task = framework.task("true", offer)
            framework.driver.launch_tasks(offer, task, filters=0)
            until(lambda: cluster.task(framework.id, task.task_id.value))
            way.restore()
            dropped = framework.status(task.task_id.value, TASK_DROPPED)
            assert dropped.reason == TaskStatus.REASON_RECONCILIATION
            assert dropped.source == TaskStatus.SOURCE_AGENT
            framework.gather("cpus:4;mem:4096")


# --- silence ------------------------------------------------------------------------


def test_paused_agent_is_unreachable_until_it_resumes(tmp_path):
    with Cluster(tmp_path, **PINGS) as cluster:
        agent = cluster.start_agent("a", **BACK_SOON)
        with Framework(cluster.address) as framework:
            running = framework.run("exec sleep 600")
            task_id = running.task_id.value
            agent.pause()
            silent = framework.status(task_id, TASK_UNREACHABLE)
            assert silent.message == "agent unreachable: 4 pings went unanswered"
            agent.resume()
            framework.status(task_id, TASK_RUNNING, back)
            assert not gone(pid_of(running))
            assert cluster.agent_row("a").state == "connected"


def test_blackholed_connection_is_detected_by_both_master_and_agent(tmp_path):
    """Notify neither side: the master counts unanswered pings, and the agent misses them."""
    with Cluster(tmp_path, **PINGS) as cluster, behind_a_way(cluster) as way:
        with Framework(cluster.address) as framework:
            running = framework.run("exec sleep 600")
            way.block()
            framework.status(running.task_id.value, TASK_UNREACHABLE)
            (agent,) = cluster.agents
            until(lambda: "no messages from" in agent.log)
            way.restore()
            framework.status(running.task_id.value, TASK_RUNNING, back)
            assert not gone(pid_of(running))


# --- the end ------------------------------------------------------------------------


def test_stopped_agent_kills_its_tasks_and_unregisters(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent("a")
        with Framework(cluster.address) as framework:
            running = framework.run("exec sleep 600")
            agent_id = cluster.agent_id("a")
            assert agent.stop() == 0
            framework.status(running.task_id.value, TASK_KILLED)
            assert framework.wait_for("agent lost") == agent_id
            assert gone(pid_of(running))
            cluster.wait_until(lambda: not cluster.operator.agents())


def test_new_agent_at_the_same_address_replaces_the_killed_agent(tmp_path):
    """Reuse the address, so that the master knows that the old agent cannot re-register."""
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent("a")
        agent.flags["port"] = str(agent.port)
        with Framework(cluster.address) as framework:
            running = framework.run("exec sleep 600")
            before = cluster.agent_id("a")
            agent.kill()
            until(lambda: gone(pid_of(running)))
            cluster.wait_for_agent("a", "disconnected")
            assert framework.states(running.task_id.value) == ["STARTING", "RUNNING"]
            agent.work_dir = tmp_path / "new"
            agent.start()
            lost = framework.status(running.task_id.value, TASK_LOST)
            assert lost.reason == TaskStatus.REASON_AGENT_REMOVED
            (row,) = cluster.operator.agents()
            assert row.agent_info.id.value != before
            framework.run("exec sleep 600")


def test_killed_agent_reregisters_with_its_running_tasks(tmp_path):
    """Check that the framework sees no extra updates before the task ends."""
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent("a", tasks_on_exit="keep")
        with Framework(cluster.address) as framework:
            running = framework.run("exec sleep 600")
            task_id, pid = running.task_id.value, pid_of(running)
            before = cluster.agent_id("a")
            agent.kill()
            cluster.wait_for_agent("a", "disconnected")
            agent.start()
            assert cluster.agent_id("a") == before
            assert not gone(pid)
            framework.status(framework.launch("true"), TASK_FINISHED)
            framework.driver.kill_task(task_id, grace_s=0)
            framework.status(task_id, TASK_KILLED)
            assert framework.states(task_id) == ["STARTING", "RUNNING", "KILLED"]
            assert gone(pid)
        agent.process.send_signal(signal.SIGINT)
        assert agent.wait() == 0
        cluster.agents.remove(agent)


def test_second_agent_on_a_work_dir_exits_without_affecting_the_first(tmp_path):
    with Cluster(tmp_path) as cluster:
        first = cluster.start_agent("a")
        with Framework(cluster.address) as framework:
            running = framework.run("exec sleep 600")
            second = cluster.agent("b", work_dir=str(first.work_dir)).launch()
            assert second.wait() == 1
            assert f"{first.work_dir}" in second.log
            assert str(first.process.pid) in second.log
            assert [row.agent_info.hostname for row in cluster.operator.agents()] == ["a"]
            assert not gone(pid_of(running))


def test_restarting_one_agent_does_not_kill_another_agents_tasks_on_the_host(tmp_path):
    with Cluster(tmp_path) as cluster:
        first, _ = cluster.start_agents("a", "b")
        with Framework(cluster.address) as framework:
            kept = [framework.run("exec sleep 600", host="b") for _ in range(3)]
            for _ in range(3):
                dies = framework.run("exec sleep 600", host="a")
                first.kill()
                until(partial(gone, pid_of(dies)))
                first.start()
            assert [pid_of(each) for each in kept if not gone(pid_of(each))] == [
                pid_of(each) for each in kept
            ]


# --- another master -------------------------------------------------------------------


def test_restarted_master_recovers_agents_frameworks_and_tasks(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agents("a", "b", **BACK_SOON)
        with Framework(cluster.address) as framework:
            running = [framework.run("exec sleep 600", host=host) for host in ("a", "b", "a")]
            for count in (1, 2):
                cluster.restart_master()
                framework.wait_for("disconnected", count=count)
                framework.wait_for("reregistered", count=count)
                for name in ("a", "b"):
                    cluster.wait_until(lambda: len(cluster.operator.agents()) == 2)
                    cluster.wait_for_agent(name, "connected")
                framework.driver.reconcile_tasks()
                framework.wait_for("update", reconciled, count=len(running) * count)
                _still_running(cluster, framework, running)
            for each in running:
                framework.driver.kill_task(each.task_id)
                framework.status(each.task_id.value, TASK_KILLED)


def reconciled(status: TaskStatus) -> bool:
    return status.reason == TaskStatus.REASON_RECONCILIATION


def _still_running(cluster: Cluster, framework: Framework, running: list[TaskStatus]) -> None:
    """Assert that the new master lists, reconciles and accounts for the tasks."""
    for each in running:
        statuses = framework.statuses(each.task_id.value)
        # An update whose acknowledgement was lost with the old master may follow the
        # reconciliation.
        latest = [status for status in statuses if reconciled(status)][-1]
        assert {status.state for status in statuses} <= {TASK_STARTING, TASK_RUNNING}
        assert (latest.state, pid_of(latest)) == (TASK_RUNNING, pid_of(each))
        task = cluster.task(framework.id, each.task_id.value)
        assert task is not None
        assert task.state == TASK_RUNNING
        assert not gone(pid_of(each))
    allocated = {
        row.agent_info.hostname: sorted(r.name for r in row.allocated_resources)
        for row in cluster.operator.agents()
    }
    assert allocated == {"a": ["cpus", "mem"], "b": ["cpus", "mem"]}


def test_task_that_finishes_while_the_master_is_down_is_reported_later(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", **BACK_SOON)
        with Framework(cluster.address) as framework:
            ends = framework.run(f"while ! [ -e {tmp_path}/go ]; do sleep 0.02; done")
            cluster.master.kill()
            framework.wait_for("disconnected")
            (tmp_path / "go").touch()
            until(lambda: gone(pid_of(ends)))
            cluster.master.start()
            framework.status(ends.task_id.value, TASK_FINISHED)
            cluster.wait_for_history(framework.id)


def test_recovered_framework_that_never_reregistered_can_be_torn_down(tmp_path):
    """Tear down a framework that the new master knows only from its agents."""
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", **BACK_SOON)
        first = Framework(cluster.address)
        with first:
            running = first.run("exec sleep 600")
            first.driver.abort()
        cluster.restart_master()
        cluster.wait_until(lambda: cluster.operator.frameworks().frameworks)
        (listed,) = cluster.operator.frameworks().frameworks
        assert (listed.recovered, listed.connected) == (True, False)
        assert listed.framework_info.name == "test"
        assert not gone(pid_of(running))
        cluster.operator.teardown(first.id)
        until(lambda: gone(pid_of(running)))


@pytest.mark.extended
def test_paused_master_does_not_time_out_agents_or_frameworks(tmp_path):
    """Check that heartbeats missed while the master could not receive are not counted."""
    impatient = {"agent_reregister_timeout": "5s", "heartbeat": "1s"}
    with Cluster(tmp_path, **PINGS, **impatient) as cluster:
        cluster.start_agents("a", "b")
        with Framework(cluster.address, failover_s=5) as framework:
            running = [framework.run("exec sleep 600", host=host) for host in ("a", "b")]
            cluster.master.pause()
            _stand_still_beyond_all_time_outs()
            cluster.master.resume()
            # The agents have given up on the link and now re-register.
            cluster.wait_until(lambda: cluster.metrics().get("master/agents_reregistered", 0) >= 2)
            # The framework may not have learned yet that its old offers are gone.
            framework.give_back()
            framework.run("exec sleep 600", host="a")
            for name in ("a", "b"):
                cluster.wait_for_agent(name, "connected")
            metrics = cluster.metrics()
            assert metrics.get("master/agents_unreachable", 0) == 0
            assert metrics.get("master/frameworks_removed", 0) == 0
            for each in running:
                assert framework.states(each.task_id.value) == ["STARTING", "RUNNING"]
                assert not gone(pid_of(each))


def _stand_still_beyond_all_time_outs() -> None:
    """Wait for 4 pings of 0.5 s plus a margin. Only here must real time pass."""
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 3.5)
    signal.pause()


# --- bad beginnings -------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["master", "agent"])
def test_daemon_exits_with_an_error_naming_the_port_in_use(tmp_path, kind):
    with Cluster(tmp_path) as cluster:
        if kind == "master":
            second = Daemon("master", "second", tmp_path, {"port": str(cluster.master.port)})
        else:
            second = cluster.agent("b", port=str(cluster.master.port))
        second.launch()
        assert second.wait() == 1
        expected = f"port {cluster.master.port} on 127.0.0.1 is in use by another process"
        assert expected in second.log.splitlines()[-1]
        if kind == "agent":
            cluster.agents.remove(second)
        assert cluster.operator.agents() == []


def test_agent_keeps_retrying_until_the_master_is_up(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.master.kill()
        agent = cluster.agent("a", PLENTY, **BACK_SOON).launch()
        until(lambda: "again_in_s" in agent.log)
        assert agent.alive
        cluster.master.start()
        cluster.wait_until(cluster.operator.agents)
        os.kill(agent.process.pid, 0)
