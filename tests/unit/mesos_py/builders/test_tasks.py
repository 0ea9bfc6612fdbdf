"""Builders for tasks, executors and statuses."""

import pytest

from mesos_py.builders.tasks import (
    command_info,
    command_task,
    custom_executor,
    default_executor,
    executor_task,
    health_command,
    health_http,
    health_tcp,
    launch,
    task_status,
    uri,
)
from mesos_py.errors import InvalidValue
from mesos_py.model.task_states import TASK_FAILED
from mesos_py.model.task_units import UnitLabels, unit_labels
from mesos_py.resources import Resources
from mesos_py.testing.builders import make_executor, make_offer, make_task
from mesos_py.v1.types_pb2 import (
    AgentID,
    CheckInfo,
    ExecutorInfo,
    HealthCheck,
    NetworkInfo,
    Offer,
    TaskID,
    TaskStatus,
)


def test_command_task_sets_all_given_fields():
    task = command_task(
        "count",
        "t1",
        make_offer("o1", "a1"),
        "echo $X",
        cpus=0.5,
        mem=64,
        resources=Resources.of(disk=10, ports=[(31000, 31001)]),
        env={"X": "1"},
        user="nobody",
        kill_grace_s=2.5,
        labels={"kind": "map"},
    )
    assert (task.name, task.task_id.value, task.agent_id.value) == ("count", "t1", "a1")
    assert Resources.from_proto("r", task.resources) == Resources.parse(
        "cpus:0.5;mem:64;disk:10;ports:[31000-31001]"
    )
    assert task.command.shell
    assert (task.command.value, task.command.user) == ("echo $X", "nobody")
    assert [(v.name, v.value) for v in task.command.environment.variables] == [("X", "1")]
    assert task.kill_policy.grace_period.nanoseconds == 2_500_000_000
    assert task.labels.labels[0].key == "kind"


def test_command_task_sets_its_time_limit_and_revocation_cost():
    task = command_task("n", "t", None, "true", cpus=1, max_completion_s=1.5, revocation_cost=0)
    assert task.max_completion_time.nanoseconds == 1_500_000_000
    assert task.HasField("revocation_cost")


@pytest.mark.parametrize("value", [-1, float("nan")])
@pytest.mark.parametrize("field", ["max_completion_s", "revocation_cost"])
def test_invalid_time_limit_or_revocation_cost_is_named_in_the_error(field, value):
    with pytest.raises(InvalidValue, match=field):
        command_task("n", "t", None, "true", cpus=1, **{field: value})


def test_task_builders_set_the_unit_labels_and_the_revocation_cost():
    unit = UnitLabels(need="n", gang="g", service="s", min_ready=2, priority=-1)
    facts = {"cpus": 1, "unit": unit, "revocation_cost": 0, "labels": {"kind": "x"}}
    executor = custom_executor("e", "true")
    for task in (
        command_task("n", "t", None, "true", **facts),
        executor_task("n", "t", "a", executor, **facts),
    ):
        assert (unit_labels(task.labels), task.HasField("revocation_cost")) == (unit, True)


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"unit": UnitLabels(priority=1001)}, "unit.priority: 1001"),
        ({"unit": UnitLabels(min_ready=1)}, "unit.min_ready: 1"),
        ({"unit": UnitLabels(service="s", min_ready=-1)}, "min_ready: '-1'"),
        ({"unit": UnitLabels(gang="g"), "labels": {"mesos_py.gang": "h"}}, "mesos_py.gang"),
    ],
)
def test_invalid_unit_labels_are_named_in_the_error(fields, named):
    with pytest.raises(InvalidValue, match=named):
        command_task("n", "t", None, "true", cpus=1, **fields)


def test_list_command_runs_without_a_shell():
    info = command_info(["printf", "%s", "a b"])
    assert not info.shell
    assert info.value == "printf"
    assert list(info.arguments) == ["printf", "%s", "a b"]


@pytest.mark.parametrize("place", [make_offer("o", "a1"), AgentID(value="a1"), "a1"])
def test_command_task_accepts_an_offer_an_agent_id_or_a_string(place):
    assert command_task("n", "t", place, "true", cpus=1).agent_id.value == "a1"


@pytest.mark.parametrize("command", ["", [], [""]])
def test_empty_command_is_an_error(command):
    with pytest.raises(InvalidValue, match="command"):
        command_info(command)


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"task_id": ""}, "task_id"),
        ({"task_id": "a/b"}, "task_id"),
        ({"offer": ""}, "agent_id"),
        ({"cpus": None}, "resources"),
        ({"cpus": -1}, "cpus"),
        ({"cpus": float("nan")}, "cpus"),
        ({"env": {"X": 1}}, r"env\.X"),
        ({"kill_grace_s": -1}, "kill_grace_s"),
        ({"kill_grace_s": float("nan")}, "kill_grace_s"),
    ],
)
def test_invalid_command_task_argument_error_names_the_field(fields, field):
    good = {"name": "n", "task_id": "t", "offer": "a1", "command": "true", "cpus": 1}
    with pytest.raises(InvalidValue, match=field):
        command_task(**{**good, **fields})


def test_uris_accept_strings_and_uri_objects_with_options():
    tool = uri("s3://b/tool", executable=True, cache=True, output_file="bin/t", sha256="aB" * 32)
    assert tool.value == "s3://b/tool#sha256=" + "ab" * 32
    assert (tool.executable, tool.cache, tool.extract, tool.output_file) == (
        True,
        True,
        True,
        "bin/t",
    )
    plain = uri("http://h/a.tgz")
    assert not plain.HasField("output_file")
    command = command_info("true", uris=["http://h/a.tgz", tool])
    assert list(command.uris) == [plain, tool]
    task = command_task("n", "t", "a1", "true", cpus=1, uris=[tool])
    executor = custom_executor("e", "true", uris=[tool])
    assert list(task.command.uris) == list(executor.command.uris) == [tool]


def test_invalid_uri_error_names_the_problem():
    with pytest.raises(InvalidValue, match="sha256"):
        uri("http://h/a", sha256="12")
    with pytest.raises(InvalidValue, match="uri"):
        command_info("true", uris=[""])
    with pytest.raises(InvalidValue, match="must be a list"):
        command_info("true", uris="http://h/a")


def test_executor_task_carries_executor_and_data():
    task = executor_task("n", "t1", "a1", make_executor("e1"), data=b"d", cpus=1, labels={"a": ""})
    assert task.executor.executor_id.value == "e1"
    assert task.data == b"d"
    assert not task.HasField("command")
    assert not executor_task("n", "t1", "a1", make_executor(), cpus=1).HasField("data")


def test_default_executor_has_default_resources_and_no_command():
    executor = default_executor("e", mem=48, shutdown_grace_s=2)
    assert executor.type == ExecutorInfo.DEFAULT
    assert not executor.HasField("command")
    own = Resources.from_proto("resources", executor.resources)
    assert own == Resources.of(cpus=0.1, mem=48, disk=32)
    assert executor.shutdown_grace_period.nanoseconds == 2_000_000_000


def test_custom_executor_combines_defaults_with_given_fields():
    executor = custom_executor(
        "e1", ["python3", "x.py"], env={"A": "b"}, data=b"d", shutdown_grace_s=1
    )
    assert executor.type == ExecutorInfo.CUSTOM
    assert executor.name == "e1"
    assert Resources.from_proto("r", executor.resources) == Resources.of(cpus=0.1, mem=32)
    assert executor.shutdown_grace_period.nanoseconds == 1_000_000_000
    assert executor.data == b"d"


def test_launch_accepts_one_task_or_a_list():
    for tasks in (make_task("t1"), [make_task("t1")]):
        operation = launch(tasks)
        assert operation.type == Offer.Operation.LAUNCH
        assert operation.launch.task_infos[0].task_id.value == "t1"


@pytest.mark.parametrize("task", [make_task("t1"), TaskID(value="t1"), "t1"])
def test_task_status_sets_only_the_given_fields(task):
    status = task_status(
        task,
        TASK_FAILED,
        message="m",
        data=b"d",
        healthy=False,
        reason=TaskStatus.REASON_TASK_INVALID,
    )
    assert (status.task_id.value, status.state, status.message) == ("t1", TASK_FAILED, "m")
    assert status.HasField("healthy")
    bare = task_status(task, TASK_FAILED)
    assert not any(bare.HasField(name) for name in ("message", "data", "healthy", "reason"))


# ---- Health ---------------------------------------------------------------------------


def test_health_check_builders_set_only_the_given_fields():
    health = health_command("test -f up", delay_s=1, interval_s=2, timeout_s=3, grace_s=4)
    assert (health.type, health.command.value) == (HealthCheck.COMMAND, "test -f up")
    assert (health.delay_seconds, health.interval_seconds) == (1, 2)
    assert (health.timeout_seconds, health.grace_period_seconds) == (3, 4)
    assert not health.HasField("consecutive_failures")
    http = health_http(8080, "/up", scheme="https", ipv6=True, failures=5)
    assert (http.type, http.http.port, http.http.path) == (HealthCheck.HTTP, 8080, "/up")
    assert (http.http.scheme, http.http.protocol) == ("https", NetworkInfo.IPv6)
    assert (http.consecutive_failures, http.HasField("delay_seconds")) == (5, False)
    tcp = health_tcp(22)
    assert (tcp.type, tcp.tcp.port) == (HealthCheck.TCP, 22)


def test_command_task_includes_the_given_health_check_and_check():
    check = CheckInfo(type=CheckInfo.TCP, tcp=CheckInfo.Tcp(port=1))
    task = command_task("n", "t", "a1", "true", cpus=1, health=health_tcp(2), check=check)
    assert (task.health_check.tcp.port, task.check.tcp.port) == (2, 1)
    assert not command_task("n", "t", "a1", "true", cpus=1).HasField("health_check")


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: health_tcp(0), "port: 0"),
        (lambda: health_tcp(True), "port: True"),
        (lambda: health_http(80, "up"), "health.http.path: 'up'"),
        (lambda: health_command(""), "command: ''"),
        (lambda: health_tcp(80, failures=0), "failures: 0"),
        (lambda: health_tcp(80, interval_s=-1), "health.interval_seconds: -1"),
    ],
)
def test_invalid_health_check_raises_when_built(make, words):
    with pytest.raises(InvalidValue, match=f"^{words}"):
        make()
