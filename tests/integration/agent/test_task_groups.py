"""Task groups on a real cluster, from LAUNCH_GROUP to custom and default executors."""

import os
import signal
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from mesos_py.builders.tasks import (
    Command,
    command_task,
    custom_executor,
    default_executor,
    executor_task,
    health_command,
)
from mesos_py.model.stopping import ordered_stop
from mesos_py.model.task_states import (
    TASK_ERROR,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_RUNNING,
)
from mesos_py.resources import Resources
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.types_pb2 import CheckInfo, ContainerInfo, ExecutorInfo, TaskStatus, Volume
from tests.kit import echo_executor
from tests.kit.cluster import ON, Cluster
from tests.kit.framework import Framework
from tests.kit.recorder import TIMEOUT_S
from tests.kit.waiting import gone, until

SandboxPath = Volume.Source.SandboxPath
ECHO = [sys.executable, echo_executor.__file__]


@pytest.fixture(scope="module")
def running(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("groups")) as cluster:
        cluster.start_agent("a", "cpus:4;mem:4096;disk:1000")
        cluster.operator.version()
        yield cluster


@pytest.fixture
def cluster(running) -> Iterator[Cluster]:
    with running.undisturbed():
        yield running


@pytest.fixture
def framework(cluster) -> Iterator[Framework]:
    with Framework(cluster.address) as framework:
        yield framework


def echo() -> ExecutorInfo:
    return custom_executor("echo", ECHO, cpus=0.5, mem=64, resources=Resources.of(disk=10))


def test_custom_executor_runs_the_tasks_of_a_group_independently(cluster, framework):
    offer = framework.offer()
    tasks = [
        executor_task(name, name, offer, echo(), data=data, cpus=1, mem=32)
        for name, data in (("run", b"run"), ("end", b"finish"))
    ]
    framework.driver.launch_group(offer, echo(), tasks, filters=0)
    framework.status("end", TASK_FINISHED)
    assert framework.status("run", TASK_RUNNING).executor_id.value == "echo"
    framework.driver.kill_task("run")
    framework.status("run", TASK_KILLED)
    assert executors(cluster) == ["echo"]


def test_one_invalid_task_rejects_the_whole_task_group(framework):
    offer = framework.offer()
    tasks = [
        executor_task(name, name, offer, echo(), cpus=cpus, mem=32)
        for name, cpus in (("good", 1), ("large", 100))
    ]
    framework.driver.launch_group(offer, echo(), tasks, filters=0)
    for name in ("good", "large"):
        status = framework.status(name, TASK_ERROR)
        assert status.reason == TaskStatus.REASON_TASK_GROUP_INVALID
        assert "'large': resources.cpus: 100 wanted" in status.message


# ---- The agent's own executor ------------------------------------------------------


def launch(
    framework: Framework,
    commands: dict[str, Command],
    executor_id: str = "pod",
    uris: dict[str, list[str]] | None = None,
    **more: Any,
) -> None:
    """Launch a task group of `commands`, keyed by task id."""
    offer = framework.offer()
    tasks = [
        command_task(
            name, name, offer, command, cpus=0.3, mem=32, uris=(uris or {}).get(name, ()), **more
        )
        for name, command in commands.items()
    ]
    framework.driver.launch_group(offer, default_executor(executor_id), tasks, filters=0)


def output(cluster: Cluster, framework: Framework, task_id: str, name: str = "stdout") -> str:
    parts = cluster.operator.read_log(framework.id, task_id, name)
    return b"".join(part.data for part in parts).decode()


def executors(cluster: Cluster) -> list[str]:
    answer = cluster.operator.execute(op.Call(type=op.Call.GET_EXECUTORS))
    return [each.executor_info.executor_id.value for each in answer.get_executors.executors]


def pid_of(cluster: Cluster, framework: Framework, task_id: str) -> int:
    """Return the pid that the task prints as its only output."""
    framework.status(task_id, TASK_RUNNING)
    until(lambda: output(cluster, framework, task_id).endswith("\n"))
    return int(output(cluster, framework, task_id))


# Prints its pid and keeps running.
STAY = "echo $$; exec sleep 1000"
# The same, but ignores SIGTERM. Its sleep is in the same process group.
DEAF = "trap '' TERM; echo $$; while :; do sleep 1000; done"


def test_each_group_task_gets_its_own_sandbox_and_the_executor_exits_after_the_last(
    cluster, framework
):
    text = "echo out; echo err >&2; pwd >where; env >environment"
    launch(framework, {"one": text, "latest": text})
    for name in ("one", "latest"):
        status = framework.status(name, TASK_FINISHED)
        assert framework.states(name) == ["STARTING", "RUNNING", "FINISHED"]
        assert (status.executor_id.value, status.exit_status.exit_code) == ("pod", 0)
        assert output(cluster, framework, name) == "out\n"
        assert output(cluster, framework, name, "stderr") == "err\n"
        where = output(cluster, framework, name, "where").strip()
        assert where.endswith(f"/tasks/{name}")
        environment = output(cluster, framework, name, "environment").splitlines()
        reported = dict(line.split("=", 1) for line in environment)
        assert (reported["MESOS_TASK_ID"], reported["MESOS_SANDBOX"]) == (name, where)
        # Variables meant for the executor do not leak into the task.
        assert not [each for each in reported if "ENDPOINT" in each or "GRPC" in each]
    until(lambda: executors(cluster) == [])


def test_failed_task_kills_its_own_task_group_only(cluster, framework):
    launch(framework, {"stays": STAY})
    launch(framework, {"beside": STAY, "bad": "sleep 0.1; exit 3"})
    assert framework.status("bad", TASK_FAILED).message == "Command exited with status 3"
    assert framework.status("beside", TASK_KILLED).exit_status.signal == signal.SIGTERM
    assert framework.states("stays") == ["STARTING", "RUNNING"]
    framework.driver.kill_task("stays")
    framework.status("stays", TASK_KILLED)
    until(lambda: executors(cluster) == [])


def test_killing_one_task_kills_its_group_after_the_grace_period(cluster, framework):
    launch(framework, {"gentle": STAY, "deaf": DEAF}, kill_grace_s=0.2)
    pids = [pid_of(cluster, framework, name) for name in ("gentle", "deaf")]
    framework.driver.kill_task("gentle")
    framework.status("gentle", TASK_KILLED)
    assert framework.status("deaf", TASK_KILLED).exit_status.signal == signal.SIGKILL
    assert all(gone(pid) for pid in pids)


def test_group_task_with_a_stop_gets_its_signal_and_its_own_grace_on_a_teardown(cluster, tmp_path):
    # The executor alone would allow 60% of its shutdown grace period.
    program = f"cd {tmp_path}; trap 'sleep 2; touch saved; exit' HUP; sleep 600 >up & wait"
    options = {"env": {"PROGRAM": program}, "kill_grace_s": 600, "stop": ordered_stop("HUP")}
    with Framework(cluster.address) as framework:
        offer = framework.offer()
        task = command_task("t", "t", offer, 'sh -c "$PROGRAM"; exit', cpus=0.3, mem=32, **options)
        executor = default_executor("pod", shutdown_grace_s=1)
        framework.driver.launch_group(offer, executor, [task], filters=0)
        until((tmp_path / "up").exists)
    until(lambda: not executors(cluster) and not cluster.strays())
    assert (tmp_path / "saved").exists()


@pytest.mark.needs("root")
def test_unhealthy_task_is_killed_with_its_task_group(cluster, framework):
    # The check runs in the task's sandbox as its user. The task stays healthy until one check
    # passes.
    look = (
        'test "$(id -un) $(pwd) $MESOS_TASK_ID" = "nobody $MESOS_SANDBOX ill" '
        "&& cat well && touch seen"
    )
    text = "touch well; until test -f seen; do sleep 0.02; done; rm well; exec sleep 1000"
    health = health_command(look, delay_s=0, interval_s=0.1, grace_s=TIMEOUT_S, failures=1)
    offer = framework.offer()
    ill = command_task("ill", "ill", offer, text, cpus=0.3, mem=32, health=health, user="nobody")
    other = command_task("other", "other", offer, STAY, cpus=0.3, mem=32)
    framework.driver.launch_group(offer, default_executor("pod"), [ill, other], filters=0)
    status = framework.status("ill", TASK_KILLED)
    assert status.healthy is False
    assert "Health check failed (1 of 1 in a row): the command exited with" in status.message
    reported = [each.healthy for each in framework.statuses("ill") if each.HasField("healthy")]
    assert reported == [True, False, False]
    assert output(cluster, framework, "ill", "stderr") == ""
    framework.status("other", TASK_KILLED)


def test_command_check_reports_its_exit_code_without_killing_the_task(cluster, framework):
    offer = framework.offer()
    task = command_task("looked-at", "looked-at", offer, STAY, cpus=0.3, mem=32)
    task.check.type, task.check.delay_seconds = CheckInfo.COMMAND, 0
    task.check.command.command.value = "exit 7"
    framework.driver.launch_group(offer, default_executor("pod"), [task], filters=0)

    def reported() -> list[int]:
        return [s.check_status.command.exit_code for s in framework.statuses("looked-at")]

    until(lambda: 7 in reported())
    assert framework.states("looked-at") == ["STARTING", "RUNNING"]
    framework.driver.kill_task("looked-at")
    framework.status("looked-at", TASK_KILLED)


def test_task_with_a_missing_program_fails_and_kills_its_group(framework):
    launch(framework, {"missing": ["/no/such/program"], "other": STAY})
    status = framework.status("missing", TASK_FAILED)
    assert "cannot run '/no/such/program'" in status.message
    assert status.reason == TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    framework.status("other", TASK_KILLED)


def test_uris_are_fetched_into_the_group_tasks_own_directory(cluster, framework, tmp_path):
    (tmp_path / "file").write_text("content")
    uris = {"reads": [str(tmp_path / "file")], "lacks": [str(tmp_path / "missing")]}
    launch(framework, {"reads": "cat file"}, uris=uris)
    framework.status("reads", TASK_FINISHED)
    assert output(cluster, framework, "reads") == "content"
    # Use another executor, because the first is about to exit.
    launch(framework, {"lacks": "true", "waits": STAY}, "pod2", uris=uris)
    assert "missing" in framework.status("lacks", TASK_FAILED).message
    framework.status("waits", TASK_KILLED)


def test_killing_a_task_during_its_fetch_cancels_the_launch(cluster, framework):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(TIMEOUT_S)
        uris = {"fetches": [f"http://127.0.0.1:{silent.getsockname()[1]}/file"]}
        launch(framework, {"fetches": "true", "runs": STAY}, uris=uris)
        framework.status("runs", TASK_RUNNING)
        connection, _ = silent.accept()
        with connection:
            framework.driver.kill_task("fetches")
            status = framework.status("fetches", TASK_KILLED)
            assert status.message == "Killed before it was started"
            framework.status("runs", TASK_KILLED)
    assert framework.states("fetches") == ["STARTING", "KILLED"]


def volume(container_path: str, kind: SandboxPath.Type.ValueType, path: str) -> ContainerInfo:
    source = Volume.Source(type=Volume.Source.SANDBOX_PATH)
    source.sandbox_path.type, source.sandbox_path.path = kind, path
    shown = Volume(container_path=container_path, mode=Volume.RW, source=source)
    return ContainerInfo(type=ContainerInfo.MESOS, volumes=[shown])


def test_group_tasks_share_a_directory_of_their_executors_sandbox(cluster, framework):
    offer = framework.offer()
    says = "echo hello >ours/new; mv ours/new ours/said"
    reads = "until test -e a/theirs/said; do sleep 0.02; done; cat a/theirs/said"
    tasks = []
    for name, command, where in (("says", says, "ours"), ("reads", reads, "a/theirs")):
        task = command_task(name, name, offer, command, cpus=0.3, mem=32)
        task.container.CopyFrom(volume(where, SandboxPath.PARENT, "data/shared"))
        tasks.append(task)
    framework.driver.launch_group(offer, default_executor("pod"), tasks, filters=0)
    framework.status("reads", TASK_FINISHED)
    assert output(cluster, framework, "reads") == "hello\n"
    framework.status("says", TASK_FINISHED)


def test_volume_path_conflict_fails_the_task_and_kills_its_group(framework):
    offer = framework.offer()
    task = command_task("bad", "bad", offer, "true", cpus=0.3, mem=32)
    task.container.CopyFrom(volume("data", SandboxPath.SELF, "data"))
    other = command_task("other", "other", offer, STAY, cpus=0.3, mem=32)
    framework.driver.launch_group(offer, default_executor("pod"), [other, task], filters=0)
    status = framework.status("bad", TASK_FAILED)
    text = "container.volumes[0].container_path: 'data': already exists"
    assert status.message == text
    framework.status("other", TASK_KILLED)


def test_command_task_can_mount_a_volume_from_its_own_sandbox(cluster, framework):
    offer = framework.offer()
    task = command_task("alone", "alone", offer, "echo x >a/shown/f; cat d/f", cpus=1, mem=32)
    task.container.CopyFrom(volume("a/shown", SandboxPath.SELF, "d"))
    framework.driver.launch_tasks(offer, [task], filters=0)
    framework.status("alone", TASK_FINISHED)
    assert output(cluster, framework, "alone") == "x\n"


@pytest.mark.needs("root")
def test_group_task_runs_as_its_user_and_can_access_its_sandbox(cluster, framework):
    launch(framework, {"own": "id -un; cat ../../tasks/own/stdout >copy"}, user="nobody")
    framework.status("own", TASK_FINISHED)
    assert output(cluster, framework, "own", "copy") == "nobody\n"


def test_leftover_processes_are_killed_before_the_terminal_update(cluster, framework):
    # The process is orphaned and has its own session.
    launch(framework, {"leaves": "setsid sleep 1000 & echo $!; sleep 0.2"})
    framework.status("leaves", TASK_FINISHED)
    assert gone(int(output(cluster, framework, "leaves")))


def test_executor_reaps_exited_orphans_of_a_running_task(cluster, framework):
    launch(framework, {"leaves": f"for i in 1 2 3 4 5; do (true &); done; {STAY}"})
    pid = pid_of(cluster, framework, "leaves")
    executor = psutil.Process(psutil.Process(pid).ppid())
    until(lambda: [child.pid for child in executor.children()] == [pid])


def test_killing_the_executor_fails_and_kills_all_its_tasks(cluster, framework):
    launch(framework, {"a": STAY, "b": DEAF, "c": "echo $$; exec env -i sleep 1000"})
    pids = [pid_of(cluster, framework, name) for name in ("a", "b", "c")]
    until(lambda: b"MESOS" not in Path(f"/proc/{pids[2]}/environ").read_bytes())
    os.kill(psutil.Process(pids[0]).ppid(), signal.SIGKILL)
    for name in ("a", "b", "c"):
        status = framework.status(name, TASK_FAILED)
        assert status.reason == TaskStatus.REASON_EXECUTOR_TERMINATED
    assert all(gone(pid) for pid in pids)


def test_framework_teardown_leaves_no_task_process_or_executor(cluster):
    with Framework(cluster.address) as framework:
        launch(framework, {"a": STAY, "b": STAY})
        pids = [pid_of(cluster, framework, name) for name in ("a", "b")]
    until(lambda: all(gone(pid) for pid in pids))
    until(lambda: executors(cluster) == [])


def test_task_groups_survive_an_agent_restart(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent(
            "a",
            "cpus:4;mem:4096;disk:1000",
            tasks_on_exit="keep",
            executor_reregistration_timeout="60s",
        )
        with Framework(cluster.address) as framework:
            waits = f"echo $$; until test -e {tmp_path}/go; do sleep 0.05; done"
            launch(framework, {"waits": waits, "stays": STAY})
            pid = pid_of(cluster, framework, "waits")
            agent.kill()
            (tmp_path / "go").touch()
            until(lambda: gone(pid))
            cluster.start_agent(
                "a",
                "cpus:4;mem:4096;disk:1000",
                tasks_on_exit="keep",
                executor_reregistration_timeout="60s",
            )
            framework.status("waits", TASK_FINISHED)
            framework.driver.kill_task("stays")
            framework.status("stays", TASK_KILLED)
            until(lambda: executors(cluster) == [])


def test_without_switch_user_tasks_and_groups_run_as_the_agent_user(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", "cpus:4;mem:4096;disk:1000", no_switch_user=ON)
        assert int(cluster.cli("run", "--user", "absent-user", "id -u").out) == os.geteuid()
        with Framework(cluster.address) as framework:
            launch(framework, {"who": "id -u"}, user="absent-user")
            framework.status("who", TASK_FINISHED)
            assert int(output(cluster, framework, "who")) == os.geteuid()
