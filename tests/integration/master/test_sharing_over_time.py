"""Pauses, advance reservations and past usage, with real daemons and the command line."""

import contextlib
import json
import subprocess

from mesos_py.model.task_states import TASK_RUNNING
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.local import MESOS_PY, environment
from tests.kit.waiting import until

AGENT = {"resources": "cpus:1;mem:512", "registration_backoff": "50ms"}


def rows(cluster, *words):
    ended = cluster.cli(*words, "--json")
    assert ended.code == 0, ended.err
    return json.loads(ended.out)


@contextlib.contextmanager
def run(cluster, name, *options):
    """Run a task of one CPU until the block ends, and then require that it succeeds."""
    done = cluster.directory / f"{name}.done"
    script = f"until [ -e {done} ]; do sleep 0.05; done"
    size = "--cpus", "1", "--mem", "128MB"
    argv = [*MESOS_PY, "run", "--name", name, *size, *options, "--", "sh", "-c", script]
    with subprocess.Popen(argv, env=environment(cluster.address), stderr=subprocess.PIPE) as made:
        try:
            yield
            done.touch()
            _, err = made.communicate()
            assert made.returncode == 0, err
        finally:
            made.kill()


def running(cluster):
    """Map the names of the running tasks to whether they are paused."""
    tasks = cluster.operator.tasks()
    return {each.name: each.pause.paused for each in tasks if each.state == TASK_RUNNING}


def test_pause_is_listed_survives_a_master_restart_and_is_not_billed(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", **AGENT)
        with run(cluster, "long"):
            until(lambda: running(cluster) == {"long": False})
            with run(cluster, "short", "--time-limit", "5m", "--priority", "1"):
                until(lambda: running(cluster) == {"long": True, "short": False})
                assert "lends its CPUs" in cluster.cli("tasks").out.decode()
                cluster.restart_master()
                until(lambda: running(cluster) == {"long": True, "short": False})
                [agent] = rows(cluster, "agents")
                assert (agent["allocated"]["cpus"], agent["lent_cpus"]) == (2, 1)
                assert "mem" in agent["free"]
                assert cluster.metrics()["master/tasks_paused"] == 1
            until(lambda: running(cluster) == {"long": False})
        [row] = rows(cluster, "usage")
        assert row["paused_cpu_hours"] == row["paused_hours"] > 0
        ended = {each["name"]: each for each in rows(cluster, "tasks", "--all")}
        assert (ended["long"]["paused"], ended["long"]["paused_seconds"] > 0) == (False, True)


def test_advance_reservation_keeps_long_tasks_away_and_survives_a_master_restart(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agents("a", "b", **AGENT)
        create = (
            "calendar",
            "create",
            "demo",
            "--role",
            "ml",
            "--start",
            "+2h",
            "--duration",
            "1h",
        )
        with run(cluster, "long"):
            until(lambda: running(cluster))
            [busy] = [each["hostname"] for each in rows(cluster, "tasks")]
            refused = cluster.cli(*create, "--hosts", busy)
            assert "has no time limit (can be forced" in refused.err
            [made] = rows(cluster, *create, "--resources", "cpus:1;mem:256")
            assert made["hosts"] == [{"a": "b", "b": "a"}[busy]]
            cluster.restart_master()
            until(lambda: rows(cluster, "calendar", "list") == [made])
            assert b"1 x cpus:1;mem:256" in cluster.cli("calendar", "list").out
            with run(cluster, "waiting"):
                until(lambda: b"advance reservation 'demo'" in cluster.cli("explain").out)
                assert cluster.cli("run", "--cpus", "1", "--time-limit", "1h", "true").code == 0
                assert list(running(cluster)) == ["long"]
                assert cluster.cli("calendar", "delete", "demo").code == 0
                until(lambda: len(running(cluster)) == 2)
        assert rows(cluster, "calendar", "list") == []


def test_past_usage_is_shown_and_survives_a_master_restart(tmp_path):
    def past_mem():
        roles = {each["name"]: each["past_usage"] for each in rows(cluster, "roles")}
        return roles.get("ml", {}).get("resources", {}).get("mem", 0)

    with Cluster(tmp_path, usage_half_life="1m") as cluster:
        cluster.start_agent("a", **AGENT)
        with Framework(cluster.address, roles=["ml"]) as framework:
            framework.run("exec sleep 600")
            until(past_mem)
            assert rows(cluster, "usage")[0]["past_mem_mb"] > 0
            assert b"half-life 1m" in cluster.cli("roles", "show", "ml").out
        until(lambda: not running(cluster))
        until(lambda: is_stored(cluster))
        cluster.restart_master()
        assert past_mem() > 0


def is_stored(cluster):
    [path] = cluster.directory.glob("**/registry.sqlite")
    return any(b"past-usage" in each.read_bytes() for each in path.parent.glob("registry.sqlite*"))
