"""Batch jobs that are gangs."""

import pytest

from frameworks.jobs.core.placement import claims
from frameworks.jobs.core.spec import parse_job
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.job_world.world import World, batch, service

pytestmark = pytest.mark.long


def gang(command="train", **fields):
    return batch(command=command, **{"instances": 3, "gang": True, **fields})


def members(world, attempt=0, count=3):
    """Wait until one attempt of the gang is running, and return its processes."""

    def running():
        found = [p for p in world.alive("work") if p.env["MESOS_PY_ATTEMPT"] == str(attempt)]
        return len(found) == count and all(p.started_s for p in found) and found

    return world.until(running)


def started(**fields):
    world = World()
    world.apply(gang(spread="hostname", **fields))
    return world, members(world)


def test_members_get_consecutive_ranks_per_agent_and_the_leaders_port():
    world = World(4)
    world.apply(gang("run_s=5", instances=4, gang={"torch": True, "per_agent": 2}))
    found = members(world, count=4)

    [(port, _)] = Resources.from_proto("resources", found[0].info.resources).ranges["ports"]
    ranks = [p.env["RANK"] + p.env["MESOS_PY_LOCAL_RANK"] for p in found]
    assert ranks == ["00", "11", "20", "31"]
    assert {(p.env["MASTER_ADDR"], p.env["MASTER_PORT"]) for p in found} == {("h0", str(port))}
    assert {p.env["MESOS_PY_PEERS"] for p in found} == {"h0,h0,h1,h1"}
    assert world.finish_run()["state"] == "succeeded"


def test_gang_waits_as_a_gang_need_until_all_members_fit():
    world, job = World(2), gang(gang={"per_agent": 1})
    assert world.apply(job, dry_run=True)["unplaced"] == 3
    world.apply(job)
    world.apply(job | {"name": "other"})
    world.run_for(5)

    assert world.launches() == []
    assert "2 of the gang's 3 instances fit; 2 agents: gang.per_agent" in world.wait_reason("work")
    [framework] = world.core.cluster.frameworks.values()
    assert [(n.count, n.gang, n.per_agent) for n in framework.needs.rows] == [(3, True, 1)] * 2
    world.add_host()
    members(world)


def test_failure_restarts_all_members_until_no_retry_is_left():
    world, first = started(command="stop_s=3", retries=1)
    first[0].exit(0)
    first[1].exit(5)
    second = members(world, 1)
    second[2].exit(7)
    second[0].exit(1)
    run = world.finish_run()

    assert second[0].launched_s > first[2].ended_s
    assert first[1].host not in {each.host for each in second}
    assert (run["state"], run["failed_indices"], run["restarts"]) == ("failed", "2", 1)
    assert "7" in run["message"]
    assert (world.alive(), world.status("work")["failures"]) == ([], 2)


def test_run_succeeds_when_the_leader_does_with_until_leader_exits():
    world, found = started(gang={"until_leader_exits": True})
    found[1].exit(0)
    world.run_for(2)
    assert len(world.alive()) == 2
    found[0].exit(0)

    assert (world.finish_run()["state"], world.alive()) == ("succeeded", [])


@pytest.mark.parametrize("peer_crashes", [False, True])
@pytest.mark.parametrize("event", ["drain", "partition", "reboot"])
def test_interruption_restarts_the_gang_without_using_a_retry(event, peer_crashes):
    world, first = started(command="stop_s=3")
    host = first[2].host
    world.drain(host) if event == "drain" else getattr(host, event)()
    world.run_for(1)
    if peer_crashes:
        first[0].exit(1)
    if event == "partition":
        world.run_for(60)
        assert world.launches() == first
        host.reboot(down_s=3600)
        world.mark_gone(host)

    members(world, 1)
    assert world.status("work")["failures"] == 0


def test_preempted_gang_releases_everything_and_returns_whole():
    world, first = started(cpus=4, command="stop_s=3")
    world.set_role("urgent", guarantees={"cpus": 4})
    world.apply(batch("urgent", "run_s=20", role="urgent", cpus=4))
    world.until(lambda: all(each.signals for each in first))
    first[0].exit(1)

    world.until(lambda: world.alive("urgent") and not world.alive("work"))
    world.set_role("urgent")
    members(world, 1)
    assert world.status("work")["failures"] == 0


def test_gang_whose_members_are_all_preempted_restarts_without_using_a_retry():
    world, first = started(cpus=4, retries=0, replace_after="never")

    world.apply(batch("urgent", "run_s=20", instances=3, cpus=4, priority=1))

    members(world, 1)
    assert all(each.signals for each in first)
    assert (world.status("work")["failures"], world.runs()[0]["restarts"]) == (0, 1)


@pytest.mark.parametrize("rules", [{}, {"max_per": {"rack": 1}}, {"avoid": {"rack": "r0"}}])
def test_master_revokes_for_a_guaranteed_gang(rules):
    world = World(0)
    for number in range(4):
        world.add_host(2, rack=f"r{number}")
    world.apply(batch("filler", "forever", instances=4, cpus=2))
    world.run_for(2)
    world.set_role("ml", guarantees={"cpus": 6})
    world.apply(gang(role="ml", cpus=2, **rules))

    members(world)


@pytest.mark.parametrize("is_older", [False, True])
def test_array_of_the_same_owner_goes_before_a_gang_only_if_it_is_older(is_older):
    world, array = World(3, 2, checked=False), batch("array", "forever", instances=1000)
    for job in (batch("filler", "forever", instances=6), array, gang(cpus=2)):
        if job is not array or is_older:
            world.apply(job)
            world.run_for(1)
    world.apply(array)
    for process in world.alive("filler"):
        world.run_for(4)
        process.exit(0)
    world.run_for(1)

    assert (len(world.alive("work")), len(world.alive("array"))) == ((0, 6) if is_older else (3, 0))


def test_gang_over_its_quota_starts_no_member_and_counts_no_attempt():
    world = World()
    world.set_role("ml", limits={"cpus": 2})
    world.apply(gang(role="ml"))
    world.run_for(4)

    assert world.launches() == []
    assert "limit" in world.wait_reason("work")
    world.set_role("ml")
    members(world, 0)


def test_lost_member_fails_a_gang_that_must_not_run_twice():
    world, first = started(rerun=False, replace_after="0s")
    first[1].host.partition()

    world.until(lambda: world.runs()[0]["state"] == "failed")
    assert (world.alive(), world.runs()[0]["message"]) == ([first[1]], "index 1: h1 is unreachable")


@pytest.mark.parametrize("wait", ["never", "10m"])
def test_restart_waits_for_an_unreachable_member_as_replace_after_says(wait):
    world, first = started(replace_after=wait, retries=1)
    first[1].host.partition()
    first[0].exit(1)
    world.run_for(60)

    assert world.alive() == [first[1]]
    first[1].host.heal()
    members(world, 1)


def test_running_gang_survives_a_scheduler_crash_and_a_failover():
    world, first = started()
    for restart in (world.shell.crash, world.fail_over):
        restart()
        world.run_for(30)

    assert world.launches() == world.alive() == first


@pytest.mark.parametrize("wait", ["0s", "never"])
def test_partial_start_during_a_failover_relaunches_the_whole_gang(wait):
    world = World()
    world.hosts["h2"].receive = lambda event: None
    world.apply(gang(replace_after=wait, spread="hostname"))
    members(world, count=2)
    del world.hosts["h2"].receive
    world.fail_over()

    assert members(world, 1) == world.alive()
    assert world.status("work")["failures"] == 0


def test_crash_between_the_writes_of_a_large_gang_launches_it_once(monkeypatch):
    world = World(checked=False)
    store = world.shell._store

    def store_then_crash(write):
        store(write)
        if any("/attempt/" in key for key in write):
            world.shell.crash_at = 0
            monkeypatch.undo()

    monkeypatch.setattr(world.shell, "_store", store_then_crash)
    world.apply(gang(instances=40, cpus=0.1))

    assert set(members(world, count=40)) == set(world.launches())


def test_invalid_member_fails_the_run():
    world = World(checked=False)

    def corrupt(call):
        if call.type == Call.COMMIT:
            call.commit.claims[1].task.ClearField("command")

    world.invariants.on_call = corrupt
    world.apply(gang(retries=3))

    assert (world.finish_run()["state"], world.launches()) == ("failed", [])


def test_gang_too_large_for_one_commit_fails_with_the_limit(monkeypatch):
    monkeypatch.setattr(claims, "MAX_GANG_BYTES", 100)
    world = World()
    world.apply(gang())

    assert "at most 100 are allowed" in world.finish_run()["message"]


def test_members_follow_their_volumes():
    world = World()
    for index, name in enumerate(("h2", "h0", "h2")):
        world.create_volume(world.hosts[name], "ml", f"data-{index}")
    world.apply(gang(role="ml", volume="data-{index}"))

    assert members(world)[0].env["MESOS_PY_PEERS"] == "h2,h0,h2"


@pytest.mark.parametrize(
    ("job", "field"),
    [
        (gang(gang="yes"), "gang"),
        (gang(gang={"per_agent": 0}), "gang.per_agent"),
        (gang(gang={"pytorch": True}), "gang.pytorch"),
        (gang(gang={"torch": True}, network="bridge"), "network"),
        (gang(parallel=2), "parallel"),
        (gang(instances=1025), "instances"),
        (service(gang=True), "gang"),
    ],
)
def test_invalid_gang_is_refused_by_field(job, field):
    with pytest.raises(InvalidValue) as raised:
        parse_job(job)
    assert raised.value.field == field
