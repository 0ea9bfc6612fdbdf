"""Test deployments, tasks and the launch queue."""

import pytest

from tests.kit.job_world.marathon import CHECKED, Marathon, app
from tests.kit.job_world.world import service

pytestmark = pytest.mark.long

CRASHING = {"cmd": "v2 run_s=0.1 code=1"}


def states(world):
    return [each["state"] for each in world.app()["tasks"]]


def test_only_ready_tasks_are_running_during_an_update():
    world = Marathon().create(app(**CHECKED))

    world.put({"cmd": "v2 healthy_s=4"})
    world.run_for(3)
    assert states(world) == ["TASK_RUNNING", "TASK_STAGING"]
    assert len(world.get("/tasks", status="staging")["tasks"]) == 1

    world.run_for(3)
    found = world.app(embed="app.taskStats")
    assert states(world) == ["TASK_KILLING", "TASK_RUNNING"]
    assert [each["healthCheckResults"][0]["alive"] for each in found["tasks"]] == [False, True]
    assert (found["tasksRunning"], found["tasksHealthy"], found["tasksStaged"]) == (1, 1, 0)
    assert found["taskStats"]["withLatestConfig"]["stats"]["counts"]["healthy"] == 1
    (new,) = world.endpoints()
    assert (
        world.get("/tasks", accept="text/plain") == f"web\t10000\t{new['host']}:{new['port']}\t\n"
    )


def test_failed_deployment_stays_listed_and_locks_the_app_across_a_failover():
    world = Marathon().create(app())
    deployment = world.put(CRASHING)
    world.run_for(20)

    world.fail_over()

    reply, found = world.send("PUT", "/apps/web", {"cmd": "v3"}), world.app()
    assert (reply.status, reply.content["deployments"]) == (409, [{"id": deployment}])
    assert found["lastTaskFailure"]["version"] == found["version"]
    assert world.commands() == ["v1"]
    assert [world.put({"cmd": "v3"}, force="True")] == world.deployments() != [deployment]


def test_bulk_deployment_is_listed_until_its_last_app_is_ready():
    world = Marathon()
    reply = world.ok("PUT", "/apps", [app(cpus=8, dependencies=["/db"]), app("db")])
    world.run_for(10)

    (listed,) = world.get("/deployments")

    assert (listed["id"], listed["affectedApps"]) == (reply["deploymentId"], ["/db", "/web"])
    assert [each["app"] for each in listed["currentActions"]] == ["/web"]


def test_deleting_a_deployment_restores_changed_apps_and_removes_created_ones():
    world = Marathon().create(app(), app("same"))
    before = world.alive()
    reply = world.ok("PUT", "/apps", [app(instances=2, **CRASHING), app("new"), app("same")])
    world.run_for(5)

    world.ok("DELETE", f"/deployments/{reply['deploymentId']}")
    world.finish()

    assert (world.ids(), world.alive()) == (["/same", "/web"], before)


@pytest.mark.parametrize("force", [False, True])
def test_repeated_put_leaves_the_running_deployment_alone(force):
    world = Marathon().create(app())
    deployment = world.put(CRASHING)

    for pause_s in (0, 20):
        world.run_for(pause_s)
        assert [world.put(CRASHING, force=force)] == world.deployments() == [deployment]

    world.ok("DELETE", f"/deployments/{deployment}")
    world.finish()
    assert (world.app()["cmd"], world.commands()) == ("v1", ["v1"])


def test_bulk_put_leaves_an_unchanged_app_in_its_deployment():
    world = Marathon().create(app())
    first = world.put(CRASHING)

    second = world.ok("PUT", "/apps", [app(**CRASHING), app("new")])["deploymentId"]

    assert sorted(world.deployments()) == sorted([first, second])


@pytest.mark.parametrize("later", [{"cmd": "v3 run_s=0.1 code=1"}, {"instances": 1}, None])
@pytest.mark.parametrize("times", [1, 12])
def test_deleting_a_deployment_skips_versions_that_never_worked(later, times):
    world = Marathon().create(app(instances=2))
    before = world.alive()
    world.put(CRASHING)
    for number in range(times):
        if later is None:
            world.ok("POST", "/apps/web/restart", force=True)
        else:
            world.put(later | {"labels": {"try": str(number)}}, force=True)
    world.fail_over()

    world.ok("DELETE", f"/deployments/{world.deployments()[0]}")
    world.finish()

    assert (world.commands(), world.alive()[0]) == (["v1", "v1"], before[0])


def test_deleting_the_deployment_of_a_rollback_does_not_restore_the_broken_version():
    world = Marathon().create(app(cmd="v1 healthy_s=5", **CHECKED))
    deployment = world.put(CRASHING)
    world.alive()[0].exit(1)

    undo = world.ok("DELETE", f"/deployments/{deployment}")["deploymentId"]
    world.ok("DELETE", f"/deployments/{undo}")
    world.finish()

    assert world.commands() == ["v1 healthy_s=5"]


def test_deleting_the_deployment_of_a_restart_keeps_the_remaining_tasks():
    world = Marathon().create(app(cmd="v1 healthy_s=5", instances=2, **CHECKED))
    before = world.alive()

    deployment = world.ok("POST", "/apps/web/restart")["deploymentId"]
    world.ok("DELETE", f"/deployments/{deployment}")
    world.finish()

    assert world.alive() == before


def test_job_rollback_keeps_scaling_by_put_and_does_not_undo_a_put_of_a_version():
    world = Marathon().create(app(instances=2))
    for change in ({"cmd": "v2"}, {"cmd": "v3"}, {"instances": 4}):
        world.put(change)
        world.finish()

    world.post("web", "rollback")
    world.finish()
    assert world.commands() == ["v2"] * 4

    world.put({"version": min(world.get("/apps/web/versions")["versions"])})
    world.finish()
    assert not world.post("web", "rollback")["changed"]
    assert world.commands() == ["v1"] * 2


def test_deleting_a_deployment_never_removes_a_job_from_a_file():
    world = Marathon(0)
    world.apply(service())

    assert world.send("DELETE", f"/deployments/{world.deployments()[0]}").status == 409


def test_forced_cancel_stops_replacing_tasks_until_the_next_put():
    world = Marathon().create(app(instances=3, upgradeStrategy={"maximumOverCapacity": 0}))
    deployment = world.put({"cmd": "v2"})
    world.run_for(1)

    assert world.send("DELETE", f"/deployments/{deployment}", force=True).status == 202
    world.run_for(40)
    assert (world.deployments(), world.commands()) == ([], ["v1", "v1", "v2"])

    world.put({})
    world.finish()
    assert world.commands() == ["v2"] * 3


def test_restart_replaces_every_task():
    world = Marathon().create(app(instances=2))

    reply = world.ok("POST", "/apps/web/restart")
    assert world.get("/deployments")[0]["currentActions"][0]["action"] == "RestartApplication"
    world.finish()

    assert [each["version"] for each in world.app()["tasks"]] == [reply["version"]] * 2
    assert len(world.launches()) == 4


def test_deleted_app_disappears_and_can_be_created_while_its_tasks_drain():
    world = Marathon().create(app())

    reply = world.ok("DELETE", "/apps/web")
    assert (world.ids(), world.deployments()) == ([], [reply["deploymentId"]])

    world.create(app())
    assert [each.alive for each in world.launches()] == [False, True]


def test_killed_task_is_replaced_without_counting_as_a_failure():
    world = Marathon().create(app(instances=2))
    victim, other = world.alive()

    (task,) = world.ok("DELETE", "/apps/web/tasks", host=victim.host.name)["tasks"]
    world.run_for(10)

    assert (task["id"], victim.alive, other.alive) == (victim.task_id, False, True)
    assert states(world) == ["TASK_RUNNING"] * 2
    assert "lastTaskFailure" not in world.app()


@pytest.mark.parametrize("indices", [[0], [3], [0, 3], [1, 2], [0, 1, 2, 3]])
def test_kill_with_scale_ends_exactly_the_named_tasks_even_if_repeated(indices):
    world = Marathon().create(app(instances=4))
    ids = [world.alive()[each].task_id for each in indices]

    for _ in range(2):
        world.ok("POST", "/tasks/delete", {"ids": ids}, scale=True, force=True)
    world.fail_over()
    world.finish()

    assert {each.task_id for each in world.launches() if not each.alive} == set(ids)
    assert len(world.launches()) == 4
    assert world.app()["instances"] == 4 - len(ids)


def test_kill_with_scale_keeps_the_indices_of_a_job_file():
    world = Marathon()
    world.deploy(service(instances=2))

    replies = [
        world.send("DELETE", f"/apps/web/tasks/{p.task_id}", scale=True) for p in world.alive()
    ]

    assert [each.status for each in replies] == [422, 200]


def test_queue_shows_backoff_until_it_is_reset():
    world = Marathon()
    world.ok("PUT", "/apps", [app("big", cpus=9, instances=3), app(backoffFactor=2, **CRASHING)])
    world.run_for(20)
    (big, web), launches = world.get("/queue")["queue"], len(world.launches())

    assert world.send("DELETE", "/queue/web/delay").status == 204
    world.run_for(0.5)

    assert (big["count"], big["delay"]) == (3, {"timeLeftSeconds": 0, "overdue": True})
    assert web["delay"]["timeLeftSeconds"] > 5
    assert len(world.launches()) == launches + 1


def test_dependencies_delay_an_app_only_while_they_are_being_deployed():
    world = Marathon().create(app("idle", instances=0))
    web = app(dependencies=["/idle", "/missing", "/group"])

    reply = world.send("PUT", "/apps", [web, app("group/db", "healthy_s=5", **CHECKED)])
    world.run_for(4)
    assert world.alive("web") == []
    world.run_for(6)

    assert (world.deployments(), len(world.alive("web"))) == ([], 1)
    assert reply.headers["Warning"].count("does not exist") == 1


def test_drain_after_a_failover_leaves_load_balancers_time_to_reconnect():
    world = Marathon().create(app())
    world.put({"cmd": "v2"})

    world.fail_over()

    world.run_for(20)
    assert world.commands() == ["v1", "v2"]
    world.run_for(10)
    assert world.commands() == ["v2"]


@pytest.mark.parametrize("stuck", [{"cpus": 9}, CRASHING])
def test_separate_deployment_of_a_dependency_does_not_delay_an_update(stuck):
    world = Marathon().create(app("db"), app(dependencies=["/db"]))
    deployment = world.put(stuck, "db")

    world.put({"cmd": "v2"})
    world.run_for(30)

    assert world.deployments() == [deployment]


def test_dependency_through_an_unchanged_app_orders_a_deployment():
    world = Marathon().create(app("db"), app("api", dependencies=["db"]))

    world.ok("PUT", "/apps", [app(dependencies=["api"]), app("db", cpus=9)])
    world.run_for(30)

    assert world.alive("web") == []


@pytest.mark.parametrize("run_s", [0, 0.5])
def test_worker_that_exits_cleanly_at_once_completes_its_deployment(run_s):
    world = Marathon().create(app(instances=3))
    old, read = world.alive(), world.stream(event_type="deployment_failed")

    world.put({"cmd": f"run_s={run_s} code=0"})
    world.finish()

    assert not any(each.alive for each in old)
    assert read() == []


def test_crashing_app_without_a_check_is_suspended_without_force():
    world = Marathon()
    world.ok("POST", "/apps", app(**CRASHING))
    world.run_for(5)

    world.put({"instances": 0})
    world.finish()

    assert world.alive() == []


def test_task_is_killed_under_the_app_id_that_go_marathon_derives():
    world = Marathon().create(app("shop/web"))
    task_id = world.alive()[0].task_id
    name = task_id.rpartition(".")[0].replace("_", "/")

    assert world.ok("DELETE", f"/apps/{name}/tasks/{task_id}")["task"]["state"] == "TASK_KILLING"
