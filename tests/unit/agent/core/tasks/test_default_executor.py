"""The default executor for task groups: start, shutdown after its last task, and rejections."""

import pytest

from agent.core.state.records import SandboxLocation
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, executor_info, for_executor, status

PROGRAM = ("/usr/bin/python", "-m", "program")
DEFAULT = executor_info(type=pb.ExecutorInfo.DEFAULT)
DEFAULT.ClearField("command")


def group(*task_ids, **more):
    return [
        for_executor(task_id, DEFAULT, command=pb.CommandInfo(value="run"), **more)
        for task_id in task_ids
    ]


@pytest.fixture
def world():
    return AgentWorld(default_executor=PROGRAM, python_path="/modules")


def running(world, *task_ids):
    world.run_group(*group(*task_ids))
    world.started("ex")
    world.subscribe("ex")
    return world


def shut_down(world):
    return world.executor_event_types("ex").count("SHUTDOWN")


def test_default_executor_runs_as_the_agents_user_in_the_framework_users_sandbox(world):
    world.run_group(*group("a"))
    (spec,) = world.specs()
    assert (spec.executable, tuple(spec.argv)) == (PROGRAM[0], PROGRAM)
    assert (spec.as_agent, spec.user) == (True, "root")
    assert spec.environment["PYTHONPATH"] == "/modules"
    assert spec.environment["MESOS_EXECUTOR_ID"] == "ex"


def test_task_group_is_a_task_error_if_the_agent_has_no_default_executor():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    assert world.last("b").state == pb.TASK_ERROR
    assert "no default executor" in world.last("a").message


def test_default_executor_shuts_down_after_its_last_task_and_rejects_new_task_groups(world):
    running(world, "a", "b")
    world.report("ex", status("a", pb.TASK_FINISHED))
    assert shut_down(world) == 0
    world.report("ex", status("b", pb.TASK_FINISHED))
    # Its update is acknowledged before the shutdown.
    assert world.executor_event_types("ex")[-2:] == ["ACKNOWLEDGED", "SHUTDOWN"]
    world.run_group(*group("c"), new=())
    assert world.last("c").reason == pb.TaskStatus.REASON_EXECUTOR_TERMINATED
    world.ended("ex")
    assert len(world.calls(agent_pb2.Call.EXECUTOR_EXITED)) == 1
    world.run_group(*group("d"))
    assert len(world.specs()) == 2


def test_custom_executor_without_tasks_is_not_shut_down():
    world = AgentWorld()
    world.run_group(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("a", pb.TASK_FINISHED))
    assert shut_down(world) == 0


def test_default_executor_resubscribing_without_tasks_is_shut_down(world):
    running(world, "a")
    world.restart()
    last = executor_pb2.Call.Update(status=status("a", pb.TASK_FINISHED))
    world.subscribe("ex", unacknowledged_updates=[last])
    assert world.executor_event_types("ex") == ["SUBSCRIBED", "ACKNOWLEDGED", "SHUTDOWN"]


def test_each_group_task_has_a_directory_in_the_executors_sandbox(world):
    running(world, "a", "b")
    sandbox = world.specs()[0].sandbox
    place = world.core.find_task(("F1", "a"))
    assert place == SandboxLocation(
        sandbox, started=True, ended=False, inner=("tasks", "a"), user="root"
    )
    world.report("ex", status("a", pb.TASK_FINISHED))
    world.acknowledge("a")
    ended = SandboxLocation(sandbox, started=True, ended=True, inner=("tasks", "a"), user="root")
    assert world.core.find_task(("F1", "a")) == ended
    world.report("ex", status("b", pb.TASK_FINISHED))
    world.restart()
    assert world.core.find_task(("F1", "b")).inner == ("tasks", "b")


@pytest.mark.parametrize(
    ("asked", "words"),
    [
        (
            {"container": pb.ContainerInfo(volumes=[pb.Volume(container_path="v")])},
            "container.volumes[0]: 'neither': must have either a host_path or a source "
            "(requested by task 'b')",
        ),
        (
            {"container": pb.ContainerInfo(network_infos=[pb.NetworkInfo(name="n")])},
            "setting for a task in a group (requested by task 'b'): network_infos",
        ),
        (
            {"container": pb.ContainerInfo(linux_info=pb.LinuxInfo(share_pid_namespace=False))},
            "their executor's isolation (requested by task 'b'): linux_info.share_pid_namespace",
        ),
        (
            {"container": pb.ContainerInfo(linux_info=pb.LinuxInfo(shm_size=1))},
            "their executor's isolation (requested by task 'b'): linux_info.shm_size",
        ),
    ],
)
def test_unsupported_container_setting_in_one_task_fails_the_whole_group(world, asked, words):
    world.run_group(*group("a"), *group("b", **asked))
    for task_id in ("a", "b"):
        assert world.last(task_id).state == pb.TASK_FAILED
        assert words in world.last(task_id).message
    assert world.specs() == []


def test_group_task_with_only_default_container_settings_is_accepted(world):
    plain = pb.ContainerInfo(
        type=pb.ContainerInfo.MESOS,
        mesos=pb.ContainerInfo.MesosInfo(),
        # A network without a name is the group's network.
        network_infos=[pb.NetworkInfo()],
    )
    plain.linux_info.share_cgroups = plain.linux_info.share_pid_namespace = True
    world.run_group(*group("a", container=plain))
    assert len(world.specs()) == 1


def with_directory(task_id):
    volume = pb.Volume(container_path="ours", mode=pb.Volume.RW)
    volume.source.type = pb.Volume.Source.SANDBOX_PATH
    volume.source.sandbox_path.type = pb.Volume.Source.SandboxPath.PARENT
    volume.source.sandbox_path.path = "data"
    return group(task_id, container=pb.ContainerInfo(volumes=[volume]))


def test_group_task_may_mount_a_directory_of_the_executors_sandbox(world):
    world.run_group(*with_directory("a"))
    assert len(world.specs()) == 1


def test_recovered_default_executor_accepts_groups_with_sandbox_volumes(world):
    running(world, "a")
    world.restart()
    world.register()
    world.subscribe("ex")
    world.run_group(*with_directory("b"), new=())
    assert world.executor_event_types("ex")[-1] == "LAUNCH_GROUP"


def test_executor_log_directories_include_those_of_its_live_tasks(world):
    running(world, "a", "b")
    world.report("ex", status("a", pb.TASK_FINISHED))
    (executor,) = world.core.state.executors.values()
    name, sandbox = executor.container_id, executor.sandbox
    assert list(executor.log_directories()) == [
        (name, sandbox),
        (f"{name}/b", (*sandbox, "tasks", "b")),
    ]
