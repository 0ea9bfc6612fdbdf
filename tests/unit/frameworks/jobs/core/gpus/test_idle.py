"""Warnings of idle GPUs, and their reclaiming, from the agent's readings to the job's record."""

import pytest

from mesos_py.notifications.channels import Channel
from tests.kit.job_world.world import service

LIMIT_S = 600


@pytest.fixture
def host(world):
    world.set_role("lab", max_gpu_idle=LIMIT_S, guarantees={"gpus": 1})
    return world.add_gpu_host(2)


def start(world, command, user, **fields):
    number = world.submit(command, **{"gpus": 1, "role": "lab/a", "user": user} | fields)
    world.run_for(70)
    return number


def states(world, *numbers):
    return [world.get(each)["state"] for each in numbers]


@pytest.fixture
def jobs(world, host):
    """An idle job, a busy job and a waiting job whose user already has a fair share."""
    return start(world, "idle", "ann", retries=3), *(start(world, "gpu=5", "ben") for _ in "ab")


def test_idle_job_is_warned_then_stopped_for_waiting_work_and_not_repeated(world, jobs):
    world.run_for(LIMIT_S - world.now_s - 20)
    assert world.gpu_states() == ["idle", "allocated"]
    assert states(world, *jobs) == ["running", "running", "pending"]

    world.run_for(200)

    assert states(world, *jobs) == ["failed", "running", "running"]
    assert "left idle" in world.column(jobs[0], "message")[0]
    assert world.column(jobs[0], "cause") == ["preempted"]


def test_owner_gets_one_warning_without_notify_and_none_once_the_gpu_is_used(world, host, jobs):
    outbox = world.shell.core.state.outbox
    outbox.channels = {"mail": Channel("mail", "mailto://127.0.0.1", "lab.example")}
    world.run_for(LIMIT_S / 2)
    [mail] = outbox.take(world.now_s)
    assert (mail.address, "after 10m idle" in mail.body) == ("ann@lab.example", True)
    assert "Has not used its GPUs" in world.column(jobs[0], "message")[0]
    outbox.settle(mail, world.now_s, is_sent=True)
    host.overrides[0] = {"utilization": 1}
    world.run_for(LIMIT_S)
    assert not any([*world.column(jobs[0], "message"), *outbox.take(world.now_s)])


def test_array_warns_again_for_an_index_that_goes_idle_later(world, host):
    outbox = world.shell.core.state.outbox
    outbox.channels = {"chat": Channel("chat", "json://127.0.0.1")}
    start(world, "gpu=5", "ann", instances=2)
    for gpu in (0, 1):
        host.overrides[gpu] = {"utilization": 0}
        world.run_for(LIMIT_S)
        [message] = outbox.take(world.now_s)
        assert f"Index: {gpu}" in message.body
        outbox.settle(message, world.now_s, is_sent=True)


def test_idle_job_is_shown_but_kept_if_its_role_has_not_opted_in(world):
    world.add_gpu_host(1)
    jobs = [start(world, "idle", user) for user in ("ann", "ben")]
    world.run_for(4000)
    [gpu] = world.gpus()
    assert (gpu.state, gpu.holder.idle_gpus, gpu.idle.HasField("reclaim_time")) == (
        "idle",
        1,
        False,
    )
    assert states(world, *jobs) == ["running", "pending"]


@pytest.mark.parametrize("other", [None, {"gpus": 2}, {"gpus": "t4:1"}, {"gpus": 0, "cpus": 16}])
def test_idle_job_is_kept_unless_its_gpu_lets_other_work_start(world, host, other):
    jobs = start(world, "idle", "ann"), start(world, "gpu=5", "ben")
    if other:
        start(world, "gpu=5", "ben", **other)
    world.run_for(2 * LIMIT_S)
    assert states(world, *jobs) == ["running", "running"]


@pytest.mark.parametrize("reading", [None, {"utilization": None}, {"was_busy": True}])
def test_job_is_kept_if_its_use_is_unknown_or_comes_in_bursts(world, host, jobs, reading):
    world.run_for(LIMIT_S / 2)
    host.is_hung, host.overrides[0] = reading is None, reading or {}
    world.run_for(2 * LIMIT_S)
    assert world.gpu_states() == ["allocated", "allocated"]
    assert states(world, *jobs) == ["running", "running", "pending"]


def test_use_during_the_notice_saves_the_job_even_above_its_share(world, host):
    jobs = start(world, "idle", "ann"), start(world, "gpu=5", "ann"), start(world, "gpu=5", "ben")
    world.until(lambda: world.core.cluster.revocations.by_name, 2 * LIMIT_S)
    host.overrides[0] = {"utilization": 50}
    host._sample()
    world.run_for(LIMIT_S)
    assert states(world, *jobs) == ["running", "running", "pending"]


def test_new_limit_gives_an_already_idle_job_the_time_to_react(world):
    world.add_gpu_host(1)
    idle, _ = (start(world, "idle", user) for user in ("ann", "ben"))
    world.run_for(2000)
    world.set_role("lab", max_gpu_idle=LIMIT_S)
    world.run_for(LIMIT_S / 2 - 1)
    assert states(world, idle) == ["running"]
    assert world.finish(idle) == "failed"


def test_idle_job_is_reclaimed_after_a_failover(world, jobs):
    world.run_for(LIMIT_S / 2)
    world.fail_over()
    assert world.finish(jobs[0]) == "failed"


def test_exempt_service_and_array_with_only_its_own_elements_waiting_are_kept(world, host):
    world.deploy(service(gpus=1, role="serving"))
    start(world, "idle", "ann", instances=3)
    world.run_for(4000)
    assert world.gpu_states() == ["idle", "idle"]
    assert len(world.launches()) == len(world.alive()) == 2


@pytest.mark.parametrize("shape", [{"gpus": 2}, {"instances": 2, "gang": {}}])
def test_job_with_several_gpus_is_stopped_only_if_all_are_idle(world, host, shape):
    host.overrides[1] = {"utilization": 90}
    jobs = start(world, "idle", "ann", **shape), start(world, "gpu=5", "ben")
    world.run_for(2 * LIMIT_S)
    assert states(world, *jobs) == ["running", "pending"]
    host.overrides.clear()
    world.run_for(2 * LIMIT_S)
    assert states(world, *jobs) == ["failed", "running"]
