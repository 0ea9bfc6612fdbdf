"""Checks of task group members that the default executor runs."""

import itertools

import pytest

from agent.core.state.effects import StartProbe
from agent.core.tasks import check_schedule
from mesos_py.builders.tasks import health_command, health_tcp
from mesos_py.v1 import executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent import core
from tests.kit.agent.core import AgentWorld, executor_info, for_executor

HEALTH_REASON = pb.TaskStatus.REASON_TASK_HEALTH_CHECK_STATUS_UPDATED
CHECK_REASON = pb.TaskStatus.REASON_TASK_CHECK_STATUS_UPDATED
DEFAULT = executor_info(type=pb.ExecutorInfo.DEFAULT)
DEFAULT.ClearField("command")


def tcp(**times) -> pb.HealthCheck:
    return health_tcp(80, **{"delay_s": 2, "interval_s": 5, "timeout_s": 3, "grace_s": 0, **times})


def tcp_check(**times) -> pb.CheckInfo:
    seconds = {"delay_seconds": 2, "interval_seconds": 5, "timeout_seconds": 3, **times}
    return pb.CheckInfo(type=pb.CheckInfo.TCP, tcp=pb.CheckInfo.Tcp(port=80), **seconds)


def of_group(task_id: str, **more) -> pb.TaskInfo:
    return for_executor(task_id, DEFAULT, command=pb.CommandInfo(value="run"), **more)


@pytest.fixture
def world():
    return AgentWorld(default_executor=("/program",))


UUIDS = itertools.count(1)


def status(task_id: str, state: int, **more) -> pb.TaskStatus:
    """Return an executor's status update with a fresh UUID."""
    return core.status(task_id, state, uuid=b"%016d" % next(UUIDS), **more)


def launched(world, *infos: pb.TaskInfo) -> None:
    world.run_group(*infos)
    world.started("ex")
    world.subscribe("ex")


def running(world, *infos: pb.TaskInfo) -> None:
    """Start a group and acknowledge its updates so far."""
    launched(world, *infos)
    for info in infos:
        for state in (pb.TASK_STARTING, pb.TASK_RUNNING):
            world.report("ex", status(info.task_id.value, state))
        world.acknowledge_all(info.task_id.value)


def name(world, task_id: str, kind: str = "health") -> str:
    """Return the name under which the task's check is probed."""
    checks = world.core.state.tasks["F1", task_id].checks
    (found,) = [str(each.name) for each in checks if each.kind == kind]
    return found


def probed(world, task_id: str, good: bool, value: int | None = None, kind: str = "health"):
    world.probed("ex", good, value, kind=name(world, task_id, kind), text="port 80: refused")


def killed(world) -> list[str]:
    events = [each for each in world.executor_events("ex") if each.type == executor_pb2.Event.KILL]
    return [each.kill.task_id.value for each in events]


def test_group_task_checks_start_when_its_executor_reports_task_running(world):
    launched(world, of_group("a", health_check=tcp()), of_group("b", health_check=tcp()))
    world.report("ex", status("a", pb.TASK_STARTING))
    world.advance(60)
    assert world.of(StartProbe) == []
    world.report("ex", status("a", pb.TASK_RUNNING))
    world.advance(1)
    world.report("ex", status("b", pb.TASK_RUNNING))
    world.report("ex", status("b", pb.TASK_RUNNING))  # the delay is not reset
    world.advance(1)
    assert [each.kind for each in world.of(StartProbe)] == [name(world, "a")]
    world.advance(1)
    assert [each.kind for each in world.of(StartProbe)] == [name(world, "a"), name(world, "b")]
    assert {each.container_id for each in world.of(StartProbe)} == {world.container("ex")}


def test_check_results_are_reported_only_for_the_checked_task(world):
    running(world, of_group("a", health_check=tcp(), check=tcp_check()), of_group("b"))
    world.advance(2)
    probed(world, "a", True)
    reported = world.last("a")
    assert (reported.state, reported.reason, reported.healthy) == (
        pb.TASK_RUNNING,
        HEALTH_REASON,
        True,
    )
    assert reported.source == pb.TaskStatus.SOURCE_EXECUTOR
    assert reported.executor_id.value == "ex"
    world.acknowledge_all("a")
    probed(world, "a", False, 0, kind="check")
    reported = world.last("a")
    assert (reported.reason, reported.healthy) == (CHECK_REASON, True)
    assert reported.check_status.tcp.succeeded is False
    assert world.last("b").state == pb.TASK_RUNNING
    assert not world.last("b").HasField("healthy")


def test_executor_updates_are_annotated_with_the_latest_check_results(world):
    launched(world, of_group("a", health_check=tcp(), check=tcp_check()))
    world.report("ex", status("a", pb.TASK_STARTING))
    assert world.last("a").check_status == pb.CheckStatusInfo(
        type=pb.CheckInfo.TCP, tcp=pb.CheckStatusInfo.Tcp()
    )
    world.report("ex", status("a", pb.TASK_RUNNING))
    world.advance(2)
    probed(world, "a", True)
    probed(world, "a", True, 1, kind="check")
    world.report("ex", status("a", pb.TASK_RUNNING))
    world.acknowledge_all("a")
    assert (world.last("a").healthy, world.last("a").check_status.tcp.succeeded) == (True, True)
    world.report("ex", status("a", pb.TASK_FINISHED))
    world.acknowledge_all("a")
    assert not world.last("a").HasField("healthy")
    assert world.last("a").check_status.type == pb.CheckInfo.TCP
    assert not world.last("a").check_status.tcp.HasField("succeeded")


def test_unhealthy_task_is_killed_and_checks_stop_for_its_whole_group(world):
    patient = tcp(timeout_s=0, failures=100)
    running(world, of_group("a", health_check=tcp(failures=2)), of_group("b", health_check=patient))
    for _ in range(2):
        world.advance(5)
        probed(world, "a", False)
        world.acknowledge_all("a")
    assert killed(world) == ["a"]
    world.advance(100)
    assert len(world.probes("ex", name(world, "a"))) == 2  # no further probes
    assert world.kills() == []
    world.report("ex", status("a", pb.TASK_KILLED, message="Command terminated"))
    world.acknowledge_all("a")
    last = world.last("a")
    assert (last.state, last.healthy) == (pb.TASK_KILLED, False)
    assert last.message == (
        "Health check failed (2 of 2 in a row): port 80: refused; Command terminated"
    )
    before = len(world.probes("ex", name(world, "b")))
    world.advance(100)
    # The executor is about to kill it, so probe results would be meaningless.
    assert len(world.probes("ex", name(world, "b"))) == before
    world.report("ex", status("b", pb.TASK_KILLED))
    world.acknowledge_all("b")
    assert not world.last("b").HasField("healthy")


@pytest.mark.parametrize("state", [pb.TASK_FINISHED, pb.TASK_KILLING])
def test_finishing_or_killing_one_task_keeps_its_siblings_checks_running(world, state):
    running(world, of_group("a", health_check=tcp()), of_group("b", health_check=tcp()))
    world.advance(2)
    stopped = (world.container("ex"), name(world, "a"))
    world.report("ex", status("a", state))
    assert world.stopped_probes() == [stopped]
    probed(world, "b", True)
    world.advance(5)
    assert [each.number for each in world.probes("ex", stopped[1])] == [1]
    assert [each.number for each in world.probes("ex", name(world, "b"))] == [1, 2]


def test_failure_in_one_group_does_not_stop_checks_of_another_group(world):
    running(world, of_group("a", health_check=tcp()))
    world.run_group(of_group("z", health_check=tcp()), new=())
    world.report("ex", status("z", pb.TASK_RUNNING))
    world.report("ex", status("a", pb.TASK_FAILED))
    world.advance(2)
    assert len(world.probes("ex", name(world, "z"))) == 1


def test_tasks_being_killed_or_shut_down_are_not_probed(world):
    running(world, of_group("a", health_check=tcp()), of_group("b", health_check=tcp()))
    world.kill("a", grace_s=1000)
    world.report("ex", status("a", pb.TASK_RUNNING))
    world.advance(2)
    assert [each.kind for each in world.of(StartProbe)] == [name(world, "b")]
    world.shut_down_executor("ex")
    world.advance(1)
    assert world.stopped_probes() == [(world.container("ex"), name(world, "b"))]


def test_executor_exit_stops_all_probes_of_its_tasks(world):
    running(world, of_group("a", health_check=tcp(timeout_s=0)), of_group("b", check=tcp_check()))
    world.advance(2)
    names = {name(world, "a"), name(world, "b", "check")}
    world.ended("ex", 9)
    assert {stopped for _, stopped in world.stopped_probes()} == names
    world.advance(100)
    assert len(world.of(StartProbe)) == 2


def test_task_past_its_max_completion_time_is_not_probed(world):
    most = pb.DurationInfo(nanoseconds=10**9)
    running(world, of_group("a", health_check=tcp(), max_completion_time=most))
    world.advance(2.5)
    assert world.of(StartProbe) == []


def test_group_checks_restart_with_their_delay_after_an_agent_restart(world):
    running(world, of_group("a", health_check=tcp()), of_group("b"))
    world.advance(2)
    before = name(world, "a")
    world.restart()
    world.subscribe("ex")
    world.advance(1.9)
    assert world.of(StartProbe) == []
    world.advance(0.1)
    # The stable name identifies leftovers of the previous probe.
    assert [(each.kind, each.number) for each in world.of(StartProbe)] == [(before, 1)]


def test_unhealthy_kill_of_a_group_task_survives_an_agent_restart(world):
    running(world, of_group("a", health_check=tcp(failures=1)))
    world.advance(2)
    probed(world, "a", False)
    world.acknowledge_all("a")
    world.restart()
    world.register()
    world.subscribe("ex")
    assert killed(world) == ["a"]
    world.advance(100)
    assert world.of(StartProbe) == []
    world.report("ex", status("a", pb.TASK_KILLED))
    assert world.last("a").healthy is False
    assert world.last("a").message == "Health check failed (1 of 1 in a row): port 80: refused"


@pytest.mark.parametrize("end", [pb.TASK_FAILED, pb.TASK_KILLED])
@pytest.mark.parametrize("acknowledged", [False, True])
def test_sibling_of_a_failed_task_is_not_probed_after_an_agent_restart(world, end, acknowledged):
    running(world, of_group("a"), of_group("b", health_check=tcp(failures=1)))
    world.report("ex", status("a", end))
    if acknowledged:
        world.acknowledge_all("a")
    world.restart()
    world.register()
    world.subscribe("ex")
    world.advance(100)
    assert world.of(StartProbe) == []
    # A resubscribing executor may repeat TASK_RUNNING.
    world.report("ex", status("b", pb.TASK_RUNNING))
    world.advance(100)
    assert world.of(StartProbe) == []
    world.report("ex", status("b", pb.TASK_KILLED))
    assert not world.last("b").HasField("healthy")


def test_unaffected_group_of_the_same_executor_is_probed_after_a_restart(world):
    running(world, of_group("a"), of_group("b"))
    running(world, of_group("c", health_check=tcp()))
    world.report("ex", status("a", pb.TASK_FAILED))
    world.restart()
    world.subscribe("ex")
    world.advance(2)
    assert [each.kind for each in world.of(StartProbe)] == [name(world, "c")]


def test_invalid_check_of_one_task_is_a_task_error_for_the_whole_group(world):
    world.run_group(of_group("a"), of_group("b", check=pb.CheckInfo(type=pb.CheckInfo.TCP)))
    for task_id in ("a", "b"):
        last = world.last(task_id)
        assert (last.state, last.reason) == (
            pb.TASK_ERROR,
            pb.TaskStatus.REASON_TASK_GROUP_INVALID,
        )
        assert last.message == "check.tcp: '': is missing; the type is TCP"
    assert world.specs() == []


def test_health_check_gets_a_short_alphanumeric_name_for_a_long_task_id(world):
    long = "..".join(["ä b"] * 20)
    running(world, of_group(long, health_check=health_command("true")), of_group("b"))
    found = name(world, long)
    assert len(found) < 30
    assert found.replace("-", "").isalnum()
    (executor,) = world.core.state.executors.values()
    whose = check_schedule.find_check(executor, found)
    assert whose is not None
    task, check = whose
    assert (task.key[1], check.kind) == (long, "health")
