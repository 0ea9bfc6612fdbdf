"""Drains, caps per user and CPU work on a full cluster, with the real master and job scheduler."""

import pytest

from master.core import explain
from master.core.roles import policies
from mesos_py.v1 import types_pb2 as pb
from tests.kit.job_world.world import World, batch, service


def set_policy(world, **fields):
    change = policies.Change("a", pb.RolePolicy(**fields))
    world.core.update_roles([change], world.now(), lambda: None, force=True)
    world.run_for(1)


def killed(world, name):
    return sum(bool(each.signals) for each in world.launches(name))


@pytest.mark.parametrize("user", ["ann", "bob"], ids=["own work", "other user's work"])
def test_displaced_service_keeps_running_and_preempts_no_ordinary_batch_work(user):
    world = World(1, checked=False)
    world.apply(batch("sweep", "forever", instances=4, user=user))
    world.run_for(3600)
    world.add_host(1)
    world.deploy(service(user="ann"))
    world.drain(world.alive("web")[0].host, 900)
    world.run_for(500)
    assert (killed(world, "sweep"), world.placement("web")) == (0, ["h1"])


@pytest.mark.parametrize("cap", ["limits", "user_limits"])
def test_displaced_service_moves_at_a_limit_and_batch_work_gains_nothing(cap):
    world = World(2, checked=False)
    set_policy(world, **{cap: {"cpus": {"value": 1}}})
    world.deploy(service(role="a"))
    world.apply(batch("sweep", "forever", role="a"))
    [old] = world.alive("web")
    world.drain(old.host, 900)
    world.run_for(60)
    [new] = world.alive("web")
    assert (new.host is old.host, world.launches("sweep")) == (False, [])


def test_shell_at_a_users_cap_is_not_overtaken_by_smaller_tasks():
    world = World(2, checked=False)
    set_policy(world, user_limits={"cpus": {"value": 3}})
    world.apply(batch("sweep", "forever", role="a", instances=20))
    world.run_for(10)
    world.apply(batch("shell", "forever", role="a", cpus=2, interactive=True))
    for _ in range(2):
        world.run_for(10)
        world.alive("sweep")[0].exit(0)
    world.run_for(10)
    assert (len(world.alive("shell")), len(world.launches("sweep"))) == (1, 3)


@pytest.mark.parametrize(
    ("cap", "kills"), [({"user_limits": {"cpus": {"value": 3}}}, 2), ({"user_jobs": 3}, 1)]
)
def test_priority_preempts_just_enough_own_work_at_a_users_cap(cap, kills):
    world = World(2, checked=False)
    set_policy(world, **cap)
    world.apply(batch("sweep", "forever", role="a", instances=20))
    world.run_for(600)
    world.apply(batch("urgent", "forever", role="a", cpus=2, priority=1))
    world.run_for(120)
    assert (len(world.alive("urgent")), killed(world, "sweep")) == (1, kills)


def test_cpu_job_is_not_starved_by_gpu_tasks_that_use_all_cpus():
    world = World(0, checked=False)
    world.add_host(16, "gpus:4")
    world.apply(batch("sweep", "forever", user="ann", instances=20, cpus=4, gpus=1))
    world.run_for(600)
    world.apply(batch("prepare", "forever", user="bob", cpus=6))
    for _ in range(3):
        world.run_for(3600)
        world.alive("sweep")[0].exit(0)
    world.run_for(10)
    assert (len(world.alive("prepare")), killed(world, "sweep")) == (1, 0)


def test_cpu_job_starts_by_its_booked_time_when_gpu_tasks_end_before_their_limits():
    world = World(0, checked=False)
    world.add_host(16, "gpus:4")
    world.apply(batch("sweep", "forever", user="ann", instances=20, cpus=4, gpus=1, timeout="2h"))
    world.run_for(600)
    world.apply(batch("prepare", "forever", user="bob", cpus=4))
    for task in world.alive("sweep"):
        world.run_for(600)
        task.exit(0)
    world.run_for(10)
    assert (len(world.alive("prepare")), killed(world, "sweep")) == (1, 0)


def test_gpu_task_gets_its_part_while_a_large_cpu_job_has_booked_the_agent():
    world = World(0, checked=False)
    world.add_host(16, "gpus:4")
    for name, size in {"a": {"cpus": 1}, "b": {"cpus": 8}, "c": {"cpus": 2, "gpus": 1}}.items():
        world.apply(batch(name, "forever", user=name, **size))
        world.run_for(100)
    assert [len(world.alive(name)) for name in "abc"] == [1, 0, 1]


def test_cpu_command_runs_beside_a_booking_for_all_gpus():
    world = World(0, checked=False)
    world.add_host(16, "gpus:4")
    for name, size in {"a": {"gpus": 1}, "b": {"cpus": 12, "gpus": 4}, "c": {}}.items():
        world.apply(batch(name, "forever", user=name, **size))
        world.run_for(100)
    assert [len(world.alive(name)) for name in "abc"] == [1, 0, 1]


def test_freed_gpu_goes_to_the_user_without_any_although_a_sweep_waited_first():
    world = World(0, checked=False)
    for _ in range(2):
        world.add_host(8, "gpus:2")
    for name, count in (("sweep", 20), ("one", 1)):
        world.apply(batch(name, "forever", user=name, instances=count, gpus=1))
        world.run_for(600)
    for task in world.alive("sweep")[:2]:
        task.exit(0)
    world.run_for(5)
    assert len(world.alive("one")) == 1


@pytest.mark.parametrize(("limit", "host"), [({}, "h0"), ({"timeout": "1h"}, "h1")])
def test_gpu_task_without_a_limit_joins_the_oldest_such_task(limit, host):
    world = World(0, checked=False)
    for number, gpus in enumerate((1, 3)):
        world.add_host(8, "gpus:4")
        world.apply(batch(f"j{number}", "forever", gpus=gpus, require={"hostname": f"h{number}"}))
        world.run_for(100)
    world.apply(batch("new", "forever", gpus=1, **limit))
    world.run_for(5)
    assert world.placement("new") == [host]


@pytest.mark.parametrize(
    ("cpus", "instances", "started", "kills"),
    [(4, 1, 1, 2), (2, 1, 1, 1), (1, 4, 4, 2), (1, 8, 4, 2)],
    ids=["half of the agent", "one task's CPUs", "several tasks", "more than half"],
)
def test_cpu_task_preempts_only_the_gpu_tasks_whose_cpus_it_needs(cpus, instances, started, kills):
    world = World(0, checked=False)
    world.add_host(8, "gpus:4")
    world.apply(batch("sweep", "forever", instances=20, cpus=2, gpus=1))
    world.run_for(600)
    world.apply(batch("urgent", "forever", instances=instances, cpus=cpus, priority=1))
    world.run_for(120)
    assert (len(world.alive("urgent")), killed(world, "sweep")) == (started, kills)


def test_waiting_job_is_told_of_every_resource_that_it_lacks():
    world = World(0, checked=False)
    world.add_host(4, "gpus:2")
    for name in ("first", "second"):
        world.apply(batch(name, "forever", cpus=3, gpus=2, mem=128))
        world.run_for(5)
    assert world.wait_reason("second") == "h0: no room for 2 GPUs, 3 CPUs"
    c = world.core.cluster
    found = [explain.findings(c, each, world.now()) for each in c.frameworks.values()]
    assert "second" in str(found)
    assert "transaction" not in str(found)

    world.apply(batch("huge", "forever", cpus=3, gpus=4, mem=128))
    world.run_for(5)
    assert world.wait_reason("huge") == "h0: too small to ever fit 4 GPUs"
