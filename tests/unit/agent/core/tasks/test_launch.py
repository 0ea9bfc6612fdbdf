"""RUN_TASKS: how tasks are started, and the error messages for rejected ones."""

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    FRAMEWORK,
    AgentWorld,
    command,
    executor_info,
    for_executor,
    framework_info,
)

REASON = pb.TaskStatus


def test_shell_command_runs_through_sh_dash_c():
    world = AgentWorld()
    world.run(command("t", "echo $HOME | wc"))
    spec = world.specs()[0]
    assert (spec.executable, spec.argv) == ("/bin/sh", ["sh", "-c", "echo $HOME | wc"])


@pytest.mark.parametrize(("arguments", "argv"), [(["name", "-x"], ["name", "-x"]), ([], ["prog"])])
def test_without_a_shell_the_arguments_are_the_whole_argv(arguments, argv):
    world = AgentWorld()
    info = pb.CommandInfo(shell=False, value="prog", arguments=arguments)
    world.run(command("t", command=info))
    spec = world.specs()[0]
    assert (spec.executable, spec.argv) == ("prog", argv)


def test_sandbox_path_has_agent_framework_executor_and_container_ids():
    world = AgentWorld()
    world.run(command("t"))
    spec = world.specs()[0]
    assert "/".join(spec.sandbox) == f"agents/A1/frameworks/F1/executors/t/runs/{spec.container_id}"


def test_task_environment_has_only_path_and_the_mesos_variables():
    world = AgentWorld()
    resources = [
        pb.Resource(
            name="cpus",
            type=pb.Value.SCALAR,
            scalar=pb.Value.Scalar(value=1),
            allocation_info=pb.Resource.AllocationInfo(role="ads"),
        )
    ]
    task = command("t")
    del task.resources[:]
    task.resources.extend(resources)
    world.run(task)
    spec = world.specs()[0]
    directory = "/srv/agent/" + "/".join(spec.sandbox)
    assert spec.environment == {
        "MESOS_TASK_CPUS": "1",
        "MESOS_TASK_MEM": "0",
        "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "MESOS_FRAMEWORK_ID": "F1",
        "MESOS_EXECUTOR_ID": "t",
        "MESOS_AGENT_ID": "A1",
        "MESOS_SLAVE_ID": "A1",
        "MESOS_DIRECTORY": directory,
        "MESOS_SANDBOX": directory,
        "MESOS_CONTAINER_ID": spec.container_id,
        "MESOS_TASK_ID": "t",
        "MESOS_ALLOCATION_ROLE": "ads",
    }


def test_executor_environment_has_agent_endpoints_and_shutdown_grace():
    world = AgentWorld(http_endpoint="10.0.0.2:5051")
    world.run(for_executor("t"))
    spec = world.specs()[0]
    directory = "/srv/agent/" + "/".join(spec.sandbox)
    assert spec.environment == {
        "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "LIBPROCESS_PORT": "0",
        "MESOS_AGENT_ENDPOINT": "10.0.0.2:5051",
        "MESOS_AGENT_ID": "A1",
        "MESOS_ALLOCATION_ROLE": "*",
        "MESOS_CHECKPOINT": "0",
        "MESOS_CONTAINER_ID": spec.container_id,
        "MESOS_DIRECTORY": directory,
        "MESOS_EXECUTOR_ID": "ex",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD": "5secs",
        "MESOS_FRAMEWORK_ID": "F1",
        "MESOS_HTTP_COMMAND_EXECUTOR": "0",
        "MESOS_PY_EXECUTOR_ENDPOINT": "unix:/srv/agent/executors.sock",
        "MESOS_SANDBOX": directory,
        "MESOS_SLAVE_ID": "A1",
        "MESOS_SLAVE_PID": "slave(1)@10.0.0.2:5051",
    }


def test_command_variables_are_kept_separate_from_the_base_environment():
    world = AgentWorld()
    variables = [pb.Environment.Variable(name="PATH", value="/opt/bin")]
    info = pb.CommandInfo(value="x", environment=pb.Environment(variables=variables))
    world.run(command("t", command=info))
    assert world.specs()[0].command_environment == {"PATH": "/opt/bin"}


@pytest.mark.parametrize(
    ("in_command", "in_framework", "expected"), [("ann", "bob", "ann"), ("", "bob", "bob")]
)
def test_command_user_overrides_the_framework_user(in_command, in_framework, expected):
    world = AgentWorld()
    world.framework = framework_info(user=in_framework)
    info = pb.CommandInfo(value="x")
    if in_command:
        info.user = in_command
    world.run(command("t", command=info))
    assert world.specs()[0].user == expected


def test_duplicate_launch_starts_the_task_once():
    world = AgentWorld()
    world.run(command("t"))
    world.run(command("t"), command("u"))
    world.started("t")
    world.ended("t", 0)
    world.run(command("t"))
    assert [spec.executor_id for spec in world.specs()] == ["t", "u"]
    assert world.drops() == ["task is here already"] * 2
    world.acknowledge_all("t")
    world.run(command("t"))
    assert [spec.executor_id for spec in world.specs()] == ["t", "u", "t"]


def _variable(name: str, value: str = "", **more) -> pb.TaskInfo:
    variable = pb.Environment.Variable(name=name, value=value, **more)
    environment = pb.Environment(variables=[variable])
    return command("t", command=pb.CommandInfo(value="x", environment=environment))


SECRET = pb.Environment.Variable.SECRET
REFERENCE = pb.Secret(type=pb.Secret.REFERENCE, reference=pb.Secret.Reference(name="vault"))
BOTH = for_executor("t")
BOTH.command.value = "x"


@pytest.mark.parametrize(
    ("task", "words"),
    [
        (command("../up"), "slash"),
        (command(".."), "must not be"),
        (pb.TaskInfo(task_id=pb.TaskID(value="t")), "either a command or an executor"),
        (BOTH, "either a command or an executor"),
        (command("t", command=pb.CommandInfo(shell=False)), "must name the executable"),
        (command("t", command=pb.CommandInfo(user="x")), "required for a shell command"),
        (command("t", "a\0b"), "null character"),
        (_variable(""), "is not a valid variable name"),
        (_variable("A=B"), "is not a valid variable name"),
        (_variable("A", "x\0"), "null character"),
        (_variable("A", type=SECRET, secret=REFERENCE), "secret references"),
        (for_executor("t", executor_info("a/b")), "slash"),
        (for_executor("t", pb.ExecutorInfo(executor_id=pb.ExecutorID(value="e"))), "is required"),
    ],
)
def test_invalid_task_gets_task_error_and_is_not_started(task, words):
    world = AgentWorld()
    world.run(task, command("good"))
    last = world.last(task.task_id.value)
    assert (last.state, last.reason) == (pb.TASK_ERROR, REASON.REASON_TASK_INVALID)
    assert words in last.message
    assert [spec.executor_id for spec in world.specs()] == ["good"]


def in_network(**asked):
    return pb.ContainerInfo(type=pb.ContainerInfo.MESOS, network_infos=[pb.NetworkInfo(**asked)])


DOCKER = pb.ContainerInfo(
    type=pb.ContainerInfo.DOCKER, docker=pb.ContainerInfo.DockerInfo(image="redis")
)


@pytest.mark.parametrize(
    ("task", "words"),
    [
        (command("t", container=DOCKER), "redis"),
        (for_executor("t", executor_info(container=DOCKER)), "redis"),
        (
            command("t", container=pb.ContainerInfo(volumes=[pb.Volume(host_path="/v")])),
            "container.volumes[0].host_path: '/v': must be a path beneath the sandbox",
        ),
        (command("t", container=pb.ContainerInfo(hostname="h")), "hostnames"),
        (command("t", container=pb.ContainerInfo(rlimit_info=pb.RLimitInfo())), "rlimits"),
        (command("t", container=in_network(name="mesos-py")), "networks"),
        (command("t", container=in_network(groups=["g"])), "networks"),
        (
            command("t", container=in_network(labels={"labels": [{"key": "egress"}]})),
            "networks",
        ),
        (
            command("t", container=in_network(ip_addresses=[{"ip_address": "10.0.0.1"}])),
            "networks",
        ),
    ],
)
def test_unsupported_container_feature_fails_the_task_with_a_message(task, words):
    world = AgentWorld()
    world.run(task)
    last = world.last("t")
    assert (last.state, last.reason) == (pb.TASK_FAILED, REASON.REASON_CONTAINER_LAUNCH_FAILED)
    assert words in last.message
    assert not world.specs()


@pytest.mark.parametrize(
    "asked",
    [{}, {"name": ""}, {"port_mappings": [{"host_port": 31000, "container_port": 80}]}],
    ids=["nothing", "no name", "ports"],
)
def test_unnamed_network_is_the_host_network_without_a_network_isolator(asked):
    for provided, addresses in ((frozenset(), ["10.0.0.2"]), (frozenset({"networks"}), [])):
        # With a network isolator the container gets its own address, which is not known yet.
        world = AgentWorld(provided=provided)
        world.core.state.info.ip = "10.0.0.2"
        world.run(command("t", container=in_network(**asked)))
        world.started("t", pid=7)
        found = world.last("t").container_status.network_infos
        assert [each.ip_address for info in found for each in info.ip_addresses] == addresses


def test_agent_with_docker_accepts_docker_tasks_even_without_a_command():
    world = AgentWorld(provided=frozenset({"docker"}))
    own = pb.CommandInfo(shell=False)  # the image's default
    world.run(command("t", container=DOCKER), command("u", command=own, container=DOCKER))
    world.run(for_executor("v", executor_info(container=DOCKER)))
    assert [spec.container for spec in world.specs()] == [DOCKER] * 3
    world.run(command("w", command=own))
    assert "must name the executable" in world.last("w").message


def test_plain_mesos_container_info_is_accepted():
    world = AgentWorld()
    world.run(command("t", container=pb.ContainerInfo(type=pb.ContainerInfo.MESOS)))
    assert len(world.specs()) == 1


def test_secret_given_by_value_becomes_an_environment_variable():
    world = AgentWorld()
    secret = pb.Secret(type=pb.Secret.VALUE, value=pb.Secret.Value(data=b"s3"))
    world.run(_variable("KEY", type=SECRET, secret=secret))
    assert world.specs()[0].command_environment == {"KEY": "s3"}


def test_task_with_limits_is_lost_on_an_agent_without_isolators():
    world = AgentWorld()
    task = command("t")
    task.limits["mem"].value = 64
    world.run(task)
    assert world.last("t").state == pb.TASK_LOST


def test_a_command_whose_id_is_that_of_a_running_executor_is_dropped():
    world = AgentWorld()
    world.framework = framework_info(CAPABILITY.PARTITION_AWARE)
    world.run(for_executor("t1", executor_info("e")))
    world.run(command("e"))
    last = world.last("e")
    assert (last.state, last.reason) == (pb.TASK_DROPPED, REASON.REASON_TASK_INVALID)


def test_an_executor_whose_id_is_that_of_a_running_command_is_dropped():
    world = AgentWorld()
    world.run(command("e"))
    world.run(for_executor("t1", executor_info("e")))
    last = world.last("t1")
    assert (last.state, last.reason) == (pb.TASK_LOST, REASON.REASON_TASK_INVALID)


def test_executor_resources_are_compared_by_value_not_by_encoding():
    world = AgentWorld()
    world.run(for_executor("t1", executor_info("e")))
    info = executor_info("e")
    info.resources[0].role = "*"
    world.run(for_executor("t2", info))
    [executor] = world.core.state.executors.values()
    assert {task.key[1] for task in executor.tasks.values()} == {"t1", "t2"}
    info.resources[0].scalar.value += 1
    world.run(for_executor("t3", info))
    assert world.last("t3").state == pb.TASK_ERROR


def test_unused_frameworks_are_removed_from_the_agent_state():
    world = AgentWorld()
    world.run(command("t"))
    world.started("t")
    world.ended("t", 0)
    world.acknowledge_all("t")
    world.framework = framework_info()
    world.framework.id.value = "F2"
    world.run(command("t"))
    assert list(world.core.state.frameworks) == ["F2"]
    assert FRAMEWORK not in world.core.state.used_frameworks()
