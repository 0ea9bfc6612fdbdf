"""A running cluster of the latest release is upgraded in place, and stored files are opened."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from frameworks import mapreduce
from mesos_py.security.authority import Authority
from tests.compat import live, samples
from tests.compat.release import RELEASES
from tests.compat.upgrading import releases_since, source_of, start_current, upgrade, wait_for_file
from tests.kit.cluster import Cluster
from tests.kit.local import environment
from tests.kit.security import SecureCluster
from tests.kit.waiting import LIMIT_S, gone, until

PLAN = """\
schema = 1
consumer = [{ path = "db", owned = 4 }]

[plan]
name = "upgrade"
timezone = "UTC"

[[group]]
name = "compute"
slot = "cpus:1;mem:512"
"""


def test_tasks_survive_an_upgrade(tmp_path, release):
    cluster = Cluster(tmp_path)
    live.use_python(cluster.master, release.python)
    with cluster, live.remote_scheduler(cluster, release.python) as scheduler:
        flags = {"tasks_on_exit": "keep", "executor_reregistration_timeout": "60s"}
        a, b = (
            live.use_python(
                cluster.agent(name, samples.AGENT_RESOURCES, **flags), release.python
            ).start()
            for name in "ab"
        )
        assert {source_of(daemon) for daemon in cluster.daemons} == {release.source}
        for command in samples.OPERATOR_COMMANDS:
            live.cli(cluster, command)
        script = (
            f"echo before | tee data/file; {wait_for_file(tmp_path / 'upgraded')}; "
            "echo after | tee -a data/file; exit 7"
        )
        tasks = [
            scheduler.launch("writer", "a", script, "orders"),
            scheduler.launch("sleeper", "a", "exec sleep 600"),
            executor := scheduler.launch("custom-1", "a"),
        ]
        processes = [psutil.Process(task["pid"]) for task in tasks]
        warden = psutil.Process(processes[0].ppid())
        assert warden.cmdline()[0] == release.python
        for event in (executor, *scheduler.events(state="REGISTERED")):
            assert Path(event["sdk"]).is_relative_to(release.source)
        agent_ids = [cluster.agent_id(name) for name in "ab"]

        # Upgrade the master first. It must be able to launch on an old agent.
        upgrade(cluster.master)
        cluster.wait_for_agent("a", "connected")
        scheduler.launch("unattended", "b", f"{wait_for_file(tmp_path / 'stopped')}; exit 5")

        # One task exits while its agent is down, so the old warden stores the exit status.
        assert (a.stop(), b.stop()) == (0, 0)
        (tmp_path / "stopped").touch()
        until((b.work_dir / "warden.ends").exists)
        start_current(a)
        assert "VERSION" in live.cli(cluster, "agents")
        start_current(b)

        assert [cluster.agent_id(name) for name in "ab"] == agent_ids
        assert scheduler.launch("custom-2", "a")["pid"] == executor["pid"]
        assert all(p.is_running() and not gone(p.pid) for p in (warden, *processes))

        (tmp_path / "upgraded").touch()
        scheduler.wait("writer", "TASK_FAILED")
        scheduler.wait("unattended", "TASK_FAILED")
        cluster.wait_for_history("remote", 2)
        rows = json.loads(live.cli(cluster, "tasks --all --json", release.python))
        exit_codes = {row["id"]: row["exit_code"] for row in rows}
        assert (exit_codes["writer"], exit_codes["unattended"]) == (7, 5)
        assert cluster.cli("logs", "writer").out == b"before\nafter\n"

        scheduler.launch("reader", "a", "cat data/file", "orders")
        scheduler.launch("fresh", "b", "true")
        scheduler.wait("reader", "TASK_FINISHED")
        scheduler.wait("fresh", "TASK_FINISHED")
        assert cluster.cli("logs", "reader").out == b"before\nafter\n"

        for name in ("sleeper", "custom-1", "custom-2"):
            live.cli(cluster, f"kill {name}")
            scheduler.wait(name, "TASK_KILLED")
        assert gone(processes[1].pid)
        assert not scheduler.events(state="TASK_LOST")


@pytest.mark.extended
def test_tasks_and_resource_plan_survive_the_upgrade_of_a_secure_cluster(
    tmp_path, release, monkeypatch
):
    def create_with_release(directory, hosts):
        argv = [release.python, "-m", "mesos_py.cli", "security", "init", directory, "--host"]
        subprocess.run([*argv, *hosts], cwd=tmp_path, check=True)
        return Authority(directory)

    monkeypatch.setattr(Authority, "create", create_with_release)
    cluster = SecureCluster(tmp_path, allocator="plan")
    monkeypatch.setattr(live, "environment", lambda master: environment(master) | cluster.env())
    plan = tmp_path / "plan.toml"
    plan.write_text(PLAN)
    live.use_python(cluster.master, release.python)
    with cluster:
        agent = cluster.agent("a", samples.AGENT_RESOURCES, tasks_on_exit="keep")
        live.use_python(agent, release.python).start()
        assert {source_of(daemon) for daemon in cluster.daemons} == {release.source}
        live.cli(cluster, f"plan apply {plan}", release.python)
        with live.remote_scheduler(cluster, release.python) as scheduler:
            scheduler.launch("kept", "a", f"{wait_for_file(tmp_path / 'upgraded')}; echo after")
            upgrade(cluster.master)
            cluster.wait_for_agent("a", "connected")
            upgrade(agent)
            (tmp_path / "upgraded").touch()
            scheduler.wait("kept", "TASK_FINISHED")
            scheduler.launch("fresh", "a", "true")
            scheduler.wait("fresh", "TASK_FINISHED")
            assert live.cli(cluster, "logs kept", release.python) == "after\n"
        assert live.cli(cluster, "plan show", release.python) == PLAN


@pytest.mark.parametrize("version", RELEASES)
def test_work_directories_of_each_release_are_recovered(tmp_path, version):
    # -m resets modification times; otherwise the sandbox would be old enough to be collected.
    archive = samples.FIXTURES / version / "cluster/work-dirs.tar.gz"
    subprocess.run(["tar", "-xmf", archive, "--no-same-owner", "-C", tmp_path], check=True)
    (tmp_path / "a/sandboxes/http-port").unlink()  # Another test may be using the stored port.
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", samples.AGENT_RESOURCES, gc_disk_headroom="0")
        info = cluster.agent_row("a").agent_info
        assert info.id.value == (samples.FIXTURES / version / "cluster/agent_id").read_text()
        assert live.get(info.http_port, "/files/stored/writer/latest/stdout") == "logged\n"
        role = json.loads(live.cli(cluster, "roles show db --json"))[0]
        assert (role["weight"], role["limit"]) == (2, {"cpus": 3})
        assert "spare" in live.cli(cluster, "maintenance status --json")
        with live.remote_scheduler(cluster, sys.executable) as scheduler:
            scheduler.launch("reader", "a", "cat data/file", "orders")
            scheduler.wait("reader", "TASK_FINISHED")
            assert live.get(info.http_port, "/files/remote/reader/latest/stdout") == "stored\n"


@pytest.mark.parametrize("version", releases_since("0.2.0"))
def test_resource_plans_stored_by_an_earlier_release_are_in_effect_after_an_upgrade(
    tmp_path, version
):
    stored = samples.FIXTURES / version / "plans"
    (tmp_path / "master").mkdir()
    shutil.copy(stored / "registry.sqlite", tmp_path / "master")
    with Cluster(tmp_path, allocator="plan") as cluster:
        history = json.loads(live.cli(cluster, "plan history --json"))
        written = json.loads((stored / "history.json").read_text())
        assert all(old.items() <= new.items() for old, new in zip(written, history, strict=True))
        assert live.cli(cluster, "plan show 1") == (stored / "departments.toml").read_text()
        assert "owned = 3" in live.cli(cluster, "plan show")
        assert "research/training" in live.cli(cluster, "plan tree --json")


@pytest.mark.extended
def test_upgraded_job_tracker_finishes_a_job_on_workers_of_the_latest_release(tmp_path, release):
    (tmp_path / "input").write_text("b\t1\na\t2\n")
    started = tmp_path / "started"
    reducer = f"sh -c 'echo once >> {started}; {wait_for_file(tmp_path / 'upgraded')}; cat'"
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", samples.AGENT_RESOURCES)
        with live.tracker(cluster, release.python) as port:
            with mapreduce.submit(
                tracker=f"127.0.0.1:{port}",
                mapper="cat",
                reducer=reducer,
                inputs=str(tmp_path / "input"),
                output=str(tmp_path / "output"),
            ):
                until(started.exists)
        with live.tracker(cluster, sys.executable):
            (tmp_path / "upgraded").touch()
            until((tmp_path / "output/_SUCCESS").exists, LIMIT_S)
    assert (tmp_path / "output/part-00000").read_text() == "a\t2\nb\t1\n"
    assert started.read_text() == "once\n"


@pytest.mark.extended
@pytest.mark.parametrize("name", ["framework.json", "journal/000001/00000000"])
def test_mapreduce_resume_refuses_and_preserves_job_state_from_a_newer_release(tmp_path, name):
    state = tmp_path / f".mesos-py-{samples.JOB_ID}"
    (state / name).parent.mkdir(parents=True)
    (state / name).write_text('{"format": 2}\n')
    with Cluster(tmp_path) as cluster:
        result = cluster.cli("mapreduce", "resume", "--state", str(state))
    assert result.code != 0
    assert "upgrade mesos-py" in result.err
    assert (state / name).read_text() == '{"format": 2}\n'
