"""Batch work on an unreachable agent waits for that agent, and never runs twice at once."""

import pytest

from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import batch, service
from tests.unit.frameworks.jobs.core.test_notifications import World

OUTAGE_S = 120
GANG = {"instances": 2, "gang": True, "spread": "hostname"}


def cut_off(world):
    """Cut off the agent of the newest task until it is unreachable, and return the task."""
    world.run_for(2)
    process = world.alive()[-1]
    process.host.partition()
    world.run_for(OUTAGE_S)
    return process


def requeue_unreachable(world, name):
    count = world.post(name, "requeue-unreachable")["count"]
    world.run_for(5)
    return count


@pytest.fixture
def world():
    return World()


@pytest.mark.parametrize("fields", [{}, GANG, {"schedule": {"every": "1m"}}])
def test_run_is_taken_back_after_an_outage_with_restarts(world, fields):
    world.apply(batch(command="train", **fields))
    world.until(world.alive)
    process = cut_off(world)
    first = world.launches()

    for restart in (world.shell.crash, world.fail_over):
        restart()
        world.run_for(OUTAGE_S)
    process.host.heal()
    world.run_for(20)

    assert world.launches() == world.alive() == first
    assert (process.signals, world.status("work")["running"]) == ([], len(first))


def test_run_waits_for_an_agent_that_misses_a_failover(world):
    world.submit("train")
    world.run_for(2)
    world.alive()[0].host.partition()
    world.fail_over()
    world.run_for(2 * OUTAGE_S)
    assert len(world.launches()) == 1


def test_preemptible_run_is_replaced(world):
    world.submit("train", preemptible=True)
    cut_off(world)
    assert (len(world.alive()), world.queued()) == (2, [])


@pytest.mark.parametrize("fails_over", [False, True])
@pytest.mark.parametrize("event", ["reboot", "gone", "new ID"])
def test_run_starts_again_once_its_task_is_known_to_be_gone(world, event, fails_over):
    number = world.submit("train")
    host = cut_off(world).host
    if fails_over:
        world.fail_over()
        world.run_for(20)

    if event == "reboot":
        host.reboot()
    elif event == "gone":
        world.mark_gone(host)
    else:
        host.reboot(wipe=True)
    world.run_for(60)

    assert (len(world.launches()), world.column(number, "state", "cause")) == (
        2,
        [("running", None)],
    )


def test_status_queue_and_one_notification_name_both_commands(world):
    number = world.submit("train", **GANG)
    host, job = cut_off(world).host.name, world.get(number)["job"]
    world.fail_over()
    world.run_for(OUTAGE_S)

    [row] = world.queue()
    [mail] = world.queued("body")
    assert (row.run_state, row.state) == ("out of contact", "blocked")
    assert row.reason == "the master has no connection to its agent"
    assert world.column(number, "cause") == ["unreachable"]
    for text in (row.detail, mail, world.get(number)["message"], world.wait_reason(job)):
        assert f"mesos-py job requeue {number} --unreachable" in text
        assert f"mesos-py gone {host}" in text


@pytest.mark.parametrize("rerun", [True, False])
def test_owner_requeues_only_the_unreachable_index(world, rerun):
    world.apply(batch(command="train", instances=2, spread="hostname", rerun=rerun))
    lost = cut_off(world)
    other = world.alive()[0]

    assert (requeue_unreachable(world, "work"), requeue_unreachable(world, "work")) == (1, 0)
    lost.host.heal()
    world.run_for(20)

    assert world.alive() == [other, world.launches()[2]]


@pytest.mark.parametrize("fields", [{}, GANG])
def test_plain_requeue_of_a_submission_ends_the_wait(world, fields):
    number = world.submit("train", **fields)
    cut_off(world)
    world.act(number, "requeue")
    world.run_for(20)
    assert world.column(number, "state", "cause", "restarts") == [("running", None, 1)]


def test_requeued_task_is_taken_back_if_nothing_has_replaced_it():
    world = World(1)
    world.apply(batch(command="train"))
    process = cut_off(world)
    requeue_unreachable(world, "work")
    process.host.heal()
    world.run_for(20)
    assert world.launches() == world.alive() == [process]


def test_service_cannot_be_requeued(world):
    world.apply(service())
    with pytest.raises(InvalidValue, match="batch job"):
        requeue_unreachable(world, "web")


@pytest.mark.parametrize("crashed", [0, 1])
def test_gang_that_crashes_in_an_outage_restarts_afterwards_without_a_retry(world, crashed):
    number = world.submit("train", **GANG)
    lost = cut_off(world)
    world.alive()[crashed].exit(1)
    world.run_for(OUTAGE_S)
    assert len(world.launches()) == 2

    lost.host.heal()
    world.run_for(30)

    assert world.alive() == world.launches()[2:]
    assert world.column(number, "state", "restarts") == [("running", 1)]


def test_gang_whose_leader_succeeds_does_not_wait_for_a_lost_worker(world):
    number = world.submit("train", **GANG | {"gang": {"until_leader_exits": True}})
    cut_off(world)
    world.alive()[0].exit(0)
    assert world.finish(number) == "succeeded"


def test_cancel_ends_the_run_at_once_and_kills_its_task_on_return(world):
    number = world.submit("train")
    process = cut_off(world)
    world.act(number, "cancel")
    world.run_for(2)
    assert world.get(number)["state"] == "cancelled"

    process.host.heal()
    world.run_for(20)
    assert (world.alive(), len(world.launches())) == ([], 1)


def test_new_version_waits_for_the_lost_task_of_the_old_one(world):
    world.apply(batch(command="train"))
    cut_off(world)
    world.apply(batch(command="train better"))
    world.run_for(OUTAGE_S)
    assert len(world.launches()) == 1

    requeue_unreachable(world, "work")
    assert world.launches()[-1].command == "train better"


def test_time_limit_that_passes_in_an_outage_is_reported_on_return(world):
    number = world.submit("train", timeout="100s")
    process = cut_off(world)
    assert (world.alive(), world.column(number, "cause")) == ([], ["unreachable"])

    process.host.heal()
    world.finish(number)
    assert (world.column(number, "cause"), len(world.launches())) == (["timeout"], 1)
