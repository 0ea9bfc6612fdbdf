"""Scheduling of task probes and handling of their results."""

import pytest

from agent.core.state.effects import StartProbe
from agent.core.tasks.check_results import MAX_WAITING
from mesos_py.builders.tasks import health_command, health_http, health_tcp
from mesos_py.model.check_specs import CommandProbe, HttpProbe
from mesos_py.model.job_requests import JOB_LABEL
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    AgentWorld,
    command,
    executor_info,
    for_executor,
    framework_info,
)

HEALTH_REASON = pb.TaskStatus.REASON_TASK_HEALTH_CHECK_STATUS_UPDATED
CHECK_REASON = pb.TaskStatus.REASON_TASK_CHECK_STATUS_UPDATED
CheckInfo = pb.CheckInfo


def checked(world: AgentWorld, health=None, check=None, task_id: str = "t", **info) -> None:
    """Start a task with the given checks and acknowledge its updates so far."""
    world.run(command(task_id, health_check=health, check=check, **info))
    world.started(task_id)
    world.acknowledge_all(task_id)


def tcp(**times) -> pb.HealthCheck:
    return health_tcp(80, **{"delay_s": 2, "interval_s": 5, "timeout_s": 3, "grace_s": 0, **times})


def tcp_check(**times) -> CheckInfo:
    seconds = {"delay_seconds": 2, "interval_seconds": 5, "timeout_seconds": 3, **times}
    return CheckInfo(type=CheckInfo.TCP, tcp=CheckInfo.Tcp(port=80), **seconds)


def healths(world: AgentWorld, task_id: str = "t") -> list[bool]:
    """Return the reported health values, counting each update once."""
    reported = {update.status.uuid: update.status for update in world.updates(task_id)}
    return [status.healthy for status in reported.values() if status.HasField("healthy")]


def fail(world: AgentWorld, times: int = 1) -> None:
    for _ in range(times):
        world.advance(5)
        world.probed("t", False, text="port 80: Connection refused")
        world.acknowledge_all("t")


# ---- When -------------------------------------------------------------------------------


def test_first_health_probe_waits_for_task_start_and_the_initial_delay():
    world = AgentWorld()
    world.run(command("t", health_check=tcp()))
    world.advance(60)
    assert world.probes("t") == []
    world.started("t")
    world.advance(1.9)
    assert world.probes("t") == []
    world.advance(0.1)
    assert [each.number for each in world.probes("t")] == [1]


def test_http_probe_uses_the_health_checks_url_and_timeout():
    world = AgentWorld()
    checked(world, health_http(8080, "/ok?x=1", scheme="https", ipv6=True, delay_s=0, timeout_s=7))
    world.advance(0)
    (probe,) = world.probes("t")
    assert probe.probe == HttpProbe(8080, "/ok?x=1", "https", ipv6=True)
    assert probe.probe.url == "https://[::1]:8080/ok?x=1"
    assert probe.timeout_s == 7


def test_next_health_probe_starts_one_interval_after_the_previous_ends():
    world = AgentWorld()
    checked(world, tcp(timeout_s=60))
    world.advance(2)
    world.advance(30)
    assert len(world.probes("t")) == 1  # still in flight, so no second one
    world.probed("t", True)
    world.advance(4.9)
    assert len(world.probes("t")) == 1
    world.advance(0.1)
    assert len(world.probes("t")) == 2


def test_health_check_timings_default_to_the_mesos_values():
    world = AgentWorld()
    checked(world, pb.HealthCheck(command=pb.CommandInfo(value="true")))
    world.advance(14.9)
    assert world.probes("t") == []
    world.advance(0.1)
    world.probed("t", True)
    world.advance(9.9)
    assert len(world.probes("t")) == 1
    world.advance(0.1 + 20)
    assert healths(world) == [True]
    world.acknowledge_all("t")
    assert healths(world) == [True, False]  # after the 20 s timeout


def test_probe_with_a_zero_timeout_never_times_out():
    world = AgentWorld()
    checked(world, tcp(timeout_s=0))
    world.advance(100_000)
    assert len(world.probes("t")) == 1
    assert world.stopped_probes() == []


def test_agent_does_not_probe_tasks_of_a_custom_executor():
    world = AgentWorld()
    world.run(for_executor("t", executor_info(), health_check=tcp(delay_s=0), check=tcp_check()))
    world.started("ex")
    world.subscribe("ex")
    world.advance(50)
    assert world.probes("ex") == []


# ---- What becomes of outcomes -----------------------------------------------------------


def test_only_the_first_of_consecutive_health_successes_is_reported():
    world = AgentWorld()
    checked(world, tcp())
    world.advance(2)
    world.probed("t", True, 1, text="port 80 took a connection")
    status = world.last("t")
    assert (status.state, status.healthy, status.reason) == (pb.TASK_RUNNING, True, HEALTH_REASON)
    assert status.message == "Health check: port 80 took a connection"
    assert status.source == pb.TaskStatus.SOURCE_EXECUTOR
    world.acknowledge_all("t")
    world.advance(5)
    world.probed("t", True, 1)
    assert healths(world) == [True]


def test_every_health_failure_and_the_recovery_are_reported():
    world = AgentWorld()
    checked(world, tcp(failures=3))
    world.advance(2)
    world.probed("t", True)
    world.acknowledge_all("t")
    fail(world, 2)
    world.advance(5)
    world.probed("t", True)
    assert healths(world) == [True, False, False, True]
    assert world.kills() == []


def test_task_running_is_sent_without_health_before_the_first_result():
    world = AgentWorld()
    world.run(command("t", health_check=tcp(delay_s=0)))
    world.started("t")
    world.advance(0)
    world.probed("t", True)
    world.acknowledge_all("t")
    assert world.states("t") == ["STARTING", "RUNNING", "RUNNING"]
    assert [u.status.HasField("healthy") for u in world.updates("t")] == [False, False, True]


def test_consecutive_health_failures_kill_the_task_gracefully_as_unhealthy():
    world = AgentWorld()
    world.framework = framework_info(CAPABILITY.TASK_KILLING_STATE)
    checked(world, tcp(failures=3, delay_s=5), grace_s=4)
    fail(world, 2)
    assert world.kills() == []
    fail(world)
    assert world.states("t")[-1] == "KILLING"
    assert [name for _, name in world.kills()] == ["TERM"]
    world.advance(4)
    assert [name for _, name in world.kills()] == ["TERM", "KILL"]
    world.ended("t", 9)
    world.acknowledge_all("t")
    ended = world.last("t")
    assert (ended.state, ended.healthy) == (pb.TASK_KILLED, False)
    assert ended.message == (
        "Health check failed (3 of 3 in a row): port 80: Connection refused; "
        "Command terminated with signal SIGKILL"
    )
    assert ended.exit_status.signal == 9


def test_health_success_resets_the_consecutive_failure_count():
    world = AgentWorld()
    checked(world, tcp(failures=2, delay_s=5))
    for _ in range(5):
        fail(world)
        world.advance(5)
        world.probed("t", True)
        world.acknowledge_all("t")
    assert world.kills() == []


@pytest.mark.parametrize("failures", [0, 1])
def test_first_health_failure_kills_the_task_if_the_threshold_is_zero_or_one(failures):
    world = AgentWorld()
    health = tcp(delay_s=5)
    health.consecutive_failures = failures
    checked(world, health)
    fail(world)
    assert [name for _, name in world.kills()] == ["TERM"]


def test_task_that_exits_on_its_own_has_no_healthy_field_at_the_end():
    world = AgentWorld()
    checked(world, tcp(delay_s=5))
    fail(world)
    world.ended("t", 0)
    assert world.last("t").state == pb.TASK_FINISHED
    assert not world.last("t").HasField("healthy")


def test_health_failures_are_ignored_until_the_grace_period_expires():
    world = AgentWorld()
    checked(world, tcp(failures=1, delay_s=5, grace_s=12))
    fail(world, 2)  # 5 s and 10 s after the start
    assert healths(world) == []
    world.advance(5)
    world.probed("t", False)
    assert healths(world) == [False]
    assert len(world.kills()) == 1


def test_first_health_success_ends_the_grace_period():
    world = AgentWorld()
    checked(world, tcp(failures=2, delay_s=5, grace_s=1000))
    world.advance(5)
    world.probed("t", True)
    world.acknowledge_all("t")
    fail(world)
    assert healths(world) == [True, False]


def test_timed_out_probe_is_stopped_and_counts_as_a_failure():
    world = AgentWorld()
    checked(world, tcp())
    world.advance(2 + 3)
    assert world.stopped_probes() == [(world.container("t"), "health")]
    assert world.last("t").healthy is False
    assert "timed out after 3 s" in world.last("t").message
    world.acknowledge_all("t")
    world.probed("t", True, number=1)  # too late
    assert healths(world) == [False]
    assert world.drops() == ["outcome of a probe that was given up"]


def test_probe_whose_runner_died_is_retried_without_a_health_update():
    world = AgentWorld()
    checked(world, tcp(failures=1))
    world.advance(2)
    world.probed("t", None, text="the process that ran it has ended")
    assert healths(world) == []
    assert world.drops() == ["probe was lost"]
    world.advance(5)
    assert len(world.probes("t")) == 2


# ---- Checks -----------------------------------------------------------------------------


def results(world: AgentWorld) -> list[bool | None]:
    reported = {update.status.uuid: update.status for update in world.updates("t")}
    return [
        status.check_status.tcp.succeeded if status.check_status.tcp.HasField("succeeded") else None
        for status in reported.values()
    ]


def test_non_health_check_reports_each_result_change_and_never_kills_the_task():
    world = AgentWorld()
    checked(world, check=tcp_check())
    world.advance(2)
    for value in (1, 1, 0, 0, 0, 0, 1):
        world.probed("t", bool(value), value, kind="check")
        world.acknowledge_all("t")
        world.advance(5)
    assert results(world) == [None, None, True, False, True]
    assert world.last("t").reason == CHECK_REASON
    assert world.kills() == []


def test_timed_out_non_health_check_reports_an_empty_result():
    world = AgentWorld()
    checked(world, check=tcp_check())
    world.advance(2 + 3)
    assert results(world) == [None, None]  # still empty, so no update
    world.advance(5)
    world.probed("t", True, 1, kind="check")
    world.acknowledge_all("t")
    world.advance(5 + 3)
    assert results(world) == [None, None, True, None]
    assert world.last("t").check_status.type == CheckInfo.TCP


@pytest.mark.parametrize(
    ("check", "value", "reported"),
    [
        (
            CheckInfo(
                type=CheckInfo.COMMAND,
                command=CheckInfo.Command(command=pb.CommandInfo(value="exit 7")),
            ),
            7,
            "command { exit_code: 7 }",
        ),
        (
            CheckInfo(type=CheckInfo.HTTP, http=CheckInfo.Http(port=80, path="/x")),
            503,
            "http { status_code: 503 }",
        ),
        (CheckInfo(type=CheckInfo.TCP, tcp=CheckInfo.Tcp(port=80)), 0, "tcp { succeeded: false }"),
    ],
)
def test_check_result_appears_only_in_the_status_update_that_the_check_triggered(
    check, value, reported
):
    world = AgentWorld()
    checked(world, check=check)
    world.advance(15)
    world.probed("t", value == 0, value, kind="check")
    world.ended("t", 0)
    world.acknowledge_all("t")
    statuses = [update.status.check_status for update in world.updates("t")]
    assert {each.type for each in statuses} == {check.type}
    assert [reported in " ".join(str(each).split()) for each in statuses] == [
        False,
        False,
        True,
        False,
    ]


def test_status_update_carries_both_health_and_non_health_check_results():
    world = AgentWorld()
    checked(world, tcp(), tcp_check(delay_seconds=3))
    world.advance(3)
    world.probed("t", True)
    world.acknowledge_all("t")
    world.probed("t", False, 0, kind="check")
    last = world.last("t")
    assert (last.reason, last.healthy, last.check_status.tcp.succeeded) == (
        CHECK_REASON,
        True,
        False,
    )


# ---- The end ----------------------------------------------------------------------------


@pytest.mark.parametrize("how", ["kill", "end", "limit", "stop"])
def test_probes_stop_when_the_task_ends_or_is_being_killed(how):
    world = AgentWorld()
    checked(world, tcp(), tcp_check(), grace_s=1000)
    world.advance(2)
    container = world.container("t")
    if how == "kill":
        world.kill("t")
    elif how == "end":
        world.ended("t")
    elif how == "stop":
        world.core.on_stop(world.clock.now())
    else:
        reason = pb.TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
        world.core.on_container_limited(
            container, reason, "too much", pb.TaskResourceLimitation(), world.clock.now()
        )
    world.collect()
    assert sorted(world.stopped_probes()) == [(container, "check"), (container, "health")]
    world.probed("t", False, number=1)
    world.advance(500)
    assert len(world.probes("t")) == 1
    assert healths(world) == []
    assert world.stopped_probes() == [(container, "health"), (container, "check")]


def test_a_task_killed_before_it_ran_is_not_probed():
    world = AgentWorld()
    world.run(command("t", health_check=tcp(delay_s=0), grace_s=1000))
    world.kill("t")
    world.started("t")
    world.advance(100)
    assert world.probes("t") == []


# ---- Standing still, and slow frameworks --------------------------------------------------


def test_agent_stall_counts_toward_neither_probe_timeout_nor_grace_period():
    world = AgentWorld()
    checked(world, tcp(failures=1, grace_s=20))
    world.advance(2)
    world.clock.advance(60)  # stalled with a probe in flight
    world.core.on_time(world.clock.now())
    world.collect()
    assert healths(world) == []
    assert world.stopped_probes() == [(world.container("t"), "health")]
    assert [each.number for each in world.probes("t")] == [1, 2]  # restarted now
    world.probed("t", False, number=1)
    world.probed("t", False)
    assert healths(world) == []  # still within the grace period
    assert world.kills() == []


def test_check_update_backlog_is_bounded_and_ends_with_the_latest_result():
    world = AgentWorld()
    checked(world, check=tcp_check())
    world.core.on_disconnected()
    world.advance(2)
    for n in range(50):
        world.probed("t", bool(n % 2), n % 2, kind="check")
        world.advance(5)
    assert world.core.state.updates.waiting(("F1", "t")) == MAX_WAITING
    world.probed("t", False, 0, kind="check")
    world.advance(5)
    world.probed("t", True, 1, kind="check")
    world.register()
    world.acknowledge_all("t")
    assert world.last("t").check_status.tcp.succeeded is True
    assert world.core.state.updates.waiting(("F1", "t")) == 0


# ---- Bad ones ---------------------------------------------------------------------------


def test_invalid_health_check_is_a_task_error_naming_the_field():
    world = AgentWorld()
    world.run(command("t", health_check=pb.HealthCheck(type=pb.HealthCheck.TCP)))
    assert world.states("t") == ["ERROR"]
    assert world.last("t").reason == pb.TaskStatus.REASON_TASK_INVALID
    assert world.last("t").message == "health_check.tcp: '': is missing; the type is TCP"
    assert world.specs() == []


def test_command_probe_carries_the_health_checks_arguments():
    world = AgentWorld()
    checked(world, health_command(["curl", "-f", "x"], delay_s=0))
    world.advance(0)
    (probe,) = world.probes("t")
    assert isinstance(probe.probe, CommandProbe)
    assert list(probe.probe.command.arguments) == ["curl", "-f", "x"]


# ---- After a restart of the agent ---------------------------------------------------------


def test_agent_restart_resets_check_delay_grace_and_failure_count():
    world = AgentWorld()
    checked(world, tcp(failures=2, delay_s=5, grace_s=7), tcp_check())
    fail(world)
    world.restart()
    world.register()
    world.advance(4.9)
    assert world.probes("t") == []
    world.advance(0.1)
    world.probed("t", False)  # in the grace period
    assert healths(world) == []
    world.advance(5)
    world.probed("t", True)
    assert healths(world) == [True]
    assert world.last("t").check_status.type == CheckInfo.TCP
    assert world.kills() == []


@pytest.mark.parametrize("earlier_failures", [0, 1, 2])
def test_kept_task_is_not_killed_as_a_slow_start_after_an_agent_restart(earlier_failures):
    world, health = AgentWorld(), tcp(failures=2, timeout_s=60)
    health.keep_unhealthy = True
    checked(world, health)
    world.advance(2)
    world.probed("t", True)
    world.acknowledge_all("t")
    fail(world, earlier_failures)
    world.restart()
    world.register()

    for passes in [False] * 5 + [True]:
        world.advance(5)
        world.probed("t", passes)
    world.acknowledge_all("t")

    assert world.kills() == []
    assert healths(world) == [True, False, True][earlier_failures:]


def test_unhealthy_kill_reason_survives_an_agent_restart():
    world = AgentWorld()
    checked(world, tcp(failures=1, delay_s=5), grace_s=100)
    fail(world)
    world.restart()
    world.register()
    world.advance(50)
    assert world.probes("t") == []
    world.ended("t", 15)
    world.acknowledge_all("t")
    assert (world.last("t").state, world.last("t").healthy) == (pb.TASK_KILLED, False)
    assert world.last("t").message.startswith("Health check failed (1 of 1 in a row)")


def test_task_unstarted_at_agent_restart_is_probed_once_it_starts():
    world = AgentWorld()
    world.run(command("t", health_check=tcp()))
    world.restart()
    world.register()
    world.advance(60)
    assert world.of(StartProbe) == []
    world.started("t")
    world.advance(2)
    assert len(world.probes("t")) == 1


@pytest.mark.parametrize(
    ("label", "text", "count"), [(JOB_LABEL, "same", 1), (JOB_LABEL, "{}", 6), ("other", "{}", 0)]
)
def test_grace_failures_are_reported_sparingly_and_only_for_jobs(label, text, count):
    world = AgentWorld()
    checked(world, tcp(grace_s=600), labels={"labels": [{"key": label}]})
    world.advance(2)
    for number in range(20):
        world.probed("t", False, text=text.format(number))
        world.acknowledge_all("t")
        world.advance(5)
    assert len({e.status.uuid for e in world.updates("t") if e.status.wait_reason}) == count
    assert healths(world) == []
