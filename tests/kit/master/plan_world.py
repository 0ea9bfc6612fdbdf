"""Helpers that apply plans to a `World` and read their status."""

from master.allocator.plan.allocator import PlanAllocator
from master.allocator.plan.model import UNPLANNED
from master.api.operator.plans import status
from master.api.operator.visibility import EVERYTHING
from master.core.roles import plans
from master.core.state.cluster import Options
from master.plans import parser
from mesos_py.allocation import AllocatorOptions
from mesos_py.resources import Resources
from mesos_py.v1.plan_pb2 import Revision
from mesos_py.v1.scheduler_pb2 import Call
from mesos_py.v1.types_pb2 import FrameworkInfo, Request
from tests.kit.master.core import FakeFramework, World
from tests.kit.master.plans import plan_text


def new_world():
    return World(Options(durable=True), PlanAllocator(AllocatorOptions()))


def apply(world, *args, **kwargs):
    text = plan_text(*args, **kwargs)
    record = Revision(text=text)
    plans.apply(world.cluster, parser.load(text), record, lambda: None, world.clock.now())
    world.stored()


def successor(world):
    successor = world.successor(allocator=PlanAllocator(AllocatorOptions()))
    plans.restore(successor.cluster, parser.load, successor.clock.now())
    return successor


def join(world, role):
    framework = FakeFramework(world, FrameworkInfo(name=role, user="nobody", role=role))
    framework.subscribe()
    world.stored()
    framework.info.id.value = world.cluster.framework_of_link[framework.link]
    return framework


def need(framework, count):
    request = Request(resources=Resources.of(cpus=1, mem=32).to_proto(), count=count)
    framework.call(type=Call.REQUEST, request=Call.Request(requests=[request]))


def read(world):
    return status(world.cluster, EVERYTHING, world.clock.now())


def column(world, key):
    rows = read(world).groups[0].consumers
    return {each.path: getattr(each, key)["slots"] for each in rows if each.path != UNPLANNED}
