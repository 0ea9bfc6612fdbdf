"""How jobs are packed, kept on one value of an attribute, and kept out of maintenance."""

import pytest

from frameworks.jobs.core.placement.placer import Placer
from frameworks.jobs.core.spec import parse_job
from mesos_py.allocation import Outlook
from mesos_py.errors import InvalidValue
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.job_world.world import World, batch, service, system


def cluster(*cpus, extra="", racks=()):
    world = World(0)
    for number, count in enumerate(cpus):
        rack = racks[number] if racks else None
        world.add_host(count, extra, **({} if rack is None else {"rack": rack}))
    return world


def placed(world, job):
    world.apply({**job, "command": "forever"})
    world.run_for(1)
    return " ".join(world.placement(job["name"]))


@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (batch(instances=3), "h1 h1 h2"),
        (batch(instances=3, spread="hostname"), "h0 h1 h2"),
        (service(instances=3), "h0 h1 h2"),
        (batch(instances=3, gang=True), "h2 h2 h2"),
        (batch(instances=10, gang=True), "h0 " * 8 + "h1 h1"),
        (batch(instances=3, gang=True, spread="hostname"), "h0 h1 h2"),
    ],
)
def test_batch_jobs_are_packed_and_services_are_spread(job, expected):
    assert placed(cluster(8, 2, 4), job) == expected


@pytest.mark.parametrize("kind", [batch, service])
def test_separate_gpu_jobs_share_an_agent_and_leave_the_other_whole(kind):
    world = cluster(8, 8, extra="gpus:4")

    hosts = {placed(world, kind(name, gpus=1)) for name in ("a", "b")}

    assert len(hosts) == 1
    assert placed(world, batch("wide", gpus=4))


def test_free_gpus_decide_the_best_fit_before_free_cpus():
    world = cluster(2, extra="gpus:4")
    world.add_host(8, "gpus:2")

    assert placed(world, batch(gpus=1)) == "h1"


@pytest.mark.parametrize("key", ["same", "prefer_same"])
def test_gang_takes_the_tightest_rack_that_holds_it(key):
    world = cluster(8, 2, 2, 3, 4, racks=("large", 7, 7, "small", None))

    assert placed(world, batch(instances=4, gang={key: "rack"})) == "h1 h1 h2 h2"


def test_gang_waits_for_one_rack_unless_it_only_prefers_that():
    world = cluster(2, 2, racks="ab")

    assert not placed(world, batch(instances=3, gang={"same": "rack"}))
    assert "at most 2 of the gang's 3 instances fit with one 'rack'" in world.wait_reason("work")
    [framework] = world.core.cluster.frameworks.values()
    assert [(n.same, n.same_is_preferred) for n in framework.needs.rows] == [("rack", False)]

    assert len(placed(world, batch(instances=3, gang={"prefer_same": "rack"})).split()) == 3


def test_gang_follows_its_booking_to_a_larger_rack():
    world = cluster(2, 8, racks="ab")
    c = world.core.cluster
    outlook = Outlook({"work": {world.hosts["h1"].id: 2}})
    c.allocator.outlooks = lambda: dict.fromkeys(c.frameworks, outlook)

    assert placed(world, batch(instances=2, gang={"same": "rack"})) == "h1 h1"


def test_gang_that_fits_no_value_explains_itself_once_and_not_for_each_value(monkeypatch):
    world, explained = cluster(*[2] * 6), []
    explain = Placer.explain
    monkeypatch.setattr(Placer, "explain", lambda *args: explained.append(1) or explain(*args))
    job = batch(instances=2, gang={"same": "hostname"}, max_per={"hostname": 1})

    world.apply(job, dry_run=True)

    assert len(explained) <= 1


def test_gang_says_that_no_agent_has_its_attribute():
    world, job = cluster(4), batch(gang={"same": "rakc"})

    assert not placed(world, job)

    assert "no agent has the attribute 'rakc'" in world.wait_reason("work")
    warnings = world.apply(job, dry_run=True)["warnings"]
    assert "gang.same: no agent has the attribute 'rakc'" in warnings


@pytest.mark.parametrize(
    ("job", "field"),
    [
        (batch(same="rack"), "same"),
        (service(gang={"same": "rack"}), "gang"),
        (batch(gang={"same": ""}), "gang.same"),
        (batch(gang={"prefer_same": True}), "gang.prefer_same"),
        (batch(gang={"same": "rack", "prefer_same": "row"}), "gang.prefer_same"),
    ],
)
def test_invalid_topology_is_refused(job, field):
    with pytest.raises(InvalidValue) as raised:
        parse_job(job)
    assert raised.value.field == field


@pytest.mark.parametrize("gang", [False, True])
def test_job_whose_timeout_reaches_into_maintenance_waits_without_claims(gang):
    world, calls = World(1, checked=False), []
    world.invariants.on_call = lambda call: calls.append(call.type)
    world.schedule_maintenance(world.hosts["h0"], in_s=100, duration_s=50)

    assert not placed(world, batch(timeout="1h", gang=gang))
    assert "reaches into scheduled maintenance" in world.wait_reason("work")
    world.run_for(140)
    assert Call.COMMIT not in calls

    world.until(world.launches, within_s=15)


@pytest.mark.parametrize("fields", [{}, {"timeout": "1m"}])
def test_job_that_may_end_before_maintenance_uses_the_agent_last(fields):
    world = cluster(1, 2)
    world.schedule_maintenance(world.hosts["h0"], in_s=100)

    assert placed(world, batch("first", instances=2, **fields)) == "h1 h1"
    assert placed(world, batch("second", **fields)) == "h0"


def test_system_job_also_runs_on_a_gpu_agent():
    world = cluster(4)
    world.add_host(4, "gpus:1")

    assert world.deploy(system()) == "complete"

    assert (world.placement(), world.status("logs")["instances"]) == (["h0", "h1"], 2)


def test_job_without_gpus_uses_only_the_gpu_surplus_and_only_last():
    world, calls = World(1, 2, checked=False), []
    world.add_host(8, "gpus:2")
    assert placed(world, batch("train", gpus=1)) == "h1"

    assert placed(world, batch("first", instances=2)) == "h0 h0"
    assert placed(world, batch(instances=7)) == "h1 h1 h1 h1 h1"

    assert "beyond what the free GPUs keep" in world.wait_reason("work")
    world.invariants.on_call = lambda call: calls.append(call.type)
    world.run_for(60)
    assert Call.COMMIT not in calls
    assert placed(world, batch("more", gpus=1, cpus=2)) == "h1"


def test_job_without_gpus_fills_a_gpu_agent_if_the_master_keeps_nothing():
    world = World(0, filter_gpu_resources=False)
    world.add_host(4, "gpus:2")

    assert placed(world, batch(instances=4)) == "h0 h0 h0 h0"
