"""Submissions that are cancelled at a deadline, or when their client has disappeared."""

import pytest

from frameworks.jobs.protocol import INPUT_LEASE_S, LEASE_SLACK_S
from mesos_py.errors import Conflict, InvalidValue
from tests.kit.job_world.following import Follower


def attach(world, command="forever", body=(), **table):
    return world.submit(command, {"attach": table, **dict(body)})


def assert_cancelled_in(world, number, delay_s):
    world.run_for(delay_s - 1)
    assert world.get(number)["state"] in ("pending", "running")
    world.run_for(2)
    assert (world.get(number)["state"], world.alive()) == ("cancelled", [])


@pytest.mark.parametrize("hold", [False, True])
def test_cancel_after_counts_from_the_submission_across_a_failover(world, hold):
    number = world.submit("forever", {"cancel_after": "1m", "hold": hold})
    world.run_for(20)
    world.fail_over()
    assert_cancelled_in(world, number, 40)
    assert Follower(world, number).finish() == 124


def test_deadline_that_passes_without_a_scheduler_launches_nothing(world):
    number = world.submit("forever", {"cancel_after": "20s", "start_at": world.now().wall_s + 10})
    world.shell.crash(down_s=30)
    assert (world.finish(number), world.launches()) == ("cancelled", [])


@pytest.mark.parametrize("jump_s", [3600, -3600])
def test_jump_of_the_clock_does_not_move_the_deadline(world, jump_s):
    number = world.submit("forever", {"cancel_after": "1m"})
    world.run_for(20)
    world.start_wall_s += jump_s
    world.listed()
    assert_cancelled_in(world, number, 40)


@pytest.mark.parametrize("body", [{"cancel_after": "20s"}, {"attach": {"lease": "15s"}}])
def test_limits_of_the_first_run_do_not_apply_to_a_requeue(world, body):
    number = world.submit("run_s=30", body)
    assert world.finish(number) == "cancelled"
    world.act(number, "requeue")
    assert Follower(world, number).finish() == 0


def test_requeued_run_that_had_timed_out_exits_with_its_own_code(world):
    number = world.submit("run_s=30 code=3", {"cancel_after": "20s"})
    world.finish(number)
    world.act(number, "requeue")
    assert Follower(world, number).finish() == 3


def test_run_without_a_lease_or_input_outlives_its_client(world):
    number = attach(world)
    world.run_for(2 * INPUT_LEASE_S)
    assert world.get(number)["state"] == "running"


@pytest.mark.parametrize("hold", [False, True])
def test_lease_runs_from_its_last_renewal(world, hold):
    number = attach(world, body={"hold": hold}, lease="30s")
    for _ in range(3):
        world.run_for(25)
        world.act(number, "renew")
    assert_cancelled_in(world, number, 30 + LEASE_SLACK_S)


def test_lease_starts_again_after_an_outage_of_the_scheduler(world):
    number = attach(world, lease="30s")
    world.run_for(25)
    world.fail_over(down_s=100)
    assert_cancelled_in(world, number, 100 + 30 + LEASE_SLACK_S)


def test_input_lease_starts_only_when_a_task_waits_for_input(world):
    number = attach(world, body={"hold": True}, stdin=True)
    world.run_for(2 * INPUT_LEASE_S)
    world.act(number, "release")
    assert_cancelled_in(world, number, INPUT_LEASE_S + LEASE_SLACK_S)


def test_task_with_all_of_its_input_needs_no_client_but_its_retry_does(world):
    number = world.submit("forever", {"attach": {"stdin": True}}, retries=1, retry_delay="0s")
    [process] = Follower(world, number).running()
    world.act(number, "renew", fed=[process.task_id, "unknown"])
    world.fail_over()
    world.run_for(2 * INPUT_LEASE_S)
    assert world.alive() == [process]

    process.exit(1)
    assert_cancelled_in(world, number, INPUT_LEASE_S + LEASE_SLACK_S)


def test_ended_run_that_read_its_clients_input_cannot_be_requeued(world):
    number = attach(world, "run_s=1", stdin=True)
    world.finish(number)
    assert world.act(number, "renew") == 0
    with pytest.raises(Conflict):
        world.act(number, "requeue")


@pytest.mark.parametrize(
    ("body", "field"),
    [
        *(({"cancel_after": each}, "cancel_after") for each in ("soon", -1, [1])),
        ({"attach": True}, "attach"),
        ({"attach": {"stdin": "yes"}}, "attach.stdin"),
        ({"attach": {"lease": -1}}, "attach.lease"),
        *(({"attach": {"tty": e}}, "attach.tty") for e in ([24], [1, 2, 3], [0, 80], [1, 1 << 16])),
        ({"attach": {}, "job": {"command": "sh", "terminal": True}}, "attach"),
    ],
)
def test_invalid_request_is_refused_by_key_and_stores_nothing(world, body, field):
    with pytest.raises(InvalidValue) as caught:
        world.submit(body=body)
    assert (caught.value.field.partition("[")[0], world.stored("record")) == (field, [])


@pytest.mark.parametrize("fed", ["task", [1]])
def test_renewal_with_invalid_tasks_is_refused(world, fed):
    with pytest.raises(InvalidValue, match=r"^fed"):
        world.act(attach(world), "renew", fed=fed)
