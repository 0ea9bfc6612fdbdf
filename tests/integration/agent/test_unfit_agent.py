"""A run whose files, environment or account cannot be had on one agent."""

import contextlib
import os
import zipfile

import pytest

from tests.kit.chaos.daemons import Disk
from tests.kit.cluster import ON, Cluster, Daemon
from tests.kit.projects import make_project
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "unshare", "mount", "nsenter")

MB = 1 << 20


@pytest.fixture
def small(tmp_path):
    """Yield a cluster, and the 30 MB disk of its only agent."""
    with Cluster(tmp_path) as cluster:
        agent = cluster.agent("small", "cpus:1;mem:2048")
        with contextlib.closing(Disk(agent.work_dir, "30m")) as disk:
            agent.argv = lambda: [*disk.prefix, *Daemon.argv(agent)]
            agent.start()
            yield cluster, disk
            agent.stop()


def large_files(root):
    root.mkdir()
    (root / "weights").write_bytes(os.urandom(20 * MB))


def large_environment(root):
    make_project(root, file="requirements.txt")
    [path] = root.glob("wheels/*.whl")
    with zipfile.ZipFile(path, "a", zipfile.ZIP_DEFLATED) as wheel:
        wheel.writestr("weights", b"w" * 40 * MB)


def used_bytes(disk):
    found = os.statvfs(disk.path)
    return (found.f_blocks - found.f_bfree) * found.f_frsize


@pytest.mark.parametrize("make", [large_files, large_environment])
def test_project_that_does_not_fit_is_removed_and_runs_elsewhere(small, tmp_path, make):
    cluster, disk = small
    make(root := tmp_path / "project")
    words = ("run", "--project", "--cpus", "1", "--mem", "1GB", "--env", "UV_OFFLINE=1")

    ended = cluster.cli(*words, "true", cwd=root)
    assert (ended.code != 0, "space" in ended.err) == (True, True), ended
    until(lambda: used_bytes(disk) < 10 * MB)

    cluster.start_agent("roomy", "cpus:1;mem:2048")
    ended = cluster.cli(*words, "-n", "2", "echo done", cwd=root)
    assert (ended.code, ended.out.count(b"done")) == (0, 2), ended
    until(lambda: used_bytes(disk) < 10 * MB)


def test_run_goes_to_the_agent_that_does_not_need_the_missing_account(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("strict", "cpus:1;mem:2048")
        cluster.start_agent("lenient", "cpus:1;mem:2048", no_switch_user=ON)

        ended = cluster.cli("run", "-n", "2", "--cpus", "1", "--user", "no-such-user", "true")

        assert ended.code == 0, ended
