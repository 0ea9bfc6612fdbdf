"""Test that a service stays with its named volumes, and the warnings about mounts."""

import pytest

from frameworks.jobs.core.spec import parse_job
from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import World, batch, service

pytestmark = pytest.mark.long


def wiki(command="v1", name="web", mount="volume:pages:/pages", **fields):
    return service(name, command, image="i", mounts=[mount], **fields)


@pytest.fixture
def world():
    made = World()
    assert made.deploy(wiki()) == "complete"
    # A service without data would now prefer this larger agent.
    made.add_host(16)
    return made


@pytest.mark.parametrize("update", [{}, {"surge": 1, "unavailable": 0}])
def test_update_stops_the_old_task_and_then_starts_on_the_same_agent(world, update):
    world.fail_over()
    assert world.deploy(wiki("v2", update=update)) == "complete"

    old, new = world.launches()
    assert (new.host, new.launched_s >= old.ended_s) == (old.host, True)


def test_cache_moves_and_overlaps_like_a_service_without_volumes(world):
    assert world.apply(wiki(mount="volume:pages:/pages:cache"))["restarts"] == 0
    assert world.deploy(wiki("v2", mount="volume:pages:/pages:cache")) == "complete"

    old, new = world.launches()
    assert (new.host.name, new.launched_s < old.ended_s) == ("h3", True)


@pytest.mark.parametrize("name", ["web", "renamed"])
def test_service_that_is_created_again_finds_its_data(world, name):
    world.delete("web")
    world.until(lambda: not world.names())
    world.deploy(wiki(name=name))

    assert len({each.host for each in world.launches()}) == len(world.alive()) == 1


def test_instance_waits_for_its_drained_agent(world):
    world.drain(host := world.alive()[0].host, 60)
    world.run_for(120)
    assert "volume is on that agent" in world.wait_reason()

    world.reactivate(host)
    world.until(world.alive)
    assert world.alive()[0].host is host


def test_instance_leaves_a_gone_agent_only_after_its_volume_is_forgotten(world):
    world.mark_gone(world.alive()[0].host)
    world.run_for(120)
    assert len(world.launches()) == 1
    assert "`mesos-py job forget-volume web/0" in world.wait_reason()

    world.request("POST", "/volumes:forget", {"id": "web/0"})
    world.until(lambda: len(world.launches()) == 2)


def test_running_service_without_a_record_gets_one_after_an_upgrade(world):
    state = world.shell.core.state
    state.volumes.erase(state.journal, *state.volumes)
    world.apply(batch("flush", paused=True))
    world.fail_over()
    world.run_for(10)

    assert [(e["id"], e["named_volumes"]) for e in world.volumes()] == [("web/0", ["pages"])]


@pytest.mark.parametrize("dry_run", [True, False])
@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (wiki(mount="pgdata:/db"), "use 'volume:pgdata:/db'"),
        (wiki(mount="./library:/db"), "'./library' is a directory in the sandbox"),
        (wiki(instances=2), "only if they run on the same agent"),
        (wiki(update={"surge": 2}), "overrules update.surge"),
        (wiki(update={"canary": 1}), "a canary uses named volume 'pages'"),
        (batch(image="i", mounts=["volume:pages:/p"]), "each agent has its own"),
        (wiki(), ""),
        (wiki(mount="/srv:/db"), ""),
        (wiki(mount="conf:/etc/app:ro"), ""),
        (wiki(mount="volume:a:/a:ro,cache", instances=2), ""),
        (wiki(mount="data/db:/db", volume={"id": "a", "path": "data", "size": "1MB"}), ""),
    ],
)
def test_apply_warns_of_a_mount_that_may_lose_data(job, expected, dry_run):
    found = [e for e in World().apply(job, dry_run=dry_run)["warnings"] if e.startswith("mounts")]

    assert [expected in each for each in found] == [True] * bool(expected)


@pytest.mark.parametrize("mount", ["/srv:/a:cache", "data:/a:cache", "volume:a:/a:cached"])
def test_only_a_named_volume_can_be_a_cache(mount):
    with pytest.raises(InvalidValue, match="mounts"):
        parse_job(wiki(mount=mount))


def test_service_that_switches_to_another_services_volume_goes_to_that_data(world):
    world.deploy(wiki(name="other", mount="volume:own:/pages"))
    assert world.alive("other")[0].host.name == "h3"

    world.deploy(wiki(name="other"))

    assert world.alive("other")[0].host is world.alive("web")[0].host


def test_service_stays_where_it_ran_when_its_cache_becomes_state():
    world = World()
    world.deploy(wiki(mount="volume:pages:/pages:cache"))
    world.add_host(16)

    world.deploy(wiki("v2"))

    assert len({each.host for each in world.launches()}) == 1


def test_forgetting_a_volume_also_drops_the_record_of_its_deleted_service(world):
    world.delete("web")
    world.until(lambda: not world.names())
    world.deploy(wiki(name="renamed"))
    world.drain(world.alive()[0].host)
    world.run_for(30)

    world.request("POST", "/volumes:forget", {"id": "renamed/0"})

    world.until(world.alive)
