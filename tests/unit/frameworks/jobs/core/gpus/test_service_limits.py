"""A service with GPUs obeys the time and idle limits of its role."""

import pytest

from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import service, system
from tests.unit.frameworks.jobs.core.submissions.test_queue import extend_first_task, set_limits

ANN = {"gpus": 1, "role": "lab/ann", "user": "ann"}
BOB = {"role": "lab/bob", "user": "bob"}


@pytest.mark.parametrize(
    ("job", "gpus"), [(service(instances=2, **ANN), 1), (system(**ANN | {"gpus": 2}), 2)]
)
def test_waiting_work_starts_at_the_time_limit_and_the_service_returns_afterwards(world, job, gpus):
    world.add_gpu_host(2)
    set_limits(world, "lab", max_time_limit=100)
    [warning] = world.apply(job)["warnings"]
    world.run_for(20)
    number = world.submit("run_s=20", gpus=gpus, **BOB)

    world.run_for(130)

    assert warning.startswith("gpus: role 'lab/ann' stops each instance after")
    assert world.get(number)["state"] == "succeeded"
    status = world.status(job["name"])
    assert (status["state"], status["failures"]) == ("running", 0)


def test_large_job_starts_although_the_instances_end_at_different_times(world):
    world.add_gpu_host(2)
    set_limits(world, "lab", max_time_limit=100)
    for count in (1, 2):
        world.apply(service(instances=count, **ANN))
        world.run_for(40)
    number = world.submit("run_s=20", gpus=2, **BOB)
    world.run_for(200)
    assert world.get(number)["state"] == "succeeded"


@pytest.mark.parametrize("how", ["restart", "exit"])
def test_restarts_before_the_limit_do_not_keep_the_gpu(world, how):
    world.add_gpu_host(1)
    set_limits(world, "lab", max_time_limit=100)
    command = "run_s=70" if how == "exit" else "serve"
    world.deploy(service(command=command, update={"surge": 0, "unavailable": 1}, **ANN))
    number = world.submit("run_s=20", gpus=1, **BOB)
    world.run_for(50)
    if how == "restart":
        world.post("web", "restart")
    world.run_for(50)
    assert world.get(number)["state"] == "succeeded"


def test_service_is_exempt_in_a_role_without_limits(world):
    world.add_gpu_host(1)
    set_limits(world, "lab", max_time_limit=100, max_gpu_idle=100)
    assert world.apply(service(gpus=1, role="serving"))["warnings"] == []
    world.run_for(5)
    world.submit(gpus=1, **BOB)
    world.run_for(300)
    assert world.launches() == world.alive("web")


def test_owner_cannot_extend_an_instance_beyond_the_maximum(world):
    world.add_gpu_host(1)
    set_limits(world, "lab", max_time_limit=100)
    world.deploy(service(**ANN))
    with pytest.raises(InvalidValue, match="is above the maximum"):
        extend_first_task(world, 200)


def test_idle_instance_that_predates_the_limit_gives_way_to_waiting_work(world):
    world.add_gpu_host(1)
    world.deploy(service(**ANN))
    world.set_role("lab", max_gpu_idle=200)
    number = world.submit("gpu=5", gpus=1, **BOB)

    world.run_for(600)

    assert (world.get(number)["state"], len(world.launches())) == ("running", 2)
