"""The queue and its explanations between a change and the next allocation cycle."""

import pytest

from master.allocator.engine import MANY_WAITS
from master.core import explain
from master.core.queue import work
from master.core.state.cluster import Options
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master.core import World


def waiting_framework(world, name, cpus):
    """Return a framework that has a role of its own and needs one task."""
    framework = world.framework(name, role=f"lab/{name}")
    request = pb.Request(name=name, resources=Resources.of(cpus=cpus).to_proto(), count=1)
    framework.call(type=Call.REQUEST, request=Call.Request(requests=[request]))
    world.settle()
    return framework


def decline_for_a_minute(world, *frameworks):
    for _ in range(60):
        for framework in frameworks:
            for offer in framework.offers():
                framework.decline(offer, refuse_s=1e6)
        world.advance(1)


def waiting(world):
    """Return the reason of each waiting entry of `mesos-py queue`, by name."""
    entries = work.waiting(world.cluster, [], world.clock.now())
    return {each.name: each.queued.reason for each in entries if each.queued}


def findings(world, framework):
    record = world.cluster.frameworks[framework.id]
    return " ".join(explain.findings(world.cluster, record, world.clock.now()))


def busy_world():
    """Return a cluster of 4 CPUs, of which a task holds 3 for another hour."""
    world = World(Options(agent_ping_s=1e9))
    agent, owner = world.agent(), world.framework("owner")
    task = world.task("long", text="cpus:3;mem:32")
    task.max_completion_time.nanoseconds = 3600 * 10**9
    owner.launch(owner.offers()[0], task, refuse_s=1e6)
    agent.report("long", pb.TASK_RUNNING, owner)
    return world


def test_queue_omits_a_framework_that_has_left_with_its_role():
    world = World()
    world.agent()
    ann = waiting_framework(world, "ann", cpus=1)

    ann.call(type=Call.TEARDOWN)

    assert waiting(world) == {}


def test_queue_omits_a_need_whose_task_has_started():
    world = World()
    world.agent(resources="cpus:1;mem:32")
    ann = waiting_framework(world, "ann", cpus=1)
    assert list(waiting(world)) == ["ann"]

    ann.launch(ann.offers()[0], world.task("t1", text="cpus:1;mem:32"))

    assert waiting(world) == {}


@pytest.mark.parametrize("others", [1, MANY_WAITS + 1], ids=["short-queue", "cached-pass"])
def test_next_framework_moves_up_when_the_first_in_the_queue_leaves(others):
    world = busy_world()
    ann = waiting_framework(world, "ann", cpus=4)
    behind = [waiting_framework(world, f"user{n}", cpus=4) for n in range(others)]
    decline_for_a_minute(world, ann, *behind)
    assert waiting(world)["user0"] == "waits for the jobs ahead of it"
    assert "'ann'" in findings(world, behind[0])

    ann.call(type=Call.TEARDOWN)

    assert waiting(world)["user0"] == "waits for running tasks to end"
    assert "ann" not in waiting(world)
    world.settle()
    assert "'ann'" not in findings(world, behind[0])


def test_resources_booked_for_a_framework_are_offered_as_soon_as_it_leaves():
    world = busy_world()
    ann = waiting_framework(world, "ann", cpus=4)
    decline_for_a_minute(world, ann)
    bob = world.framework("bob")
    decline_for_a_minute(world, ann, bob)
    assert world.cluster.allocator.scheduler.calendar

    ann.call(type=Call.TEARDOWN)

    [offer] = bob.offers()
    assert (cpus_of(offer), offer.HasField("max_task_duration")) == (1, False)


def cpus_of(offer):
    return Resources.from_proto("offer", offer.resources).scalar("cpus")
