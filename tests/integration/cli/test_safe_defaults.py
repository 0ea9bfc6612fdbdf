"""What commands and daemons do when the user names no memory, umask, devices or work directory."""

import json
import stat

import pytest

from mesos_py.futures import ClusterExecutor
from tests.kit.cluster import Cluster


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as made:
        made.start_agent("a", "cpus:4;mem:16384;gpus:2")
        yield made


def test_tasks_that_name_no_memory_get_it_in_proportion_to_their_cpus(cluster):
    assert cluster.cli("run", "--name", "attached", "--cpus", "2", "true").code == 0
    assert cluster.cli("run", "-d", "--name", "detached", "true").code == 0
    assert cluster.cli("flow", "run", "--name", "flow", "--cpus", "0.5", "true").code == 0
    with ClusterExecutor(1, master=cluster.address, name="calls") as executor:
        assert executor.submit(abs, -1).result() == 1
    cluster.wait_until(lambda: len(cluster.operator.tasks()) == 4)
    tasks = cluster.operator.tasks()
    sizes = [{r.name: r.scalar.value for r in each.resources} for each in tasks]
    found = sorted((each["cpus"], each["mem"]) for each in sizes)
    assert found == [(0.5, 1024), (1, 2048), (1, 2048), (2, 4096)]


def test_gpus_that_are_declared_without_devices_go_to_different_tasks(cluster):
    gang = "-n", "2", "--gang", "--gpus", "1", "--no-prefix"
    ended = cluster.cli("run", *gang, "echo $CUDA_VISIBLE_DEVICES")
    assert sorted(ended.out.split()) == [b"0", b"1"]


def test_strict_umask_applies_to_the_tasks_files_and_to_copied_outputs(cluster, tmp_path):
    attached, detached = tmp_path / "attached", tmp_path / "detached"
    script = f"touch {attached} result; chmod 666 result"
    assert cluster.cli("run", "--output", "result", script, umask=0o077).code == 0
    assert cluster.cli("run", "-d", "--", "touch", str(detached), umask=0o077).code == 0
    cluster.wait_until(detached.exists)
    [copy] = (each for each in tmp_path.rglob("result") if tmp_path / "a" not in each.parents)
    assert {stat.S_IMODE(each.stat().st_mode) for each in (attached, detached, copy)} == {0o600}


def test_master_without_a_work_directory_keeps_its_queue(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with Cluster(tmp_path) as cluster:
        argv = cluster.master.argv()
        del argv[(at := argv.index("--work-dir")) : at + 2]
        monkeypatch.setattr(cluster.master, "argv", lambda: argv)
        cluster.restart_master()
        assert cluster.cli("run", "-d", "--name", "waits", "true").code == 0
        cluster.restart_master()
        assert "waits" in json.dumps(json.loads(cluster.cli("queue", "--json").out))
        assert (tmp_path / f"state/mesos-py/master-{cluster.master.port}").is_dir()
