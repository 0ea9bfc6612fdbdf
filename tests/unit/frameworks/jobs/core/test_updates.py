"""Test rolling updates, canaries and rollbacks."""

import pytest

from mesos_py.errors import Conflict, InvalidValue
from tests.kit.job_world.world import HTTP, World, service

pytestmark = pytest.mark.long

CRASHES = "run_s=1 code=1"


def web(command="v1", **fields):
    return service(command=command, **{"instances": 3, **HTTP, **fields})


def deployed(**fields):
    world = World()
    assert world.deploy(web(**fields)) == "complete"
    return world


def test_version_that_never_becomes_healthy_is_rolled_back_by_the_deadline():
    world = deployed()

    broken = web("healthy_s=inf", health={"http": "/", "grace": "1h"}, update={"deadline": "60s"})
    world.apply(broken)
    world.run_for(59)
    assert world.status()["update"]["state"] == "rolling"
    world.run_for(8)

    assert world.status()["update"]["state"] == "rolled_back"
    assert world.commands() == ["v1"] * 3
    assert world.history()["versions"][0]["cause"] == "automatic rollback"


def test_old_instances_keep_serving_while_new_ones_fail_their_checks():
    world = deployed()
    old, endpoints = world.alive(), world.endpoints()

    assert world.deploy(web("healthy_s=inf")) == "rolled_back"

    assert (world.alive(), world.status()["failures"]) == (old, 3)
    assert [each["task_id"] for each in world.endpoints()] == [
        each["task_id"] for each in endpoints
    ]


def test_rollback_without_the_old_artifact_halts_and_keeps_the_survivors():
    world = deployed(uris=["/v1.tgz"])
    old = world.alive()
    world.missing_uris.add("/v1.tgz")

    assert world.deploy(web(CRASHES, update={"surge": 0, "unavailable": 1})) == "halted"
    world.run_for(60)

    assert sum(each.serving for each in old) == 2


def test_new_instance_that_exits_with_zero_counts_as_a_failure():
    world = deployed()

    assert world.deploy(web("run_s=3 code=0")) == "rolled_back"

    assert world.status()["failures"] == 3


@pytest.mark.parametrize(
    "fields", [{"max_per": {"hostname": 1}}, {"ports": [{"name": "http", "host": 31000}]}]
)
def test_update_completes_with_one_instance_on_every_host(fields):
    world = deployed(**fields)

    assert world.deploy(web("v2", **fields)) == "complete"

    assert (world.commands(), world.placement()) == (["v2"] * 3, ["h0", "h1", "h2"])


def test_update_in_a_full_cluster_uses_its_unavailable_budget():
    world = deployed(cpus=4)

    assert world.deploy(web("v2", cpus=4, update={"surge": 1, "unavailable": 1})) == "complete"


@pytest.mark.parametrize(
    "fields",
    [{}, {"labels": {"a": "b"}}, {"update": {"surge": 2}, "drain": "1s", "replace_after": "1m"}],
)
def test_same_file_or_new_labels_or_policies_restart_nothing(fields):
    world = deployed()

    change = world.apply(web(**fields))
    world.run_for(30)

    assert (change["changed"], change["restarts"]) == (bool(fields), 0)
    assert len(world.alive()) == len(world.launches()) == 3


def test_update_completes_despite_a_lost_agent_and_kills_its_task_on_return():
    world = deployed()
    stale = world.alive()[1]
    stale.host.partition()

    world.apply(web("v2"))
    world.until(lambda: world.status()["update"]["state"] == "complete")
    world.fail_over()
    world.run_for(30)
    assert stale.alive
    stale.host.heal()
    world.run_for(10)

    assert world.commands() == ["v2"] * 3


def test_load_balancer_with_stale_endpoints_fails_no_request_during_an_update():
    world = deployed()

    world.apply(web("v2 healthy_s=8"))
    while world.status()["state"] == "updating":
        backends = [world.processes[each["task_id"]] for each in world.endpoints()]
        world.run_for(4)
        assert len(backends) >= 3
        assert all(each.serving for each in backends)

    assert world.finish_update() == "complete"


@pytest.mark.parametrize("hosts", [8, pytest.param(100, marks=pytest.mark.extended)])
def test_update_completes_by_retrying_away_from_one_bad_host(hosts):
    world = World(hosts, checked=False)
    world.deploy(service(instances=hosts))
    world.hosts["h1"].broken = True

    assert world.deploy(service(command="v2", instances=hosts)) == "complete"

    assert world.commands() == ["v2"] * hosts


def test_canaries_wait_for_manual_promotion_beyond_the_deadline_and_a_failover():
    world = deployed()

    world.apply(web("v2", update={"canary": 2, "promote": "manual", "deadline": "30s"}))
    world.run_for(40)
    world.fail_over()
    world.run_for(40)
    assert world.status()["update"]["state"] == "awaiting_promotion"
    assert world.commands() == ["v1"] * 3 + ["v2"] * 2
    assert sum(task["canary"] for task in world.status()["tasks"]) == 2

    world.post("web", "promote")
    assert world.finish_update() == "complete"
    assert len(world.launches()) == 6


def test_canary_is_promoted_after_stable_for():
    world = deployed()

    world.apply(web("v2", update={"canary": 1, "surge": 3, "stable_for": "30s"}))
    world.run_for(30)
    assert (world.status()["update"]["state"], len(world.launches())) == ("canary", 4)

    assert world.finish_update() == "complete"


def test_failing_canary_stops_no_old_instance():
    world = deployed()
    old = world.alive()

    assert world.deploy(web(CRASHES, update={"canary": 1, "unavailable": 2})) == "rolled_back"

    assert world.alive() == old


def test_promotion_without_canaries_is_a_conflict():
    with pytest.raises(Conflict):
        deployed().post("web", "promote")


@pytest.mark.parametrize("automatic", [True, False])
def test_rollback_skips_the_canary_phase(automatic):
    update = {"canary": 1, "promote": "manual", "failures": 1}
    world = deployed(update=update)
    world.apply(web("v2", update=update))
    world.run_for(15)
    world.post("web", "promote")
    world.until(lambda: world.commands().count("v1") == 1)

    if automatic:
        world.launches()[-1].exit(1)
    else:
        world.post("web", "rollback")
    world.finish_update()

    assert world.commands() == ["v1"] * 3


@pytest.mark.parametrize("count", [1, 4])
def test_automatic_rollback_undoes_the_count_of_the_rejected_file(count):
    world = deployed()

    assert world.deploy(web(CRASHES, instances=count)) == "rolled_back"

    assert world.commands() == ["v1"] * 3


def test_first_version_that_fails_is_reported_and_keeps_retrying():
    world = World()
    world.missing_uris.add("/v1.tgz")

    assert world.deploy(web(uris=["/v1.tgz"])) == "failed"
    world.missing_uris.clear()

    world.until(lambda: world.status()["state"] == "running")


def test_failed_update_without_rollback_keeps_the_old_instances():
    world = deployed()
    old = world.alive()

    assert world.deploy(web(CRASHES, update={"rollback": False})) == "failed"
    world.run_for(60)

    assert world.status()["version"] == 2
    assert all(each.serving for each in old)


def test_newest_apply_supersedes_a_running_update():
    world = deployed()
    world.apply(web("v2"))
    world.run_for(20)

    assert world.deploy(web("v3")) == "complete"

    assert world.commands() == ["v3"] * 3


def test_unready_instances_are_replaced_first():
    world = deployed(health={"http": "/", "failures": 1, "restart_after": "never"})
    world.alive()[1].sick = True
    world.run_for(6)

    world.deploy(web("v2", update={"surge": 0, "unavailable": 1}))

    assert world.launches()[3].index == 1


def test_restart_replaces_every_instance():
    world = deployed()

    world.post("web", "restart")

    assert world.finish_update() == "complete"
    assert set(world.alive()) == set(world.launches()[3:])


def test_outage_of_the_scheduler_does_not_fail_an_update():
    world = deployed()
    world.apply(web("v2", update={"deadline": "60s"}))

    world.fail_over(down_s=120)

    assert world.finish_update() == "complete"


def test_history_keeps_ten_versions_including_the_stable_one():
    world = deployed()

    for number in range(14):
        world.apply(web(f"v{number} healthy_s=inf"))

    versions = world.history()["versions"]
    assert len(versions) == 10
    assert (versions[-1]["version"], versions[-1]["stable"]) == (1, True)


def test_service_starts_once_its_dependency_is_ready():
    world = World()
    world.apply(service("db", "healthy_s=20", **HTTP))

    world.apply(service(after=["db"]))
    world.run_for(19)
    assert (world.status()["update"]["state"], world.launches("web")) == ("waiting", [])
    assert "db" in world.wait_reason()

    assert world.finish_update() == "complete"


def test_dependency_cycle_is_refused():
    world = World()
    world.apply(service("a"))
    world.apply(service("b", after=["a"]))

    with pytest.raises(InvalidValue, match="cycle"):
        world.apply(service("a", after=["b"]))


def test_new_port_labels_reach_discovery_without_a_restart():
    world = deployed()

    change = world.apply(web(ports=[{"name": "http", "service": 80, "labels": {"a": "b"}}]))

    assert (change["changed"], change["restarts"]) == (True, 0)
    assert [(each["service"], each["labels"]) for each in world.endpoints()] == [
        (80, {"a": "b"})
    ] * 3


def test_update_during_an_outage_of_all_agents_still_waits_for_promotion():
    world = deployed()
    for host in world.hosts.values():
        host.reboot(down_s=40)
    world.run_for(30)

    world.apply(web("v2", update={"canary": 1, "promote": "manual"}))
    world.run_for(40)

    assert world.commands() == ["v1", "v1", "v1", "v2"]


@pytest.mark.parametrize("limits", [{}, {"surge": 0, "unavailable": 1}])
def test_grace_period_of_old_instances_does_not_count_towards_the_deadline(limits):
    world, fields = World(), {"kill_grace": "2m", "update": {"deadline": "30s", **limits}}
    world.deploy(web("v1 stop_s=80", instances=2, **fields))

    assert world.deploy(web("v2", instances=2, **fields)) == "complete"


@pytest.mark.parametrize("mistake", [{"cpus": 500}, {"require": {"hostname": "nowhere"}}])
def test_update_that_fits_no_agent_stops_no_instance(mistake):
    world, policy = World(), {"surge": 0, "unavailable": 1, "deadline": "30s"}
    world.deploy(web("v1", update=policy))

    assert world.deploy(web("v2", update=policy, **mistake)) == "rolled_back"

    assert world.alive() == world.launches()
    assert "no agent that matches" in world.status()["update"]["message"]
