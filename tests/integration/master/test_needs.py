"""Needs, guarantees and revocation with real masters, agents and frameworks."""

import sys
from collections.abc import Iterator

import pytest

from mesos_py import asked_back, is_preempted
from mesos_py.builders.tasks import custom_executor, executor_task
from mesos_py.model.task_states import TASK_KILLED, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import Need
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit import echo_executor, transports
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.waiting import until

SIZE = "cpus:4;mem:4096;disk:0;ports:[21500-21501]"
ONE = Resources.of(cpus=1, mem=64)


SOON = {"revocation_patience": "100ms", "revocation_interval": "100ms"}


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    with Cluster(tmp_path, revocation_grace="500ms", **SOON) as cluster:
        cluster.start_agent("a", SIZE)
        yield cluster


@pytest.fixture
def patient_cluster(tmp_path) -> Iterator[Cluster]:
    """Yield a cluster whose revocation grace period outlasts the test."""
    with Cluster(tmp_path, revocation_grace="1h", **SOON) as cluster:
        cluster.start_agent("a", SIZE)
        yield cluster


def rival(cluster: Cluster, name: str) -> Framework:
    """Return a framework in a role of its own. One user's frameworks do not compete in a role."""
    return Framework(cluster.address, name, roles=[name])


def fill(framework: Framework, count: int = 4) -> list[str]:
    """Fill the agent with preemptible tasks that never exit."""
    offer = framework.offer(has="cpus:4")
    tasks = [
        framework.task("sleep 3600", offer, cpus=1, mem=64, revocation_cost=0) for _ in range(count)
    ]
    framework.driver.launch_tasks(offer, tasks, filters=3600)
    for task in tasks:
        framework.status(task.task_id.value, TASK_RUNNING)
    return [task.task_id.value for task in tasks]


def need(framework: Framework, count: int = 1) -> None:
    """Declare a need, and filter out offers below one cpu, which would go unanswered."""
    framework.driver.set_filters(min_free=ONE)
    framework.driver.request_resources([Need("work", ONE, count)])


def asked(framework: Framework):
    """Wait for the framework's first revocation request and return it."""
    (offer, *_) = framework.wait_for("inverse offers", bool)
    found = asked_back(offer)
    assert found is not None
    return found


def test_declared_resource_need_preempts_tasks_of_a_framework_above_its_fair_share(cluster):
    with rival(cluster, "greedy") as greedy, rival(cluster, "needy") as needy:
        fill(greedy)
        need(needy, 2)
        answer = needy.wait_for("needs")
        assert answer.admitted
        assert [item.count for item in answer.accepted] == [2]
        question = asked(greedy)
        assert question.resources.scalars["cpus"] == 2000
        assert len(question.task_ids) == 2
        for task_id in question.task_ids:
            status = greedy.status(task_id, TASK_KILLED)
            assert is_preempted(status)
            assert status.message.startswith("Preempted: ")
        # The tasks may exit at different times, so their resources may come in one offer or two.
        for _ in range(2):
            needy.run("sleep 3600", has="cpus:1", cpus=1, mem=64)
        # The other two tasks are within its share, so nothing more is revoked.
        assert len(greedy.all("inverse offers")) == 1


def test_framework_can_choose_which_task_to_give_up_for_a_revocation(patient_cluster):
    cluster = patient_cluster
    with rival(cluster, "greedy") as greedy, rival(cluster, "needy") as needy:
        tasks = fill(greedy)
        need(needy)
        question = asked(greedy)
        (mine,) = [task_id for task_id in tasks if task_id not in question.task_ids][:1]
        greedy.driver.accept_inverse_offers(question.offer_id)
        greedy.driver.kill_task(mine)
        assert not is_preempted(greedy.status(mine, TASK_KILLED))
        needy.run("sleep 3600", has="cpus:1", cpus=1, mem=64)
        assert greedy.states(question.task_ids[0])[-1] == "RUNNING"


@pytest.mark.extended
def test_preemption_reason_survives_an_agent_restart(tmp_path):
    """Restart the agent during the grace period of a task that ignores SIGTERM."""
    with Cluster(tmp_path, revocation_grace="100ms", revocation_patience="0s") as cluster:
        agent = cluster.start_agent("a", SIZE, tasks_on_exit="keep")
        with rival(cluster, "greedy") as greedy, rival(cluster, "needy") as needy:
            stubborn = "trap '' TERM; while :; do sleep 0.1; done"
            offer = greedy.offer(has="cpus:4")
            tasks = [greedy.task(stubborn, offer, cpus=2, mem=64) for _ in range(2)]
            for task in tasks:
                task.kill_policy.grace_period.nanoseconds = 5 * 10**9
            greedy.driver.launch_tasks(offer, tasks, filters=3600)
            for task in tasks:
                greedy.status(task.task_id.value, TASK_RUNNING)
            need(needy)
            (chosen,) = asked(greedy).task_ids
            greedy.wait_for("inverse rescinded")
            agent.kill()
            agent.flags["tasks_on_exit"] = "end"
            agent.start()
            assert is_preempted(greedy.status(chosen, TASK_KILLED))
            # Otherwise the agent's shutdown would wait out this task's grace period.
            (other,) = {task.task_id.value for task in tasks} - {chosen}
            greedy.driver.kill_task(other, grace_s=0.1)
            greedy.status(other, TASK_KILLED)


def test_preempted_custom_executor_task_reports_the_preemption_reason(cluster):
    with rival(cluster, "greedy") as greedy, rival(cluster, "needy") as needy:
        offer = greedy.offer(has="cpus:4")
        command = [sys.executable, echo_executor.__file__]
        executor = custom_executor("echo", command, cpus=0.5, env=transports.of_executors())
        tasks = [
            executor_task(
                name, name, offer, executor, data=b"run", cpus=1.75, mem=100, revocation_cost=0
            )
            for name in ("t1", "t2")
        ]
        greedy.driver.launch_tasks(offer, tasks, filters=3600)
        for name in ("t1", "t2"):
            greedy.status(name, TASK_RUNNING)
        need(needy)
        (chosen,) = asked(greedy).task_ids
        status = greedy.status(chosen, TASK_KILLED)
        assert status.reason == TaskStatus.REASON_CONTAINER_PREEMPTED


def guaranteed_cpus(framework: Framework) -> int:
    return framework.driver.guaranteed_share().scalars.get("cpus", 0)


def test_driver_knows_its_guaranteed_share_after_a_master_restart(cluster):
    with Framework(cluster.address, "one") as one:
        until(lambda: guaranteed_cpus(one) == 4000)
        with Framework(cluster.address, "two"):
            until(lambda: guaranteed_cpus(one) == 2000)
            one.wait_for("guarantee", lambda share: share.scalars["cpus"] == 2000)
            cluster.restart_master()
            one.wait_for("reregistered")
            until(lambda: guaranteed_cpus(one) == 2000)
