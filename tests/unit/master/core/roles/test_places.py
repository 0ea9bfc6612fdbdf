"""The first place of the queue survives a restart of the master or of a scheduler."""

import pytest

from master.core.roles.places import AWAIT_S, STORE_S
from master.core.state.cluster import Options
from master.core.state.registry import PLACES
from mesos_py.model.task_states import TASK_KILLED, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeFramework, World

HOUR_S = 3600


def ask(framework, name, text, **fields):
    request = pb.Request(name=name, resources=Resources.parse(text).to_proto(), **fields)
    framework.call(type=sched.Call.REQUEST, request=sched.Call.Request(requests=[request]))


def scheduler(world, user):
    framework = FakeFramework(world, pb.FrameworkInfo(name=user, user=user, failover_timeout=1e9))
    framework.subscribe()
    world.stored()
    return framework


class Scene:
    """An agent of 4 CPUs. One is in use for an hour, `wide` has booked all, and `late` waits."""

    def __init__(self):
        self.world = world = World(Options(durable=True, agent_ping_s=1e7, offer_timeout_s=0))
        self.agent, self.owner = world.agent(), scheduler(world, "ann")
        self.task = world.task("t", text="cpus:1;mem:32")
        self.task.max_completion_time.nanoseconds = HOUR_S * 10**9
        self.owner.launch(self.owner.offers()[0], self.task, refuse_s=1e6)
        self.agent.report("t", TASK_RUNNING, self.owner)
        self.wide = scheduler(world, "bob")
        ask(self.wide, "wide", "cpus:4;mem:32")
        self.late = scheduler(world, "cy")
        ask(self.late, "late", "cpus:1;mem:32")
        world.advance(2 * STORE_S)
        world.stored()

    def late_is_offered_cpus(self):
        return any(Resources.from_proto("", o.resources).scalar("cpus") for o in self.late.offers())

    def first(self):
        c = self.world.cluster
        return c.allocator.queue(c.ledger, self.world.clock.monotonic_s)[0]

    def restart_master(self):
        """Let the agent and `late` come back to a new leader, but not `wide`."""
        world = self.world = self.world.successor()
        self.agent.world = self.owner.world = self.wide.world = self.late.world = world
        task = self.agent.task("t", self.owner, TASK_RUNNING)
        self.agent.register([task], frameworks=[self.owner.info])
        self.late.subscribe()
        world.stored()
        ask(self.late, "late", "cpus:1;mem:32")

    def restart_scheduler(self):
        self.wide.disconnect()


@pytest.mark.parametrize("restart", [Scene.restart_master, Scene.restart_scheduler])
def test_work_that_is_declared_first_after_a_restart_does_not_take_the_booked_resources(restart):
    scene = Scene()
    assert (scene.first().need.name, scene.first().is_certain) == ("wide", True)
    restart(scene)
    scene.world.advance(10)
    assert not scene.late_is_offered_cpus()
    scene.wide.subscribe()
    scene.world.stored()
    ask(scene.wide, "wide", "cpus:4;mem:32")
    scene.world.advance(2 * AWAIT_S)
    assert scene.first().need.name == "wide"
    assert not scene.late_is_offered_cpus()


@pytest.mark.parametrize("restart", [Scene.restart_master, Scene.restart_scheduler])
def test_place_is_given_up_if_its_work_does_not_come_back(restart):
    scene = Scene()
    restart(scene)
    scene.world.advance(AWAIT_S + 2 * STORE_S)
    scene.world.stored()
    assert scene.late_is_offered_cpus()
    assert PLACES not in scene.world.records


def test_place_is_given_up_at_once_if_its_framework_is_torn_down():
    scene = Scene()
    scene.wide.call(type=sched.Call.TEARDOWN)
    assert scene.late_is_offered_cpus()


def test_later_work_does_not_take_what_a_killed_task_frees_for_a_booked_gang():
    world = World(Options(agent_ping_s=1e7, offer_timeout_s=0))
    agents, owner = [world.agent(), world.agent()], scheduler(world, "ann")
    for name, offer, agent in zip("ab", sorted_offers(owner, agents), agents, strict=True):
        task = world.task(name, text="cpus:1;mem:32")
        task.max_completion_time.nanoseconds = HOUR_S * 10**9
        owner.launch(offer, task, refuse_s=1e6)
        agent.report(name, TASK_RUNNING, owner)
    owner.call(type=sched.Call.SUPPRESS)
    ask(scheduler(world, "bob"), "gang", "cpus:4;mem:32", count=2, gang=True)
    world.advance(5)
    ask(late := scheduler(world, "cy"), "late", "cpus:1;mem:32")
    world.advance(5)
    for name in "ab":
        owner.kill(name)
    for name, agent in zip("ab", agents, strict=True):
        agent.report(name, TASK_KILLED, owner)
        world.advance(5)
    assert not any(Resources.from_proto("", o.resources).scalar("cpus") for o in late.offers())


def sorted_offers(framework, agents):
    offers = {offer.agent_id.value: offer for offer in framework.offers()}
    return [offers[agent.id] for agent in agents]
