"""Command tasks on a real agent: states, environment and cleanup."""

import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_py.http import jsonpb
from mesos_py.model.task_states import TASK_ERROR, TASK_FAILED, TASK_FINISHED, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import TASK_KILLED, ContainerInfo, TaskStatus
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, offer_resources, pid_of
from tests.kit.waiting import gone, until

RESOURCES = "cpus:4;mem:4096;disk:100;ports:[21200-21205]"


@pytest.fixture(scope="module")
def running(tmp_path_factory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("launch")
    with Cluster(directory, max_completed_tasks_per_framework="5") as cluster:
        cluster.start_agent("a", RESOURCES)
        cluster.operator.version()  # connect before any test begins
        yield cluster


@pytest.fixture
def cluster(running) -> Iterator[Cluster]:
    with running.undisturbed():
        yield running


@pytest.fixture
def framework(cluster) -> Iterator[Framework]:
    with Framework(cluster.address) as framework:
        yield framework


def log(cluster: Cluster, framework: Framework, task_id: str, path: str = "stdout") -> str:
    parts = cluster.operator.read_log(framework.id, task_id, path)
    return b"".join(part.data for part in parts).decode()


# --- states -------------------------------------------------------------------


def test_successful_task_reports_starting_running_and_finished(cluster, framework):
    task_id = framework.launch(["sleep", "0.1"])
    finished = framework.status(task_id, TASK_FINISHED)
    assert framework.states(task_id) == ["STARTING", "RUNNING", "FINISHED"]
    assert finished.message == "Command exited with status 0"
    assert finished.exit_status.exit_code == 0
    for status in framework.statuses(task_id):
        assert len(status.uuid) == 16
        assert status.source == TaskStatus.SOURCE_EXECUTOR
        assert status.agent_id.value == cluster.agent_id("a")
        assert status.timestamp > 0


def test_running_update_carries_the_pid_of_the_command(framework):
    pid = pid_of(framework.run(["sleep", "600"]))
    # The command line is empty during the exec.
    until(Path(f"/proc/{pid}/cmdline").read_bytes)
    assert Path(f"/proc/{pid}/cmdline").read_bytes() == b"sleep\x00600\x00"
    assert os.getsid(pid) == os.getpgid(pid) == pid


@pytest.mark.parametrize(
    ("command", "exit_code", "signal", "message"),
    [
        ("exit 7", 7, None, "Command exited with status 7"),
        ("exit 255", 255, None, "Command exited with status 255"),
        ("kill -9 $$", None, 9, "Command terminated with signal SIGKILL"),
        ("kill -SEGV $$", None, 11, "Command terminated with signal SIGSEGV"),
    ],
)
def test_failed_task_reports_its_exit_code_or_signal(
    framework, command, exit_code, signal, message
):
    failed = framework.status(framework.launch(command), TASK_FAILED)
    ended = failed.exit_status
    assert (ended.exit_code if ended.HasField("exit_code") else None) == exit_code
    assert (ended.signal if ended.HasField("signal") else None) == signal
    assert failed.message == message


def test_missing_program_fails_the_launch_with_its_path(framework):
    failed = framework.status(framework.launch(["/no/such/program"]), TASK_FAILED)
    assert failed.reason == TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    assert "/no/such/program" in failed.message
    assert "No such file or directory" in failed.message


def test_unknown_user_fails_the_launch_with_the_user_name(framework):
    failed = framework.status(framework.launch("true", user="no-such-user"), TASK_FAILED)
    assert failed.reason == TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    assert "no-such-user" in failed.message


def test_task_exceeding_max_completion_time_fails_with_that_reason(framework):
    offer = framework.offer()
    task = framework.task("exec sleep 600", offer)
    task.max_completion_time.nanoseconds = int(0.2e9)
    framework.driver.launch_tasks(offer, task)
    failed = framework.status(task.task_id.value, TASK_FAILED)
    assert failed.reason == TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED
    assert gone(pid_of(framework.status(task.task_id.value, TASK_RUNNING)))


# --- what a task is given -----------------------------------------------------


def test_command_gets_its_environment_and_runs_in_its_sandbox(cluster, framework):
    task_id = framework.launch("echo $A; pwd; echo $MESOS_SANDBOX", env={"A": "x  y"})
    framework.status(task_id, TASK_FINISHED)
    first, where, sandbox = log(cluster, framework, task_id).splitlines()
    assert first == "x y"
    assert where == sandbox
    assert Path(where).is_relative_to(cluster.directory / "a")


def test_agent_environment_is_not_inherited_by_tasks(cluster, framework):
    task_id = framework.launch("env")
    framework.status(task_id, TASK_FINISHED)
    names = {line.partition("=")[0] for line in log(cluster, framework, task_id).splitlines()}
    assert names & set(os.environ) <= {"PATH", "PWD", "SHLVL", "_", "OLDPWD", "HOME", "USER"}


def test_argv_list_is_executed_without_shell_expansion(cluster, framework):
    code = "import sys; print(sys.argv[1:])"
    task_id = framework.launch([sys.executable, "-c", code, "a b", "$HOME", "", "'"])
    framework.status(task_id, TASK_FINISHED)
    assert log(cluster, framework, task_id) == "['a b', '$HOME', '', \"'\"]\n"


def test_stdout_and_stderr_are_in_the_sandbox(cluster, framework):
    task_id = framework.launch("echo out; echo err >&2; echo more > file")
    framework.status(task_id, TASK_FINISHED)
    assert log(cluster, framework, task_id, "stdout") == "out\n"
    assert log(cluster, framework, task_id, "stderr") == "err\n"
    assert log(cluster, framework, task_id, "file") == "more\n"


@pytest.mark.needs("root")
def test_command_runs_as_the_requested_user(cluster, framework):
    task_id = framework.launch("id -un; touch mine", user="nobody")
    framework.status(task_id, TASK_FINISHED)
    assert log(cluster, framework, task_id) == "nobody\n"


def test_task_inherits_no_file_descriptors_from_the_agent(cluster, framework):
    task_id = framework.launch("for fd in /proc/$$/fd/*; do readlink $fd; done; true")
    framework.status(task_id, TASK_FINISHED)
    files = log(cluster, framework, task_id).splitlines()
    assert files[0] == "/dev/null"
    assert [Path(file).name for file in files[1:3]] == ["stdout", "stderr"]
    assert [file for file in files if "socket" in file or "eventpoll" in file] == []


def test_a_task_starts_with_no_signal_ignored_or_blocked(cluster, framework):
    task_id = framework.launch(["grep", "-E", "^Sig(Ign|Blk)", "/proc/self/status"])
    framework.status(task_id, TASK_FINISHED)
    masks = [int(line.split()[1], 16) for line in log(cluster, framework, task_id).splitlines()]
    assert len(masks) == 2
    of_glibc = 0b11 << 31  # its posix_spawn leaves two internal signals ignored
    assert [mask & ~of_glibc for mask in masks] == [0, 0]


# --- several tasks ------------------------------------------------------------


def test_tasks_launched_together_share_one_offer_and_unused_resources_are_reoffered(framework):
    offer = framework.offer()
    tasks = [framework.task("exec sleep 600", offer, cpus=1, mem=100) for _ in range(3)]
    framework.driver.launch_tasks(offer, tasks, filters=0)
    pids = {pid_of(framework.status(task.task_id.value, TASK_RUNNING)) for task in tasks}
    assert len(pids) == 3
    rest = offer_resources(framework.offer())
    assert rest == offer_resources(offer) - Resources.parse("cpus:3;mem:300")


def test_invalid_task_in_an_accept_does_not_block_the_valid_ones(framework):
    offer = framework.offer()
    tasks = [framework.task("true", offer, cpus=cpus) for cpus in (1, 100, 1)]
    framework.driver.launch_tasks(offer, tasks, filters=0)
    first, wrong, last = (task.task_id.value for task in tasks)
    error = framework.status(wrong, TASK_ERROR)
    assert error.reason == TaskStatus.REASON_TASK_INVALID
    assert error.message == "resources.cpus: 100 wanted, the offers have 3 left"
    assert (error.source, error.uuid) == (TaskStatus.SOURCE_MASTER, b"")
    framework.status(first, TASK_FINISHED)
    framework.status(last, TASK_FINISHED)


def test_two_tasks_of_one_accept_cannot_have_the_same_port(framework):
    offer = framework.offer()
    port = Resources.parse("ports:[21200-21200]")
    tasks = [framework.task("true", offer, resources=port) for _ in range(2)]
    framework.driver.launch_tasks(offer, tasks, filters=0)
    framework.status(tasks[0].task_id.value, TASK_FINISHED)
    error = framework.status(tasks[1].task_id.value, TASK_ERROR)
    assert error.message.startswith("resources.ports: ")


def test_tasks_can_use_all_offered_ports_but_no_port_outside_the_offer(framework):
    offer = framework.offer()
    ports = ["[21200-21203]", "[21204-21205]", "[21206-21206]"]
    tasks = [
        framework.task("exec sleep 600", offer, resources=Resources.parse(f"ports:{text}"))
        for text in ports
    ]
    framework.driver.launch_tasks(offer, tasks, filters=0)
    for task in tasks[:2]:
        framework.status(task.task_id.value, TASK_RUNNING)
    error = framework.status(tasks[2].task_id.value, TASK_ERROR)
    assert "21206" in error.message
    assert "ports" not in offer_resources(framework.offer()).ranges


def test_forty_tasks_of_a_tenth_cpu_exactly_fill_four_cpus(framework):
    """Check that quantities are exact, with no fraction of a core missing or left over."""
    offer = framework.offer()
    tasks = [framework.task("exec sleep 600", offer, cpus=0.1, mem=1) for _ in range(39)]
    tasks.append(framework.task("exec sleep 600", offer, cpus=4.1 - 4.0, mem=1))
    framework.driver.launch_tasks(offer, tasks, filters=0)
    for task in tasks:
        framework.status(task.task_id.value, TASK_RUNNING)
    assert "cpus" not in offer_resources(framework.offer()).scalars


# --- afterwards ---------------------------------------------------------------


def test_resources_of_a_finished_task_are_offered_again(framework, tmp_path):
    until_told = f"while ! [ -e {tmp_path}/go ]; do sleep 0.02; done"
    task_id = framework.launch(until_told, cpus=4)
    framework.status(task_id, TASK_RUNNING)
    assert "cpus" not in offer_resources(framework.offer()).scalars
    (tmp_path / "go").touch()
    assert offer_resources(framework.offer(has="cpus:4")).scalar("cpus") == 4


def test_id_of_a_terminated_task_can_be_reused(cluster, framework):
    for count in (1, 2):
        framework.launch("exit 3", task_id="again")
        framework.wait_for("update", lambda s: s.state == TASK_FAILED, count=count)
        cluster.wait_for_history(framework.id, count)
    assert framework.states("again") == ["STARTING", "RUNNING", "FAILED"] * 2


def test_id_of_a_running_task_cannot_be_reused(framework):
    pid = pid_of(framework.run("exec sleep 600", task_id="twice"))
    framework.launch("true", task_id="twice")
    error = framework.wait_for("update", lambda s: s.state == TASK_ERROR)
    assert error.message == "task_id: 'twice': a task with this id has not ended yet"
    assert not gone(pid)


def test_the_history_of_ended_tasks_is_bounded(cluster, framework):
    ids = [framework.launch("true") for _ in range(8)]
    for task_id in ids:
        framework.status(task_id, TASK_FINISHED)
    until(lambda: len(cluster.operator.tasks(framework.id)) == 5)
    known = {task.task_id.value for task in cluster.operator.tasks(framework.id)}
    assert known <= set(ids)


def test_task_listing_shows_name_labels_resources_and_exit_status(cluster, framework):
    offer = framework.offer()
    task = framework.task("exit 4", offer, name="a name", labels={"colour": "blue"}, cpus=0.25)
    framework.driver.launch_tasks(offer, task)
    framework.status(task.task_id.value, TASK_FAILED)
    (listed,) = cluster.operator.tasks(framework.id)
    assert listed.name == "a name"
    assert [(label.key, label.value) for label in listed.labels.labels] == [("colour", "blue")]
    assert str(Resources.from_proto("task", listed.resources)) == "cpus:0.25;mem:16"
    assert listed.state == TASK_FAILED
    assert listed.statuses[-1].exit_status.exit_code == 4
    assert listed.launched_time <= listed.ended_time


# --- terminals and named volumes ------------------------------------------------


def launch_in(framework: Framework, command, **container) -> str:
    offer = framework.offer()
    task = framework.task(command, offer)
    text = json.dumps({"type": "MESOS", **container})
    task.container.CopyFrom(jsonpb.loads(ContainerInfo, text.encode()))
    framework.driver.launch_tasks(offer, task, filters=0)
    return task.task_id.value


def test_tty_task_gets_its_window_size_and_all_output_reaches_stdout(cluster, framework):
    command = "stty size; echo err >&2; echo tty > /dev/tty; seq 20000; exit 7"
    task_id = launch_in(framework, command, tty_info={"window_size": {"rows": 30, "columns": 90}})
    assert framework.status(task_id, TASK_FAILED).exit_status.exit_code == 7
    numbers = [str(number) for number in range(1, 20001)]
    assert log(cluster, framework, task_id).splitlines() == ["30 90", "err", "tty", *numbers]


def test_killed_tty_task_gets_its_grace_period_and_reports_its_exit_signal(cluster, framework):
    command = "trap 'echo bye; kill -USR1 $$' TERM; echo ready; while :; do sleep 0.05; done"
    task_id = launch_in(framework, command, tty_info={})
    framework.status(task_id, TASK_RUNNING)
    until(lambda: "ready" in log(cluster, framework, task_id))
    framework.driver.kill_task(task_id)
    assert "SIGUSR1" in framework.status(task_id, TASK_KILLED).message
    assert log(cluster, framework, task_id).endswith("bye\r\n")


def test_tty_task_launch_failure_reports_the_cause(framework):
    missing = launch_in(framework, ["no-such-program"], tty_info={})
    assert "cannot run 'no-such-program'" in framework.status(missing, TASK_FAILED).message
    huge = launch_in(framework, "true", tty_info={"window_size": {"rows": 70000, "columns": 1}})
    assert "window_size.rows: 70000" in framework.status(huge, TASK_FAILED).message


def test_named_volume_outlives_its_task_and_an_absolute_path_logs_a_warning(cluster, framework):
    def volumes(path):
        source = {"type": "DOCKER_VOLUME", "docker_volume": {"driver": "local", "name": "dags"}}
        return [{"container_path": path, "mode": "RW", "source": source}]

    writer = launch_in(framework, "printf kept > data/file", volumes=volumes("data"))
    framework.status(writer, TASK_FINISHED)
    assert log(cluster, framework, writer, "stderr") == ""
    # Airflow's provider sends a `docker` block with both container types.
    airflow = {
        "docker": {"image": "airflow", "network": "BRIDGE", "privileged": "true"},
        "tty_info": {},
    }
    reader = launch_in(framework, "cat volumes/dags/file", volumes=volumes("/dags/"), **airflow)
    framework.status(reader, TASK_FINISHED)
    assert log(cluster, framework, reader) == "kept"
    assert "'/dags/' is not mounted" in log(cluster, framework, reader, "stderr")
