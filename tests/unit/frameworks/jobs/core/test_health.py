"""Test the options of a job's health check, and how its failures are shown."""

import pytest

from mesos_py.errors import InvalidValue
from tests.kit.job_world.marathon import CHECKED, Marathon, app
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


def web(command="v1", instances=1, **health):
    return service(command=command, instances=instances, **HTTP) | {
        "health": {"http": "/"} | health
    }


def deployed(**fields):
    world = World()
    assert world.deploy(web(**fields)) == "complete"
    return world


def set_sick(processes, is_sick=True):
    for each in processes:
        each.sick = is_sick


def test_instance_stays_in_discovery_until_its_third_failed_probe():
    world = deployed()
    set_sick(world.alive())

    for count, is_listed in ((1, True), (2, True), (3, False)):
        world.until(lambda n=count: f"({n} of 3" in world.status()["tasks"][0]["message"])
        assert bool(world.endpoints()) == is_listed


def test_instances_return_without_a_restart_soon_after_a_short_shared_outage():
    world = deployed(instances=3, interval="20s")
    set_sick(first := world.alive())
    world.until(lambda: not world.endpoints())
    world.run_for(41)

    set_sick(first, False)
    world.run_for(1.5)

    assert len(world.endpoints()) == 3
    world.run_for(200)
    assert world.alive() == first


def test_long_shared_outage_restarts_only_one_instance_also_across_a_failover():
    world = deployed(instances=3)
    first = world.alive()
    for step in range(1200):
        set_sick(world.alive())
        world.run_for(0.5)
        if step == 400:
            world.fail_over()
    assert "not restarted until another instance passes" in str(world.status()["waits"])

    set_sick(world.alive(), False)
    world.run_for(100)

    assert (sum(each.alive for each in first), len(world.endpoints())) == (2, 3)


@pytest.mark.parametrize("instances", [1, 3])
def test_hung_instances_are_all_replaced_after_a_failover(instances):
    world = deployed(instances=instances)
    set_sick(first := world.alive())
    world.until(lambda: not world.endpoints())

    world.fail_over()
    world.run_for(100)

    assert not any(each.alive for each in first)
    assert len(world.endpoints()) == world.status()["failures"] == instances
    assert "health.restart_after (1m)" in world.status()["ended"][0]["message"]


def test_restart_after_never_keeps_an_unhealthy_instance():
    world = deployed(instances=2, restart_after="never")
    world.alive()[0].sick = True

    world.run_for(600)

    assert (len(world.launches()), len(world.endpoints())) == (2, 1)


def test_version_that_fails_after_its_first_probe_does_not_replace_the_old_one():
    world = deployed()
    [old] = world.alive()
    world.apply(web("v2"))
    world.until(lambda: len(world.endpoints()) == 2)

    world.alive()[1].sick = True
    world.run_for(40)

    assert old.serving


def test_default_grace_lets_a_server_take_70_s_to_start():
    assert len(deployed(command="healthy_s=70").launches()) == 1


def test_start_that_exceeds_the_grace_names_the_setting():
    world = World()

    assert world.deploy(web("healthy_s=inf", grace="20s")) == "failed"
    assert "within health.grace (20s)" in world.status()["update"]["message"]


def test_default_deadline_covers_a_long_grace():
    world = World()
    assert not world.apply(web("healthy_s=850", grace="15m"))["warnings"]

    world.run_for(800)

    assert world.finish_update() == "complete"


def test_deadline_shorter_than_the_grace_is_named_by_apply_and_by_the_failure():
    world = World()

    [warning] = world.apply(checked("healthy_s=200", http="/", grace="10m"))["warnings"]

    assert warning.startswith("update.deadline: an update fails after 1m")
    assert world.finish_update() == "failed"
    assert "ended before health.grace (10m)" in world.status()["update"]["message"]


@pytest.mark.parametrize(
    ("key", "value"),
    [("host", "a\r\nX: y"), ("host", "http://a"), ("host", ""), ("restart_after", "soon")],
)
def test_invalid_option_is_refused_with_its_field(key, value):
    with pytest.raises(InvalidValue, match=f"health.{key}"):
        World().apply(web(**{key: value}))


def test_marathon_app_is_killed_after_its_consecutive_failures():
    check = CHECKED["healthChecks"][0] | {"intervalSeconds": 5, "maxConsecutiveFailures": 3}
    world = Marathon().create(app(**CHECKED | {"healthChecks": [check]}))
    set_sick(first := world.alive())

    world.run_for(17)

    assert not first[0].alive


def test_marathon_edit_of_the_check_keeps_host_and_restart_after():
    world = Marathon()
    world.deploy(web(host="shop.test", restart_after="never"))

    world.put({"healthChecks": [{"path": "/new"}]}, "web")
    world.finish()

    check = world.alive()[0].info.health_check
    assert (check.http.path, check.host_header) == ("/new", "shop.test")
    assert world.definition()["health"]["restart_after"] == "never"
