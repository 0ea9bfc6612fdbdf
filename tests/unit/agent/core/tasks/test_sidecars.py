"""What the agent reports about a task with set-up steps and sidecars."""

import pytest

from agent.containers.supervisor.server import backoff_s, count_oom_kills
from agent.core.state.records import Exit, Progress
from agent.core.tasks.sidecars import spec_of
from mesos_py import health_command, image_container
from mesos_py.builders.tasks import command_info
from mesos_py.model.job_requests import JOB_LABEL
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command

STEP = pb.TaskProcess(name="init", command=command_info("true", env={"A": "own"}))


@pytest.fixture
def world():
    world, limit = AgentWorld(), pb.DurationInfo(nanoseconds=1000 * 10**9)
    check = health_command("true", delay_s=0, grace_s=10**6)
    world.run(command("t", setup=[STEP], health_check=check, max_completion_time=limit))
    world.started("t")
    return world


def report(world, **progress):
    world.core.on_container_progressed(
        world.container("t"), Progress(**progress), world.clock.now()
    )
    world.collect()
    world.acknowledge_all("t")
    world.advance(5)
    world.acknowledge_all("t")


@pytest.mark.parametrize("restarts", [False, True])
def test_task_runs_and_is_checked_only_after_its_steps(world, restarts):
    if restarts:
        world.restart()
        world.register()
    report(world, wait_reason="running a step")
    assert world.last("t").wait_reason == "running a step"
    assert not world.probes("t")

    report(world, wait_reason="running a step", has_main_started=True)
    report(world, wait_reason="running a step", has_main_started=True)

    assert world.states("t").count("RUNNING") == 1
    assert world.probes("t")


def test_time_limit_ends_an_endless_step(world):
    world.advance(1000)

    assert world.kills()


def test_sidecar_exit_is_reported_while_the_task_keeps_running(world):
    report(world, has_main_started=True)
    report(world, has_main_started=True, sidecar_exits="crashed")

    assert (world.last("t").state, world.last("t").sidecar_exits) == (pb.TASK_RUNNING, "crashed")


def test_completed_work_counts_despite_a_kill_while_sidecars_stop(world):
    report(world, has_main_started=True, has_main_ended=True)
    world.kill("t")

    world.core.on_container_ended(
        world.container("t"), Exit(0, is_complete=True), world.clock.now()
    )
    world.collect()
    world.acknowledge_all("t")

    assert world.states("t")[-1] == "FINISHED"


def test_own_image_is_refused_without_runc():
    world, image = AgentWorld(), image_container("tool").mesos.image

    world.run(command("t", sidecars=[pb.TaskProcess(name="logs", image=image)]))

    assert "sidecars[0]: images without Docker are not enabled" in world.last("t").message


def test_step_inherits_variables_and_workdir_but_no_entrypoint(world):
    [spec] = world.specs()
    spec.command_environment, spec.container = {"A": "job", "B": "job"}, image_container("app")
    for key, value in (("entrypoint", "/app"), ("env", "A=job"), ("workdir", "/srv")):
        spec.container.docker.parameters.add(key=key, value=value)

    own = spec_of(spec, STEP)

    assert own.command_environment == {"A": "own", "B": "job"}
    assert [each.key for each in own.container.docker.parameters] == ["workdir"]


def test_backoff_doubles_up_to_a_minute_and_resets_after_a_long_run():
    assert [backoff_s(each, 5) for each in (0, 1, 32, 60)] == [1, 2, 60, 60]
    assert backoff_s(60, 60) == 1


@pytest.mark.parametrize("grace_s", [0, 600])
@pytest.mark.parametrize("exits", ["", "crashed"])
def test_supervisor_report_keeps_the_cause_of_a_failing_health_check(grace_s, exits):
    world, labels = AgentWorld(), {"labels": [{"key": JOB_LABEL}]}
    check = health_command("false", delay_s=0, grace_s=grace_s)
    world.run(command("t", setup=[STEP], health_check=check, labels=labels))
    world.started("t")
    report(world, has_main_started=True)
    world.probed("t", False, text="returned 404")

    report(world, has_main_started=True, sidecar_exits=exits)

    assert "returned 404" in world.last("t").message
    assert bool(world.last("t").wait_reason) == bool(grace_s)
    assert world.last("t").sidecar_exits == exits


@pytest.mark.parametrize("name", ["memory.events", "memory.oom_control"])
def test_oom_kills_are_counted_on_both_cgroup_versions(tmp_path, name):
    cgroups = [str(tmp_path / "cpu"), str(tmp_path)]
    assert count_oom_kills(cgroups) == 0
    (tmp_path / name).write_text("oom_kill_disable 0\noom 3\noom_kill 2\n")
    assert count_oom_kills(cgroups) == 2
