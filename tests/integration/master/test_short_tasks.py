"""Capacity for short tasks on real daemons: offered separately and reclaimed on time."""

from collections.abc import Iterator

import pytest

from mesos_py.model.task_states import TASK_FAILED, TASK_RUNNING
from mesos_py.v1.types_pb2 import Offer, TaskStatus
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, offer_resources


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    flags = {
        "short_task_share": "50%",
        "short_task_max_duration": "1s",
        "offer_timeout": "0s",
        "work_dir": str(tmp_path / "master"),
    }
    with Cluster(tmp_path, **flags) as cluster:
        cluster.start_agent("a", "cpus:2;mem:512;disk:0")
        yield cluster


def offers_of(cluster: Cluster, framework: Framework) -> list[Offer]:
    """Return the regular offer and the offer for short tasks."""
    cluster.wait_until(lambda: len(framework.live_offers()) == 2)
    return sorted(framework.live_offers(), key=lambda offer: offer.HasField("max_task_duration"))


def test_capacity_for_short_tasks_is_offered_separately_with_an_enforced_time_limit(cluster):
    with Framework(cluster.address) as framework:
        long, short = offers_of(cluster, framework)
        assert (offer_resources(long).scalar("cpus"), offer_resources(short).scalar("cpus")) == (
            1,
            1,
        )
        assert short.max_task_duration.nanoseconds == 10**9
        for name, offer in (("long", long), ("short", short)):
            task = framework.task("exec sleep 600", offer, cpus=1)
            task.task_id.value = name
            framework.driver.launch_tasks(offer, task)
        framework.status("long", TASK_RUNNING)
        ended = framework.status("short", TASK_FAILED)
        assert ended.reason == TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED
        assert ended.message == ("Task exceeded the limit of 1 s for short tasks")
        assert framework.states("long")[-1] == "RUNNING"


def test_run_with_a_short_time_limit_starts_while_long_tasks_fill_their_share(tmp_path):
    with Cluster(tmp_path, short_task_share="50%") as cluster:
        cluster.start_agent("a", "cpus:2;mem:512;disk:0")
        long = ["--detach", "--name", "long", "--no-pause", "-n", "2", "sleep 600"]
        assert cluster.cli("run", *long).code == 0
        cluster.wait_until(lambda: len(cluster.operator.tasks()) == 1)
        ended = cluster.cli("run", "-n", "2", "--no-prefix", "--time-limit", "40s", "echo short")
        assert (ended.code, ended.out) == (0, b"short\nshort\n"), ended
        assert [task.name for task in cluster.operator.tasks() if not task.short] == ["long.0"]


@pytest.mark.extended
def test_run_of_unknown_duration_stays_out_of_the_short_task_share(cluster):
    ended = cluster.cli("run", "-n", "2", "--cpus", "1", "--timeout", "40s", "sleep 2; echo done")
    assert ended.code == 0
    assert ended.out.count(b"done") == 2
    (framework,) = cluster.operator.frameworks().frameworks
    cluster.wait_until(lambda: len(cluster.history(framework.framework_info.id.value)) == 2)
    ended_states = {task.state for task in cluster.history(framework.framework_info.id.value)}
    assert TASK_FAILED not in ended_states
