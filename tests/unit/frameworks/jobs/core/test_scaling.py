"""Scaling down a service of which only some instances are ready."""

import pytest

from tests.kit.job_world.marathon import CHECKED, Marathon, app
from tests.kit.job_world.planned import PlannedWorld
from tests.kit.job_world.world import HTTP, service


def crash(world, index):
    """Make one instance crash, and all later ones too."""
    for host in world.hosts.values():
        host.broken = True
    world.alive()[index].exit(1)
    world.run_for(10)


@pytest.mark.parametrize(("before", "after", "unavailable"), [(2, 1, 0), (2, 1, 1), (4, 2, 1)])
def test_higher_index_stands_in_until_a_crashing_one_is_stable(before, after, unavailable):
    world = PlannedWorld()
    world.deploy(service(instances=before, update={"unavailable": unavailable}, **HTTP))
    crash(world, 0)

    reply = world.post("web", "scale", instances=after)
    world.run_for(30)
    assert reply["warnings"] == [
        f"index {after} keeps running until the indices below {after} are ready"
    ]
    assert [each["index"] for each in world.endpoints()] == list(range(1, after + 1))

    for host in world.hosts.values():
        host.broken = False
    world.until(lambda: world.status()["update"]["state"] == "complete")
    assert [each.index for each in world.alive()] == list(range(after))


def test_stand_in_gives_its_room_to_a_lower_index_within_unavailable():
    world = PlannedWorld(3)
    world.deploy(service(instances=3, max_per={"hostname": 1}, **HTTP))
    host = world.alive()[0].host
    world.drain(host)
    world.until(lambda: world.is_drained(host))

    world.post("web", "scale", instances=2)

    assert world.finish_update() == "complete"
    assert [each.index for each in world.alive()] == [0, 1]


@pytest.mark.parametrize("crashing", [0, 1, 2])
def test_marathon_app_keeps_the_instances_that_serve(crashing):
    world = Marathon()
    world.ok("POST", "/apps", app(instances=3, **CHECKED))
    world.finish_update()
    crash(world, crashing)
    serving = [each for each in world.alive() if each.passed_check]

    world.ok("PUT", "/apps/web", {"instances": 2})
    launches = len(world.launches())
    world.fail_over()
    world.run_for(100)

    assert (world.alive(), len(world.launches())) == (serving, launches)
    assert (world.app()["tasksHealthy"], world.get("/deployments")) == (2, [])
