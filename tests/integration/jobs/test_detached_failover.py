"""The files and output of `run --detach` after a master has been killed."""

import asyncio
import getpass
import subprocess

import pytest

from master.uploads import pins
from mesos_py.election.zookeeper.url import parse_url
from tests.kit.cluster import Cluster
from tests.kit.forkserver import MESOS_PY
from tests.kit.local import LIMIT_S, environment
from tests.kit.masters import Masters
from tests.kit.zookeeper import NEEDS


def submit(cluster):
    (cluster.directory / "data").write_text("content")
    ended = cluster.cli("run", "--detach", "--upload", "data", "cat data")
    assert ended.code == 0, ended
    return ended.out.decode().strip(), ended.err


def test_upload_survives_a_master_restart(tmp_path):
    with Cluster(tmp_path) as cluster:
        name, messages = submit(cluster)
        assert "warning" not in messages
        cluster.restart_master()
        cluster.start_agent()
        assert cluster.cli("job", "logs", "-f", name).out == b"content"


def test_requeue_is_refused_once_the_upload_is_gone(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent()
        name, _ = submit(cluster)
        assert cluster.cli("job", "wait", "1").code == 0
        assert cluster.cli("job", "requeue", "1").code == 0
        assert cluster.cli("job", "wait", "1").code == 0
        [upload] = cluster.master.work_dir.glob("uploads/*")
        upload.unlink()

        for words in (("requeue", "1"), ("start", name)):
            ended = cluster.cli("job", *words)
            assert (ended.code != 0, "submit it again" in ended.err) == (True, True), ended
        assert cluster.cli("job", "wait", "1").code == 0


def test_followed_logs_resume_after_a_master_restart(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent()
        command = f"echo one; until [ -e {tmp_path}/gate ]; do sleep 0.1; done; echo two"
        name = cluster.cli("run", "--detach", command).out.decode().strip()
        argv, env = [*MESOS_PY, "job", "logs", "-f", name], environment(cluster.address)
        logs = subprocess.Popen(argv, env=env, stdout=subprocess.PIPE)
        assert logs.stdout.readline() == b"one\n"
        cluster.restart_master()
        (tmp_path / "gate").touch()
        assert (logs.communicate(timeout=LIMIT_S)[0], logs.returncode) == (b"two\n", 0)


@pytest.mark.needs(*NEEDS)
def test_upload_and_wait_survive_a_failover_and_missing_copies_are_reported(tmp_path):
    with Masters(tmp_path, count=2) as cluster:
        cluster.wait_until(lambda: "2 masters" in submit(cluster)[1])
        name, _ = submit(cluster)
        keys = asyncio.run(pins._standby_keys(parse_url(cluster.url), LIMIT_S))
        digests = {each.name[-64:] for each in tmp_path.glob("master-*/uploads/*")}
        assert set(keys) == {f"{pins.PREFIX}{each}/{getpass.getuser()}" for each in digests}
        argv, pipe = [*MESOS_PY, "job", "status", "--wait", name], subprocess.PIPE
        waiting = subprocess.Popen(argv, env=environment(cluster.url), stdout=pipe, stderr=pipe)
        assert any(b"waiting: " in line for line in waiting.stderr)
        (old := cluster.leader()).kill()
        cluster.start_agent()
        _, messages = waiting.communicate(timeout=LIMIT_S)
        assert waiting.returncode == 0, messages
        assert cluster.cli("job", "logs", name).out == b"content"

        assert "no standby master is running" in submit(cluster)[1]
        old.flags["upload_max_size"] = "0"
        old.start()
        warning = f":{old.port} becomes the leader: uploads are disabled"
        cluster.wait_until(lambda: warning in submit(cluster)[1])
