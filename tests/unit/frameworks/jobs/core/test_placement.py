"""Test where instances run, why they wait, and how jobs share a cluster."""

from collections import Counter

import pytest

from tests.kit.job_world.world import HTTP, World, batch, service

pytestmark = pytest.mark.long

PLAN = """
schema = 1
plan = { name = "test", timezone = "UTC", reclaim_delay = "1s" }
group = [{ name = "main", default = true, slot = "cpus:1" }]
consumer = [
  { path = "owner", owned = 6, lend = true, reclaim_grace = "5s" },
  { path = "guest", borrow = true, reclaim_grace = "5s" },
]
"""


def racks():
    world = World(0)
    for rack in (1, 1, 10):
        world.add_host(rack=rack)
    world.add_host()
    return world


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, "h0 h1 h2 h3"),
        ({"require": {"rack": "1"}}, "h0 h0 h1 h1"),
        ({"require": {"rack": "1.*", "hostname": "h[23]"}}, "h2 h2 h2 h2"),
        ({"avoid": {"rack": "1", "hostname": "h2"}}, "h3 h3 h3 h3"),
        ({"max_per": {"rack": 2, "hostname": 1}}, "h0 h1 h2"),
        ({"spread": ["rack", "hostname"], "require": {"rack": ".*"}}, "h0 h1 h2 h2"),
    ],
)
def test_rules_select_the_hosts(fields, expected):
    world = racks()

    world.apply(service(instances=4, **fields))
    world.run_for(1)

    assert world.placement() == expected.split()


def test_empty_spread_packs_instances():
    world = World()

    world.deploy(service(instances=5, spread=[]))

    assert sorted(Counter(world.placement()).values()) == [1, 4]


def test_update_keeps_instances_spread():
    world = World()
    world.deploy(service(instances=3))

    world.deploy(service(command="v2", instances=3))

    assert world.placement() == ["h0", "h1", "h2"]


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"cpus": 5}, "5 CPUs"),
        ({"mem": "1TB"}, "mem"),
        ({"gpus": 1}, "1 GPU"),
        ({"resources": {"licenses": 1}}, "licenses"),
        ({"require": {"rack": "7"}}, "rack"),
        ({"avoid": {"hostname": ".*"}}, "avoid"),
        ({"instances": 3, "max_per": {"rack": 1}}, "max_per"),
        ({"ports": [{"name": "http", "host": 80}]}, "port 80"),
        ({"role": "db", "volume": "db-{index}"}, "db-0"),
    ],
)
def test_status_names_the_cause_when_nothing_fits(fields, cause):
    world = racks()

    world.apply(service(**fields))
    world.run_for(2)

    assert world.status()["waiting"] == 1
    assert cause in world.wait_reason()


def test_instance_uses_the_reservations_of_its_role_only():
    world = World(0)
    world.add_host(1, "cpus(ours):2;cpus(theirs):4")

    world.apply(service(role="ours", cpus=1.5, instances=3))
    world.run_for(2)

    assert len(world.alive()) == 2


def test_only_jobs_with_gpus_run_on_gpu_agents():
    world = World(1)
    world.add_host(4, "gpus:2")

    world.apply(service(instances=2))
    world.apply(service("train", gpus=1))
    world.run_for(2)

    assert (world.placement("web"), world.placement("train")) == (["h0", "h0"], ["h1"])


def test_role_limit_is_named_and_raising_it_starts_the_rest():
    world = World(checked=False)
    world.set_role("a", limits={"cpus": 2})

    world.apply(service(role="a", instances=4))
    world.run_for(60.3)
    assert (len(world.alive()), world.status()["failures"]) == (2, 0)
    assert "limit" in world.wait_reason()

    world.set_role("a", limits={"cpus": 4})
    world.until(lambda: len(world.alive()) == 4, within_s=10)


def test_array_under_a_role_limit_starts_each_index_as_soon_as_another_ends():
    world = World(checked=False)
    world.set_role("a", limits={"cpus": 2})

    world.apply(batch(command="run_s=1", role="a", instances=20))
    run = world.finish_run()

    assert run["end_time"] - run["start_time"] < 13


def test_job_in_a_full_cluster_gets_its_share_and_its_victims_do_not_fail():
    world = World(2)
    world.apply(batch(command="run_s=100", role="a", instances=8, preemptible=True))
    world.run_for(5)

    world.apply(service(role="b", instances=2, cpus=2))
    world.until(lambda: world.status()["ready"] == 2, within_s=60)

    assert world.finish_run()["state"] == "succeeded"
    assert (len(world.launches("work")), world.status("work")["failures"]) == (12, 0)


def test_revocation_frees_the_agent_that_a_pattern_requires():
    world = racks()
    world.apply(batch(command="forever", role="a", instances=16, preemptible=True))
    world.run_for(5)

    world.apply(service(role="b", require={"rack": "1."}))
    world.until(lambda: world.alive("web"), within_s=60)

    assert [each.host.name for each in world.launches() if not each.alive] == ["h2"]


def test_plan_reclaims_lent_slots_for_the_job_of_their_owner():
    world = World(2, allocator="plan")
    world.apply_plan(PLAN)
    world.apply(service("guest", role="guest", instances=8))
    world.until(lambda: len(world.alive()) == 8, within_s=30)

    world.apply(service(role="owner", instances=6))
    world.until(lambda: world.status()["ready"] == 6, within_s=90)

    assert (len(world.alive("guest")), world.status("guest")["failures"]) == (2, 0)


@pytest.mark.parametrize("large", [service("large", cpus=4), batch("large", cpus=4, priority=1)])
def test_large_instance_starts_behind_the_same_owners_array(large):
    world = World(2, checked=False)
    world.apply(batch(command="run_s=8", instances=1000))
    world.run_for(1)
    for process in world.alive():
        process.exit(0)
        world.run_for(0.8)

    world.apply(large)

    world.until(lambda: world.launches("large"), within_s=90)


def test_large_batch_job_is_not_overtaken_by_the_same_owners_younger_array():
    world = World(2, checked=False)
    world.apply(batch("filler", "forever", instances=8))
    for job in (batch("large", cpus=4), batch(command="run_s=8", instances=1000)):
        world.run_for(1)
        world.apply(job)

    for process in world.alive("filler"):
        world.run_for(0.8)
        process.exit(0)

    world.until(lambda: world.launches("large"), within_s=2)


def test_instance_that_can_never_fit_does_not_block_other_jobs():
    world = World(1)
    world.deploy(service("small"))
    world.apply(service("huge", cpus=64))
    world.apply(service("large", cpus=4))
    world.run_for(120)

    world.apply(batch(instances=3))

    world.until(lambda: len(world.launches("work")) == 3, within_s=5)


def test_job_at_its_limit_in_one_group_of_a_plan_fills_the_other():
    world = World(2, allocator="plan", checked=False)
    small = world.add_host(2)
    groups = f'group = [{{ name = "small", hosts = ["{small.name}"], slot = "cpus:1" }}, '
    world.apply_plan(PLAN.replace("group = [", groups).replace("lend = true", "lend = false"))

    world.apply(service(role="guest", instances=4))

    world.until(lambda: len(world.alive()) == 4, within_s=3)


def test_instances_spread_once_a_guarantee_stops_blocking_them():
    world = World(8, checked=False)
    world.set_role("other", guarantees={"cpus": 32})
    world.apply(service(instances=8))
    world.run_for(30)
    assert "guarantee" in world.wait_reason()

    world.set_role("other")
    world.run_for(5)

    assert world.placement() == list(world.hosts)


@pytest.mark.parametrize("allocator", ["drf", "plan"])
def test_victims_with_ports_may_exit_at_different_times(allocator):
    world = World(1, cpus=6, allocator=allocator, checked=False)
    for name, stop_s in (("quick", 0), ("slow", 8)):
        world.deploy(service(name, f"stop_s={stop_s}", role="guest", cpus=3, **HTTP))
    if allocator == "plan":
        world.apply_plan(PLAN)
    else:
        world.set_role("owner", guarantees={"cpus": 6})

    world.apply(service(role="owner", cpus=6, instances=2))

    world.until(lambda: world.alive("web"), within_s=40)


def test_service_takes_the_next_slot_before_a_long_queue_of_batch_jobs():
    world = World(1, cpus=1, checked=False)
    for number in range(60):
        world.apply(batch(f"work{number}"))
        world.run_for(0.05)

    world.apply(service())

    world.until(lambda: world.alive("web"), within_s=4)


def test_max_per_counts_an_unreachable_instance_that_is_not_replaced():
    world = World(0)
    for _ in range(2):
        world.add_host(rack="a")
    world.apply(service(instances=2, max_per={"rack": 1}, replace_after="never"))
    world.until(lambda: world.status()["ready"])

    world.alive()[0].host.partition()
    world.run_for(100)
    world.fail_over()
    world.run_for(20)

    assert len(world.launches()) == 1
    assert "max_per.rack = 1 is reached" in world.wait_reason()


def test_free_choice_of_ports_takes_one_that_another_job_names_last():
    world = World(1)
    world.deploy(service("first", cpus=0.01, **HTTP))
    named = 31000 + (world.endpoints()[0]["port"] == 31000)
    world.apply(service("lb", instances=0, ports=[{"name": "http", "host": named}]))

    world.deploy(service(instances=98, cpus=0.01, mem=32, **HTTP))
    assert named not in {each["port"] for each in world.endpoints()}

    assert world.deploy(service("last", cpus=0.01, **HTTP)) == "complete"
