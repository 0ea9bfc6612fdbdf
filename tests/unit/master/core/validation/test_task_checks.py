"""Task validation: each Mesos rule in isolation, and the field that its error names."""

import math
from typing import Any

import pytest

from master.core.state.records import Executor, Framework, Task
from master.core.validation.task_checks import check_task, executor_resources
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidResources, InvalidValue, MesosPyError, TooLarge
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import types_pb2 as pb

AGENT = "m-S0"
Variable = pb.Environment.Variable
ODD: Any = 77  # enum value only a newer peer knows


@pytest.fixture
def framework():
    return Framework("f", pb.FrameworkInfo(), ("*",), Now(0.0, 0.0))


def command_task():
    return pb.TaskInfo(
        name="t",
        task_id=pb.TaskID(value="t1"),
        agent_id=pb.AgentID(value=AGENT),
        resources=Resources.parse("cpus:1;mem:32").to_proto(),
        command=pb.CommandInfo(value="true"),
    )


def executor_info():
    return pb.ExecutorInfo(
        executor_id=pb.ExecutorID(value="e1"),
        command=pb.CommandInfo(value="run"),
        resources=Resources.parse("cpus:0.1").to_proto(),
    )


def known_task(task_id):
    return Task("f", task_id, AGENT, "n", "*", EMPTY)


def check(framework, task, max_bytes=100_000, role="*"):
    return check_task(framework, task, AGENT, role, max_bytes)[1]


def refused(framework, task):
    """Return the validation error, which names the field and the reason."""
    with pytest.raises(MesosPyError) as caught:
        check(framework, task)
    return str(caught.value)


# ---- Good ones ----------------------------------------------------------


def test_plain_command_task_is_valid(framework):
    assert check(framework, command_task()) == Resources.parse("cpus:1;mem:32")


def test_task_with_user_environment_policies_and_limits_is_valid(framework):
    task = command_task()
    task.command.user = "nobody"
    task.command.environment.variables.add(name="A", value="")
    task.command.environment.variables.add(name="B", value="x=y", type=Variable.VALUE)
    task.kill_policy.grace_period.nanoseconds = 0
    task.max_completion_time.nanoseconds = 10
    task.limits["cpus"].value = math.inf
    task.limits["mem"].value = 32
    assert check(framework, task)


def test_non_shell_command_with_only_arguments_is_valid(framework):
    task = command_task()
    task.command.shell = False
    task.command.ClearField("value")
    task.command.arguments.extend(["/bin/true", ""])
    assert check(framework, task)


def test_limit_on_an_unrequested_resource_is_valid(framework):
    task = command_task()
    del task.resources[1:]
    task.limits["mem"].value = 64
    assert check(framework, task)


# ---- Ids ----------------------------------------------------------


@pytest.mark.parametrize("task_id", ["", ".", "a/b", "x" * 300, "a\nb"])
def test_malformed_task_id_is_rejected(framework, task_id):
    task = command_task()
    task.task_id.value = task_id
    assert refused(framework, task).startswith("task_id: ")


def test_task_reusing_the_id_of_an_active_task_is_rejected(framework):
    framework.tasks["t1"] = known_task("t1")
    assert "has not ended yet" in refused(framework, command_task())


def test_task_reusing_the_id_of_an_unreachable_task_is_rejected(framework):
    framework.unreachable_tasks["t1"] = known_task("t1")
    assert "unreachable agent" in refused(framework, command_task())


def test_task_agent_id_that_differs_from_the_offers_is_rejected(framework):
    task = command_task()
    task.agent_id.value = "m-S9"
    assert refused(framework, task) == "agent_id: 'm-S9': the offers are for agent m-S0"


def test_task_over_the_size_limit_is_rejected(framework):
    task = command_task()
    with pytest.raises(TooLarge, match=f"the limit is {task.ByteSize() - 1}"):
        check(framework, task, task.ByteSize() - 1)
    assert check(framework, task, task.ByteSize())


# ---- Resources ----------------------------------------------------------


def test_task_resources_exclude_the_executors_resources(framework):
    task = command_task()
    task.ClearField("command")
    task.executor.CopyFrom(executor_info())
    assert check(framework, task) == Resources.parse("cpus:1;mem:32")


def test_task_without_resources_is_rejected(framework):
    task = command_task()
    task.ClearField("resources")
    assert refused(framework, task) == "resources: '': a task must ask for some resources"


def test_zero_valued_task_resources_are_ignored(framework):
    task = command_task()
    before = check(framework, task)
    task.resources.add(name="gpus", type=pb.Value.SCALAR).scalar.value = 0
    assert check(framework, task) == before
    for each in task.resources:
        each.scalar.value = 0
    assert refused(framework, task) == "resources: '': a task must ask for some resources"


@pytest.mark.parametrize("amount", [-1.0, math.nan, math.inf, 1e15])
def test_negative_non_finite_or_huge_quantity_is_rejected(framework, amount):
    task = command_task()
    task.resources[0].scalar.value = amount
    assert refused(framework, task).startswith("resources.cpus: ")


def test_task_allocation_role_that_differs_from_the_offers_is_rejected(framework):
    task = command_task()
    check(framework, task, role="web")
    task.resources[1].allocation_info.role = "web"
    check(framework, task, role="web")
    with pytest.raises(InvalidValue, match=r"resources.mem.allocation_info.role: 'web'"):
        check(framework, task, role="db")


@pytest.mark.parametrize(
    ("name", "limit", "why"),
    [
        ("disk", 5.0, "only cpus and mem"),
        ("cpus", 0.999, "at least what the task asks for"),
        ("mem", -1.0, "at least what the task asks for"),
        ("cpus", math.nan, "at least what the task asks for"),
        ("cpus", -math.inf, "at least what the task asks for"),
    ],
)
def test_invalid_resource_limit_is_rejected(framework, name, limit, why):
    task = command_task()
    task.limits[name].value = limit
    text = refused(framework, task)
    assert text.startswith(f"limits.{name}: ")
    assert why in text


# ---- Commands ----------------------------------------------------------


def test_task_with_neither_command_nor_executor_is_rejected(framework):
    task = command_task()
    task.ClearField("command")
    assert refused(framework, task).startswith("command: 'neither'")


def test_task_with_both_command_and_executor_is_rejected(framework):
    task = command_task()
    task.executor.CopyFrom(executor_info())
    assert refused(framework, task).startswith("command: 'both'")


@pytest.mark.parametrize("shell", [None, True, False])
def test_empty_command_is_rejected(framework, shell):
    task = command_task()
    task.command.value = ""
    if shell is not None:
        task.command.shell = shell
    assert refused(framework, task) == "command.value: '': must not be empty"


def test_empty_shell_command_is_rejected_even_with_arguments(framework):
    task = command_task()
    task.command.value = ""
    task.command.arguments.append("true")
    assert refused(framework, task) == "command.value: '': must not be empty"


@pytest.mark.parametrize("where", ["value", "user", "arguments"])
def test_nul_character_in_a_command_is_rejected(framework, where):
    task = command_task()
    if where == "arguments":
        task.command.arguments.append("a\0b")
    else:
        setattr(task.command, where, "a\0b")
    assert "NUL" in refused(framework, task)


@pytest.mark.parametrize(
    ("variable", "why"),
    [
        (Variable(name="", value="x"), "invalid name or value"),
        (Variable(name="A=B", value="x"), "invalid name or value"),
        (Variable(name="A\0", value="x"), "invalid name or value"),
        (Variable(name="A", value="x\0"), "invalid name or value"),
        (
            Variable(name="A", value="x", type=Variable.SECRET),
            "a SECRET must not also have a value",
        ),
        (Variable(name="A", value="x", type=Variable.UNKNOWN), "'UNKNOWN': must be a VALUE"),
        (Variable(name="A", value="x", type=ODD), "'77': must be a VALUE"),
        (Variable(name="A"), "the value is missing"),
    ],
)
def test_invalid_environment_variable_is_rejected(framework, variable, why):
    task = command_task()
    task.command.environment.variables.append(variable)
    text = refused(framework, task)
    assert text.startswith(f"command.environment.{variable.name}: ")
    assert why in text


# ---- Times ----------------------------------------------------------


Volume = pb.Volume


@pytest.mark.parametrize(
    ("volume", "why"),
    [
        (Volume(), "volumes[1]: '': must have exactly one of host_path, image, source"),
        (
            Volume(host_path="d", source=Volume.Source(type=Volume.Source.HOST_PATH)),
            "volumes[1]: 'host_path, source': must have exactly one",
        ),
        (
            Volume(host_path="d", image=pb.Image()),
            "volumes[1]: 'host_path, image': must have exactly one",
        ),
        (Volume(source=Volume.Source()), "volumes[1].source.type: 'UNKNOWN': is required"),
        (
            Volume(source=Volume.Source(type=Volume.Source.SANDBOX_PATH)),
            "volumes[1].source.sandbox_path: '': is missing",
        ),
    ],
)
def test_malformed_container_volume_is_rejected(framework, volume, why):
    container = pb.ContainerInfo(volumes=[Volume(host_path="/fine"), volume])
    task = command_task()
    task.container.CopyFrom(container)
    assert f"container.{why}" in refused(framework, task)
    executor = executor_info()
    executor.container.CopyFrom(container)
    with pytest.raises(InvalidValue) as caught:
        executor_resources(framework, executor, None)
    assert f"executor.container.{why}" in str(caught.value)


def test_secret_and_sandbox_volumes_are_left_to_the_agent_to_validate(framework):
    task = command_task()
    path = Volume.Source.SandboxPath(path="/x")
    sources = [
        Volume.Source(type=Volume.Source.SECRET, secret={"type": "VALUE", "value": {"data": b"x"}}),
        Volume.Source(type=Volume.Source.SANDBOX_PATH, sandbox_path=path),
    ]
    task.container.volumes.extend(Volume(source=each) for each in sources)
    check(framework, task)


def test_negative_grace_period_is_rejected(framework):
    task = command_task()
    task.kill_policy.grace_period.nanoseconds = -1
    assert refused(framework, task) == "kill_policy.grace_period: -1: must not be negative"


def test_negative_max_completion_time_is_rejected(framework):
    task = command_task()
    task.max_completion_time.nanoseconds = -1
    assert refused(framework, task) == "max_completion_time: -1: must not be negative"


# ---- Executors ----------------------------------------------------------


def running(framework, info):
    info.framework_id.value = framework.framework_id
    return Executor("f", AGENT, "e1", "*", info, Resources.parse("cpus:0.1"))


def test_new_executor_is_charged_its_resources(framework):
    assert executor_resources(framework, executor_info(), None) == Resources.of(cpus=0.1)


def test_new_executor_without_resources_is_valid(framework):
    info = executor_info()
    info.ClearField("resources")
    assert executor_resources(framework, info, None) == EMPTY


def test_running_executor_is_not_charged_again_and_its_info_must_match(framework):
    same = executor_info()
    same.type = pb.ExecutorInfo.CUSTOM
    known = running(framework, executor_info())
    with pytest.raises(InvalidValue, match="a different ExecutorInfo"):
        executor_resources(framework, same, known)
    assert executor_resources(framework, executor_info(), known) == EMPTY


def test_executor_with_its_own_framework_id_is_valid(framework):
    info = executor_info()
    info.framework_id.value = "f"
    assert executor_resources(framework, info, None)


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda e: e.executor_id.Clear(), "executor.executor_id: '': must not be empty"),
        (lambda e: setattr(e, "type", pb.ExecutorInfo.DEFAULT), "'DEFAULT': must be CUSTOM"),
        (lambda e: setattr(e, "type", 77), "'77': must be CUSTOM"),
        (lambda e: setattr(e.framework_id, "value", "g"), "is not this framework's id"),
        (lambda e: e.ClearField("command"), "executor.command: '': is missing"),
        (lambda e: setattr(e.command, "value", ""), "executor.command.value"),
        (
            lambda e: setattr(e.shutdown_grace_period, "nanoseconds", -1),
            "executor.shutdown_grace_period: -1",
        ),
    ],
)
def test_invalid_executor_is_rejected(framework, change, why):
    info = executor_info()
    change(info)
    with pytest.raises(InvalidValue, match=why):
        executor_resources(framework, info, None)


def test_invalid_executor_resources_error_names_the_field(framework):
    info = executor_info()
    info.resources[0].scalar.value = -1
    with pytest.raises(InvalidResources, match=r"executor.resources.cpus: -1.0"):
        executor_resources(framework, info, None)


# ---- Checks -------------------------------------------------------------


def test_valid_health_check_and_check_are_accepted(framework):
    task = command_task()
    task.health_check.CopyFrom(pb.HealthCheck(command=pb.CommandInfo(value="true")))
    task.check.type = pb.CheckInfo.TCP
    task.check.tcp.port = 80
    assert check(framework, task)


@pytest.mark.parametrize(
    ("field", "message", "words"),
    [
        ("health_check", pb.HealthCheck(), "health_check.type: 'UNKNOWN'"),
        (
            "health_check",
            pb.HealthCheck(command=pb.CommandInfo(value="x"), delay_seconds=-1),
            "health_check.delay_seconds: -1",
        ),
        ("check", pb.CheckInfo(), "check.type: 'UNKNOWN'"),
    ],
)
def test_invalid_task_check_or_health_check_error_names_the_field(framework, field, message, words):
    task = command_task()
    getattr(task, field).CopyFrom(message)
    assert refused(framework, task).startswith(words)
