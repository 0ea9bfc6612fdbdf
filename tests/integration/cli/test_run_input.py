"""Uploads, stdin, the environment and the hard timeout of `mesos-py run`, on real daemons."""

import contextlib
import os
import pwd
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from frameworks.jobs.cli.run.stdin_buffer import KEEP_BYTES
from mesos_py.uploads import Upload
from mesos_py.v1 import types_pb2 as pb
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.terminal import assert_interactive_shell
from tests.kit.waiting import until


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("run-input")) as made:
        made.start_agent("a", "cpus:2;mem:1024", log_level="info")
        (made.directory / "lib").mkdir()
        (made.directory / "lib" / "data").write_text("data\n")
        made.agent_id("a")  # opens the shared connection
        yield made


@contextlib.contextmanager
def run(cluster, *words):
    argv, env = [*MESOS_PY, "run", *words], environment(cluster.address)
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(argv, env=env, cwd=cluster.directory, bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def test_every_instance_gets_the_script_uploads_and_stdin_from_one_download(cluster):
    script = cluster.directory / "job.sh"
    script.write_text("#!/bin/sh\necho $(cat lib/data -)\n")
    script.chmod(0o700)
    before = cluster.agents[0].log.count("upload:")
    words = "-i", "-n", "3", "--no-prefix", "--upload", "lib", "./job.sh"
    ended = cluster.cli("run", *words, input=b"piped")
    assert (ended.code, ended.out) == (0, b"data piped\n" * 3)
    assert cluster.agents[0].log.count("upload:") == before + 1


def test_run_sets_task_directory_and_environment_and_warns_that_stdin_is_ignored(cluster):
    script = 'echo $PWD $USER $MESOS_TASK_CPUS $MESOS_TASK_MEM; test -d $HOME/. -a -n "$HOME"'
    ended = cluster.cli("run", "--chdir", "/usr", "--cpus", ".5", "--mem", "1G", script, input=b"x")
    user = pwd.getpwuid(os.getuid()).pw_name
    assert (ended.code, ended.out.decode()) == (0, f"/usr {user} 0.5 1024\n")
    assert "add -i to forward it" in ended.err


def test_run_with_a_terminal_gives_an_interactive_shell(cluster):
    assert_interactive_shell(cluster.address)


def test_timeout_covers_a_master_that_never_answers(cluster):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        master = f"127.0.0.1:{silent.getsockname()[1]}"
        ended = cluster.cli("run", "--master", master, "--timeout", "300ms", "true")
    assert (ended.code, "timed out after 0.3 s" in ended.err) == (124, True)


@pytest.mark.extended
def test_timeout_ends_a_run_whose_output_is_not_read(cluster):
    with run(cluster, "--timeout", "3s", "seq 1000000; seq 1000000 >&2; sleep 600") as process:
        assert process.wait(LIMIT_S) == 124
    until(lambda: not cluster.used())


@pytest.mark.extended
def test_agent_enforces_the_timeout_of_a_suspended_run(cluster):
    with run(cluster, "--timeout", "10s", "echo up; sleep 600") as process:
        assert process.stdout.readline() == b"up\n"
        process.send_signal(signal.SIGSTOP)
        until(lambda: all(t.state != pb.TASK_RUNNING for t in cluster.operator.tasks()), LIMIT_S)
        process.send_signal(signal.SIGCONT)
        assert process.wait(LIMIT_S) == 124


@pytest.mark.extended
@pytest.mark.parametrize(("front", "cache"), [("lean", "1GB"), ("grpc", "0")])
def test_uploads_and_stdin_survive_restarts_of_the_master_and_the_agent(tmp_path, front, cache):
    (tmp_path / "data").write_text("data\n")
    with Cluster(tmp_path, front=front) as cluster:
        flags = {"tasks_on_exit": "keep", "fetcher_cache_size": cache}
        agent = cluster.start_agent("a", "cpus:1;mem:512", **flags)
        words = "-i", "-n", "2", "--no-prefix", "--upload", "data", "cat - data"
        with run(cluster, *words) as process:
            process.stdin.write(b"one\n")
            assert process.stdout.readline() == b"one\n"
            agent.kill()
            process.stdin.write(b"two\n")
            cluster.restart_master()
            agent.start()
            out, err = process.communicate(timeout=LIMIT_S)
            assert (process.returncode, out) == (0, b"two\ndata\none\ntwo\ndata\n"), err
        until(lambda: not list(tmp_path.glob("*/stdin/*")))
        agent.process.send_signal(signal.SIGINT)
        agent.wait()


@pytest.mark.extended
def test_pipeline_whose_producer_is_still_silent_gets_the_stdin_warning(cluster):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as producer:
        assert "add -i" in cluster.cli("run", "true", stdin=producer.stdout).err
    assert cluster.cli("run", "true", input=b"").err == ""


@pytest.mark.extended
def test_only_the_instance_that_starts_after_input_was_discarded_fails(cluster):
    size = KEEP_BYTES + 1
    ended = cluster.cli("run", "-i", "-n", "2", "--cpus", "2", "wc -c", input=bytes(size))
    assert (ended.code, ended.out) == (5, b"wc.0 | %d\n" % size)


@pytest.mark.extended
def test_task_is_launched_again_if_its_agent_restarts_while_it_fetches(tmp_path):
    (path := tmp_path / "data").write_text("data")
    with Cluster(tmp_path) as cluster:
        with Upload([path], cluster.address) as upload:
            uri = upload.uri
        # The agent now waits for the upload.
        cluster.restart_master()
        agent = cluster.start_agent(tasks_on_exit="keep")
        with run(cluster, "--uri", uri, "cat data") as process:
            until(lambda: list(tmp_path.glob("**/stderr")), LIMIT_S)
            agent.kill()
            agent.start()
            with Upload([path], cluster.address):
                out, err = process.communicate(timeout=LIMIT_S)
            assert (process.returncode, out) == (0, b"data"), err
        agent.process.send_signal(signal.SIGINT)
        agent.wait()


@pytest.mark.extended
def test_memory_of_the_client_does_not_grow_with_its_upload_or_stdin(cluster, tmp_path):
    size = 200 << 20
    (path := tmp_path / "large").touch()
    os.truncate(path, size)
    script = f"head -c {size} | cmp - large && echo same; cat"
    with run(cluster, "-i", "--upload", str(path), script) as process:
        subprocess.run(["cat", path], stdout=process.stdin, check=True)
        assert process.stdout.readline() == b"same\n"
        status = Path(f"/proc/{process.pid}/status").read_text()
        process.communicate(timeout=LIMIT_S)
    assert int(status.partition("VmHWM:")[2].split()[0]) < 150 * 1024
