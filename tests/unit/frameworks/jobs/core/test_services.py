"""Test how services and system jobs keep their instances running."""

import itertools

import pytest

from tests.kit.job_world.cluster import AGENT_TIMEOUT_S
from tests.kit.job_world.world import HTTP, World, batch, service, system

pytestmark = pytest.mark.long


def pauses(processes):
    return [round(b.launched_s - a.ended_s) for a, b in itertools.pairwise(processes)]


@pytest.mark.parametrize("code", [0, 1])
def test_replacement_keeps_the_index_whatever_the_exit_code(code):
    world = World()
    world.deploy(service(instances=3))

    world.alive()[1].exit(code)
    world.run_for(1.2)

    assert [each.index for each in world.launches()[3:]] == [1]
    assert world.status()["ready"] == 3
    assert world.status()["ended"][0]["exit_code"] == code


def test_backoff_doubles_up_to_five_minutes_for_a_crash_after_five_seconds():
    world = World(checked=False)
    world.apply(service(command="run_s=5 code=1"))

    world.run_for(1200)

    assert pauses(world.launches()) == [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]


def test_backoff_resets_after_a_minute_of_readiness():
    world = World()
    world.deploy(service())

    for run_s in (10, 10, 70, 10):
        world.alive()[0].exit(1)
        world.run_for(run_s)

    assert pauses(world.launches()) == [1, 2, 4, 1]


def test_new_version_starts_without_backoff():
    world = World()
    world.apply(service(command="run_s=0.1 code=1"))
    world.run_for(35)

    world.apply(service(command="v2"))
    world.run_for(0.5)

    assert world.commands() == ["v2"]


def test_cluster_reboots_cause_no_backoff():
    world = World()
    world.deploy(service(instances=3))

    for _ in range(4):
        for host in world.hosts.values():
            host.reboot(down_s=3)
        world.fail_over()
        world.run_for(5)
        assert len(world.alive()) == world.status()["ready"] == 3

    assert world.status()["failures"] == 0


def test_two_leader_changes_keep_the_tasks_framework_and_endpoints():
    world = World()
    world.deploy(service(instances=3, **HTTP))
    before = world.alive(), world.status()["framework_ids"], world.request("GET", "/endpoints")

    for run_s in (1.1, 60):
        world.fail_over()
        world.run_for(run_s)
        assert world.request("GET", "/endpoints") == before[2]

    assert world.launches() == world.alive() == before[0]
    assert list(world.core.cluster.frameworks) == before[1]


def test_unhealthy_instance_leaves_discovery_and_is_replaced():
    world = World()
    world.deploy(service(instances=2, **HTTP))
    sick = world.alive()[0]

    sick.sick = True
    world.run_for(16)
    assert sick.alive
    assert [each["index"] for each in world.endpoints()] == [1]

    world.run_for(70)
    assert not sick.alive
    assert (len(world.endpoints()), world.status()["failures"]) == (2, 1)


def test_ports_reach_the_environment_and_discovery_in_declared_order():
    world = World(1)
    ports = [{"name": "web-ui", "service": 80}, {"name": "admin", "host": 31000, "protocol": "udp"}]
    world.deploy(service(ports=ports))

    env = world.alive()[0].env
    (endpoint,) = world.endpoints(job="web", port="web-ui")
    assert env["PORT"] == env["PORT0"] == env["PORT_web_ui"] == str(endpoint["port"]) != "31000"
    assert env["PORTS"] == f"{env['PORT']},31000"
    assert (env["HOST"], endpoint["host"], endpoint["service"]) == ("h0", "h0", 80)
    (group,) = world.request("GET", "/endpoints", format="prometheus", port="admin")
    assert group["targets"] == ["h0:31000"]


def test_scaling_down_drains_the_highest_indices_and_honours_the_kill_grace():
    world = World()
    world.deploy(service(command="stop_s=inf", instances=3, kill_grace="7s", **HTTP))
    first, *others = world.alive()
    start_s = world.now_s

    world.post("web", "scale", instances=1)
    assert [each["index"] for each in world.endpoints()] == [0]
    world.run_for(20)

    assert world.alive() == [first]
    times = {(round(each.signalled_s - start_s), round(each.ended_s - start_s)) for each in others}
    assert times == {(5, 12)}


def test_stopped_service_stays_stopped_across_a_failover_until_started():
    world = World()
    world.deploy(service(instances=2))

    world.post("web", "stop")
    world.fail_over()
    world.run_for(30)
    assert (world.status()["state"], world.alive()) == ("stopped", [])

    world.post("web", "start")
    world.run_for(15)
    assert (world.status()["state"], len(world.alive())) == ("running", 2)


@pytest.mark.parametrize(
    ("replace_after", "launches"), [("0s", 2), ("20s", 2), ("40s", 1), ("never", 1)]
)
def test_unreachable_instance_is_replaced_only_after_replace_after(replace_after, launches):
    world = World()
    world.deploy(service(replace_after=replace_after, **HTTP))
    host = world.alive()[0].host

    host.partition()
    world.run_for(AGENT_TIMEOUT_S + 15)
    world.fail_over()
    world.run_for(15)
    assert host.name not in [each["host"] for each in world.endpoints()]
    assert len(world.launches()) == launches

    host.heal()
    world.run_for(20)
    assert world.alive() == world.launches()[-1:]
    assert (len(world.endpoints()), world.status()["failures"]) == (1, 0)


@pytest.mark.parametrize("fails_over", [False, True])
def test_only_instance_is_kept_if_its_agent_returns_before_a_replacement_starts(fails_over):
    world = World(1)
    world.deploy(service(replace_after="2s", **HTTP))
    [task] = world.alive()
    task.host.partition()
    world.run_for(AGENT_TIMEOUT_S + 15)
    assert world.status()["tasks"] == []
    if fails_over:
        world.fail_over()

    task.host.heal()
    world.run_for(60)

    assert world.alive() == world.launches() == [task]
    assert len(world.endpoints()) == 1


def test_instance_that_is_never_replaced_moves_once_its_agent_is_marked_gone():
    world = World()
    world.deploy(service(replace_after="never"))
    host = world.alive()[0].host
    host.reboot(down_s=1e6)
    world.run_for(2 * AGENT_TIMEOUT_S)
    world.fail_over()
    world.run_for(10)

    world.mark_gone(host)

    world.until(world.alive, within_s=90)


def test_instance_waits_for_the_lost_agent_of_its_volume():
    world = World()
    world.create_volume(world.hosts["h2"], "db", "db-0")
    world.create_volume(world.hosts["h1"], "db", "db-1")
    world.deploy(service(instances=2, role="db", volume="db-{index}"))

    world.hosts["h2"].reboot(down_s=200)
    world.run_for(190)
    assert world.placement() == ["h1"]
    assert "h2" in world.wait_reason()

    world.run_for(20)
    mounts = [(each.host.name, each.spec.volumes[0].key.volume_id) for each in world.alive()]
    assert mounts == [("h2", "db-0"), ("h1", "db-1")]


def test_maintenance_moves_an_instance_without_an_outage():
    world = World()
    world.deploy(service(**HTTP))
    (old,) = world.alive()

    world.schedule_maintenance(old.host)
    world.run_for(60)

    (new,) = world.alive()
    assert new.host is not old.host
    assert new.started_s + 5 < old.signalled_s
    assert (len(world.launches()), world.status()["failures"]) == (2, 0)


@pytest.mark.parametrize("fields", [{}, {"max_per": {"hostname": 1}}])
def test_maintenance_leaves_an_instance_that_has_nowhere_to_go(fields):
    world = World(1)
    world.deploy(service(**fields))

    world.schedule_maintenance(world.hosts["h0"])
    world.run_for(100)

    assert world.alive() == world.launches()[:1]


def test_drained_instance_is_replaced_at_once_and_is_no_failure():
    world = World()
    world.deploy(service())

    world.drain(world.alive()[0].host)
    world.run_for(0.5)

    assert (len(world.launches()), world.status()["ready"], world.status()["failures"]) == (2, 1, 0)


def test_system_job_starts_on_a_matching_agent_that_joins():
    world = World(0)
    world.add_host(rack="a")
    world.deploy(system(require={"rack": "a"}))

    world.add_host(rack="b")
    world.add_host(rack="a")
    world.run_for(2)

    assert world.placement() == ["h0", "h2"]


def test_system_job_reports_a_full_agent_and_leaves_another_users_old_tasks_alone():
    world = World(2)
    world.deploy(service(instances=8, role="a"))
    world.run_for(60)

    world.apply(system(role="b"))
    world.run_for(60)

    assert set(world.alive()) == set(world.launches("web"))
    assert "1 CPU" in world.wait_reason("logs")


def test_system_job_with_a_priority_preempts_its_owners_batch_work_on_every_agent():
    world = World(2)
    world.apply(batch(command="forever", instances=8))
    world.run_for(120)

    assert world.deploy(system(priority=1)) == "complete"

    assert (world.placement("logs"), len(world.alive("work"))) == (["h0", "h1"], 6)


def test_system_job_updates_one_agent_at_a_time():
    world = World()
    world.deploy(system())

    assert world.deploy(system(command="v2")) == "complete"

    stops = sorted(each.signalled_s for each in world.launches()[:3])
    assert all(b - a >= 10 for a, b in itertools.pairwise(stops))
    assert (world.commands(), world.placement()) == (["v2"] * 3, ["h0", "h1", "h2"])
