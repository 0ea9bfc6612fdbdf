"""Test to which version and count a rollback returns."""

import pytest

from mesos_py.errors import Conflict
from tests.kit.job_world.world import World, batch, service

pytestmark = pytest.mark.long

CRASHES = "run_s=1 code=1"
QUICK = {"stable_for": "2s", "failures": 1}


def web(command, instances=2, **fields):
    return service(command=command, instances=instances, cpus=0.1, **{"update": QUICK, **fields})


def released(*commands):
    world = World(checked=False)
    for command in commands:
        assert world.deploy(web(command)) == "complete"
    return world


def do(world, action, **body):
    change = world.post("web", action, **body)
    world.finish_update()
    return change


def restart_in_vain(world):
    world.post("web", "restart")
    world.run_for(1)
    world.launches()[-1].exit(1)
    assert world.finish_update() == "rolled_back"


def fill_history(world):
    for count in (1, 2) * 7:
        do(world, "scale", instances=count)


DETOURS = {
    "restart": lambda world: do(world, "restart"),
    "unfinished restart": lambda world: world.post("web", "restart"),
    "failed restart": restart_in_vain,
    "full history": fill_history,
    "failed restart and full history": lambda world: (restart_in_vain(world), fill_history(world)),
    "stop and start": lambda world: (do(world, "stop"), do(world, "start")),
    "failover": lambda world: world.fail_over(),
}


@pytest.mark.parametrize("detour", DETOURS)
def test_rollback_returns_to_the_previous_release_and_stays_there_if_repeated(detour):
    world = released("old", "good", "bad")
    DETOURS[detour](world)

    do(world, "rollback")
    assert world.commands() == ["good"] * 2
    DETOURS[detour](world)
    if "full history" in detour:
        with pytest.raises(Conflict, match="no earlier stable version"):
            do(world, "rollback")
    else:
        again = do(world, "rollback")
        assert not again["changed"]
        assert "already been rolled back" in again["warnings"][0]

    assert world.commands() == ["good"] * 2


def test_repeated_rollback_names_the_version_that_goes_further():
    world = released("good", "bad", "worse")
    world.post("web", "rollback")

    assert do(world, "rollback")["warnings"][0].endswith("add --version 1")
    assert [do(world, "rollback", version=1)["changed"] for _ in range(2)] == [True, False]
    assert world.commands() == ["good"] * 2


def test_rollback_after_an_automatic_one_changes_nothing():
    world = released("old", "good")
    assert world.deploy(web(CRASHES)) == "rolled_back"

    assert not do(world, "rollback")["changed"]

    assert world.commands() == ["good"] * 2


def test_failed_update_does_not_return_to_a_release_that_the_user_rolled_back():
    world = released("good", "bad")
    world.post("web", "rollback")

    assert world.deploy(web(CRASHES)) == "rolled_back"

    assert world.commands() == ["good"] * 2


def test_rollback_undoes_a_rollback_to_a_version_that_never_worked():
    world = released("good")
    world.deploy(web(CRASHES))
    do(world, "rollback", version=2)

    do(world, "rollback")

    assert (world.status()["update"]["state"], world.commands()) == ("complete", ["good"] * 2)


def test_rollback_cancels_the_restart_of_the_only_release():
    world = released("good")
    before = world.alive()
    world.post("web", "restart")

    do(world, "rollback")

    assert world.alive() == before


@pytest.mark.parametrize(
    ("steps", "count"),
    [
        ([6, web("bad", 1)], 6),
        ([web("bad", 5)], 2),
        ([web("bad", 1), 4], 4),
        ([web("bad", 1), 4, web("worse", 1)], 4),
        ([web("good", 3), web("bad", 1), web("worse", 5)], 3),
        # The build server sends the rejected file again after someone has scaled.
        ([web("bad", 1), 4, web("bad", 1)], 4),
        ([web("bad", 1), 4, *(web(f"bad {n}", 1) for n in range(12))], 4),
    ],
)
@pytest.mark.parametrize("automatic", [True, False])
def test_rollback_of_an_unfinished_update_keeps_only_counts_from_scaling(steps, count, automatic):
    world = released("good")
    for step in steps:
        if isinstance(step, int):
            world.post("web", "scale", instances=step)
        else:
            world.apply(step)
    world.fail_over()

    if automatic:
        world.deploy(web(CRASHES, 1))
    else:
        do(world, "rollback")

    assert world.commands() == ["good"] * count


@pytest.mark.parametrize(
    ("later", "count"), [([], 2), ([web("bad", 5)], 5), ([web("bad", 5), web("bad", 3)], 3)]
)
def test_rollback_of_a_complete_update_keeps_a_later_change_of_only_the_count(later, count):
    world = released("good")
    for job in (web("bad", 1), *later):
        world.deploy(job)

    do(world, "rollback")

    assert world.commands() == ["good"] * count


def test_rollback_to_a_named_version_ignores_scaling_that_a_later_file_replaced():
    world = released("v1", "v2")
    do(world, "scale", instances=5)
    world.deploy(web("v3", 3))

    do(world, "rollback", version=1)

    assert world.commands() == ["v1"] * 2


def test_rollback_of_a_batch_job_says_that_it_neither_stops_nor_starts_a_run():
    world = World()
    world.apply(batch())
    world.finish_run()
    world.apply(batch(command="run_s=9"))

    assert world.post("work", "rollback")["warnings"] == [
        "run 2 continues with version 2; the next run uses this version"
    ]
    world.finish_run()
    assert world.post("work", "rollback", version=2)["warnings"] == [
        "this version starts no run; `job start` starts one"
    ]
