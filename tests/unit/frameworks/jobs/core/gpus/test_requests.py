"""Models and default sizes of GPU jobs, and the use that their records report."""

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.security.authorization.actions import Action
from tests.kit.denials import caller_without
from tests.kit.job_world.world import service


def test_model_selects_agents_and_does_not_block_other_jobs(world):
    for model in ("a10", "a100-sxm4-80gb", "a100-sxm4-80gb+t4"):
        world.add_gpu_host(1, gpu_model=model)
    numbers = [world.submit("long", gpus=each) for each in ("A100:1", "a100:1", "a10:1", 1)]
    world.run_for(10)
    hosts = [[each.host.name for each in world.tasks_of(n)] for n in numbers]
    assert hosts == [["h1"], [], ["h0"], ["h2"]]


def test_job_for_an_absent_model_says_what_the_agents_have(world):
    world.add_gpu_host(1, gpu_model="t4")
    world.apply(service(gpus="h100:1"))
    world.run_for(5)
    assert "the GPU model is t4, not h100" in world.wait_reason()


@pytest.mark.parametrize("gpus", ["a100", "a100:", "2:a100", "a100:-1", "a100:1.5", "a:1,b:1"])
def test_malformed_request_is_refused_by_name(world, gpus):
    with pytest.raises(InvalidValue, match=r"gpus: .*a100:2"):
        world.submit(gpus=gpus)


@pytest.mark.parametrize(
    ("host", "given", "size"),
    [
        ("cpus:128;mem:1000000", {}, (8, 32768)),
        ("cpus:16;mem:65536", {}, (4, 16384)),
        ("cpus:16;mem:65536", {"mem": 128}, (4, 128)),
        ("cpus:2;mem:256", {}, (1, 128)),
        ("cpus:16;mem:65536", {"gpus": 0}, (1, 2048)),
        ("cpus:16;mem:65536", {"cpus": 16}, (16, 32768)),
    ],
)
def test_gpus_bring_default_cpus_and_memory_that_fit_the_agent(world, host, given, size):
    world.add_gpu_host(4, host)
    number = world.submit(**{"gpus": 2} | given)
    assert world.finish(number) == "succeeded"
    assert tuple(map(world.get(number)["resources"].get, ("cpus", "mem"))) == size


def test_default_size_follows_only_the_requested_model_and_the_own_roles_limit(world):
    world.set_role("lab", limits={"cpus": 4, "gpus": 2})
    world.add_gpu_host(2, gpu_model="a100")
    world.add_gpu_host(1, "cpus:2;mem:2048")
    numbers = [world.submit(gpus="a100:1", role=role) for role in ("lab/a", "lab2")]
    sizes = [tuple(map(world.get(each)["resources"].get, ("cpus", "mem"))) for each in numbers]
    assert sizes == [(2, 16384), (4, 16384)]


def test_unchanged_file_restarts_nothing_after_the_default_has_changed(world):
    world.add_gpu_host(2)
    world.deploy(job := {"name": "web", "type": "service", "command": "v1", "gpus": 1})
    world.add_gpu_host(8)
    assert not world.apply(job)["changed"]


@pytest.mark.parametrize("shape", [{"gpus": 2}, {"gpus": 1, "instances": 2, "gang": {}}])
def test_record_has_the_mean_use_and_peak_memory_after_a_failover(world, shape):
    world.add_gpu_host(2).overrides[1] = {"utilization": 40, "memory_used": 5}
    world.finish(number := world.submit("gpu=80 run_s=100", **shape))
    world.fail_over()
    assert world.column(number, "gpu_utilization", "peak_gpu_memory") == [(60, 80 << 20)]


def test_unmeasured_use_is_absent_instead_of_zero(world):
    world.add_gpu_host(1).is_hung = True
    world.finish(number := world.submit("run_s=100 cpu_s=1", gpus=1))
    assert world.column(number, "cpu_time", "gpu_utilization") == [(1, None)]


def test_listing_names_a_holder_only_to_callers_that_may_see_the_work(world):
    world.add_gpu_host(1)
    world.submit("gpu=80", gpus=1, user="ann", timeout="1h")
    world.run_for(20)
    [seen], [hidden] = world.gpus(), world.gpus(caller_without(Action.VIEW_TASKS))
    assert (seen.holder.user, seen.holder.gpu_utilization) == ("ann", 80)
    assert seen.holder.end_time - world.now().wall_s == pytest.approx(3580, abs=2)
    assert (hidden.state, hidden.HasField("holder"), hidden.task_id) == ("allocated", False, "")


def test_job_gets_the_current_default_memory_only_when_its_tasks_change(world):
    job = {"name": "web", "type": "service", "command": "v1", "cpus": 2}
    # Without agents, the stored definition has no `mem`.
    world.apply(job)
    world.add_gpu_host(1, "cpus:16;mem:65536")
    assert not world.apply(job)["changed"]

    changes = world.apply(job := job | {"command": "v2"})["diff"]
    assert {"field": "mem", "old": None, "new": 4096} in changes
    world.add_gpu_host(1, "cpus:16;mem:16384")
    assert not world.apply(job)["changed"]
