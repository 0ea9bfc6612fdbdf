"""Preparing an instance's successor, and reloading edited templates without a restart."""

import pytest

from tests.kit.job_world.world import World, service, system

pytestmark = pytest.mark.long

FIXED = {"ports": [{"name": "http", "host": 31005}]}
VOLUME = {"volume": {"id": "data", "path": "data", "size": 10}}
BROKEN = "{{ 1 // 0 }}"


def proxy(text, on_change="HUP", kind=service, **fields):
    return kind("web", templates=[{"path": "f", "text": text, "on_change": on_change}], **fields)


def deployed(job, **options):
    world = World(**options)
    world.deploy(job)
    return world


def texts(world):
    return [each.rendered[0] for each in world.alive()]


@pytest.mark.parametrize("fields", [FIXED, VOLUME])
def test_instance_serves_during_the_pull_and_its_successor_uses_the_same_agent(fields):
    world = deployed(service(image="app:1", **fields), hosts=1)
    [old] = world.alive()
    world.add_host(cpus=16)
    old.host.pull_s = 100

    world.apply(service(image="app:2", **fields))
    world.run_for(40)
    world.fail_over()
    world.run_for(40)

    assert old.serving
    assert "its agent prepares the new image" in world.wait_reason()
    assert world.finish_update() == "complete"
    assert [each.host for each in world.launches()] == [old.host] * 2


def test_successor_that_does_not_fit_the_prepared_agent_starts_elsewhere():
    world = deployed(service(image="app:1", **FIXED), hosts=1)
    large = world.add_host(cpus=16)
    world.deploy(service(image="app:2", cpus=8, **FIXED))
    assert [each.host for each in world.alive()] == [large]


@pytest.mark.parametrize(
    ("job", "message"),
    [
        (proxy(BROKEN), "line 1"),
        (proxy(BROKEN, "restart"), "line 1"),
        (proxy("a", uris=["/missing"]), "failed to fetch"),
        (proxy("a", update={"deadline": "15s"}, image="huge"), "its agent prepares"),
    ],
)
def test_failed_preparation_rolls_back_without_touching_the_instance(job, message):
    world = deployed(proxy("a", **FIXED))
    [old] = world.alive()
    world.missing_uris.add("/missing")
    old.host.pull_s = 30

    world.apply(job | FIXED)

    assert world.finish_update() == "rolled_back"
    assert message in world.status()["update"]["message"]
    world.run_for(100)
    assert (world.launches(), old.serving, texts(world)) == ([old], True, ["a"])


@pytest.mark.parametrize("fields", [{"instances": 3}, FIXED | {"instances": 3}, {"kind": system}])
def test_edit_reloads_one_instance_at_a_time_and_can_be_rolled_back(fields):
    world = deployed(proxy("a", cpus=3, **fields))
    plan = world.apply(proxy("b", cpus=3, **fields), dry_run=True)
    assert (plan["restarts"], plan["reloads"], plan["unplaced"]) == (0, 3, 0)

    world.apply(proxy("b", cpus=3, **fields))
    world.run_for(8)
    assert texts(world) == ["b", "a", "a"]
    assert (world.finish_update(), texts(world)) == ("complete", ["b"] * 3)

    world.post("web", "rollback")
    world.finish_update()
    assert (texts(world), len(world.launches())) == (["a"] * 3, 3)


@pytest.mark.parametrize("rolls_back", [False, True])
@pytest.mark.parametrize("steps", range(10))
def test_failover_at_any_step_of_an_edit_leaves_the_current_text(steps, rolls_back):
    world = deployed(proxy("a", instances=2))
    world.latency_s = 0.1
    world.apply(proxy("b", instances=2))
    world.run_for(steps * 0.05)

    world.fail_over()
    if rolls_back:
        world.post("web", "rollback")

    assert world.finish_update() == "complete"
    assert (texts(world), len(world.launches())) == (["a" if rolls_back else "b"] * 2, 2)


def test_crash_after_a_reload_rolls_back_before_other_instances_reload():
    fields = {"instances": 2, "update": {"failures": 1}}
    world = deployed(proxy("a", **fields))
    first, second = world.alive()
    world.apply(proxy("b", **fields))
    world.until(lambda: first.rendered == ["b"])

    first.exit(1)

    assert world.finish_update() == "rolled_back"
    assert (texts(world), second.refreshes) == (["a", "a"], 0)


@pytest.mark.parametrize(
    "job",
    [
        proxy("b", command="v2"),
        proxy("b", priority=5),
        proxy("b", "USR1"),
        proxy("#!/bin/sh"),
        proxy("b", update={"canary": 1}),
    ],
)
def test_edit_with_another_change_restarts_as_the_dry_run_says(job):
    world = deployed(proxy("a"))
    assert world.apply(job, dry_run=True)["restarts"] == 1
    world.deploy(job)
    assert len(world.launches()) == 2


def test_edit_does_not_cancel_a_restart():
    world = deployed(proxy("a", instances=3))
    before = world.alive()
    world.post("web", "restart")
    world.deploy(proxy("b", instances=3))
    assert not any(each.alive for each in before)
