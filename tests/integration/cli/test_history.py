"""`tasks`, `logs` and `usage` with the history of real daemons."""

import json
import sqlite3
from contextlib import closing

import pytest

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.history_pb2 import TaskQuery
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.masters import Masters
from tests.kit.waiting import until
from tests.kit.zookeeper import NEEDS


def finish(cluster, *texts):
    """Print each text from a task with the ID "nightly", all in one framework."""
    with Framework(cluster.address, "cron") as framework:
        for count, text in enumerate(texts, 1):
            framework.launch(f"echo {text}", task_id="nightly")
            cluster.wait_for_history(framework.id, count)
        return framework.id


def complete(cluster):
    """Wait until the history has no gaps, and return its records."""
    until(lambda: not cluster.operator.task_history(TaskQuery()).coverage.gaps)
    return cluster.operator.task_history(TaskQuery()).records


def billed_launches(cluster):
    """Return what usage is computed from, except the end times, which differ between leaders."""
    columns = "task_id, launched, role, cpus, mem"
    with closing(sqlite3.connect(cluster.master.work_dir / "history.sqlite")) as db:
        return sorted(db.execute(f"SELECT {columns} FROM launches JOIN profiles USING (profile)"))


def restart_without_history(cluster):
    cluster.master.kill()
    for each in cluster.master.work_dir.glob("history.sqlite*"):
        each.unlink()
    cluster.master.start()


def test_commands_find_tasks_that_a_new_leader_copied_from_the_agent(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent()
        finish(cluster, "first", "second")
        assert len(json.loads(cluster.cli("tasks", "--all", "--json").out)) == 2
        restart_without_history(cluster)
        assert len(complete(cluster)) == 2
        listed = cluster.cli("tasks", "--since", "2d", "--framework", "cron", "--json")
        assert (listed.code, [row["exit_code"] for row in json.loads(listed.out)]) == (0, [0, 0])
        cut = cluster.cli("tasks", "--limit", "1", "--json")
        assert (cut.code, len(json.loads(cut.out)), "--limit" in cut.err) == (0, 1, True)
        assert cluster.cli("logs", "night", "--framework", "cron").out == b"second\n"
        usage = cluster.cli("usage", "--csv")
        assert (usage.code, usage.out.splitlines()[1][:6]) == (0, b'"*",2,')
        header, row = usage.out.splitlines()
        assert header.endswith(
            b'"lost_cpu_hours","lost_mem_gb_hours","lost_gpu_hours",'
            b'"paused_hours","paused_cpu_hours","past_cpus","past_mem_mb","past_gpus",'
            b'"measured_gpu_hours","busy_gpu_hours","outside_gpu_hours",'
            b'"idle_gpu_hours","unmeasured_gpu_hours"'
        )
        assert row.endswith(b',0,0.0,0.0,0.0,0.0,0.0,"","","","","",0.0,"",0.0')
        assert b"LOST-CPU-HOURS" in cluster.cli("usage").out


@pytest.mark.extended
def test_usage_exits_5_while_an_agent_is_missing(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent()
        finish(cluster, "x")
        complete(cluster)
        agent.pause()
        cluster.restart_master()
        usage = cluster.cli("usage", "--json")
        agent.resume()
        assert (usage.code, json.loads(usage.out)[0]["complete"]) == (5, False)
        assert "have not supplied" in usage.err


@pytest.mark.extended
def test_logs_finds_a_group_member_after_its_agent_got_a_new_id(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent("a", "cpus:1;mem:256;disk:64", tasks_on_exit="end")
        before = cluster.agent_id("a")
        with Framework(cluster.address, "group") as framework:
            offer = framework.offer()
            operation = pb.Offer.Operation(type=pb.Offer.Operation.LAUNCH_GROUP)
            group = operation.launch_group
            group.task_group.tasks.append(framework.task("echo member", offer, task_id="m"))
            group.executor.type, group.executor.executor_id.value = pb.ExecutorInfo.DEFAULT, "e"
            group.executor.framework_id.value = framework.id
            group.executor.resources.extend(Resources.of(cpus=0.1, mem=32, disk=1).to_proto())
            framework.driver.accept_offers([offer], [operation])
            cluster.wait_for_history(framework.id)
        agent.stop()
        agent.start()
        assert cluster.agent_id("a") != before
        until(lambda: cluster.cli("logs", "m").out == b"member\n")
        launches = billed_launches(cluster)
        assert [each[0] for each in launches] == ["e", "m"]
        restart_without_history(cluster)
        complete(cluster)
        assert cluster.cli("logs", "-f", "m").out == b"member\n"
        assert billed_launches(cluster) == launches
        assert [row.tasks for row in cluster.operator.usage_report().rows] == [1]


@pytest.mark.extended
@pytest.mark.needs(*NEEDS)
def test_leaders_with_empty_and_stale_files_count_each_task_once(tmp_path):
    with Masters(tmp_path) as cluster:
        cluster.start_agent()
        # The third failover returns to the first master.
        for count in (1, 2, 3):
            framework_id = finish(cluster, count)
            old = cluster.leader()
            old.stop()
            cluster.wait_for_leader(other_than=old)
            old.start()
            assert len(complete(cluster)) == count
            assert cluster.operator.usage_report().rows[0].tasks == count
            assert (
                cluster.cli("logs", "nightly", "--framework", framework_id).out == b"%d\n" % count
            )


def test_repeated_job_has_its_latest_logs_a_user_and_usage_by_date(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent()
        for text in ("first", "second"):
            cluster.cli("run", "--name=nightly", f"echo {text}")
        assert cluster.cli("logs", "nightly").out == b"second\n"
        listed = json.loads(cluster.cli("tasks", "--all", "--json").out)
        (row,) = json.loads(cluster.cli("usage", "--by=user", "--since=2020-01-01", "--json").out)
        assert [each["user"] for each in listed] == [row["user"]] * 2
        past = cluster.cli("usage", "--since=2020-01-01", "--until=2020-02-01", "--json")
        assert (past.code, json.loads(past.out)) == (0, [])
        assert "--until: '2020-13-01'" in cluster.cli("usage", "--until=2020-13-01").err
