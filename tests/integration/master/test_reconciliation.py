"""RECONCILE on a real master, which answers for every task in any state."""

from collections.abc import Iterator

import pytest

from mesos_py.model.task_states import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_GONE,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    TASK_STARTING,
    TASK_UNKNOWN,
    TASK_UNREACHABLE,
)
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, pid_of
from tests.kit.proxy import Proxy

EXPLICIT_ACKS = {"implicit_acknowledgements": False}


@pytest.fixture(scope="module")
def running(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("reconciliation")) as cluster:
        cluster.start_agent("a")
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


def answers(framework: Framework, count: int) -> dict[str, TaskStatus]:
    """Return the first `count` master-generated statuses, by task id."""
    framework.wait_for("update", lambda s: not s.uuid, count=count)
    return {s.task_id.value: s for s in framework.all("update") if not s.uuid}


def test_implicit_reconciliation_reports_only_active_tasks(cluster, framework):
    living = {framework.run("exec sleep 600").task_id.value: None for _ in range(3)}
    framework.status(framework.launch("true"), TASK_FINISHED)
    cluster.wait_for_history(framework.id)
    framework.driver.reconcile_tasks()
    found = answers(framework, 3)
    assert found.keys() == living.keys()
    for status in found.values():
        assert status.state == TASK_RUNNING
        assert status.source == TaskStatus.SOURCE_MASTER
        assert status.reason == TaskStatus.REASON_RECONCILIATION
        assert not status.uuid
        assert status.agent_id.value == cluster.agent_id("a")


def test_reconciliation_update_includes_the_executor_pid(framework):
    running = framework.run("exec sleep 600")
    framework.driver.reconcile_tasks([running])
    (answer,) = answers(framework, 1).values()
    assert pid_of(answer) == pid_of(running)


@pytest.mark.parametrize("aware", [True, False])
def test_explicit_reconciliation_reports_a_state_for_each_named_task(cluster, aware):
    with Framework(cluster.address, partition_aware=aware) as framework:
        running = framework.run("exec sleep 600")
        ended = framework.status(framework.launch("true"), TASK_FINISHED)
        cluster.wait_for_history(framework.id)
        agent_id = cluster.agent_id("a")
        framework.driver.reconcile_tasks(
            [running, ended, ("unheard-of", agent_id), ("lost", "no-such-agent"), "nowhere"]
        )
        found = {task_id: status.state for task_id, status in answers(framework, 5).items()}
    assert found == {
        running.task_id.value: TASK_RUNNING,
        ended.task_id.value: TASK_GONE if aware else TASK_LOST,
        "unheard-of": TASK_GONE if aware else TASK_LOST,
        "lost": TASK_UNKNOWN if aware else TASK_LOST,
        "nowhere": TASK_UNKNOWN if aware else TASK_LOST,
    }


def test_reconciliation_reports_the_unacknowledged_state_not_the_latest(cluster):
    """Reconcile a task that has exited while its STARTING update is unacknowledged."""
    with Framework(cluster.address, driver=EXPLICIT_ACKS) as framework:
        task_id = framework.launch("exit 3")
        starting = framework.wait_for("update")
        cluster.wait_until(lambda: cluster.task(framework.id, task_id).state == TASK_FAILED)
        framework.driver.reconcile_tasks([task_id])
        (answer,) = answers(framework, 1).values()
        assert answer.state == starting.state == TASK_STARTING
        framework.driver.acknowledge(starting)
        framework.driver.acknowledge(framework.status(task_id, TASK_RUNNING))
        framework.driver.acknowledge(framework.status(task_id, TASK_FAILED))
        cluster.wait_for_history(framework.id)


def test_reconciling_a_thousand_unknown_tasks_returns_an_update_for_each(framework):
    framework.driver.reconcile_tasks([f"unknown-{n}" for n in range(1000)])
    found = answers(framework, 1000)
    assert {status.state for status in found.values()} == {TASK_UNKNOWN}


def test_tasks_of_another_framework_reconcile_as_unknown(cluster, framework):
    running = framework.run("exec sleep 600")
    with Framework(cluster.address) as other:
        other.driver.reconcile_tasks([running.task_id])
        assert other.status(running.task_id.value, TASK_UNKNOWN).message
        other.driver.kill_task(running.task_id)
        other.wait_for("update", lambda s: s.state == TASK_UNKNOWN, count=2)
    framework.driver.reconcile_tasks()
    assert answers(framework, 1)[running.task_id.value].state == TASK_RUNNING


def test_new_scheduler_learns_all_running_tasks_by_reconciliation(cluster):
    first = Framework(cluster.address)
    with first:
        running = {first.run("exec sleep 600").task_id.value for _ in range(3)}
        first.driver.abort()
    with Framework(cluster.address, framework_id=first.id) as second:
        second.driver.reconcile_tasks()
        assert answers(second, 3).keys() == running


def test_tasks_on_a_partitioned_agent_reconcile_as_unreachable(tmp_path):
    with Cluster(tmp_path, agent_reregister_timeout="200ms") as cluster:
        with Proxy(cluster.address) as way:
            cluster.start_agent("a", master=way.address, registration_backoff="50ms")
            with Framework(cluster.address) as framework:
                running = framework.run("exec sleep 600")
                agent_id = cluster.agent_id("a")
                way.cut()
                framework.status(running.task_id.value, TASK_UNREACHABLE)
                framework.driver.reconcile_tasks([running, ("unheard-of", agent_id)])
                framework.wait_for(
                    "update", lambda s: s.reason == TaskStatus.REASON_RECONCILIATION, count=2
                )
                for task_id in (running.task_id.value, "unheard-of"):
                    answer = framework.statuses(task_id)[-1]
                    assert answer.state == TASK_UNREACHABLE
                    assert answer.unreachable_time.nanoseconds > 0
                way.restore()
                framework.status(
                    running.task_id.value,
                    TASK_RUNNING,
                    lambda s: s.reason == TaskStatus.REASON_AGENT_REREGISTERED,
                )
                framework.driver.kill_task(running.task_id)
                framework.status(running.task_id.value, TASK_KILLED)
