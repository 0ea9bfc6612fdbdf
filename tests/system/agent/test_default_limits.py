"""The limits of a root agent that is given no --isolation."""

import shlex
import subprocess
import sys

import psutil
import pytest

from mesos_py.host.task_limits import default_pids_limit
from tests.kit.agent import cgroup_host
from tests.kit.cluster import Cluster
from tests.kit.local import END_WITH_THE_TESTS, MESOS_PY, environment
from tests.kit.waiting import until

HOG = sys.executable, "-c", "bytearray(300 * 2**20)"
SIZE = "cpus:2;mem:4096"


@pytest.fixture(autouse=True)
def host(lacking):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    yield
    assert cgroup_host.remove_all() == []


def default_agent(cluster, name, **flags):
    agent = cluster.agent(name, SIZE, cgroups_root=cgroup_host.ROOT, **flags)
    del agent.flags["isolation"]
    return agent


def test_agents_on_one_host_enforce_limits_that_a_default_task_fits(tmp_path):
    with Cluster(tmp_path) as cluster:
        agents = [default_agent(cluster, name).launch() for name in "ab"]
        for each in agents:
            each.ready()
        agents[1].process.terminate()
        assert agents[1].wait() == 0

        assert cluster.cli("run", "--", *HOG).code == 0
        assert "Memory limit exceeded" in cluster.cli("run", "--mem", "64", "--", *HOG).err
        groups = f"$(find /sys/fs/cgroup -path '*/{cgroup_host.ROOT}/*' -name $MESOS_CONTAINER_ID)"
        ended = cluster.cli("run", f"for each in {groups}; do cat $each/pids.max; done")
        assert ended.out.split() == [b"%d" % default_pids_limit()]


@pytest.mark.extended
def test_task_from_before_the_default_keeps_running_and_can_be_entered(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent("a", SIZE, tasks_on_exit="keep", cgroups_root=cgroup_host.ROOT)
        started, done = tmp_path / "started", tmp_path / "done"
        script = f"echo up >> {started}; until [ -e {done} ]; do sleep 0.05; done"
        assert cluster.cli("run", "-d", "--name", "old", script).code == 0
        until(started.exists)
        agent.process.terminate()
        agent.wait()
        del agent.flags["isolation"]
        agent.start()

        assert cluster.cli("exec", "old", "--", *HOG).code == 0
        assert "Memory limit exceeded" in cluster.cli("run", "--mem", "64", "--", *HOG).err
        done.touch()
        assert cluster.cli("job", "wait", "old").code == 0
        assert started.read_text() == "up\n"


def with_read_only_cgroups(agent, monkeypatch):
    """Make the agent start in a mount namespace like that of an unprivileged container."""
    mounts = "$(findmnt -rn -t cgroup,cgroup2 -o TARGET)"
    script = f'for each in {mounts}; do mount -o remount,bind,ro "$each"; done; exec "$@"'
    argv = ["unshare", "--mount", "--propagation", "private", "sh", "-ec", script, "sh"]
    argv += agent.argv()
    monkeypatch.setattr(agent, "argv", lambda: argv)
    return agent


def test_read_only_cgroups_stop_only_an_agent_that_asks_for_them(tmp_path, monkeypatch):
    with Cluster(tmp_path) as cluster:
        agent = with_read_only_cgroups(default_agent(cluster, "a"), monkeypatch).start()
        log = agent.log_file.read_text()
        assert "tasks have no CPU, memory or process limits" in log
        assert "Read-only file system" in log
        assert cluster.cli("run", "--mem", "64", "--", *HOG).code == 0
        assert b"no cgroups limit the CPU" in cluster.cli("doctor").out

        strict = cluster.agent("b", SIZE, isolation="cgroups", cgroups_root=cgroup_host.ROOT)
        assert with_read_only_cgroups(strict, monkeypatch).launch().wait() != 0


def test_local_removes_the_cgroups_of_a_killed_agent():
    flag = f"cgroups-root={cgroup_host.ROOT}"
    options = shlex.split(f"local --port 0 --http-port 0 --agents 1 --agent-flag {flag}")
    argv = [*END_WITH_THE_TESTS, *MESOS_PY, *options]
    with subprocess.Popen(argv, env=environment(), stdout=subprocess.PIPE) as local:
        try:
            assert local.stdout.readline().startswith(b"ready")
            assert cgroup_host.all_groups()
            processes = psutil.Process(local.pid).children(recursive=True)
            [agent] = (each for each in processes if "agent" in each.cmdline())
            agent.kill()
            until(lambda: local.poll() is not None)
        finally:
            local.terminate()
    assert cgroup_host.all_groups() == []
