"""Requests that must not deploy or repeat more than was asked for."""

import pytest

from mesos_py.errors import Conflict, NotFound
from mesos_py.security.authorization.grants import user_grants
from tests.kit.job_world.world import HTTP, World, batch, service

MANUAL = {"instances": 2, "update": {"canary": 1, "promote": "manual"}, **HTTP}


def test_stopping_and_starting_does_not_promote_a_canary():
    world = World()
    world.deploy(service(**MANUAL))
    world.apply(service(command="v2", **MANUAL))
    world.run_for(15)

    world.post("web", "stop")
    world.until(lambda: not world.alive())
    world.post("web", "start")
    world.until(lambda: world.status()["update"]["state"] == "awaiting_promotion")

    assert world.commands() == ["v1", "v1", "v2"]


def test_promotion_is_refused_until_the_canaries_are_ready():
    world = World()
    world.deploy(service(**MANUAL))
    world.apply(service(command="v2", cpus=99, **MANUAL))
    world.run_for(5)

    with pytest.raises(Conflict, match="only 0 of 1 canaries are ready"):
        world.post("web", "promote")


def test_rollback_undoes_a_label_change_without_deploying_older_code():
    world = World()
    for each in (service(), service(command="v2"), service(command="v2", labels={"a": "b"})):
        world.deploy(each)

    change = world.post("web", "rollback")
    world.finish_update()

    assert (change["restored"], [each["field"] for each in change["diff"]]) == (2, ["labels.a"])
    assert len(world.launches()) == 2


def test_scaling_continues_the_update_that_is_running():
    world = World()
    world.apply(service())

    world.post("web", "scale", instances=2)

    update = world.status()["update"]
    assert (update["first_version"], update["version"]) == (1, 2)


def test_update_skips_an_unreachable_instance_if_replace_after_is_never():
    world, fields = World(), {"instances": 3, "replace_after": "never"}
    world.deploy(service(**fields))
    world.alive()[0].host.partition()
    world.until(lambda: any(each["state"] == "unreachable" for each in world.status()["tasks"]))

    world.apply(service(command="v2", **fields))
    world.run_for(60)

    assert [each.command for each in world.alive()] == ["v1", "v2", "v2"]


@pytest.mark.parametrize(
    ("fields", "run"), [({"delete_after": "30d"}, None), ({"retries": 2}, None), ({"cpus": 2}, 2)]
)
def test_succeeded_job_runs_again_only_for_a_new_task_as_its_dry_run_says(fields, run):
    world = World()
    world.apply(batch())
    world.finish_run()

    assert world.apply(batch(**fields), dry_run=True)["run"] == run
    assert world.apply(batch(**fields))["run"] == (run or 1)


def test_dry_run_warns_of_a_stopped_run_and_of_unknown_attributes():
    world = World()
    world.apply(batch(command="forever"))

    assert world.apply(batch(instances=2, spread="zoen"), dry_run=True)["warnings"] == [
        "this version stops run 1 and starts again at index 0",
        "spread: no agent has the attribute 'zoen'",
    ]


def test_teardown_leaves_a_succeeded_job_unchanged():
    world = World()
    world.apply(batch())
    world.finish_run()

    world.teardown(*world.status("work")["framework_ids"])
    world.run_for(5)

    assert (world.status("work")["state"], world.apply(batch())["changed"]) == ("succeeded", False)


def test_attempt_to_delete_a_hidden_job_is_audited():
    world = World()
    world.set_acls(**{name: user_grants(name, [name], [name]) for name in ("alice", "bob")})
    world.principal = "alice"
    world.apply(service(role="alice", user="alice"))

    world.principal = "bob"
    with pytest.raises(NotFound):
        world.delete("web")

    assert [each["principal"] for each in world.audit if each["outcome"] == "denied"] == ["bob"]


@pytest.mark.parametrize("command", ["grep \bfoo", ["grep", "\bfoo"]])
def test_backspace_in_a_command_gives_a_warning(command):
    assert (
        "is a backspace" in World().apply(batch(paused=True) | {"command": command})["warnings"][0]
    )
