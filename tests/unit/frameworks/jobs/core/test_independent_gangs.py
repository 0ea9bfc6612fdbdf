"""Gangs whose members start together, and then fail and restart separately."""

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.model.task_units import unit_labels
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.job_world.world import World, batch

pytestmark = pytest.mark.long


def gang(command="train", same=None, **fields):
    table = {"independent": True} | ({"same": same} if same else {})
    return batch(command=command, **{"instances": 3, "gang": table, **fields})


def members(world, count=3):
    def running():
        found = world.alive("work")
        return len(found) == count and all(p.started_s for p in found) and found

    return world.until(running)


def record_commits(world):
    """Return a list that gets the size of each commit, and whether it is all-or-none."""
    commits, check = [], world.invariants.on_call

    def on_call(call):
        if call.type == Call.COMMIT and call.commit.claims:
            commits.append((len(call.commit.claims), call.commit.gang))
        check(call)

    world.invariants.on_call = on_call
    return commits


def test_members_wait_until_all_fit_and_need_no_extra_port():
    world = World(2, 1)
    world.apply(gang())
    world.run_for(5)
    [framework] = world.core.cluster.frameworks.values()
    assert (world.launches(), [(n.count, n.gang) for n in framework.needs.rows]) == (
        [],
        [(3, True)],
    )

    world.add_host(1)
    found = members(world)
    assert {p.env["MESOS_PY_PEERS"] for p in found} == {",".join(p.host.name for p in found)}
    assert not any("MESOS_PY_LEADER_PORT" in p.env for p in found)
    assert not any(unit_labels(p.info.labels).gang for p in found)


def test_gang_waits_until_enough_ports_are_free():
    world = World(0)
    world.add_host(ports="1-5")
    world.apply(gang(ports=2))
    world.run_for(5)
    assert world.launches() == []
    world.add_host(ports="1-2")
    assert len({(p.host, n) for p in members(world) for n in p.env["PORTS"].split(",")}) == 6


@pytest.mark.parametrize("fails_over", [False, True])
def test_failed_member_restarts_alone_and_learns_where_the_others_are(fails_over):
    world = World(4, 1)
    world.apply(gang(retries=1, ports=1, retry_delay="5s"))
    leader, failing, other = members(world)
    failing.exit(1)
    world.run_for(1)
    if fails_over:
        world.fail_over()

    first, again, last = found = members(world)
    assert (first, last, leader.signals + other.signals) == (leader, other, [])
    # Only the scheduler's memory holds the agents that a retry should avoid.
    assert fails_over or again.host is not failing.host
    assert again.env["MESOS_PY_ATTEMPT"] == "1"
    assert again.env["MESOS_PY_PEERS"] == ",".join(p.host.name for p in found)
    assert again.env["MESOS_PY_LEADER_HOST"] == leader.host.name
    assert again.env["MESOS_PY_LEADER_PORT"] == leader.env["PORT"]


@pytest.mark.parametrize("fails_over", [False, True])
def test_drained_member_waits_for_the_rack_of_the_others(fails_over):
    world = World(0)
    for rack in "xxxy":
        world.add_host(1, rack=rack)
    world.apply(gang(same="rack"))
    world.drain(members(world)[1].host)
    world.run_for(5)
    if fails_over:
        world.fail_over()
    world.run_for(60)
    assert [p.index for p in world.alive()] == [0, 2]

    added = world.add_host(1, rack="x")
    again = members(world)[1]
    assert (again.host, again.env["MESOS_PY_ATTEMPT"]) == (added, "0")


def test_retry_returns_to_its_failed_agent_if_the_rack_has_no_other():
    world = World(0)
    host = world.add_host(3, rack="x")
    world.add_host(1, rack="y")
    world.apply(gang(same="rack", retries=1))
    members(world)[2].exit(1)
    assert {p.host for p in members(world)} == {host}


def test_rejected_gang_is_claimed_whole_again():
    world = World(3, 1)
    commits, check = record_commits(world), world.invariants.on_call

    def on_call(call):
        check(call)
        if len(commits) == 1:
            world.hosts["h2"].partition()

    world.invariants.on_call = on_call
    world.apply(gang())
    world.run_for(10)
    assert (world.launches(), set(commits)) == ([], {(3, True)})

    world.add_host(1)
    assert {p.env["MESOS_PY_ATTEMPT"] for p in members(world)} == {"0"}
    assert set(commits) == {(3, True)}


@pytest.mark.parametrize("fails_over", [False, True])
def test_crash_at_any_effect_of_the_launch_starts_all_members_at_once(fails_over):
    # The records of this many members take several writes.
    size, stored = 40, set()
    for effect in range(14):
        world = World(2, 20)
        commits = record_commits(world)
        world.shell.crash_at = world.shell.effects + effect
        world.apply(gang(instances=size))
        while world.shell.core is not None and world.now_s < 1:
            world.run_for(0.001)
        stored.add(sum(len(job.attempts) for job in world.shell.load().state.jobs.values()))
        if fails_over:
            world.fail_over()

        found = members(world, size)
        assert set(commits) == {(size, True)}, effect
        assert {p.env["MESOS_PY_ATTEMPT"] for p in found} == {"0"}
        assert len(world.launches()) == size
    assert any(0 < count < size for count in stored)


def test_member_that_never_reached_its_agent_joins_the_others():
    world = World(3, 1)
    launched = world.launched

    def on_launch(process):
        launched(process)
        if len(world.processes) == 1:
            idle = [host for host in world.hosts.values() if host is not process.host]
            idle[-1].reboot()

    world.launched = on_launch
    world.apply(gang())
    assert {p.env["MESOS_PY_ATTEMPT"] for p in members(world)} == {"0"}
    assert len(world.launches()) == 3


def test_members_with_different_images_fail_the_run():
    world = World(3, 1)
    for host, digest in zip(world.hosts.values(), "aab", strict=True):
        host.image_digest = f"sha256:{digest * 64}"
    world.apply(gang(image="app"))
    assert (world.finish_run()["state"], world.alive()) == ("failed", [])


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"gang": {"independent": "maybe"}}, "gang.independent"),
        ({"gang": {"independent": True, "torch": True}}, "gang.torch"),
        ({"gang": {"independent": True, "per_agent": 1}}, "gang.per_agent"),
        ({"gang": {"independent": True, "until_leader_exits": True}}, "gang.until_leader_exits"),
        ({"parallel": 2}, "parallel"),
        ({"instances": 10_000}, "instances"),
    ],
)
def test_invalid_independent_gang_is_refused_by_field(fields, field):
    with pytest.raises(InvalidValue) as caught:
        World(0).apply(gang() | fields)
    assert caught.value.field == field
