"""Claims on agents whose tasks are or have been paused, with the built-in allocator."""

import pytest

from master.core.offers import loans
from mesos_py.model.task_states import TASK_KILLED, TASK_RUNNING
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master.core import World
from tests.kit.master.transactions import SharedFramework, reasons

TASK = "cpus:1;mem:32"
LIMIT = pb.DurationInfo(nanoseconds=300 * 10**9)


class Scene:
    """An agent whose four CPUs are held by the pausable tasks l0 to l3 of the role "long"."""

    def __init__(self):
        self.world = world = World()
        self.agent = world.agent(resources="cpus:4;mem:4096")
        self.long = SharedFramework(world, "long", role="long")
        self.short = SharedFramework(world, "short", role="short")
        self.urgent = SharedFramework(world, "urgent", role="urgent")
        for number in range(4):
            claim = self.long.claim(f"l{number}", self.agent, TASK)
            UnitLabels(pausable=True).add_to(claim.task)
            assert self.long.commit(claim).launched
            self.agent.report(f"l{number}", TASK_RUNNING, self.long)
            world.advance(1)

    def declare_short_work(self):
        request = pb.Request(resources=Resources.parse(TASK).to_proto(), max_task_duration=LIMIT)
        self.short.call(type=Call.REQUEST, request=Call.Request(requests=[request]))
        self.world.advance(1)

    def short_claim(self, text=TASK):
        claim = self.short.claim("s", self.agent, text)
        claim.task.max_completion_time.CopyFrom(LIMIT)
        return claim

    def end_victims(self):
        """Run for half a minute, end each task that is killed, and return their IDs."""
        victims = []
        for _ in range(30):
            self.world.advance(1)
            for event in self.agent.take(agent_pb2.Event.KILL_TASK):
                victims.append(task_id := event.kill_task.task_id.value)
                self.agent.report(task_id, TASK_KILLED, event.kill_task.framework_id.value)
        return victims


@pytest.fixture
def scene():
    scene = Scene()
    yield scene
    scene.world.check()


def test_claim_that_starts_an_executor_cannot_borrow_cpus(scene):
    scene.declare_short_work()
    claim = scene.short_claim("cpus:0.5;mem:16")
    executor = claim.task.executor
    executor.executor_id.value, executor.command.value = "e", "serve"
    executor.resources.extend(Resources.parse("cpus:0.5;mem:16").to_proto())
    claim.task.ClearField("command")
    assert reasons(scene.short.commit(claim)) == {"s": "GUARANTEE"}
    assert scene.short.commit(scene.short_claim()).launched


@pytest.mark.parametrize("has_expired", [False, True])
@pytest.mark.parametrize("count", [1, 2])
def test_claims_also_preempt_for_the_cpus_that_are_owed_to_a_lender(scene, has_expired, count):
    scene.declare_short_work()
    assert scene.short.commit(scene.short_claim()).launched
    scene.short.call(type=Call.REQUEST, request=Call.Request())
    [command] = scene.agent.pauses()
    if has_expired:
        name = f"{command.framework_id.value}/{command.task_id.value}"
        loans.on_timer(scene.world.cluster, name, scene.world.clock.now())

    claims = [scene.urgent.claim(f"u{number}", scene.agent, TASK) for number in range(count)]
    scene.urgent.commit(*claims, precedence=1, preempt=True)

    assert len(scene.end_victims()) == count + 1
    assert scene.urgent.latest.launched == count


def test_short_work_does_not_borrow_the_cpus_that_a_claim_has_preempted(scene):
    claim = scene.urgent.claim("u", scene.agent, "cpus:4;mem:32")
    assert scene.urgent.commit(claim, precedence=1, preempt=True).pending

    scene.declare_short_work()
    scene.short.commit(scene.short_claim())

    assert len(scene.end_victims()) == 4
    assert scene.urgent.latest.launched == 1
