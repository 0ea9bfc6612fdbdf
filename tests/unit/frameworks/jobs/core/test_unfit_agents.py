"""Batch jobs and services on agents that lack the disk space or the account for their tasks."""

import pytest

from frameworks.jobs.core.placement.unfit import AVOID_S
from tests.kit.job_world.world import World, batch, service


def world_with(*, full, hosts=2, cpus=2):
    world = World(hosts=0)
    added = [world.add_host(cpus) for _ in range(hosts)]
    for each in added[:full]:
        each.full = True
    return world, added


def launches_on(world, host):
    return [each for each in world.launches() if each.host is host]


def result(world):
    world.until(lambda: world.is_idle("work"))
    return world.runs()[0]["state"]


@pytest.mark.parametrize("rerun", [True, False])
def test_sweep_leaves_a_full_agent_without_using_a_retry(rerun):
    world, (full, _) = world_with(full=1)
    world.apply(batch(command="run_s=5", cpus=1, instances=20, rerun=rerun))

    assert result(world) == "succeeded"
    assert len(launches_on(world, full)) == 2


@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize("fields", [{}, {"instances": 2, "gang": True}], ids=["task", "gang"])
def test_work_that_fits_nowhere_fails_with_the_cause(hosts, fields):
    world, _ = world_with(full=hosts, hosts=hosts)
    world.apply(batch(cpus=1, **fields))

    assert result(world) == "failed"
    assert "No space left" in world.runs()[0]["message"]
    assert len(world.launches()) <= 2 * (hosts + 1)


def test_gang_starts_again_without_the_full_agent():
    world, (full, *_) = world_with(full=1, hosts=3)
    world.apply(batch(command="run_s=5", cpus=2, instances=2, gang=True))

    assert result(world) == "succeeded"
    assert len(launches_on(world, full)) <= 1


def test_waiting_index_shows_the_cause_and_later_uses_the_repaired_agent():
    world, (full, _) = world_with(full=1)
    world.apply(batch(command="forever", cpus=2, instances=2))
    world.run_for(30)
    assert "No space left" in world.wait_reason("work")

    full.full = False
    world.run_for(AVOID_S)
    assert len(world.alive("work")) == 2


def test_full_agent_still_takes_other_jobs_of_the_same_size():
    world, (full, _) = world_with(full=1)
    world.apply(batch(command="forever", cpus=2, instances=2))
    world.run_for(30)

    full.full = False
    world.apply(batch(name="other", command="forever", cpus=2))
    world.run_for(30)
    assert [each.host for each in world.alive("other")] == [full]


def test_update_of_a_service_is_not_rolled_back_because_of_an_unfit_agent():
    world, (fit,) = world_with(full=0, hosts=1, cpus=16)
    world.deploy(service(cpus=1, instances=4))
    for _ in range(3):
        world.add_host(16).full = True

    world.apply(service(command="v2", cpus=1, instances=4))
    world.finish_update()
    assert world.status()["update"]["state"] == "complete"
    assert [each.host for each in world.alive("web")] == [fit] * 4


def test_service_that_fits_nowhere_reports_the_cause_and_backs_off():
    world, _ = world_with(full=2)
    world.apply(service(cpus=1, instances=1))
    world.run_for(120)

    assert "No space left" in world.status()["update"]["message"]
    assert len(world.launches()) < 15
