"""Crash the job scheduler before each effect of fixed scenarios."""

import pytest

from tests.kit.job_world.scenarios import check_convergence, check_deletion
from tests.kit.job_world.world import HTTP, World, batch, service, system

pytestmark = pytest.mark.long


def update_and_rollback(world):
    job = service(instances=2, update={"canary": 1, "stable_for": "3s", "failures": 1}, **HTTP)
    assert world.deploy(job) == "complete"
    assert world.deploy(job | {"command": "v2"}) == "complete"
    assert world.deploy(job | {"command": "run_s=1 code=1"}) == "rolled_back"
    check_convergence(world)
    assert [each.command for each in world.launches()[:4]] == ["v1", "v1", "v2", "v2"]
    assert (set(world.alive()), world.status()["version"]) == (set(world.launches()[2:4]), 4)


def runs_and_dependencies(world):
    world.apply(batch(instances=2, parallel=1, schedule={"every": "30s", "count": 2}))
    world.apply(batch("child", after=["work"], replace_after="never"))
    world.run_for(100)
    world.post("child", "start")
    check_convergence(world)
    slots = sorted((each.run, each.index) for each in world.launches("work"))
    assert slots == [(1, 0), (1, 1), (2, 0), (2, 1)]
    assert [each.run for each in world.launches("child")] == [1, 2, 3]


def lost_agent(world):
    world.deploy(service(instances=2))
    world.deploy(system())
    world.hosts["h0"].partition()
    world.run_for(40)
    world.hosts["h0"].heal()
    check_convergence(world)
    assert (len(world.launches("web")), len(world.launches("logs"))) == (3, 2)


def failing_gang(world):
    world.apply(batch(command="run_s=3 code=1", instances=3, gang=True, retries=1))
    assert world.finish_run()["state"] == "failed"
    assert sorted(each.index for each in world.launches()) == [0, 0, 1, 1, 2, 2]


@pytest.mark.parametrize(
    "scenario", [update_and_rollback, runs_and_dependencies, lost_agent, failing_gang]
)
@pytest.mark.parametrize("stride", [29, pytest.param(1, marks=pytest.mark.extended)])
def test_crash_before_any_effect_does_not_change_the_outcome(scenario, stride):
    def run(crash_at):
        world = World(2)
        world.shell.crash_at = crash_at
        scenario(world)
        check_deletion(world)
        return world.shell.effects

    for crash_at in range(0, run(float("inf")), stride):
        run(crash_at)
