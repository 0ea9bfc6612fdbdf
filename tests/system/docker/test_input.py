"""Uploads and stdin of Docker tasks."""

import hashlib
import random
import signal
import subprocess

import pytest

from tests.kit.agent.dockerd import IMAGE, NEEDS
from tests.kit.cluster import Cluster
from tests.kit.job_files import assert_files_reach_image
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.terminal import assert_interactive_shell

pytestmark = [pytest.mark.needs(*NEEDS), pytest.mark.extended]


@pytest.fixture
def cluster(tmp_path, dockerd):
    names = [name.removeprefix("--").replace("-", "_") for name in dockerd.flags[::2]]
    with Cluster(tmp_path) as made:
        flags = dict(zip(names, dockerd.flags[1::2], strict=True))
        agent = made.start_agent(tasks_on_exit="keep", **flags)
        yield made
        agent.process.send_signal(signal.SIGINT)
        agent.wait()


def test_docker_task_starts_beside_its_uploads_and_reads_all_of_stdin(cluster, tmp_path):
    (tmp_path / "head").write_bytes(b"head")
    data = random.Random(1).randbytes(5_000_000)
    words = "-i", "--image", IMAGE, "--upload", "head", "sleep 1; cat head - | sha256sum"
    ended = cluster.cli("run", *words, input=data)
    assert (ended.code, ended.out[:64].decode()) == (0, hashlib.sha256(b"head" + data).hexdigest())


@pytest.mark.extended
def test_detached_docker_task_starts_beside_its_uploads(cluster, tmp_path):
    (tmp_path / "data").write_text("content")
    ended = cluster.cli("run", "--detach", "--image", IMAGE, "--upload", "data", "cat", "data")
    assert cluster.cli("job", "logs", "-f", ended.out.decode().strip()).out == b"content"


def test_docker_task_with_a_terminal_gives_an_interactive_shell(cluster):
    assert_interactive_shell(cluster.address, "--image", IMAGE)


def test_docker_task_fails_if_an_agent_restart_cuts_its_stdin(cluster):
    argv, env = [*MESOS_PY, "run", "-i", "--image", IMAGE, "cat"], environment(cluster.address)
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(argv, env=env, bufsize=0, **pipes) as process:
        process.stdin.write(b"one\n")
        assert process.stdout.readline() == b"one\n"
        cluster.agents[0].kill()
        cluster.agents[0].start()
        _, err = process.communicate(b"two\n", LIMIT_S)
    assert process.returncode != 0
    assert b"stdin was cut off" in err


def test_job_files_appear_in_the_sandbox_and_at_absolute_paths(cluster):
    assert_files_reach_image(cluster, IMAGE)
