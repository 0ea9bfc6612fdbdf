"""Jobs on a real cluster when the tracker or one of its dependencies is killed."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.tracker import Tracker
from mesos_py import Resources
from tests.kit.mapreduce import workers
from tests.kit.mapreduce.cluster import JOB, MapReduce, output
from tests.kit.waiting import until

TEXTS = ("a b c", "a b", "a", "d d d d")
COUNTS = {"a": 3, "b": 2, "c": 1, "d": 4}
# Disable speculation, since attempts wait for the test or for a busy machine.
ALONE = {"mapreduce.map.speculative": "false", "mapreduce.reduce.speculative": "false"}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[MapReduce]:
    with MapReduce(tmp_path) as cluster:
        cluster.start_agents("a", "b")
        yield cluster


def test_word_count_job_succeeds_on_a_cluster(cluster):
    spec = cluster.wordcount(*TEXTS)
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    view = cluster.end_of(tracker)
    assert view.state == "succeeded", view
    assert output(spec) == COUNTS
    assert view.counters["org.apache.hadoop.mapreduce.TaskCounter"]["MAP_INPUT_RECORDS"] == 4
    cluster.settled()
    assert tracker.client.view(JOB).state == "succeeded"


@pytest.mark.parametrize("phase", ["map", "reduce"])
@pytest.mark.extended_except("reduce")
def test_restarted_job_tracker_adopts_running_attempts_and_finishes_the_job(cluster, phase):
    """Check that attempts of this phase keep running and are adopted, not rerun."""
    spec = cluster.wordcount(*TEXTS, gated=phase, conf=ALONE)
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    count = 4 if phase == "map" else 2
    cluster.wait_running(tracker, phase, count)
    tracker.kill()
    tracker.start()
    cluster.wait_running(tracker, phase, count)
    assert phase == "map" or cluster.view(tracker).maps.done == 4
    cluster.open()
    assert cluster.end_of(tracker).state == "succeeded"
    assert output(spec) == COUNTS
    for task in (*cluster.tasks(tracker, "map"), *cluster.tasks(tracker, "reduce")):
        assert [attempt.state for attempt in task.attempts] == ["done"], task
    cluster.settled()


@pytest.mark.extended
def test_attempts_that_finish_while_the_job_tracker_is_down_are_not_rerun(cluster):
    spec = cluster.wordcount(*TEXTS, gated="map", conf=ALONE)
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    cluster.wait_running(tracker, "map", 4)
    tracker.kill()
    cluster.open()
    until(lambda: sum(len(list(each.glob("*_m_*.out"))) for each in cluster.published()) == 4)
    tracker.start()
    assert cluster.end_of(tracker).state == "succeeded"
    assert output(spec) == COUNTS
    tasks = cluster.tasks(tracker, "map")
    assert [len(task.attempts) for task in tasks] == [1, 1, 1, 1]


@pytest.mark.extended
def test_restarted_tracker_cleans_up_the_files_of_a_finished_job(cluster):
    spec = cluster.wordcount(*TEXTS)
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    until((Path(spec.output) / "_SUCCESS").exists, 60)
    tracker.kill()
    tracker.start()
    cluster.active(tracker)
    cluster.settled()
    assert cluster.end_of(tracker).state == "succeeded"
    assert output(spec) == COUNTS


@pytest.mark.extended
def test_job_tracker_with_min_slots_gets_resources_on_a_cluster_filled_by_another_role(tmp_path):
    with MapReduce(tmp_path, revocation_grace="1s") as cluster:
        cluster.start_agent("a", "cpus:2;mem:2048")
        blocking = cluster.wordcount(*TEXTS, gated="map", conf=ALONE)
        greedy = cluster.active(cluster.tracker("greedy", role="greedy"))
        greedy.client.submit(blocking)
        cluster.wait_running(greedy, "map", 4)
        spec = cluster.wordcount(*TEXTS, job_id=f"{JOB[:-1]}2")
        late = cluster.tracker(
            "late", role="late", state=str(tmp_path / "late-state"), min_slots="2"
        )
        cluster.active(late).client.submit(spec)
        assert cluster.end_of(late, spec.job_id).state == "succeeded"
        cluster.open()
        assert cluster.end_of(greedy).state == "succeeded"
        assert output(spec) == output(blocking) == COUNTS


@pytest.mark.extended
def test_standby_tracker_finishes_the_job_when_the_active_one_dies(cluster):
    spec = cluster.wordcount(*TEXTS, gated="reduce")
    first = cluster.active(cluster.tracker("first", standby=""))
    second = cluster.tracker("second", standby="")
    first.client.submit(spec)
    cluster.wait_running(first, "reduce", 2)
    first.kill()
    cluster.active(second)
    first.start()
    cluster.open()
    assert cluster.end_of(second).state == "succeeded"
    assert output(spec) == COUNTS
    cluster.settled()


@pytest.mark.extended
def test_paused_and_replaced_job_tracker_exits_on_resume_without_changing_the_job_output(cluster):
    """Stop the tracker with SIGSTOP, let its successor finish the job, then resume it."""
    spec = cluster.wordcount(*TEXTS, gated="reduce")
    first = cluster.active(cluster.tracker("first"))
    first.client.submit(spec)
    cluster.wait_running(first, "reduce", 2)
    first.pause()
    second = cluster.active(cluster.tracker("second"))
    cluster.open()
    assert cluster.end_of(second).state == "succeeded"
    cluster.settled()
    first.resume()
    assert first.wait() != 0
    cluster.trackers.remove(first)
    assert output(spec) == COUNTS
    assert second.client.view(JOB).state == "succeeded"


@pytest.mark.extended
def test_losing_an_agent_reruns_only_the_maps_that_ran_on_it(tmp_path):
    with MapReduce(
        tmp_path,
        agent_ping_interval="1s",
        max_agent_ping_timeouts="3",
        agent_reregister_timeout="1s",
    ) as cluster:
        cluster.start_agents("a", "b", resources="cpus:2;mem:1024")
        spec = cluster.wordcount(*TEXTS, gated="map", conf=ALONE)
        tracker = cluster.active(cluster.tracker())
        tracker.client.submit(spec)
        cluster.wait_running(tracker, "map", 4)
        hosts = [task.attempts[0].hostname for task in cluster.tasks(tracker, "map")]
        lost = hosts[0]
        late = next(number for number, host in enumerate(hosts) if host != lost)
        for number in range(4):
            if number != late:
                cluster.open(f"attempt_20261128141500_0001_m_{number:06}_0")
        cluster.wait_for(tracker, lambda view: view.maps.done == 3)
        cluster.lose(next(agent for agent in cluster.agents if agent.name == lost))
        mine = hosts.count(lost)
        cluster.wait_for(tracker, lambda view: view.maps.lost_outputs == mine)
        cluster.open()
        assert cluster.end_of(tracker).state == "succeeded"
        assert output(spec) == COUNTS
        attempts = [len(task.attempts) for task in cluster.tasks(tracker, "map")]
        assert attempts == [2 if host == lost else 1 for host in hosts]


@pytest.mark.extended
def test_only_one_of_two_speculative_reduce_attempts_is_committed(cluster):
    """Block a reduce until it has a speculative attempt, then release both at once."""
    spec = cluster.wordcount(
        *TEXTS, gated="reduce", reduces=4, conf={"mapreduce.map.speculative": "false"}
    )
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    cluster.wait_running(tracker, "reduce", 4)
    for number in range(3):
        cluster.open(f"attempt_20261128141500_0001_r_{number:06}_0")
    cluster.wait_for(tracker, lambda view: view.reduces.twins == 1)
    cluster.open()
    assert cluster.end_of(tracker).state == "succeeded"
    assert output(spec) == COUNTS
    ends = sorted(a.state for a in cluster.tasks(tracker, "reduce")[3].attempts)
    assert ends == ["done", "killed"]
    cluster.settled()


@pytest.mark.extended
def test_returning_unreachable_agent_does_not_alter_the_job_output(tmp_path):
    """Let the agent's attempts keep running and finish before it reconnects."""
    with MapReduce(tmp_path, agent_ping_interval="1s", max_agent_ping_timeouts="2") as cluster:
        cluster.start_agents("a", "b", resources="cpus:2;mem:1024")
        spec = cluster.wordcount(*TEXTS, gated="reduce", reduces=3)
        tracker = cluster.active(cluster.tracker())
        tracker.client.submit(spec)
        cluster.wait_running(tracker, "reduce", 3)
        host = cluster.tasks(tracker, "reduce")[0].attempts[0].hostname
        agent = next(agent for agent in cluster.agents if agent.name == host)
        agent.pause()
        cluster.wait_for(tracker, lambda view: view.reduces.attempts_lost >= 1)
        cluster.open()
        assert cluster.end_of(tracker).state == "succeeded"
        assert output(spec) == COUNTS
        agent.resume()
        cluster.settled()
        assert output(spec) == COUNTS


@pytest.mark.extended
def test_mapreduce_tracker_finishes_the_job_after_its_framework_was_torn_down(cluster):
    """Tear down the framework, and thus its tasks, while the tracker is down."""
    spec = cluster.wordcount(*TEXTS, gated="reduce")
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    cluster.wait_running(tracker, "reduce", 2)
    tracker.kill()
    framework = cluster.operator.frameworks().frameworks[0].framework_info.id.value
    assert cluster.cli("teardown", framework).code == 0
    cluster.wait_until(lambda: not cluster.used())
    cluster.open()
    tracker.start()
    assert cluster.end_of(tracker).state == "succeeded"
    assert output(spec) == COUNTS


def test_master_restart_fails_no_mapreduce_attempts(cluster):
    """Let attempts run and finish while the master is down."""
    spec = cluster.wordcount(*TEXTS, gated="reduce", conf=ALONE)
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    cluster.wait_running(tracker, "reduce", 2)
    cluster.master.kill()
    cluster.open()
    cluster.master.start()
    assert cluster.end_of(tracker).state == "succeeded"
    assert output(spec) == COUNTS
    for task in (*cluster.tasks(tracker, "map"), *cluster.tasks(tracker, "reduce")):
        assert [(one.state, one.why) for one in task.attempts] == [("done", "")]
    cluster.settled()


@pytest.mark.extended
def test_three_hundred_mapreduce_jobs_from_ten_clients_all_succeed(tmp_path):
    """Check that no job waits forever while agents are free. Agents and workers are fakes."""
    specs = [
        workers.job(tmp_path, f"job_20261128141500_{number:04}", maps=1) for number in range(300)
    ]
    with workers.FakeWorkers({"a": Resources.of(cpus=4, mem=4096)}) as pretended:
        state = str(tmp_path / "state")
        tracker = Tracker(TrackerOptions(master=pretended.address, state=state))
        tracker.start()
        assert tracker.wait_active(120)
        with ThreadPoolExecutor(10) as clients:
            list(clients.map(tracker.submit, specs))
        until(lambda: tracker.is_idle, 300)
        assert {view.state for view in tracker.views(1000)} == {"succeeded"}
        assert len(tracker.views(1000)) == 300
        tracker.stop(end=True)
    # Count tasks, not attempts, because a slow machine causes speculative attempts.
    tasks = {name.task_id for each in pretended.works if (name := parse_attempt(each))}
    assert len(tasks) == 600
    assert list((tmp_path / "state" / "jobs").iterdir()) == []


@pytest.mark.extended
def test_opportunistic_mapreduce_job_grows_to_the_configured_multiple_of_its_slots(cluster):
    policy = {"mesos.opportunistic.policy": "relative-job-size", "mesos.opportunistic.factor": "3"}
    spec = cluster.wordcount(
        *TEXTS, reduces=1, gated="map", conf={**ALONE, "mesos.slots": "1", **policy}
    )
    tracker = cluster.active(cluster.tracker())
    tracker.client.submit(spec)
    cluster.wait_running(tracker, "map", 3)
    assert cluster.view(tracker).waiting_for == "a free slot; it may run 3 at once"
    cluster.open()
    assert cluster.end_of(tracker).state == "succeeded"
    assert output(spec) == COUNTS
