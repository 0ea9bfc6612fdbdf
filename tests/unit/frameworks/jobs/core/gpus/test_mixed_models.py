"""Requests for one model on a host with several."""

import random

import pytest

from tests.kit.gpu_world import gpus_of


def held(world, number):
    return sorted(gpu for each in world.tasks_of(number) for gpu in gpus_of(each))


def test_each_request_gets_gpus_of_its_model(world):
    world.add_mixed_host("t4", "a100", "t4", "a100")
    numbers = [world.submit("long", gpus=each) for each in ("a100:1", "t4:2", "t4:1", 1)]
    world.run_for(30)
    assert [held(world, each) for each in numbers] == [[1], [0, 2], [], [3]]
    assert world.get(numbers[2])["state"] == "pending"


def test_request_for_any_model_gets_gpus_of_one_model_if_it_can(world):
    world.add_mixed_host("t4", "a100", "l4", "a100")
    pair = world.submit("long", gpus=2)
    world.run_for(5)
    rest = world.submit("long", gpus=2)
    world.run_for(5)
    assert (held(world, pair), held(world, rest)) == ([1, 3], [0, 2])


def test_gang_starts_only_when_its_model_has_a_gpu_for_every_member(world):
    world.add_mixed_host("a100", "t4", "a100")
    world.submit("run_s=100", gpus="a100:1")
    world.run_for(5)
    gang = world.submit("long", gpus="a100:1", instances=2, gang={})
    world.run_for(50)
    assert held(world, gang) == []
    world.run_for(70)
    assert held(world, gang) == [0, 2]


def test_job_for_more_gpus_than_its_model_has_says_so(world):
    world.add_mixed_host("a100", "t4")
    world.apply({"name": "web", "type": "service", "command": "v1", "gpus": "a100:2"})
    world.run_for(5)
    assert "only 1 of its GPUs are known to be a100" in world.wait_reason()


def test_waiting_for_one_model_keeps_no_gpu_of_another_idle(world):
    world.add_mixed_host("a100", "t4")
    world.submit("long", gpus="a100:1", role="cat")
    world.run_for(5)
    world.submit("long", gpus="a100:1", role="ann")
    world.run_for(5)
    sweep = world.submit("run_s=100", gpus=1, instances=20, role="ben")
    world.run_for(20 * 110)
    assert world.get(sweep)["state"] == "succeeded"


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("seed", range(2))
def test_sweep_for_any_model_does_not_starve_a_request_for_one(world, seed, count):
    dice = random.Random(seed)
    world.add_mixed_host(*dice.sample(["a100", "a100", "t4", "t4"], 4))
    for _ in range(40):
        world.submit(f"run_s={dice.randint(60, 600)}", gpus=1, role="ben")
    world.run_for(700)
    number = world.submit("long", gpus=f"a100:{count}", role="ann")
    world.run_for(1300)
    assert len(held(world, number)) == count


def test_sweep_for_one_model_does_not_starve_a_larger_request_for_it(world):
    world.add_mixed_host("a100", "t4", "a100", "t4", "t4", "a100")
    for run_s in (70, 110, 130):
        world.submit(f"run_s={run_s}", gpus="t4:1", instances=30, role="ben")
        world.run_for(13)
    number = world.submit("long", gpus="t4:3", role="ann")
    world.run_for(300)
    assert held(world, number) == [1, 3, 4]


@pytest.mark.parametrize(("others", "count"), [(0, 1), (2, 1), (2, 2)])
def test_request_for_one_model_preempts_only_tasks_on_that_model(world, others, count):
    world.add_mixed_host("a100", "t4", "a100", "t4")
    world.submit("long", gpus="t4:1", instances=2, role="ben", preemptible=True)
    world.run_for(10)
    spared = [
        world.submit("long", gpus="a100:1", role="ben", preemptible=True) for _ in range(others)
    ]
    world.run_for(10)
    before = [world.tasks_of(each) for each in spared]
    number = world.submit("long", gpus=f"t4:{count}", role="ann")
    world.run_for(200)
    assert [gpu in (1, 3) for gpu in held(world, number)] == [True] * count
    assert [world.tasks_of(each) for each in spared] == before
