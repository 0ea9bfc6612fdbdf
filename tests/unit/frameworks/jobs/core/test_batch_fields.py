"""The ports, health checks, retry delays, pipes and attempt numbers of batch jobs."""

from itertools import pairwise

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.model.task_output import PIPED_LABEL
from mesos_py.resources import Resources
from tests.kit.job_world.world import World, batch, service

pytestmark = pytest.mark.long


def running(world, count=1):
    return world.until(
        lambda: len(found := world.alive()) == count and found[-1].started_s and found
    )


def test_ports_are_held_across_a_failover_and_are_not_endpoints():
    world = World(0)
    world.add_host(ports="1-5")
    world.apply(batch(command="serve", instances=3, ports="2"))
    first, second = running(world, 2)
    world.fail_over()
    world.run_for(20)

    assert (world.alive(), world.endpoints()) == ([first, second], [])
    assert "ports" in world.wait_reason("work")
    first.exit(0)
    assert len({n for p in running(world, 2) for n in p.env["PORTS"].split(",")}) == 4


def test_leader_of_a_gang_gets_one_more_port_and_a_new_one_for_each_launch():
    world = World(0)
    world.add_host(ports="1-4")
    world.apply(
        batch(command="train", instances=2, ports=1, gang=True, retries=5, retry_delay="3s")
    )
    ports = []
    for _ in range(6):
        leader, other = running(world, 2)
        ports.append(leader.env["MESOS_PY_LEADER_PORT"])
        held = Resources.from_proto("resources", leader.info.resources).ranges["ports"]
        numbers = {str(n) for low, high in held for n in range(low, high + 1)}
        assert numbers == {leader.env["PORTS"], ports[-1]}
        assert (len(numbers), other.env["PORT"] in numbers) == (2, False)
        leader.exit(1)
        world.run_for(1)
        world.shell.crash()
    assert all(before != after for before, after in pairwise(ports))


def test_task_that_fails_its_health_check_uses_a_retry_even_without_a_scheduler():
    world = World(1)
    health = {"tcp": True, "interval": "1s", "grace": "0s", "failures": 2}
    world.apply(batch(command="serve", ports=1, health=health, retries=1))
    for attempt in "01":
        [process] = running(world)
        assert process.env["MESOS_PY_ATTEMPT"] == attempt
        world.run_for(3)
        world.shell.crash(down_s=20)
        process.sick = True
        world.run_for(19)
        assert not process.alive
    assert (world.finish_run()["state"], len(world.launches())) == ("failed", 2)


@pytest.mark.parametrize(
    ("delay", "expected"), [("10s", [10, 20, 40, 60, 60]), ("2m", [120, 120]), ("0s", [0, 0])]
)
def test_retry_delay_doubles_up_to_a_minute_across_restarts(delay, expected):
    world = World(1)
    world.apply(batch(command="run_s=1 code=1", retries=len(expected), retry_delay=delay))
    world.run_for(5)
    world.shell.crash()
    world.finish_run()
    pauses = [after.launched_s - before.ended_s for before, after in pairwise(world.launches())]
    assert pauses == pytest.approx(expected, abs=0.5)


@pytest.mark.parametrize("pipe", [True, False])
def test_pipe_field_decides_whether_the_task_gets_pipes(pipe):
    world = World(1)
    world.apply(batch(command="work", pipe=pipe))
    [process] = running(world)
    assert any(each.key == PIPED_LABEL for each in process.info.labels.labels) == pipe


def test_attempt_number_counts_failures_and_losses_but_not_drains():
    world = World(4)
    world.apply(batch(command="work", retries=1, replace_after="10s"))
    numbers = []
    for event in ("partition", "fail", "drain", "gone", "end"):
        process = world.launches()[-1] if numbers else running(world)[0]
        numbers.append(process.env["MESOS_PY_ATTEMPT"])
        if event == "partition":
            process.host.partition()
        elif event == "drain":
            world.drain(process.host)
        elif event == "gone":
            process.host.reboot(down_s=3600)
            world.mark_gone(process.host)
        else:
            process.exit(event == "fail")
        world.run_for(60)
        world.shell.crash()
        world.run_for(5)
    assert numbers == ["0", "1", "2", "2", "3"]
    assert (world.runs()[0]["state"], world.status("work")["failures"]) == ("succeeded", 1)


@pytest.mark.parametrize(
    ("job", "field"),
    [
        *((batch(ports=each), "ports") for each in (-1, 1001, 1.5, True, [{"name": "http"}])),
        (service(ports=2), "ports"),
        (batch(health={"tcp": True}), "health"),
        (batch(health={"command": "up", "restart_after": "1m"}), "health"),
        *((batch(retry_delay=each), "retry_delay") for each in ("soon", -1)),
        (service(retry_delay="1s"), "retry_delay"),
        (batch(pipe="maybe"), "pipe"),
        (service(pipe=True), "pipe"),
    ],
)
def test_invalid_field_is_refused_by_name(job, field):
    with pytest.raises(InvalidValue) as caught:
        World(0).apply(job)
    assert caught.value.field.partition(".")[0] == field
