"""CLI commands while daemons crash and restart."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import gone, until


@pytest.fixture
def directory(tmp_path) -> Path:
    made: Path = tmp_path / "cluster"
    made.mkdir()
    return made


@pytest.fixture
def cluster(directory) -> Iterator[Cluster]:
    with Cluster(directory) as cluster:
        yield cluster


@pytest.fixture
def hasty(directory) -> Iterator[Cluster]:
    """Yield a cluster with a short agent re-registration timeout."""
    with Cluster(directory, agent_reregister_timeout="1s") as cluster:
        yield cluster


def start(cluster: Cluster, *args: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [*MESOS_PY, *args],
        cwd=cluster.directory,
        env=environment(cluster.address),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def first_line(process: subprocess.Popen[bytes]) -> bytes:
    assert process.stdout is not None
    return process.stdout.readline()


def holding(directory: Path) -> str:
    return f"while ! [ -e {directory}/go ]; do sleep 0.05; done"


def test_run_survives_a_master_restart_without_losing_output(cluster, tmp_path):
    cluster.start_agent()
    run = start(
        cluster, "run", "--name", "long", f"echo one; {holding(tmp_path)}; echo two; exit 5"
    )
    follow = None
    try:
        assert first_line(run) == b"one\n"
        follow = start(cluster, "logs", "-f", "long")
        assert first_line(follow) == b"one\n"
        cluster.restart_master()
        (tmp_path / "go").touch()
        out, err = run.communicate(timeout=LIMIT_S)
        assert (run.returncode, out) == (5, b"two\n"), err
        assert b"lost the master" in err
        out, err = follow.communicate(timeout=LIMIT_S)
        note = b"mesos-py logs: note: submission 1 failed: index 0: Command exited with status 5"
        assert (follow.returncode, out, err) == (0, b"two\n", note + b" (on a)\n")
    finally:
        for process in (run, follow):
            if process is not None and process.poll() is None:
                process.kill()
                process.communicate()


def test_run_waits_for_a_lost_agent_and_exits_4_once_it_is_marked_gone(hasty):
    agent = hasty.start_agent("away")
    run = start(hasty, "run", "--no-rerun", "echo one; sleep 600")
    assert first_line(run) == b"one\n"
    agent.kill()
    assert any(b"`mesos-py gone away`" in line for line in run.stderr)
    assert hasty.cli("gone", "--yes", "away").code == 0
    _, err = run.communicate(timeout=LIMIT_S)
    assert run.returncode == 4
    assert b"GONE_BY_OPERATOR" in err
    until(lambda: hasty.strays() == [])


@pytest.mark.extended
def test_preemptible_run_retries_a_lost_task_on_another_agent(hasty, tmp_path):
    first = hasty.start_agent("first")
    command = f"echo attempt $MESOS_PY_ATTEMPT; {holding(tmp_path)}"
    run = start(hasty, "run", "--preemptible", command)
    assert first_line(run) == b"attempt 0\n"
    hasty.start_agent("second")
    first.kill()
    assert first_line(run) == b"attempt 1\n"
    (tmp_path / "go").touch()
    _, err = run.communicate(timeout=LIMIT_S)
    assert run.returncode == 0
    assert b"; trying again" in err
    until(lambda: hasty.strays() == [])


def test_logs_command_fails_with_an_error_when_the_agent_is_disconnected(cluster):
    agent = cluster.start_agent("away")
    cluster.cli("run", "--name", "said", "echo x")
    agent.kill()
    cluster.wait_until(lambda: cluster.agent_row("away").state != "connected")
    ended = cluster.cli("logs", "said")
    assert ended.code == 1
    assert ended.err.startswith("mesos-py: error: ")
    assert "away" in ended.err


def test_run_terminated_while_the_master_is_down_exits_and_kills_its_task(cluster, tmp_path):
    cluster.start_agent()
    run = start(cluster, "run", f"echo $$ > {tmp_path}/pid; echo one; sleep 600")
    assert first_line(run) == b"one\n"
    cluster.master.kill()
    run.terminate()
    cluster.master.start()
    run.communicate(timeout=LIMIT_S)
    assert run.returncode == 143
    until(lambda: gone(int((tmp_path / "pid").read_text())))


def test_run_skips_an_unreachable_address_in_the_master_list(cluster):
    cluster.start_agent()
    ended = cluster.cli("run", "--master", f"127.0.0.1:1,{cluster.address}", "echo x")
    assert (ended.code, ended.out, ended.err) == (0, b"x\n", "")
