"""The metrics of capacity, demand and agents, and agent discovery."""

from master.api.metrics import agents
from master.api.metrics.discovery import agent_targets
from master.api.metrics.exporter import PREFIX, families
from master.api.metrics.visibility import hide_series, metrics_disclosure
from master.core.state.cluster import Options
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.caller import UNRESTRICTED, Caller, Policy
from mesos_py.v1 import agent_pb2
from tests.kit.master.core import FakeAgent, World
from tests.kit.master.plan_world import need
from tests.kit.master.scripted import ScriptedWorld


def series(world, name, caller=UNRESTRICTED):
    found = families(world.cluster, 0, world.clock.now())
    hide_series(found, metrics_disclosure(world.cluster, caller))
    samples = [s for each in found for s in each.samples if s.name == PREFIX + name]
    return {" ".join(each.labels.values()): each.value for each in samples}


def cpus(world):
    found = series(world, "resources")
    return [found[f"cpus {state}"] for state in ("allocated", "offered", "free", "unavailable")]


def fail(agent, *checks):
    problems = [{"check": each} for each in checks]
    agent.call(type=agent_pb2.Call.UPDATE_HEALTH, update_health={"problems": problems})


def test_resource_states_add_up_to_the_capacity_including_reservations():
    world = World()
    agent = world.agent("a", "cpus:4;cpus(web):2;mem:1024")
    assert series(world, "capacity") == {"cpus": 6, "mem": 1024}
    assert cpus(world) == [0, 0, 6, 0]
    world.framework(role="web").start("t1")
    world.advance(2)
    assert cpus(world) == [1, 5, 0, 0]
    fail(agent, "docker")
    assert cpus(world) == [1, 0, 0, 5]


def test_demand_waits_until_it_is_allocated_even_while_offered():
    world = World()
    world.agent()
    framework = world.framework()
    need(framework, 3)
    framework.start("t1")
    world.advance(2)
    assert world.cluster.offers
    assert series(world, "role_waiting") == {"* cpus": 2, "* mem": 64}
    assert series(world, "role_waiting_tasks") == {"*": 2}
    need(framework, 1)
    world.advance(2)
    assert series(world, "role_waiting_tasks") == {"*": 0}


def test_pending_work_counts_once_and_only_in_the_frameworks_own_roles():
    world = World()
    framework = world.framework()
    unit = {"resources": Resources.of(cpus=2).to_proto()}
    pending = {**unit, "count": 5, "waiting": True}
    requests = [{**unit, "count": 3}, pending, {**pending, "role": "other"}, {"waiting": True}]
    framework.call(type="REQUEST", request={"requests": requests})
    assert series(world, "role_waiting") == {"* cpus": 10}
    framework.disconnect()
    assert series(world, "role_waiting") == {}


def test_demand_of_a_hidden_role_is_omitted():
    world = World()
    need(world.framework(role="secret"), 3)
    tenant = Caller(Policy(Authorizer(permissive=False)))
    for name in ("role_waiting", "role_waiting_tasks"):
        assert series(world, name)
        assert not series(world, name, tenant)


def test_unhealthy_agents_are_counted_in_full_and_named_up_to_the_limit(monkeypatch):
    monkeypatch.setattr(agents, "MAX_SERIES", 2)
    world = World()
    a, b = world.agent("a"), world.agent("b")
    fail(a, "docker", "inodes")
    fail(b, "docker")
    assert series(world, "agents_unhealthy") == {"docker": 2, "inodes": 1}
    assert series(world, "agent_problem") == {f"{a.id} a docker": 1, f"{a.id} a inodes": 1}
    fail(a)
    assert series(world, "agent_problem") == {f"{b.id} b docker": 1}
    assert series(world, "agent_states")["unhealthy"] == 1


def test_lost_agent_is_down_unless_it_is_deactivated():
    world = World()
    agent = world.agent("a")
    agent.disconnect()
    assert series(world, "agent_down") == {f"{agent.id} a disconnected": 1}
    world.advance(600)
    assert series(world, "agent_down") == {f"{agent.id} a unreachable": 1}
    assert series(world, "capacity") == {"cpus": 0, "mem": 0}
    world.cluster.agents[agent.id].deactivated = True
    assert series(world, "agent_down") == {}
    assert series(world, "agent_states")["unreachable"] == 1


def test_counters_exist_before_their_first_event():
    world = World()
    for name in ("agent_clones_refused", "launches_returned", "history_write_failures"):
        assert series(world, f"{name}_total") == {"": 0}
    assert series(world, "task_states_total")["TASK_LOST"] == 0


def test_agent_stays_a_target_across_a_failover_until_it_is_unreachable():
    world = World(Options(durable=True))
    agent = FakeAgent(world, "a", "cpus:1;mem:64", {})
    agent.info.ip, agent.info.http_port = "::1", 5051
    agent.register()
    world.stored()
    targets = [{"targets": ["[::1]:5051"], "labels": {"hostname": "a"}}]
    assert agent_targets(world.cluster) == targets
    assert agent_targets(world.successor().cluster) == targets
    agent.disconnect()
    world.advance(600)
    world.stored()
    assert agent_targets(world.cluster) == []


def test_resource_states_count_the_cpus_of_a_paused_task_once():
    world = ScriptedWorld()
    agent, _ = world.agent("a"), world.agent("b")
    framework, long = world.framework(), world.task("long", text="cpus:4;mem:32")
    UnitLabels(pausable=True).add_to(long)
    framework.launch(world.grant(framework, agent), long)
    agent.report("long", TASK_RUNNING, framework)
    world.pause(framework, agent, "long", 60)
    framework.launch(world.grant(framework, agent, "cpus:3"), world.task("short", text="cpus:3"))
    assert cpus(world) == [3, 0, 5, 0]
    world.pause(framework, agent, "long", None)
    assert cpus(world) == [4, 0, 4, 0]
