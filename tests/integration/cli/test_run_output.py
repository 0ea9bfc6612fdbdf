"""A run's output is complete after a full disk, a reopened stream or the death of the warden."""

import contextlib
import subprocess
import sys

import psutil
import pytest

from agent.os_level.log_pipes import MAX_UNWRITTEN_BYTES, mark_cut_off
from mesos_py.model.task_output import CUT_OFF
from tests.kit.chaos.daemons import Disk
from tests.kit.cluster import Cluster, Daemon
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import gone, until

needs_a_small_disk = pytest.mark.needs("root", "unshare", "mount", "nsenter")
FULL = "the agent's disk is full"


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
def test_output_written_to_a_full_disk_is_delivered_once_the_disk_has_room(cluster, disk, options):
    done = cluster.directory / "done"
    command = f"seq 20000; touch {done}; while [ -e {done} ]; do sleep 0.05; done"
    with started(cluster, *options, command) as process:
        disk.fill()
        go(cluster)
        until(done.exists)
        disk.free()
        done.unlink()
        out, err = process.communicate(timeout=LIMIT_S)

    assert (process.returncode, out.split()) == (0, numbers(20_000)), err


def test_readers_of_an_ended_runs_unwritten_output_fail_until_it_is_written(cluster):
    agent = cluster.start_agent()
    readers = [("logs", "1"), ("logs", "-f", "1"), ("cp", "1:stdout", "-")]
    with started(cluster, "--retry", "1", "seq 20000") as process, unwritable_logs(agent):
        go(cluster)
        _, err = process.communicate(timeout=LIMIT_S)
        assert (process.returncode, FULL in err.decode()) == (5, True), err
        assert cluster.cli("job", "wait", "1").code == 0
        for words in readers:
            ended = cluster.cli(*words)
            assert (ended.code, FULL in ended.err) == (5, True), ended

    for words in readers:
        ended = cluster.cli(*words)
        assert (ended.code, ended.out.split()) == (0, [b"started", *numbers(20_000)]), ended


@needs_a_small_disk
def test_task_that_fills_the_disk_itself_ends(cluster, disk):
    command = "cat /dev/zero > big; seq 20000; exit 3"

    assert cluster.cli("run", "--mem", "1GB", command).code == 3


def test_run_logs_and_cp_fail_if_an_output_filter_was_cut_off(cluster, tmp_path):
    agent = cluster.start_agent()
    with started(cluster, "--name", "cut", "true") as process:
        [pipe] = agent.work_dir.glob("pipes/*.stdout")
        mark_cut_off(str(agent.work_dir), pipe.stem)
        go(cluster)

        assert CUT_OFF in process.communicate(timeout=LIMIT_S)[1].decode()
        assert process.returncode == 5
    for command in (["logs", "cut"], ["cp", "cut:stdout", str(tmp_path / "copy")]):
        ended = cluster.cli(*command)
        assert (ended.code, CUT_OFF in ended.err) == (5, True), ended


def test_filter_that_is_killed_after_the_grace_period_makes_the_log_incomplete(cluster):
    cluster.start_agent()
    command = "exec > >(sh -c 'echo up; exec sleep 600'); echo lost; exec sleep 600"
    cluster.cli("run", "-d", "--name", "cut", "--kill-grace", "3s", "--", "bash", "-c", command)
    until(lambda: cluster.cli("logs", "cut").out == b"up\n")

    cluster.cli("job", "cancel", "cut")
    cluster.cli("job", "wait", "cut")

    assert cluster.cli("logs", "cut").code == 5
    assert b"at the end of the grace period" in cluster.cli("cp", "cut:stderr", "-").out


def test_run_on_a_terminal_waits_for_no_filter(cluster):
    cluster.start_agent()
    command = "trap '' HUP; echo | { touch up; exec sleep 600; } & until [ -e up ]; do :; done"

    assert cluster.cli("run", "-t", command).code == 0


def test_daemon_that_inherits_the_input_of_a_run_is_no_output_filter(cluster):
    cluster.start_agent()

    ended = cluster.cli("run", "-i", "exec 3<&0; sleep 600 <&3 &", input=b"unread")

    assert ended.code == 0
    assert "killed" not in ended.err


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


def test_log_that_the_task_deletes_is_restored(cluster):
    cluster.start_agent()
    with started(cluster, "rm *; echo after; rm -f *") as process:
        go(cluster)
        process.communicate(timeout=LIMIT_S)

    ended = cluster.cli("logs", "1")
    assert (process.returncode, ended.code, ended.out) == (0, 0, b"started\nafter\n"), ended


@pytest.mark.parametrize("command", [": > stdout", "echo a | tee -a stdout"])
def test_readers_fail_if_the_task_has_written_to_its_log_file(cluster, command):
    cluster.start_agent()
    with started(cluster, command) as process:
        go(cluster)
        _, err = process.communicate(timeout=LIMIT_S)

    assert (process.returncode, b"this log file itself" in err) == (5, True), err
    for words in (("logs", "1"), ("logs", "-f", "1")):
        ended = cluster.cli(*words)
        assert (ended.code != 0, "this log file itself" in ended.err) == (True, True), ended


def test_log_that_is_a_declared_output_is_not_rotated(cluster):
    cluster.start_agent(max_log_size="64KB", max_log_files="1")
    command = "seq 100000; seq 100000 >&2; until [ -e stderr.1 ]; do sleep 0.05; done"
    cluster.cli("run", "-d", "--output", "stdout", command)
    assert cluster.cli("job", "wait", "1").code == 0

    ended = cluster.cli("cp", "1:stdout", "-")
    assert (ended.code, ended.out.split()) == (0, numbers(100_000))


@needs_a_small_disk
def test_readers_of_a_running_task_learn_that_its_output_is_held_back(cluster, disk):
    with started(cluster, "seq 20000; exec sleep 600") as process:
        disk.fill()
        go(cluster)
        assert any(FULL.encode() in line for line in process.stderr)
        ended = cluster.cli("logs", "1")
        assert (ended.code != 0, FULL in ended.err) == (True, True), ended

        disk.free()
        until(lambda: cluster.cli("logs", "1").code == 0)
        assert cluster.cli("job", "cancel", "1").code == 0
        process.communicate(timeout=LIMIT_S)
