"""The order of farm commands (add, check, open; drain, idle, kill), and deployments."""

import pytest

from frameworks.webfarm.core.balancer import Mode
from frameworks.webfarm.core.farm import Farm
from frameworks.webfarm.core.rollout import Rollout
from mesos_py.pools.core.pool import Phase
from tests.kit.webfarm.world import World


def words(orders):
    return [each.kind for each in orders]


def test_instance_gets_traffic_once_the_balancer_finds_it_healthy():
    world = World()
    assert words(world.step()) == ["put"]
    assert world.ids() == set()
    assert words(world.step()) == ["open"]
    assert world.ids() == {"t1"}
    assert world.step() == []


def test_growing_web_farm_requests_one_more_instance_on_an_unused_agent():
    world = World()
    world.steps(3)
    farm, (instance,) = world.farm, world.farm.instances
    assert [(need.count, need.avoid) for need in farm.needs(world.now_s)] == [(1, ())]
    farm.wanted = 3
    assert all(need.service for need in farm.needs(world.now_s))
    found = [(need.count, set(need.avoid)) for need in farm.needs(world.now_s)]
    assert found == [(1, set()), (1, {instance.agent_id})]


def test_unhealthy_new_instance_gets_no_traffic():
    world = World()
    world.ill = {1}
    world.steps(20)
    assert [slot.mode for slot in world.slots][:2] == [Mode.HELD, Mode.FREE]
    assert world.ids(Phase.STARTING) == {"t1"}


def test_scale_down_drains_an_instance_and_kills_it_once_idle():
    world = World(wanted=2).steps(3)
    for task_id in ("t1", "t2"):
        world.set(world.slot_of(task_id).name, sessions=3)
    world.farm.wanted = 1
    assert words(world.step()) == ["hold"]
    (leaving,) = world.ids(Phase.DRAINING)
    for _ in range(10):
        assert world.step() == []
    world.set(world.slot_of(leaving).name, sessions=0)
    assert words(world.step()) == ["free", "kill"]
    assert leaving not in world.farm


def test_scale_down_drains_an_idle_instance_before_a_busy_one():
    world = World(wanted=2).steps(3)
    world.set(world.slot_of("t2").name, sessions=1)
    world.farm.wanted = 1
    world.step()
    assert world.ids(Phase.DRAINING) == {"t1"}


def test_busy_draining_instance_is_killed_at_the_drain_timeout():
    world = World(wanted=2, drain_s=30).steps(3)
    for task_id in ("t1", "t2"):
        world.set(world.slot_of(task_id).name, sessions=1)
    world.farm.wanted = 1
    world.step()
    assert world.step(29) == []
    assert words(world.step(1)) == ["free", "kill"]


def test_unapplied_balancer_commands_are_reissued():
    world = World()
    world.deaf = True
    assert words(world.step()) == words(world.step()) == ["put"]
    world.deaf = False
    world.steps(2)
    assert world.ids() == {"t1"}
    # The balancer restarted and lost its servers.
    name = world.slot_of("t1").name
    world.set(name, mode=Mode.FREE)
    assert words(world.step()) == ["put"]
    assert words(world.step()) == ["open"]
    assert world.ids() == {"t1"}


def test_web_instance_kill_is_repeated_only_after_a_delay():
    world = World(wanted=2).steps(3)
    world.farm.wanted = 1
    world.deaf = True
    assert words(world.step()) == ["hold"]
    world.carry_out(world.step())  # now applied
    assert words(world.step()) == ["free", "kill"]
    assert [words(world.step(3)) for _ in range(4)] == [["free"]] * 3 + [["free", "kill"]]


def test_at_most_one_web_instance_runs_per_agent():
    world = World(agents=2, wanted=3, most=3).steps(5)
    assert len(world.farm.instances) == 2
    assert world.farm.to_start(world.now_s) == 1
    assert world.farm.refusal_s("agent-0", world.now_s) == float("inf")


def test_agent_is_avoided_briefly_after_an_instance_fails_on_it():
    world = World(agents=1, backoff_first_s=5)
    world.step()
    world.end("t1")
    assert world.farm.refusal_s("agent-0", world.now_s) == 5
    assert world.farm.to_start(world.now_s) == 0
    world.steps(2)
    assert world.farm.instances == []
    world.step(6)
    assert len(world.farm.instances) == 1


def test_relaunched_web_instance_gets_a_different_port():
    world = World(agents=1)
    world.step()
    first = world.farm.instances[0].port
    world.end("t1")
    world.step(10)
    assert world.farm.instances[0].port != first


def test_port_is_not_reused_while_a_balancer_slot_still_points_to_it():
    world = World(agents=1).steps(3)
    at = world.farm.instances[0]
    world.end("t1", fault=False)
    ports = [at.port]
    assert world.farm.pick_port(at.address, ports) is None
    world.step()
    world.step()
    assert world.farm.pick_port(at.address, [31009]) == 31009


def test_dead_instances_balancer_slot_is_freed_immediately():
    world = World(wanted=2).steps(3)
    world.end("t1", fault=False)
    assert "free" in words(world.step())
    world.steps(3)
    assert len(world.ids()) == 2


def test_balancer_slots_of_unknown_or_duplicate_servers_are_freed():
    world = World().steps(3)
    world.set("s7", mode=Mode.OPEN, address="10.9.9.9", port=80)
    # Also a duplicate slot for a known server.
    at = world.farm.instances[0]
    world.set("s8", mode=Mode.OPEN, address=at.address, port=at.port)
    freed = [order.slot for order in world.step() if order.kind == "free"]
    assert freed == ["s7", "s8"]


def test_instance_that_never_becomes_healthy_is_killed_at_the_start_timeout():
    world = World(start_s=60)
    world.ill = {1}
    world.steps(3)
    orders = world.step(60)
    assert "kill" in words(orders)


def test_evicted_web_instance_keeps_serving_until_its_replacement_is_ready():
    world = World(wanted=2).steps(3)
    assert world.farm.evict(["t1", "unknown"], world.now_s, 60)
    assert not world.farm.evict(["t1", "unknown"], world.now_s, 60)
    while "t1" in world.farm:
        world.step()
        # The instance keeps serving until its replacement does.
        assert len(world.open_and_well()) >= 2
    world.steps(3)
    assert len(world.ids()) == 2
    assert world.farm.is_settled
    world.farm.wanted = 3
    world.ill = {1}
    world.step()
    (starting,) = world.ids(Phase.STARTING)
    assert world.farm.evict([starting], world.now_s)
    assert [order.instance.task_id for order in world.step() if order.kind == "kill"] == [starting]


def test_evicted_web_instance_stops_by_its_deadline_unless_it_is_the_only_one():
    world = World(agents=2, wanted=2).steps(3)
    world.farm.evict(["t1"], world.now_s, 10)
    assert world.farm.to_start(world.now_s) == 1
    world.steps(10)
    assert world.ids() == {"t1", "t2"}
    world.agents.remove(world.running["t1"].instance.agent_id)
    world.step(10)
    assert world.ids() == {"t2"}
    # The last instance stays.
    world.farm.evict(["t2"], world.now_s, 10)
    world.step(60)
    assert world.ids() == {"t2"}
    world.agents.append("agent-9")
    world.steps(6)
    assert "t2" not in world.farm


def test_last_web_instance_survives_eviction_even_while_unhealthy():
    world = World(agents=1).steps(3)
    world.farm.evict(["t1"], world.now_s, 10)
    world.running["t1"].well = False
    world.steps(60)
    assert world.ids() == {"t1"}
    # Once another instance serves, the unhealthy one is of no use.
    world.agents.append("agent-9")
    world.steps(6)
    assert world.ids() == {"t2"}


def test_scale_down_removes_the_evicted_instance_first():
    world = World(wanted=3).steps(3)
    world.farm.evict(["t2"], world.now_s, 60)
    world.farm.wanted = 2
    world.steps(4)
    assert world.ids() == {"t1", "t3"}


def test_deployment_replaces_evicted_instances_first():
    world = World(agents=6, wanted=3).steps(3)
    world.farm.evict(["t3"], world.now_s, 600)
    world.agents.remove(world.running["t3"].instance.agent_id)
    world.farm.rollout.begin("two")
    gone = []
    while world.farm.rollout.active:
        gone += [order.instance.task_id for order in world.step() if order.kind == "hold"]
        assert len(world.open_and_well()) >= 3
    assert gone[0] == "t3"
    assert len(world.ids()) == 3


def test_web_instance_kill_is_flagged_idle_only_if_no_sessions_remain():
    world = World(wanted=2, drain_s=5).steps(3)
    kills = []
    for task_id, sessions in (("t1", 0), ("t2", 3)):
        world.set(world.slot_of(task_id).name, sessions=sessions)
    world.farm.rollout.begin("two")
    for _ in range(60):
        kills += [each for each in world.step() if each.kind == "kill"]
    assert {each.instance.task_id: each.idle for each in kills} == {"t1": True, "t2": False}


def test_new_farm_scheduler_adopts_running_instances_without_disturbing_them():
    old = World(wanted=3).steps(3)
    new = World(wanted=3)
    new.slots, new.running, new._count = old.slots, old.running, 10
    new.farm = Farm(new.rules, Rollout.first("one"), 3)
    for instance in old.farm.instances:
        new.farm.adopt(instance, new.now_s)
    # Healthy instances keep serving, whatever the cluster reports later.
    assert new.step(200) == []
    assert new.ids() == {"t1", "t2", "t3"}
    new.farm.running("t1")
    new.farm.running("t2")
    new.end("t3", fault=False)
    new.steps(4)
    assert new.ids() == {"t1", "t2", "t11"}
    assert all(order.slot != old.slot_of("t1").name for order in new.orders)


# --- deployments ----------------------------------------------------------------


@pytest.mark.parametrize("agents", [3, 4, 8])
@pytest.mark.parametrize("batch", [1, 2])
def test_deployment_replaces_all_instances_without_dropping_capacity(agents, batch):
    world = World(agents=agents, wanted=3, most=4, batch=batch).steps(4)
    assert world.ids() == {"t1", "t2", "t3"}
    world.farm.rollout.begin("two")
    for _ in range(60):
        world.step()
        world.check()
        assert len(world.open_and_well()) >= 3
    assert world.farm.rollout.outcome == "done"
    assert {each.version for each in world.farm.instances} == {2}
    assert len(world.ids()) == 3
    holds = [order for order in world.orders if order.kind == "hold"]
    assert len(holds) == 3


def test_new_instance_that_never_serves_fails_and_rolls_back_the_deployment():
    world = World(wanted=3, start_s=60).steps(4)
    world.ill = {2}
    world.farm.rollout.begin("two")
    world.steps(10)
    assert world.ids() == {"t1", "t2", "t3"}
    assert len(world.farm.instances) == 4
    world.step(60)
    rollout = world.farm.rollout
    assert rollout.outcome == "rolling"
    for _ in range(2):
        world.steps(10).step(60)
    assert rollout.outcome == "failed"
    assert rollout.why.endswith(": it does not serve within 60 s")
    assert (rollout.site, rollout.version) == ("one", 1)
    world.steps(10)
    assert world.ids() == {"t1", "t2", "t3"} == {each.task_id for each in world.farm.instances}
    # Later launches use the old site again, and the next deployment gets a new version number.
    world.end("t1", fault=False)
    world.steps(5)
    assert {each.version for each in world.farm.instances} == {1}
    rollout.begin("three")
    assert rollout.version == 3


def test_deployment_survives_losing_a_new_instance_with_its_agent():
    world = World(wanted=2).steps(4)
    world.farm.rollout.begin("two")
    world.step()
    (new,) = world.ids(Phase.STARTING)
    world.end(new, fault=False)
    world.steps(30)
    assert world.farm.rollout.outcome == "done"


def test_newer_deployment_supersedes_one_in_progress():
    world = World(wanted=2).steps(4)
    world.farm.rollout.begin("two")
    world.steps(3)
    world.farm.rollout.begin("three")
    for _ in range(40):
        world.step()
        assert len(world.open_and_well()) >= 2
    assert {each.version for each in world.farm.instances} == {3}


def test_scaling_up_during_a_deployment_completes_both():
    world = World(agents=8, wanted=2, most=6).steps(4)
    world.farm.rollout.begin("two")
    world.steps(3)
    world.farm.wanted = 6
    world.steps(40)
    assert len(world.ids()) == 6
    assert world.farm.rollout.outcome == "done"


def test_port_conflict_does_not_fail_the_deployment():
    world = World(agents=2, backoff_first_s=1).steps(3)
    world.farm.rollout.begin("two")
    world.step()
    world.running.pop("t2")
    gone = world.farm.ended("t2", world.now_s, fault=True, why="its port is in use", site=False)
    assert gone is not None
    assert world.farm.rollout.active
    world.steps(20)
    assert world.farm.rollout.outcome == "done"
    assert world.ids() == {"t3"}
    assert world.farm.instances[0].at != gone.at


def test_scaling_down_during_a_deployment_completes_both():
    world = World(wanted=4).steps(4)
    world.farm.rollout.begin("two")
    world.steps(3)
    world.farm.wanted = 1
    world.steps(40)
    assert len(world.ids()) == 1
    assert world.farm.rollout.outcome == "done"


def settled(world: World) -> bool:
    return world.farm.is_settled


def test_web_farm_is_not_settled_during_startup_draining_or_deployment():
    world = World(wanted=2)
    assert settled(world)
    world.offer_all()
    assert not settled(world)
    world.steps(3)
    assert settled(world)
    world.farm.wanted = 1
    world.step()
    assert not settled(world)
    world.steps(3)
    assert settled(world)
    world.farm.rollout.begin("two")
    assert not settled(world)


def check_health(world, well, steps):
    """Run rounds in which the instances that `well` accepts pass their health checks."""
    for _ in range(steps):
        for task_id, each in world.running.items():
            each.well = well(task_id)
            world.farm.record_health(task_id, world.now_s, healthy=each.well, why="404")
        world.step()
        world.check()


@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.long
@pytest.mark.extended_except("True")
def test_prolonged_failure_of_all_health_checks_kills_only_one_instance(restart):
    world = World(wanted=3).steps(3)
    world.ill = {1}
    if restart:
        instances, world.farm = world.farm.instances, Farm(world.rules, world.farm.rollout, 3)
        for instance in instances:
            world.farm.adopt(instance, world.now_s)
    check_health(world, lambda _: False, 2000)
    assert world.ids() == {"t2", "t3"}
    check_health(world, lambda _: True, 300)
    assert world.ids() > {"t2", "t3"}


@pytest.mark.parametrize(("wanted", "hung"), [(1, 1), (3, 1), (3, 3)])
def test_hung_web_instances_are_replaced_even_without_spare_agents(wanted, hung):
    world = World(agents=wanted, wanted=wanted).steps(3)
    sick = set(sorted(world.ids())[:hung])
    check_health(world, lambda task_id: task_id not in sick, 120)
    assert len(world.ids() - sick) == len(world.open_and_well()) == wanted


def test_a_short_health_check_failure_kills_nothing():
    world = World(wanted=2).steps(3)
    check_health(world, lambda _: False, 6)
    check_health(world, lambda _: True, 30)
    assert world.ids() == {"t1", "t2"}


def test_an_unhealthy_new_instance_stops_the_deployment():
    world = World().steps(3)
    world.ill = {2}
    world.farm.rollout.begin("two")
    check_health(world, lambda task_id: task_id == "t1", 60)
    assert world.farm.rollout.outcome == "failed"
    assert set(world.running) == {"t1"}


def test_deployment_survives_a_failed_start_on_an_agent_that_serves_nothing():
    world = World().steps(3)
    world.farm.rollout.begin("two")
    world.step()
    world.end("t2", fault=True)
    world.steps(20)
    assert world.farm.rollout.outcome == "done"
