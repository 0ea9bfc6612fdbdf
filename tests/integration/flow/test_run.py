"""`mesos-py flow run` with a real master and agents: output, exit codes and cleanup."""

import contextlib
import signal
import subprocess
from pathlib import Path

import pytest

from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, environment

SLEEPER = "echo up; exec sleep 600"


@pytest.fixture(scope="module")
def three_agents(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("flow-run")) as made:
        for number, name in enumerate(("broken", "b", "c")):
            resources = f"cpus:1;mem:512;ports:[32{number}00-32{number}03]"
            made.start_agent(name, resources, max_log_size="64KB", max_log_backlog="8MB")
        # Open the operator's connection before the tests' leak check begins.
        assert not made.used()
        yield made


@pytest.fixture
def cluster(three_agents):
    yield three_agents
    # However a run ends, it must leave neither a framework nor a task.
    three_agents.wait_until(lambda: not three_agents.operator.frameworks().frameworks)
    three_agents.wait_until(lambda: not three_agents.used())


@contextlib.contextmanager
def flow_run(cluster, *words, stdout=subprocess.PIPE):
    argv, env = [*MESOS_PY, "flow", "run", *words], environment(cluster.address)
    with subprocess.Popen(argv, env=env, stdout=stdout, stderr=subprocess.PIPE, bufsize=0) as made:
        try:
            yield made
        finally:
            made.kill()


def test_flow_run_prefixes_output_and_exits_with_the_lowest_failed_tasks_code(cluster, tmp_path):
    script = "echo out; echo err >&2; exit $((MESOS_PY_INSTANCE ? 10 - MESOS_PY_INSTANCE : 0))"
    (home := tmp_path / "home").mkdir()
    env = {"HOME": str(home), "XDG_STATE_HOME": str(home), "TMPDIR": str(home)}
    ended = cluster.cli("flow", "run", "--name", "j", "-n", "4", script, env=env)
    assert ended.code == 9, ended
    assert sorted(ended.out.splitlines()) == [b"j.%d | out" % index for index in range(4)]
    assert all(f"j.{index} | err\n" in ended.err for index in range(4))
    assert "mesos-py flow run: j.3: failed" in ended.err
    assert not list(home.iterdir())


def test_flow_run_prints_all_output_of_a_task_whose_log_is_rotated(cluster):
    ended = cluster.cli("flow", "run", "seq", "200000")
    assert (ended.code, ended.err) == (0, "")
    assert ended.out == b"".join(b"%d\n" % number for number in range(1, 200_001))


def test_flow_run_reads_a_job_file(cluster, tmp_path):
    (job := tmp_path / "job.toml").write_text(
        'command = "echo $PART"\ntasks = [{ env = { PART = "a" } }, { env = { PART = "b" } }]'
    )
    ended = cluster.cli("flow", "run", "--file", str(job))
    assert sorted(ended.out.splitlines()) == [b"echo.0 | a", b"echo.1 | b"], ended


def test_flow_run_gives_tasks_on_one_agent_different_ports(cluster):
    options = "-n 2 --cpus 0.1 --mem 100 --ports 2 --host b --no-prefix"
    ended = cluster.cli("flow", "run", *options.split(), "echo $PORTS $PORT $PORT1")
    expected = [b"32100,32101 32100 32101", b"32102,32103 32102 32103"]
    assert sorted(ended.out.splitlines()) == expected, ended


@pytest.mark.parametrize("command", [["./bin/job.sh", "data"], ["./bin/job.sh data"]])
def test_flow_run_uploads_named_files_and_a_local_program(cluster, command):
    for folder in ("bin", "data"):
        (cluster.directory / folder).mkdir(exist_ok=True)
    for name in ("kept.txt", "left.log"):
        (cluster.directory / "data" / name).touch()
    (script := cluster.directory / "bin/job.sh").write_text('#!/bin/sh\nls "$1"\n')
    script.chmod(0o755)
    ended = cluster.cli("flow", "run", "--upload", "data", "--upload-exclude", "*.log", *command)
    assert (ended.code, ended.out) == (0, b"kept.txt\n"), ended


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_signal_to_flow_run_kills_the_tasks_and_prints_their_last_output(cluster, number, code):
    script = "trap 'echo bye; exit' TERM; echo up; sleep 600 & wait"
    with flow_run(cluster, script) as process:
        assert process.stdout.readline() == b"up\n"
        process.send_signal(number)
        out, err = process.communicate(timeout=LIMIT_S)
    assert (process.returncode, out) == (code, b"bye\n"), err
    assert b"interrupted; killing 1 task\n" in err


def test_tasks_of_a_killed_flow_run_end_after_the_failover_timeout(cluster):
    with flow_run(cluster, "--failover-timeout", "1s", SLEEPER) as process:
        assert process.stdout.readline() == b"up\n"
        assert cluster.used()
        process.kill()
    cluster.wait_until(lambda: not cluster.used())


def test_flow_run_exits_124_at_its_timeout(cluster):
    ended = cluster.cli("flow", "run", "--timeout", "3s", "-n", "4", SLEEPER)
    assert (ended.code, "timed out after 3 s" in ended.err) == (124, True), ended


def test_flow_run_exits_141_if_its_reader_leaves(cluster):
    with flow_run(cluster, "while echo up; do sleep 0.05; done") as process:
        assert process.stdout.readline() == b"up\n"
        process.stdout.close()
        assert process.wait(LIMIT_S) == 141


def test_flow_run_exits_5_if_it_cannot_write_the_output(cluster):
    with Path("/dev/full").open("wb") as full, flow_run(cluster, "echo hi", stdout=full) as process:
        _, err = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 5
    assert err.endswith(b"cannot write to stdout: No space left on device\n")


def test_flow_run_exits_4_and_says_why_if_a_task_never_starts(cluster):
    ended = cluster.cli("flow", "run", "-q", "--uri", "/no/such/file", "true")
    assert (ended.code, "/no/such/file" in ended.err) == (4, True), ended


def test_flow_run_exits_4_and_says_why_if_the_master_refuses_the_tasks(cluster):
    assert cluster.cli("roles", "set", "brief", "--max-time-limit", "1m").code == 0
    ended = cluster.cli("flow", "run", "-q", "--role", "brief", "--time-limit", "1h", "true")
    assert (ended.code, "error: rejected by the master" in ended.err) == (4, True), ended


def test_flow_run_exits_4_if_the_agent_of_its_task_is_lost(tmp_path):
    with Cluster(tmp_path, agent_reregister_timeout="1s") as cluster:
        agent = cluster.start_agent("a")
        with flow_run(cluster, "-q", SLEEPER) as process:
            assert process.stdout.readline() == b"up\n"
            cluster.master.kill()
            agent.kill()
            cluster.master.start()
            _, err = process.communicate(timeout=LIMIT_S)
    assert (process.returncode, b"lost" in err) == (4, True), err


def test_flow_run_says_why_its_tasks_wait(cluster):
    with flow_run(cluster, "-n", "2", "--cpus", "8", "true") as process:
        assert b"warning: no agent is large enough for cpus:8" in process.stderr.readline()
        line = process.stderr.readline()
        assert line.startswith(b"mesos-py flow run: waiting for 2 more: "), line
        assert b"8" in line
        process.terminate()
        assert process.wait(LIMIT_S) == 143


def test_one_retry_of_flow_run_suffices_while_one_agent_in_three_is_broken(cluster):
    command = "case $PWD in *broken*) exit 7;; esac; sleep 0.5"
    ended = cluster.cli("flow", "run", "-n", "4", "--retry", "1", "--retry-delay", "10ms", command)
    assert (ended.code, "trying again" in ended.err) == (0, True), ended


def test_flow_run_of_a_job_that_fails_on_every_agent_ends(cluster):
    options = "-n", "2", "--retry", "4", "--retry-delay", "10ms"
    ended = cluster.cli("flow", "run", *options, "echo; exit 7")
    assert (ended.code, ended.out.count(b"\n")) == (7, 10), ended
