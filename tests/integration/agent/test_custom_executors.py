"""Custom executors on a real agent, as separate processes over a Unix socket or HTTP."""

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_py.builders.tasks import custom_executor, executor_task
from mesos_py.model.task_states import (
    TASK_ERROR,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_RUNNING,
)
from mesos_py.resources import Resources
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.types_pb2 import ExecutorInfo, Offer, TaskInfo, TaskStatus
from tests.kit import echo_executor, transports
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, offer_resources
from tests.kit.waiting import gone, until

ECHO = [sys.executable, echo_executor.__file__]


@pytest.fixture(scope="module")
def running(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("executors")) as cluster:
        cluster.start_agent(
            "a",
            "cpus:4;mem:4096;disk:0;ports:[21400-21401]",
            executor_shutdown_grace_period="10s",
        )
        cluster.operator.version()
        yield cluster


@pytest.fixture
def cluster(running) -> Iterator[Cluster]:
    with running.undisturbed():
        yield running


@pytest.fixture
def framework(cluster) -> Iterator[Framework]:
    with Framework(cluster.address) as framework:
        yield framework


def echo(name: str = "echo", **options) -> ExecutorInfo:
    return custom_executor(name, ECHO, cpus=0.5, mem=64, env=transports.of_executors(), **options)


def task_for(executor: ExecutorInfo, offer: Offer, task_id: str, data: bytes = b"run") -> TaskInfo:
    return executor_task(task_id, task_id, offer, executor, data=data, cpus=1, mem=100)


def start(framework: Framework, executor: ExecutorInfo, task_id: str = "one") -> TaskStatus:
    """Launch a task in the executor and return its RUNNING status, whose data is the executor's
    pid.
    """
    offer = framework.offer()
    framework.driver.launch_tasks(offer, task_for(executor, offer, task_id), filters=0)
    return framework.status(task_id, TASK_RUNNING)


def executors(cluster: Cluster) -> list[str]:
    answer = cluster.operator.execute(op.Call(type=op.Call.GET_EXECUTORS))
    return [e.executor_info.executor_id.value for e in answer.get_executors.executors]


# --- a life ---------------------------------------------------------------------------


def test_task_status_updates_come_from_the_custom_executor(cluster, framework):
    offer = framework.offer()
    framework.driver.launch_tasks(offer, task_for(echo(), offer, "one", b"finish"), filters=0)
    finished = framework.status("one", TASK_FINISHED)
    assert framework.states("one") == ["RUNNING", "FINISHED"]
    assert finished.message == "as asked"
    assert finished.source == TaskStatus.SOURCE_EXECUTOR
    assert finished.executor_id.value == "echo"
    assert finished.agent_id.value == cluster.agent_id("a")


def test_tasks_with_identical_executor_info_share_one_process(cluster, framework):
    first = start(framework, echo(), "one")
    second = start(framework, echo(), "two")
    assert first.data == second.data
    assert executors(cluster) == ["echo"]
    assert Path(f"/proc/{int(first.data)}").exists()


def test_tasks_launched_in_one_call_reach_the_executor_in_order(cluster, framework):
    offer = framework.offer()
    ids = [f"t{n}" for n in range(20)]
    tasks = [executor_task(i, i, offer, echo(), data=b"finish", cpus=0.1, mem=1) for i in ids]
    framework.driver.launch_tasks(offer, tasks, filters=0)
    for task_id in ids:
        framework.status(task_id, TASK_FINISHED)
    parts = cluster.operator.read_log(framework.id, "t0", "tasks")
    assert b"".join(part.data for part in parts).decode().split() == ids


def test_executor_resources_are_charged_once_and_held_after_its_tasks_end(framework):
    first = framework.offer()
    whole = offer_resources(first)
    framework.driver.launch_tasks(first, task_for(echo(), first, "one"), filters=0)
    framework.status("one", TASK_RUNNING)
    second = framework.offer()
    assert offer_resources(second) == whole - Resources.parse("cpus:1.5;mem:164")
    framework.driver.launch_tasks(second, task_for(echo(), second, "two"), filters=0)
    framework.status("two", TASK_RUNNING)
    assert offer_resources(framework.offer()) == whole - Resources.parse("cpus:2.5;mem:264")
    for task_id in ("one", "two"):
        framework.driver.kill_task(task_id)
        framework.status(task_id, TASK_KILLED)
    until(lambda: sum(offer_resources(o).scalar("cpus") for o in framework.live_offers()) == 2)
    assert framework.all("executor lost") == []


def test_offer_lists_only_the_frameworks_own_executor_ids(cluster, framework):
    start(framework, echo())
    assert [e.value for e in framework.offer().executor_ids] == ["echo"]
    with Framework(cluster.address) as other:
        framework.give_back()
        framework.end()
        assert not other.offer().executor_ids


def test_kill_is_forwarded_to_the_executor_with_its_grace_period(framework):
    start(framework, echo())
    framework.driver.kill_task("one", grace_s=2.5)
    assert framework.status("one", TASK_KILLED).message == "grace 2.5"


def test_framework_messages_round_trip_between_scheduler_and_executor(cluster, framework):
    start(framework, echo())
    agent_id = cluster.agent_id("a")
    data = bytes(range(256)) * 100
    framework.driver.send_framework_message("echo", agent_id, data)
    assert framework.wait_for("message") == (agent_id, "echo", data[::-1])


def test_framework_message_to_an_unknown_agent_is_refused_as_not_found(framework):
    framework.driver.send_framework_message("echo", "no-such-agent", b"x")
    refused = framework.wait_for("refused")
    assert refused.code == "not-found"
    assert "no-such-agent" in refused.message


# --- an end ---------------------------------------------------------------------------


def test_executor_asked_to_shut_down_kills_its_tasks_and_exits_cleanly(cluster, framework):
    running = start(framework, echo())
    framework.driver.shutdown_executor("echo", running.agent_id)
    assert framework.status("one", TASK_KILLED).message == "shut down"
    _, executor_id, status = framework.wait_for("executor lost")
    assert (executor_id, status) == ("echo", 0)
    assert executors(cluster) == []
    assert gone(int(running.data))


def test_killed_executor_fails_its_tasks_and_frees_its_resources(cluster, framework):
    whole = offer_resources(framework.offer())
    framework.driver.decline_offers(framework.all("offers")[0][0], filters=0)
    running = start(framework, echo())
    os.kill(int(running.data), signal.SIGKILL)
    failed = framework.status("one", TASK_FAILED)
    assert failed.reason == TaskStatus.REASON_EXECUTOR_TERMINATED
    assert failed.source == TaskStatus.SOURCE_AGENT
    assert failed.message == "Executor terminated with signal SIGKILL"
    agent_id, executor_id, status = framework.wait_for("executor lost")
    assert (agent_id, executor_id, status) == (cluster.agent_id("a"), "echo", signal.SIGKILL)
    assert offer_resources(framework.gather("cpus:4;mem:4096")) == whole


def test_child_processes_of_a_killed_executor_are_killed(framework, tmp_path):
    command = (
        f"sh -c 'echo $$ > {tmp_path}/pid; exec sleep 600' & "
        f"exec {sys.executable} {echo_executor.__file__}"
    )
    executor = custom_executor("parent", command, env=transports.of_executors())
    running = start(framework, executor)
    until(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text())
    os.kill(int(running.data), signal.SIGKILL)
    framework.status("one", TASK_FAILED)
    assert gone(int((tmp_path / "pid").read_text()))


def test_executor_exit_status_is_reported_and_a_new_task_restarts_the_executor(cluster, framework):
    running = start(framework, echo())
    framework.driver.send_framework_message("echo", running.agent_id, b"exit 7")
    failed = framework.status("one", TASK_FAILED)
    assert failed.message == "Executor exited with status 7"
    assert os.waitstatus_to_exitcode(framework.wait_for("executor lost")[2]) == 7
    again = start(framework, echo(), "two")
    assert again.data != running.data


def test_an_executor_that_cannot_be_started_fails_its_tasks_with_the_reason(cluster, framework):
    offer = framework.offer()
    executor = custom_executor("none", ["/no/such/program"])
    framework.driver.launch_tasks(offer, task_for(executor, offer, "one"), filters=0)
    failed = framework.status("one", TASK_FAILED)
    assert failed.reason == TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    assert "/no/such/program" in failed.message
    framework.wait_for("executor lost")
    assert executors(cluster) == []


def test_task_fails_when_its_executor_does_not_register_in_time(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", executor_registration_timeout="300ms")
        with Framework(cluster.address) as framework:
            offer = framework.offer()
            executor = custom_executor("mute", "exec sleep 600")
            framework.driver.launch_tasks(offer, task_for(executor, offer, "one"), filters=0)
            failed = framework.status("one", TASK_FAILED)
            assert failed.reason == TaskStatus.REASON_EXECUTOR_REGISTRATION_TIMEOUT
            assert cluster.strays() == []


def test_framework_teardown_shuts_down_its_executors(cluster, framework):
    running = start(framework, echo())
    framework.end()
    until(lambda: gone(int(running.data)))
    cluster.wait_until(lambda: not cluster.used())
    sandbox = next(cluster.directory.glob(f"a/**/{framework.id}/**/shutdown"))
    assert sandbox.exists()


def test_executor_survives_a_master_restart(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", registration_backoff="50ms")
        with Framework(cluster.address) as framework:
            running = start(framework, echo())
            cluster.restart_master()
            framework.wait_for("reregistered")
            cluster.wait_until(lambda: executors(cluster) == ["echo"])
            again = start(framework, echo(), "two")
            assert again.data == running.data
            framework.driver.kill_task("one")
            framework.status("one", TASK_KILLED)


# --- what cannot be -------------------------------------------------------------------


def test_reusing_a_running_executor_id_with_different_info_is_a_task_error(cluster, framework):
    running = start(framework, echo())
    offer = framework.offer()
    other = custom_executor("echo", ["/bin/true"])
    framework.driver.launch_tasks(offer, task_for(other, offer, "two"), filters=0)
    error = framework.status("two", TASK_ERROR)
    assert error.message.startswith("executor.executor_id: 'echo': ")
    assert not gone(int(running.data))


def test_task_plus_executor_exceeding_the_offer_is_a_task_error(cluster, framework):
    offer = framework.offer()
    large = custom_executor("large", ECHO, cpus=3.5, mem=64)
    framework.driver.launch_tasks(offer, task_for(large, offer, "one"), filters=0)
    error = framework.status("one", TASK_ERROR)
    assert error.message == "resources.cpus: 4.5 wanted, the offers have 4 left"
    assert executors(cluster) == []
