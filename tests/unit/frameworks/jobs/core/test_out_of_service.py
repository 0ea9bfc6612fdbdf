"""How the queue shows the jobs that are on a server out of service, or wait for one."""

import pytest

from master.core.queue import servers
from master.core.queue.drain_preview import preview
from master.core.queue.listing import Listing
from master.core.queue.outages import Outages
from mesos_py.model.drains import DrainOptions
from mesos_py.security.caller import UNRESTRICTED
from tests.kit.gpu_world import GpuWorld
from tests.kit.job_world.cluster import AGENT_TIMEOUT_S
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import service


@pytest.fixture
def world():
    return SubmissionWorld(2, 2)


def listing(world):
    return Listing(world.core.cluster, UNRESTRICTED, world.now())


def outages(world):
    """Return each outage's state, and the name and number of tasks of its work, by host."""
    c = world.core.cluster
    builder = Outages(c, listing(world), servers.out_of_service(c), world.now())
    for work in world.queue():
        builder.add(work)
    found = map(builder.describe, builder.listed())
    return {o.host: (o.state, [(e.name, e.tasks) for e in o.entries]) for o in found}


def test_instance_on_a_disconnected_agent_is_not_counted_as_ready(world):
    world.deploy(service(instances=2, cpus=2))
    (host := world.alive()[0].host).partition()
    world.run_for(1)

    status = world.status()
    assert (status["ready"], status["state"]) == (1, "degraded")
    assert world.wait_reason() == f"{host.name} is disconnected"
    host.heal()
    world.run_for(1)
    assert (world.status()["ready"], world.status()["state"]) == (2, "running")


def test_each_lost_server_keeps_its_part_of_a_sweep_through_failovers(world):
    world.submit("long", name="sweep", instances=3, cpus=1, rerun=False)
    world.run_for(5)
    counts = {name: sum(p.host is h for p in world.alive()) for name, h in world.hosts.items()}

    def expected(state):
        return {name: (state, [("sweep", count)]) for name, count in counts.items()}

    for host in world.hosts.values():
        host.partition()
    world.run_for(1)
    assert outages(world) == expected("disconnected")
    world.fail_over()
    world.run_for(5)
    assert outages(world) == expected("expected")
    world.run_for(2 * AGENT_TIMEOUT_S)
    assert outages(world) == expected("unreachable")
    world.fail_over()
    world.run_for(5)
    assert outages(world) == expected("unreachable")


@pytest.mark.parametrize("wait_s", [1, 2 * AGENT_TIMEOUT_S])
def test_waiting_work_is_listed_only_if_it_needs_that_server(world, wait_s):
    large = world.add_host(8)
    world.run_for(1)
    large.partition()
    world.run_for(wait_s)
    world.submit("long", name="fills", instances=2, cpus=2)
    world.run_for(1)
    world.submit(name="queued", cpus=2)
    world.submit(name="large", cpus=8)
    world.submit(name="too-large", cpus=9)
    world.submit(name="pinned", require={"hostname": large.name})
    world.run_for(1)

    assert sorted(outages(world)[large.name][1]) == [("large", 1), ("pinned", 1)]


def test_run_is_listed_with_the_server_that_has_its_outputs(world):
    number = world.submit("long", name="train", outputs=["checkpoint"])
    world.run_for(5)
    host = world.alive()[0].host
    world.act(number, "cancel")
    world.finish(number)
    host.partition()
    world.act(number, "requeue")
    world.run_for(5)

    assert world.get(number)["run_state"] == "waiting"
    assert outages(world) == {host.name: ("disconnected", [("train", 1)])}


def with_volume(world):
    world.deploy(service("db", volume={"id": "db-{index}", "path": "data", "size": "100MB"}))
    return world.alive()[0].host


def test_stopped_service_waits_for_the_server_that_has_its_volume(world):
    host = with_volume(world)
    world.post("db", "stop")
    world.run_for(30)
    host.partition()
    world.run_for(2 * AGENT_TIMEOUT_S)
    world.post("db", "start")
    world.run_for(5)

    assert outages(world) == {host.name: ("unreachable", [("db", 1)])}


def drain_lines(world, host, within_s):
    c, options = world.core.cluster, DrainOptions(within_s)
    return preview(c, listing(world), host.id, options, world.queue(), world.now())


def test_drain_does_not_announce_that_a_service_with_a_volume_moves(world):
    [line] = drain_lines(world, with_volume(world), 900)
    assert "it stops, until the agent returns, 1 task: db" in line


def test_drain_names_a_run_by_its_number_and_its_user():
    world = SubmissionWorld(1, 2)
    number = world.submit("long", name="sweep", instances=2, cpus=1)
    world.run_for(5)
    assert drain_lines(world, world.alive()[0].host, 0) == [
        f"the drain stops 2 tasks: {number} (sweep) of {world.queue()[0].user} (2 tasks)"
    ]


def test_sweep_has_the_limits_of_its_first_and_its_last_task(world):
    world.submit("run_s=600", cpus=2)
    world.submit("long", name="sweep", instances=2, cpus=2, timeout="1h")
    world.run_for(700)

    [entry] = map(listing(world).entry, world.queue())

    assert entry.end_time - entry.first_end_time == pytest.approx(600, abs=5)


def test_gpu_of_a_gang_member_that_has_exited_is_shown_with_the_gang():
    world = GpuWorld()
    world.add_gpu_host(2)._core.state.devices.enforced = True
    world.submit("long", instances=2, gpus=1, gang={})
    world.run_for(5)
    world.alive()[0].exit(0)
    world.run_for(20)

    assert [(each.state, each.holder.tasks) for each in world.gpus()] == [("allocated", 1)] * 2
