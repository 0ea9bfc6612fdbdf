"""Services beside batch arrays on a full cluster, and jobs that the master keeps denying."""

import pytest

from tests.kit.job_world.world import World, batch, service, system

pytestmark = pytest.mark.long


def array(role="a", instances=50, **fields):
    return batch(f"work-{role}", "forever", role=role, instances=instances, **fields)


def killed(world, name):
    return [each for each in world.launches(name) if not each.alive]


def test_revocation_takes_batch_tasks_instead_of_the_younger_service():
    world = World(1, 8, checked=False, fair_share_wait_s=0.0)
    world.apply(array(instances=6))
    world.run_for(20)
    world.deploy(service(role="a", instances=2))

    world.apply(array("b"))
    world.until(lambda: len(world.alive("work-b")) == 4, within_s=60)
    world.run_for(10)

    assert (len(killed(world, "web")), len(killed(world, "work-a"))) == (0, 4)
    assert world.status("work-a")["failures"] == 0


@pytest.mark.parametrize("limit", [4, 8])
def test_crashed_instance_keeps_its_place_from_its_owners_array(limit):
    world = World(2, checked=False)
    world.set_role("a", limits={"cpus": limit})
    world.deploy(service(role="a"))
    world.apply(array())
    world.run_for(10)

    world.alive("web")[0].exit(1)
    world.run_for(2)

    assert (len(world.alive("web")), killed(world, "work-a")) == (1, [])


def test_system_job_keeps_its_place_from_another_role_in_an_update_and_a_crash():
    world = World(2, checked=False)
    # The older framework commits first.
    world.apply(batch(role="b"))
    world.finish_run()
    world.deploy(system(role="a"))
    world.apply(array("b"))
    world.run_for(10)

    assert world.deploy(system(command="v2", role="a")) == "complete"
    world.alive("logs")[0].exit(1)
    world.run_for(3)

    assert (world.commands("logs"), killed(world, "work-b")) == (["v2", "v2"], [])


def test_system_job_takes_its_place_back_from_a_preemptible_task_that_slipped_in():
    world = World(2, checked=False)
    # The older framework commits first.
    world.apply(batch(role="b"))
    world.finish_run()
    world.deploy(system(role="a", require={"hostname": "h.*"}))
    world.apply(array("b", preemptible=True))
    world.run_for(10)

    # The third backoff is too long to keep the place.
    for _ in range(3):
        world.until(lambda: world.status("logs")["ready"] == 2)
        min(world.alive("logs"), key=lambda each: each.host.name).exit(1)
        world.run_for(0.5)
    world.run_for(30)

    assert (world.placement("logs"), len(killed(world, "work-b"))) == (["h0", "h1"], 1)


@pytest.mark.parametrize("fails_over", [False, True])
def test_lost_instances_preempt_as_many_batch_tasks_as_they_need(fails_over):
    world = World(2, checked=False)
    world.deploy(service(role="a", instances=4, priority=1))
    world.apply(array())
    world.run_for(10)

    world.drain(world.alive("web")[0].host)
    world.until(lambda: len(killed(world, "work-a")) >= 3, within_s=30, every_s=0.01)
    if fails_over:
        world.fail_over()
    world.until(lambda: world.status()["ready"] == 4, within_s=60)

    assert (len(killed(world, "work-a")), world.status("work-a")["failures"]) == (4, 0)


@pytest.mark.parametrize("consent", [{"priority": -1}, {"preemptible": True}])
def test_new_service_and_additional_instances_preempt_an_array_that_allows_it(consent):
    world = World(1, checked=False)
    world.deploy(service(role="a"))
    world.apply(array(**consent))
    world.run_for(600)
    assert world.deploy(service("new", role="a")) == "complete"
    assert world.deploy(service(role="a", instances=2)) == "complete"
    assert (len(killed(world, "work-a")), world.status("work-a")["failures"]) == (2, 0)


def test_new_service_kills_nothing_of_its_owner_and_gets_the_next_free_room():
    world = World(1, checked=False)
    world.apply(array())
    world.run_for(10)
    world.apply(service(role="a"))
    world.run_for(3 * 3600)
    assert (killed(world, "work-a"), world.alive("web")) == ([], [])
    world.alive("work-a")[0].exit(0)
    world.until(lambda: world.status()["ready"] == 1, within_s=30)


def test_crashed_instance_keeps_its_place_from_a_booking():
    world = World(1, checked=False)
    world.deploy(service(role="a"))
    world.apply(batch("long", "forever", role="b", instances=3))
    world.apply(batch("wide", "forever", role="b", cpus=3))
    world.run_for(600)
    world.alive("web")[0].exit(1)
    world.until(lambda: len(world.launches("web")) == 2, within_s=5)
    assert not killed(world, "long")


@pytest.mark.parametrize(("age_s", "priority", "kills"), [(600, 0, 0), (5, 0, 0), (600, -1, 1)])
def test_update_of_a_ready_service_preempts_only_lower_priority_work(age_s, priority, kills):
    world = World(1, checked=False)
    world.deploy(service(role="a"))
    world.apply(array(priority=priority))
    world.run_for(age_s)

    world.apply(service(command="v2", role="a"))
    world.run_for(60)

    assert len(killed(world, "work-a")) == kills


def test_update_of_a_ready_service_takes_the_next_place_that_its_owners_array_frees():
    world = World(1, checked=False)
    world.deploy(service(role="a"))
    world.apply(array())
    world.run_for(600)
    (old,) = world.alive("web")
    world.apply(service(command="v2", role="a"))
    world.run_for(30)

    world.alive("work-a")[0].exit(0)

    world.until(lambda: not old.alive, within_s=60)
    assert len(world.alive("web")) == 1


def test_update_without_room_or_batch_work_to_preempt_suggests_replacing_in_place():
    world = World(1, checked=False)
    world.deploy(service(role="a"))
    world.apply(array(priority=1, instances=3))
    world.run_for(5)

    world.apply(service(command="v2", role="a"))
    world.run_for(60)

    assert killed(world, "work-a") == []
    assert "update.unavailable = 1" in world.wait_reason()


@pytest.mark.parametrize(
    ("instances", "unavailable", "left"), [(1, 0, 1), (1, 1, 1), (4, 0, 4), (4, 1, 3), (4, 3, 2)]
)
def test_batch_work_takes_a_service_down_only_to_its_ready_minimum(instances, unavailable, left):
    world = World(1, checked=False, fair_share_wait_s=0.0)
    update = {"unavailable": unavailable}
    world.deploy(service(role="a", instances=instances, cpus=4 / instances, update=update))

    world.apply(array("b"))
    world.run_for(600)

    assert (len(world.alive("web")), len(killed(world, "web"))) == (left, instances - left)


def test_owner_loses_batch_work_on_another_agent_before_a_younger_service():
    world = World(2, checked=False, fair_share_wait_s=0.0)
    world.apply(array(instances=4, spread=[]))
    world.run_for(20)
    world.deploy(service(role="a", instances=4, update={"unavailable": 4}))

    world.apply(array("b", instances=2))
    world.until(lambda: len(world.alive("work-b")) == 2, within_s=60)

    assert (len(killed(world, "web")), len(killed(world, "work-a"))) == (0, 2)


def test_queue_at_a_role_limit_rarely_writes_and_starts_once_it_is_raised():
    world = World(1, 64, checked=False)
    world.set_role("a", limits={"cpus": 1})
    for number in range(30):
        world.apply(batch(f"job{number}", "forever", role="a", mem=number + 1))
    world.run_for(120)

    before = world.shell.core.changes
    world.run_for(30)
    assert (world.shell.core.changes - before) / 30 < 5

    world.set_role("a", limits={"cpus": 64})
    world.until(lambda: len(world.alive()) == 30, within_s=15)
