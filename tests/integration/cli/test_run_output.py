"""A run's output is complete after a full disk, a reopened stream or the death of the warden."""

import contextlib
import json
import subprocess
import sys

import psutil
import pytest

from agent.os_level.log_pipes import MAX_UNWRITTEN_BYTES
from tests.kit.chaos.daemons import Disk
from tests.kit.cluster import Cluster, Daemon
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import gone, until

needs_a_small_disk = pytest.mark.needs("root", "unshare", "mount", "nsenter")


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as made:
        yield made


@pytest.fixture
def disk(cluster):
    """Start an agent on a small disk of its own."""
    agent = cluster.agent("a")
    with contextlib.closing(Disk(agent.work_dir, "200m")) as made:
        agent.argv = lambda: [*made.prefix, *Daemon.argv(agent)]
        agent.start()
        yield made
        made.free()
        agent.stop()


@contextlib.contextmanager
def started(cluster, *words):
    """Start an attached run whose command prints a line and waits for the file `go`."""
    *options, command = words
    wait = f"echo started; until [ -e {cluster.directory}/go ]; do sleep 0.05; done"
    argv, env = [*MESOS_PY, "run", *options, f"{wait}; {command}"], environment(cluster.address)
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(argv, env=env, bufsize=0, **pipes) as process:
        try:
            assert process.stdout.readline().strip() == b"started"
            yield process
        finally:
            process.kill()


def go(cluster):
    (cluster.directory / "go").touch()


def numbers(last):
    return [b"%d" % number for number in range(1, last + 1)]


def warden_of(agent):
    [warden] = psutil.Process(agent.process.pid).children()
    return warden


@contextlib.contextmanager
def unwritable_logs(agent):
    """Make the warden's writes fail. On a full disk, the agent's checkpoint would wait too."""
    warden = warden_of(agent)
    soft, hard = warden.rlimit(psutil.RLIMIT_FSIZE)
    warden.rlimit(psutil.RLIMIT_FSIZE, (100, hard))
    try:
        yield
    finally:
        warden.rlimit(psutil.RLIMIT_FSIZE, (soft, hard))


def test_script_that_reopens_its_streams_keeps_its_earlier_output(cluster, tmp_path):
    cluster.start_agent()
    script = "echo 1; echo a >&2; echo 2 | tee /dev/stderr; echo 3 > /dev/stdout"
    (tmp_path / "job.sh").write_text(script)

    ended = cluster.cli("run", "-q", f"sh {tmp_path}/job.sh")

    assert (ended.code, ended.out, ended.err) == (0, b"1\n2\n3\n", "a\n2\n")


def test_what_python_printed_is_in_the_log_after_it_is_killed(cluster):
    cluster.start_agent()
    program = "import os; print('epoch 1'); os.kill(os.getpid(), 9)"

    ended = cluster.cli("run", "--", sys.executable, "-c", program)

    assert (ended.code, ended.out) == (137, b"epoch 1\n")


@needs_a_small_disk
@pytest.mark.parametrize("options", [(), ("-t",), ("-i",)], ids=["plain", "terminal", "stdin"])
def test_run_that_ends_on_a_full_disk_waits_and_delivers_all_output(cluster, disk, options):
    done = cluster.directory / "done"
    with started(cluster, *options, f"seq 20000; touch {done}") as process:
        disk.fill()
        go(cluster)
        until(done.exists)
        disk.free()
        out, err = process.communicate(timeout=LIMIT_S)

    assert (process.returncode, out.split()) == (0, numbers(20_000)), err


def test_run_does_not_end_before_its_output_is_written(cluster):
    agent, pid_file = cluster.start_agent(), cluster.directory / "pid"
    with started(cluster, f"seq 20000; echo $$ > {pid_file}") as process:
        with unwritable_logs(agent):
            go(cluster)
            until(lambda: pid_file.exists() and pid_file.read_text())
            until(lambda: gone(int(pid_file.read_text())))
            # The agent reports in order, so the first run would have ended before this one.
            assert cluster.cli("run", "true").code == 0
            listed = json.loads(cluster.cli("job", "submissions", "--json").out)["submissions"]
            assert {each["number"]: each["run_state"] for each in listed}[1] == "running"
        out, err = process.communicate(timeout=LIMIT_S)

    assert (process.returncode, out.split()) == (0, numbers(20_000)), err


def test_task_waits_once_it_has_filled_the_buffer_for_unwritten_output(cluster):
    agent = cluster.start_agent()
    with started(cluster, "exec seq 3000000") as process:
        [task] = warden_of(agent).children()
        with unwritable_logs(agent):
            go(cluster)
            until(lambda: task.io_counters().write_chars > MAX_UNWRITTEN_BYTES)
            assert cluster.cli("run", "true").code == 0
            assert task.io_counters().write_chars < 2 * MAX_UNWRITTEN_BYTES
        out, err = process.communicate(timeout=LIMIT_S)

    assert (process.returncode, out.split()) == (0, numbers(3_000_000)), err


def test_run_with_unwritten_output_can_be_cancelled_and_its_output_follows_later(cluster):
    agent, done = cluster.start_agent(), cluster.directory / "done"
    command = f"seq 20000; touch {done}; exec sleep 600"
    with started(cluster, "--kill-grace", "1s", command) as process, unwritable_logs(agent):
        go(cluster)
        until(done.exists)
        assert cluster.cli("job", "cancel", "1").code == 0
        process.communicate(timeout=LIMIT_S)

    assert process.returncode != 0
    until(lambda: cluster.cli("logs", "1").out.split() == [b"started", *numbers(20_000)])


def test_output_is_complete_after_the_warden_dies(cluster):
    agent = cluster.start_agent()
    with started(cluster, "seq 200000; exit 3") as process:
        warden_of(agent).kill()
        go(cluster)
        out, err = process.communicate(timeout=LIMIT_S)

    assert (process.returncode, out.split()) == (3, numbers(200_000)), err
    assert not list((agent.work_dir / "pipes").iterdir())


def test_task_keeps_running_and_printing_after_both_the_agent_and_the_warden_die(cluster):
    agent = cluster.start_agent(tasks_on_exit="keep")
    with started(cluster, "--name", "train", "seq 200000; exec sleep 600") as process:
        warden = warden_of(agent)
        agent.kill()
        warden.kill()
        until(lambda: gone(warden.pid))
        go(cluster)
        agent.start()

        assert [process.stdout.readline().strip() for _ in range(200_000)] == numbers(200_000)
        assert cluster.cli("job", "cancel", "train").code == 0
        process.communicate(timeout=LIMIT_S)
