"""Scaling down a service of which only some instances are ready, or together with an update."""

import pytest

from mesos_py.errors import InvalidValue
from tests.kit.job_world.marathon import CHECKED, Marathon, app
from tests.kit.job_world.planned import PlannedWorld
from tests.kit.job_world.world import HTTP, World, batch, service

pytestmark = pytest.mark.long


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


BROKEN = "broken healthy_s=inf"


def six_instances(hosts=3, cpus=4):
    world = PlannedWorld(hosts, cpus)
    world.deploy(service(instances=6, **HTTP))
    return world, world.alive()


@pytest.mark.parametrize("fields", [{}, {"update": {"canary": 1}}, {"cpus": 99}])
def test_broken_release_with_a_lower_count_stops_no_stable_instance(fields):
    world, stable = six_instances()

    reply = world.apply(service(command=BROKEN, instances=2, **HTTP, **fields))
    world.run_for(20)
    world.fail_over()

    assert (world.finish_update(), world.alive()) == ("rolled_back", stable)
    assert reply["warnings"] == [
        "4 surplus instances keep running until the new version is stable or needs the room"
    ]


def test_surplus_instances_stop_after_the_new_ones_are_stable_and_before_the_update_completes():
    world, stable = six_instances()

    world.apply(service(command="v2", instances=2, **HTTP))
    world.until(lambda: world.status()["update"]["state"] == "complete", every_s=0.1)

    assert world.commands() == ["v2", "v2"]
    stable_s = max(each.started_s for each in world.alive()) + 10
    assert all(each.signalled_s > stable_s for each in stable[2:])


@pytest.mark.parametrize("cpus", [1, 3])
def test_surplus_instances_make_room_for_a_release_on_a_full_cluster(cpus):
    world, _ = six_instances(hosts=1, cpus=6)

    world.apply(service(command="v2 healthy_s=20", instances=2, cpus=cpus, **HTTP))
    world.until(lambda: "v2 healthy_s=20" in world.commands())

    assert world.commands().count("v1") == 6 - cpus
    if cpus == 1:
        assert (world.finish_update(), len(world.alive())) == ("complete", 2)


def test_surplus_instance_makes_room_for_a_release_at_the_limit_of_its_role():
    world = PlannedWorld()
    world.set_role("shop", limits={"cpus": 6})
    world.deploy(service(instances=6, role="shop", **HTTP))

    world.apply(service(command="v2 healthy_s=20", instances=2, role="shop", **HTTP))
    world.until(lambda: "v2 healthy_s=20" in world.commands())

    assert (world.commands().count("v1"), world.finish_update()) == (5, "complete")


def awaiting_promotion():
    world, stable = six_instances()
    world.apply(
        service(command="v2", instances=2, update={"canary": 1, "promote": "manual"}, **HTTP)
    )
    world.run_for(30)
    assert all(each.alive for each in stable)
    return world, stable


def test_surplus_instances_do_not_delay_a_drain():
    world, stable = awaiting_promotion()
    host = stable[5].host

    world.drain(host)
    world.until(lambda: world.is_drained(host), within_s=60)

    assert all(each.alive for each in stable if each.host is not host)


def test_revoked_surplus_instances_are_withdrawn_before_their_kill():
    world, stable = awaiting_promotion()

    world.set_role("crowd", guarantees={"cpus": 8})
    world.apply(batch("crowd", "forever", role="crowd", instances=8))
    world.until(lambda: len(world.alive("crowd")) == 8)

    assert any(not each.alive for each in stable[2:])
    assert world.invariants.applied["withdrawn-first"] >= 3


def test_scaling_during_the_update_stops_the_surplus_instances_at_once():
    world, stable = awaiting_promotion()

    world.post("web", "scale", instances=3)
    world.run_for(10)

    assert [each.alive for each in stable] == [True] * 3 + [False] * 3


def test_broken_marathon_deployment_with_a_lower_count_keeps_the_surplus_instances():
    world = Marathon()
    world.ok("POST", "/apps", app(instances=6, **CHECKED))
    world.finish_update()
    stable = world.alive()

    deployment = world.put({"instances": 2, "cmd": "broken run_s=0.5 code=1"})
    world.run_for(100)
    world.ok("DELETE", f"/deployments/{deployment}")
    world.finish_update()

    assert world.alive() == stable


def scaled(count):
    world = World()
    world.deploy(service())
    world.post("web", "scale", instances=count)
    world.run_for(30)
    return world


@pytest.mark.parametrize(
    ("before", "fields", "keep", "after"),
    [
        (6, {}, False, 6),
        (6, {"instances": 1}, False, 1),
        (6, {"instances": 2}, True, 6),
        (0, {}, False, 1),
        (0, {}, True, 0),
    ],
)
def test_apply_keeps_the_count_if_omitted_or_on_request(before, fields, keep, after):
    world = scaled(before)
    assert world.deploy(service(command="v2", **fields), keep_instances=keep) == "complete"
    world.run_for(30)
    assert len(world.alive()) == after


def test_file_without_instances_is_unchanged_after_scaling():
    assert not scaled(6).apply(service())["changed"]


def test_error_that_the_kept_count_causes_names_the_count():
    with pytest.raises(InvalidValue, match=r"needs \{index\}.*keeps its 6 instances"):
        scaled(6).apply(service(volume="db"))


def test_batch_job_without_instances_has_one_index():
    world = World()
    world.apply(batch(instances=3))
    world.apply(batch(), keep_instances=True)
    assert [run["instances"] for run in world.runs()] == [3, 1]
