"""An attached `run` is a submission: it uses the queue, and it outlives its client."""

import contextlib
import signal
import subprocess
from collections.abc import Iterator

import pytest

from tests.kit.local import LIMIT_S, Local
from tests.kit.waiting import until

RESOURCES = "cpus:2;mem:1024;ports:[21300-21399]"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Local]:
    directory = tmp_path_factory.mktemp("run")
    with Local(directory, "--agents", "1", "--resources", RESOURCES) as cluster:
        yield cluster


def submission(cluster, name):
    rows = cluster.json("job", "submissions", "--name", name)["submissions"]
    return rows[0] if rows else {}


def number_once(cluster, name, state):
    """Wait until the run called `name` is in `state`, and return its number."""
    until(lambda: submission(cluster, name).get("run_state") == state)
    return str(submission(cluster, name)["number"])


@contextlib.contextmanager
def attached(cluster, name, *words, **options):
    with cluster.start("run", "--name", name, "--cpus", "0.1", *words, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def until_file(path):
    return f"echo before; until [ -e {path} ]; do sleep 0.05; done; echo after"


def test_attached_run_can_be_held_waited_for_and_extended_by_its_number(cluster, tmp_path):
    script = until_file(tmp_path / "go")
    with attached(cluster, "first", "--hold", "--time-limit", "1h", script) as first:
        number = number_once(cluster, "first", "held")
        with attached(cluster, "second", "--after", number, f"ls {tmp_path}") as second:
            number_once(cluster, "second", "waiting")
            assert cluster.cli("job", "release", number).code == 0
            assert first.stdout.readline() == b"before\n"
            number_once(cluster, "first", "running")
            assert cluster.cli("job", "extend", number, "1h").code == 0
            (tmp_path / "go").touch()
            assert (first.communicate(timeout=LIMIT_S)[0], first.returncode) == (b"after\n", 0)
            assert (second.communicate(timeout=LIMIT_S)[0], second.returncode) == (b"go\n", 0)


@pytest.mark.parametrize("ending", [signal.SIGHUP, signal.SIGKILL], ids=lambda each: each.name)
def test_run_outlives_its_client_and_can_be_followed_again(cluster, tmp_path, ending):
    name = ending.name.lower()
    with attached(cluster, name, until_file(tmp_path / "go")) as process:
        assert process.stdout.readline() == b"before\n"
        process.send_signal(ending)
        _, err = process.communicate(timeout=LIMIT_S)
    number = number_once(cluster, name, "running")
    assert (f"mesos-py logs -f {number}" in err.decode()) == (ending == signal.SIGHUP)
    with cluster.start("logs", "-f", number) as follower:
        (tmp_path / "go").touch()
        assert follower.communicate(timeout=LIMIT_S)[0] == b"before\nafter\n"
    assert cluster.cli("job", "wait", number).code == 0


def test_client_that_slept_through_the_end_prints_all_output_and_the_exit_code(cluster, tmp_path):
    with attached(cluster, "asleep", until_file(tmp_path / "go") + "; exit 7") as process:
        assert process.stdout.readline() == b"before\n"
        process.send_signal(signal.SIGSTOP)
        (tmp_path / "go").touch()
        number_once(cluster, "asleep", "failed")
        process.send_signal(signal.SIGCONT)
        assert (process.communicate(timeout=LIMIT_S)[0], process.returncode) == (b"after\n", 7)


def test_failover_timeout_cancels_the_run_of_a_killed_client(cluster):
    with attached(cluster, "leased", "--failover-timeout", "2s", "sleep 1000"):
        until(lambda: submission(cluster, "leased"))
    number_once(cluster, "leased", "cancelled")


def test_hangup_cancels_a_run_that_still_reads_its_input(cluster):
    with attached(cluster, "reader", "-i", "cat", stdin=subprocess.PIPE) as process:
        process.stdin.write(b"line\n")
        process.stdin.flush()
        assert process.stdout.readline() == b"line\n"
        process.send_signal(signal.SIGHUP)
        assert process.wait(LIMIT_S) == 128 + signal.SIGHUP
    number_once(cluster, "reader", "cancelled")


@pytest.mark.parametrize("state", ["held", "running"])
def test_attached_run_fails_when_another_command_cancels_it(cluster, state):
    with attached(cluster, state, *["--hold"] * (state == "held"), "sleep 1000") as process:
        assert cluster.cli("job", "cancel", number_once(cluster, state, state)).code == 0
        _, err = process.communicate(timeout=LIMIT_S)
    assert process.returncode != 0
    assert "cancel" in err.decode()


def test_detached_gang_gets_its_ports_and_fails_its_health_check(cluster):
    words = ["-n", "2", "--gang", "--cpus", "0.1", "--ports", "1", "--name", "unwell"]
    words += ["--health-cmd", "test ! -e printed", "--health-interval", "0.2s"]
    words += ["--health-grace", "0s", "--health-failures", "1", "--health-delay", "0s"]
    started = cluster.cli("run", "--detach", *words, "echo $PORT; touch printed; sleep 1000")
    assert started.code == 0, started
    number = number_once(cluster, "unwell", "failed")
    lines = cluster.cli("logs", number).out.decode().splitlines()
    ports = {int(line.split()[-1]) for line in lines}
    assert len(ports) == 2
    assert ports <= set(range(21300, 21400))


def test_timeout_cancels_a_detached_run_that_never_started(cluster):
    words = ["--detach", "--name", "late", "--hold", "--timeout", "3s"]
    assert cluster.cli("run", *words, "true").code == 0
    number_once(cluster, "late", "cancelled")
