"""`mesos-py run` under restarts, rotation, short histories and contention."""

import contextlib
import subprocess
from pathlib import Path

import pytest

from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import until

GAP = "stdout is incomplete: log rotation discarded"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("run-faults")
    with Cluster(
        directory,
        max_completed_tasks_per_framework="2",
        revocation_grace="100ms",
        http_port_file=str(directory / "http-port"),
    ) as made:
        made.start_agent(
            "a",
            "cpus:2;mem:2048",
            max_completed_executors="2",
            max_log_size="64KB",
            max_log_backlog="8MB",
        )
        yield made


@contextlib.contextmanager
def run(cluster, *words, stdout=subprocess.PIPE):
    argv, env = [*MESOS_PY, "run", *words], environment(cluster.address)
    with subprocess.Popen(argv, env=env, stdout=stdout, stderr=subprocess.PIPE, bufsize=0) as made:
        try:
            yield made
        finally:
            made.kill()


def wait_for(path):
    return f"until [ -e {path} ]; do sleep 0.05; done"


def numbers(last):
    return b"".join(b"%d\n" % number for number in range(1, last + 1))


def test_run_output_arrives_for_tasks_evicted_from_daemon_history(cluster):
    ended = cluster.cli("run", "-n", "300", "--cpus", "0.02", "--mem", "8MB", "echo hi")
    assert ended.code == 0
    assert sorted(ended.out.splitlines()) == sorted(b"echo.%d | hi" % n for n in range(300))


def test_log_rotation_loses_no_run_output_for_a_slow_reader(cluster, tmp_path):
    with run(cluster, f"seq 900000; sleep 0.3; touch {tmp_path}/done; sleep 0.3") as process:
        until((tmp_path / "done").exists)
        out, _ = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 0
    assert out == numbers(900_000)


def test_run_reports_output_lost_to_log_rotation_even_with_the_quiet_flag(cluster, tmp_path):
    rotated = "until [ $(stat -c %s stdout) -lt 9000000 ]; do sleep 0.05; done"
    command = f"head -c 20000000 /dev/zero; {rotated}; echo; echo end; touch {tmp_path}/done"
    with run(cluster, "-q", "--name", "flood", command) as process:
        until((tmp_path / "done").exists)
        _, err = process.communicate(timeout=LIMIT_S)
    assert (process.returncode, GAP in err.decode()) == (5, True)
    whole = cluster.cli("logs", "flood")
    assert (whole.code, GAP in whole.err) == (5, True)
    tail = cluster.cli("logs", "--tail", "1", "flood")
    assert (tail.code, tail.out) == (0, b"end\n")


def test_task_redirecting_to_dev_stdout_does_not_truncate_its_output(cluster):
    ended = cluster.cli("run", "seq 50000; echo a >&2; echo b > /dev/stdout; echo c > /dev/stderr")
    assert (ended.code, ended.err) == (0, "a\nc\n")
    assert ended.out == numbers(50_000) + b"b\n"


def test_run_with_a_full_disk_on_stdout_exits_5_with_an_error_message(cluster):
    with Path("/dev/full").open("wb") as full, run(cluster, "echo hi", stdout=full) as process:
        _, err = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 5
    assert err.endswith(b"cannot write to stdout: No space left on device\n")


def test_passing_the_http_port_as_master_suggests_the_grpc_port(cluster):
    port = (cluster.directory / "http-port").read_text().strip()
    ended = cluster.cli("run", "--master", f"127.0.0.1:{port}", "true")
    assert (ended.code, "use the gRPC port" in ended.err) == (3, True), ended


def test_guaranteed_resources_are_reclaimed_from_another_role(cluster, tmp_path):
    command = f"echo; {wait_for(tmp_path / 'go')}"
    with run(cluster, "--role", "dev", "-n", "2", command) as dev:
        assert dev.stdout.readline() != dev.stdout.readline()
        assert cluster.cli("roles", "set", "prod", "--guarantee", "cpus:1;mem:512").code == 0
        assert cluster.cli("run", "--role", "prod", f"touch {tmp_path}/go").code == 0
        dev.communicate(timeout=LIMIT_S)
        assert dev.returncode == 0
    assert cluster.cli("roles", "unset", "prod").code == 0


@pytest.mark.extended
def test_run_output_survives_restarts_of_master_and_agent(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent(tasks_on_exit="keep", max_log_size="64KB")
        command = f"seq 50000; {wait_for(tmp_path / 'go')}; seq 50001 200000; exit 3"
        with run(cluster, command) as process:
            first = b"".join(process.stdout.readline() for _ in range(50_000))
            agent.stop()
            (tmp_path / "go").touch()
            cluster.restart_master()
            agent.start()
            rest, err = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 3, err
    assert first + rest == numbers(200_000)


def test_run_repeats_a_task_lost_during_a_failover_once_its_agent_is_gone(tmp_path):
    with Cluster(tmp_path, agent_reregister_timeout="1s") as cluster:
        agent = cluster.start_agent("a")
        command = "echo $MESOS_PY_ATTEMPT; [ $MESOS_PY_ATTEMPT = 1 ] || exec sleep 600"
        with run(cluster, "--retry", "1", command) as process:
            assert process.stdout.readline() == b"0\n"
            cluster.master.kill()
            agent.kill()
            cluster.master.start()
            cluster.start_agent("b")
            assert any(b"which is unreachable" in line for line in process.stderr)
            assert cluster.cli("gone", "--yes", "a").code == 0
            out, err = process.communicate(timeout=LIMIT_S)
    assert (process.returncode, out) == (0, b"1\n"), err
    assert b"GONE_BY_OPERATOR" in err


@pytest.fixture(scope="module")
def three_agents(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("three")) as made:
        for name in ("broken", "b", "c"):
            made.start_agent(name, "cpus:1;mem:512")
        yield made


@pytest.mark.parametrize(
    "words",
    [
        "run -n 4",
        pytest.param("run -n 3 --gang", marks=pytest.mark.extended),
    ],
)
def test_one_retry_suffices_while_one_agent_in_three_is_broken(three_agents, words):
    command = "case $PWD in *broken*) exit 7;; esac; sleep 0.5"
    ended = three_agents.cli(*words.split(), "--retry", "1", "--retry-delay", "10ms", command)
    assert (ended.code, "trying again" in ended.err) == (0, True), ended


@pytest.mark.extended
@pytest.mark.parametrize("words", ["run", "run --gang"])
def test_job_that_fails_on_every_agent_ends(three_agents, words):
    options = "-n", "2", "--retry", "4", "--retry-delay", "10ms"
    ended = three_agents.cli(*words.split(), *options, "echo; exit 7")
    assert (ended.code, ended.out.count(b"\n")) == (7, 10), ended


@pytest.mark.extended
@pytest.mark.parametrize("how", ["drain", "down", "stop"])
def test_maintenance_uses_no_retry_of_run(tmp_path, how):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent("a", hostname="127.0.0.2", tasks_on_exit="end")
        command = f"mkdir {tmp_path}/once && echo up && exec sleep 600; echo $MESOS_PY_ATTEMPT"
        with run(cluster, "--retry", "1", command) as process:
            assert process.stdout.readline() == b"up\n"
            if how == "drain":
                assert cluster.cli("drain", "127.0.0.2", "--deadline", "2s").code == 0
            elif how == "down":
                cluster.cli("maintenance", "schedule", "--machine", "127.0.0.2", "--start", "+1h")
                assert (
                    cluster.cli("maintenance", "start", "127.0.0.2", "--deadline", "2s").code == 0
                )
            else:
                agent.stop()
            cluster.start_agent("b")
            out, err = process.communicate(timeout=LIMIT_S)
    assert (process.returncode, out) == (0, b"0\n"), err
    assert (b"Will be stopped at" in err) == (how != "stop")
