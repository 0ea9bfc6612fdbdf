"""Services during drains, maintenance and revocations. The world checks their availability."""

import math

import pytest

from mesos_py.errors import Conflict
from tests.kit.job_world.planned import PlannedWorld
from tests.kit.job_world.world import HTTP, World, batch, service, system

pytestmark = pytest.mark.long

FIXED_PORT = {"ports": [{"name": "http", "host": 31050}]}


def deployed(hosts=1, spare_hosts=1, **fields):
    """Return a world whose service was deployed before the spare hosts joined."""
    world = PlannedWorld(hosts)
    assert world.deploy(service(**HTTP | fields)) == "complete"
    for _ in range(spare_hosts):
        world.add_host()
    return world


def drain(world, *names, **options):
    """Drain hosts, and return the seconds that this took and the fewest ready instances."""
    start_s, counts = world.now_s, []
    hosts = [world.hosts[name] for name in names]
    for host in hosts:
        world.drain(host, **options)

    def is_over():
        counts.append(world.status()["ready"])
        return all(map(world.is_drained, hosts))

    world.until(is_over, within_s=1000)
    return world.now_s - start_s, min(counts)


def with_volumes(count):
    world = PlannedWorld(count)
    for index, host in enumerate(world.hosts.values()):
        world.create_volume(host, "db", f"db-{index}")
    world.deploy(
        service(command="stop_s=4", instances=count, volume="db-{index}", role="db", **HTTP)
    )
    return world


# ---- Drains --------------------------------------------------------------------------------------


@pytest.mark.parametrize("instances", [1, 3])
def test_drain_moves_a_service_without_losing_a_ready_instance(instances):
    world = deployed(instances=instances)

    took_s, fewest = drain(world, "h0")

    assert (fewest, world.placement()) == (instances, ["h1"] * instances)
    assert (took_s < 20 * instances, world.status()["failures"]) == (True, 0)


def test_drains_of_several_agents_share_the_update_policy():
    world = deployed(3, instances=6, cpus=0.5, update={"surge": 0, "unavailable": 1})

    assert drain(world, "h0", "h1", "h2")[1] == 5
    world.run_for(5)
    assert world.placement() == ["h3"] * 6


def test_last_instance_waits_for_its_successor_if_surge_allows_one():
    world = deployed(update={"surge": 1, "unavailable": 1}, **FIXED_PORT)

    assert drain(world, "h0")[1] == 1


def test_drain_stops_an_unready_instance_first():
    world = deployed(instances=2, health={"http": "/", "interval": "1s", "restart_after": "never"})
    healthy, sick = world.alive()
    sick.sick = True
    world.until(lambda: world.status()["ready"] == 1)

    assert drain(world, "h0")[1] == 1
    assert sick.ended_s < healthy.signalled_s


def test_drain_during_a_rolling_update_finishes_both():
    world = deployed(2, instances=4, cpus=0.5)
    world.apply(service(command="v2", instances=4, cpus=0.5, **HTTP))
    world.run_for(20)

    took_s, fewest = drain(world, "h0")

    assert (fewest, took_s < 100, world.finish_update()) == (4, True, "complete")
    assert world.commands() == ["v2"] * 4


@pytest.mark.parametrize("broken", [{"command": "v2 run_s=1 code=1 healthy_s=9"}, {"cpus": 64}])
def test_drain_during_a_failing_update_moves_the_version_that_works(broken):
    fields = {"instances": 2, "update": {"rollback": False}}
    world = deployed(**fields)
    world.apply(service(**HTTP | fields | broken))
    world.run_for(20)

    assert drain(world, "h0", deadline_s=120)[1] == 2
    world.run_for(60)
    assert [(p.command, p.host.name) for p in world.alive() if p.serving] == [("v1", "h1")] * 2


@pytest.mark.parametrize("command", ["v1 healthy_s=20", "v1 stop_s=100"])
def test_drain_starts_all_successors_if_moving_one_by_one_is_too_slow(command):
    world = deployed(command=command, instances=8, cpus=0.1, kill_grace="2m")

    assert drain(world, "h0", deadline_s=200, max_grace_period={"nanoseconds": 25 * 10**9})[1] == 8


def test_forced_drain_replaces_instances_during_their_grace_period():
    world = World(1, checked=False)
    world.deploy(service(command="v1 stop_s=600", instances=3, kill_grace="15m", **HTTP))
    world.add_host()

    world.drain(world.hosts["h0"], 0)
    world.run_for(20)

    assert (world.status()["ready"], len(world.alive())) == (3, 6)


def test_drain_moves_a_canary_that_awaits_promotion():
    update = {"canary": 1, "promote": "manual"}
    world = deployed(spare_hosts=0, update=update)
    world.apply(service(command="v2", update=update, **HTTP))
    world.until(lambda: world.status()["update"]["state"] == "awaiting_promotion")
    world.add_host()

    took_s, fewest = drain(world, "h0")
    world.run_for(20)

    assert (fewest, took_s < 60, world.placement()) == (1, True, ["h1", "h1"])
    assert (world.commands(), world.status()["update"]["state"]) == (
        ["v1", "v2"],
        "awaiting_promotion",
    )


@pytest.mark.parametrize("fields", [{}, FIXED_PORT, {"max_per": {"hostname": 1}}])
def test_only_instance_without_room_serves_until_its_drain_time_before_the_deadline(fields):
    world = deployed(spare_hosts=0, **fields)
    (only,), start_s = world.alive(), world.now_s
    world.drain(only.host, 100)

    world.run_for(93)
    assert len(world.endpoints()) == 1
    assert world.wait_reason()
    world.run_for(2)
    assert (world.endpoints(), only.signals) == ([], [])
    world.until(lambda: world.is_drained(only.host))
    assert 99 <= only.signalled_s - start_s <= 100.1


def test_blocked_drain_continues_when_an_agent_joins():
    world = deployed(spare_hosts=0)
    world.drain(world.hosts["h0"])
    world.run_for(100)

    world.add_host()

    world.until(lambda: world.is_drained(world.hosts["h0"]), within_s=30)
    assert world.placement() == ["h1"]


def test_instance_without_room_stops_if_unavailable_allows_it_and_others_serve():
    world = deployed(3, 0, instances=3, max_per={"hostname": 1})

    took_s, fewest = drain(world, "h0")

    assert (fewest, took_s < 10) == (2, True)


def test_instance_with_a_volume_is_withdrawn_and_stopped_without_waiting():
    world = with_volumes(1)
    (database,) = world.alive()

    assert 9 <= drain(world, "h0")[0] < 12
    assert database.signals == ["TERM"]


def test_second_instance_with_a_volume_waits_until_the_first_is_back():
    world = with_volumes(3)
    drain(world, "h0")
    world.drain(world.hosts["h1"])
    world.run_for(200)
    assert world.placement() == ["h1", "h2"]

    world.reactivate(world.hosts["h0"])

    world.until(lambda: world.is_drained(world.hosts["h1"]), within_s=40)
    assert world.placement() == ["h0", "h2"]


@pytest.mark.parametrize("fields", [{}, HTTP])
def test_system_job_stops_after_the_services_and_the_batch_work(fields):
    world = deployed(spare_hosts=0)
    world.deploy(system(cpus=0.1, **fields))
    world.apply(batch(command="run_s=60"))
    world.run_for(1)
    web, logs, work = world.launches()
    world.add_host()

    assert 55 < drain(world, "h0", deadline_s=math.inf)[0] < 75
    assert (work.signals, web.ended_s < work.ended_s <= logs.signalled_s) == ([], True)


@pytest.mark.parametrize("fields", [{}, {"gang": True, "instances": 2}, {"preemptible": True}])
def test_batch_job_outlives_a_failover_during_a_drain_without_a_deadline(fields):
    world = World(1)
    world.apply(batch(command="run_s=100", **fields))
    world.run_for(2)
    world.drain(host := world.hosts["h0"], math.inf)
    world.run_for(10)

    world.fail_over(20)

    world.until(lambda: world.is_drained(host), within_s=100)
    assert world.runs()[0]["state"] == "succeeded"
    assert not any(each.signals for each in world.launches())


def test_drain_waits_for_a_batch_job_that_has_inherited_the_priority_of_a_service():
    world = World(1)
    world.apply(batch(command="run_s=60"))
    world.apply(service(after=["work"]))
    world.run_for(2)

    world.drain(host := world.hosts["h0"], math.inf)

    world.until(lambda: world.is_drained(host), within_s=70)
    assert world.runs()[0]["state"] == "succeeded"


@pytest.mark.parametrize(
    "make",
    [
        lambda: deployed(spare_hosts=0),
        lambda: deployed(2, 0, instances=2, max_per={"hostname": 1}),
        lambda: with_volumes(1),
    ],
    ids=["only-instance", "one-of-two", "volume"],
)
def test_service_with_nowhere_to_go_serves_until_the_drain_gets_a_deadline(make):
    world = make()
    ready = len(world.endpoints())
    world.drain(host := world.hosts["h0"], math.inf)

    world.run_for(100)

    assert (len(world.endpoints()), bool(world.wait_reason())) == (ready, True)
    world.drain(host, 20)
    world.until(lambda: world.is_drained(host), within_s=30)


def test_instance_with_a_volume_serves_while_the_drain_waits_for_batch_work():
    world = with_volumes(1)
    world.apply(batch(command="run_s=60"))
    world.run_for(1)
    database, work = world.launches()

    assert drain(world, "h0")[0] < 75
    assert work.ended_s <= database.signalled_s


@pytest.mark.parametrize("after_s", [0.1, 5, 12])
def test_drain_keeps_waiting_across_a_failover(after_s):
    world = deployed(instances=2)
    world.drain(world.hosts["h0"])
    world.run_for(after_s)

    world.fail_over(20)

    world.until(lambda: world.is_drained(world.hosts["h0"]), within_s=100)
    assert (world.placement(), world.status()["failures"]) == (["h1", "h1"], 0)


def test_reactivation_cancels_a_drain_only_while_it_waits_for_services():
    world = deployed(spare_hosts=0, command="stop_s=inf")
    (only,) = world.alive()
    world.drain(only.host, 60)
    world.run_for(30)

    world.reactivate(only.host)
    world.run_for(100)
    assert (world.alive(), len(world.endpoints())) == ([only], 1)

    world.drain(only.host, 10)
    world.run_for(12)
    with pytest.raises(Conflict, match="cannot be undone"):
        world.reactivate(only.host)


@pytest.mark.parametrize(("cap_s", "grace_s"), [(None, 40), (3, 3)])
def test_moved_instance_gets_its_kill_grace_up_to_the_drains_maximum(cap_s, grace_s):
    world = deployed(command="stop_s=inf", kill_grace="40s")
    (old,) = world.alive()
    config = {"max_grace_period": {"nanoseconds": cap_s * 10**9}} if cap_s else {}

    drain(world, "h0", **config)

    assert grace_s - 0.01 <= old.ended_s - old.signalled_s <= grace_s + 1.1


def test_machine_in_the_maintenance_schedule_can_be_drained_with_a_deadline():
    world = with_volumes(1)
    world.schedule_maintenance(world.hosts["h0"])
    world.run_for(30)
    assert len(world.endpoints()) == 1

    assert drain(world, "h0")[0] < 12


# ---- Long drain times ----------------------------------------------------------------------------


def long_draining(**fields):
    """Return a world without the invariant on the drain time, which is about to be shortened."""
    world = deployed(drain="300000000s", **fields)
    world.invariants._check_kill = lambda task_id: None
    return world


def test_long_drain_time_is_shortened_so_that_every_instance_moves_before_the_deadline():
    world = long_draining(instances=3)

    took_s, fewest = drain(world, "h0")

    assert (fewest, 180 < took_s < 830) == (3, True)


def test_long_drain_time_of_a_stopped_job_delays_neither_a_drain_nor_maintenance():
    for act in (lambda w: w.drain(w.hosts["h0"]), lambda w: w.schedule_maintenance(w.hosts["h0"])):
        world = long_draining()
        world.post("web", "stop")
        world.run_for(10)

        act(world)

        world.until(lambda world=world: not world.alive(), within_s=460)
        assert world.status()["failures"] == 0


# ---- Revocations ---------------------------------------------------------------------------------


def revoked(notice_s, spare_cpus=0, **fields):
    """Return a world in which a guarantee revokes a service's only instance, and that instance."""
    world = PlannedWorld(1, revocation_grace_s=notice_s)
    world.deploy(service(**HTTP | fields))
    (victim,) = world.alive()
    if spare_cpus:
        world.add_host(spare_cpus)
    world.set_role("crowd", guarantees={"cpus": 4})
    world.apply(batch("crowd", "forever", role="crowd", cpus=4))
    world.until(lambda: victim.task_id in world.invariants._revoked, every_s=0.05)
    return world, victim


@pytest.mark.parametrize(("drain_s", "withdrawn_s"), [(2, 3), (300000000, 30)])
def test_revoked_instance_is_withdrawn_before_the_master_kills_it(drain_s, withdrawn_s):
    world, victim = revoked(30, drain=f"{drain_s}s")
    world.until(lambda: not world.endpoints(), every_s=0.1)
    start_s = world.now_s

    world.until(lambda: world.alive("crowd"), within_s=35)

    assert victim.signalled_s - start_s == pytest.approx(withdrawn_s, abs=0.3)
    assert world.status()["failures"] == 0
    assert "less than its guarantee" in world.status()["ended"][0]["message"]


def test_revoked_instance_moves_without_a_gap_if_the_notice_is_long_enough():
    world, victim = revoked(60, spare_cpus=2)

    while victim.alive:
        assert world.endpoints()
        world.run_for(0.5)

    assert world.placement("web") == ["h1"]


def test_instance_is_listed_again_if_its_revocation_is_called_off():
    world, victim = revoked(5)
    world.run_for(1)
    assert not world.endpoints()

    world.post("crowd", "stop")
    world.run_for(60)

    assert (world.alive(), len(world.endpoints())) == ([victim], 1)


def test_job_that_is_stopped_during_a_revocation_stays_withdrawn_if_that_is_called_off():
    world, victim = revoked(5)
    world.run_for(1)

    world.post("web", "stop")
    world.post("crowd", "stop")

    while victim.alive:
        assert not world.endpoints()
        world.run_for(0.25)
