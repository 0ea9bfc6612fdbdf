"""Test the options of a job's health check, and how its failures are shown."""

import pytest

from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import HTTP, World, service


def checked(command="v1", **health):
    return service(command=command, ports=HTTP["ports"], health=health, update={"deadline": "60s"})


def test_failure_during_grace_shows_in_the_status_and_the_failed_update():
    world, reason = World(), "the health check has not passed yet: probed"
    world.apply(checked("healthy_s=200", http="/", grace="10m"))
    world.run_for(10)
    assert reason in world.wait_reason()
    world.fail_over()
    assert world.finish_update() == "failed"
    assert reason in world.status()["update"]["message"]
    world.until(world.endpoints)
    assert world.wait_reason() == ""


def test_follow_redirects_restarts_instances_only_if_it_is_false():
    world = World()
    world.deploy(checked(http="/"))
    assert not world.apply(checked(http="/", follow_redirects=True))["changed"]
    world.deploy(checked(http="/", follow_redirects=False))
    checks = [each.info.health_check for each in world.launches()]
    assert [each.accept_redirects for each in checks] == [False, True]
    assert all(each.try_host_address for each in checks)
    with pytest.raises(InvalidValue, match="applies only with http"):
        world.apply(checked(tcp=True, follow_redirects=False))
