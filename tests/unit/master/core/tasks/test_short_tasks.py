"""Capacity reserved for short tasks: offers, launches, and recovery after a failover."""

from dataclasses import replace

import pytest

from master.allocator.drf import DrfAllocator
from master.api.operator import convert
from master.core.offers.offer_lifecycle import make_offers
from mesos_py.allocation import AllocatorOptions, Event, Grant, Refusal
from mesos_py.model.task_states import TASK_ERROR, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

CPUS = 4000


class Keeping(DrfAllocator):
    """Allocator that marks grants on the named hosts as being for short tasks."""

    def __init__(self, **seconds):
        super().__init__(AllocatorOptions())
        self.seconds = seconds
        self.received: list[Event] = []

    def tell(self, event):
        self.received.append(event)
        super().tell(event)

    def allocate(self, view, now_s):
        grants = super().allocate(view, now_s)
        hosts = [self._agents[grant.agent_id].host.hostname for grant in grants]
        return [
            replace(grant, max_task_s=self.seconds.get(host))
            for grant, host in zip(grants, hosts, strict=True)
        ]


class Scene:
    def __init__(self, **seconds):
        self.allocator = Keeping(**seconds)
        self.world = World(allocator=self.allocator)
        self.agent = self.world.agent("h1")
        self.framework = self.world.framework(failover_timeout=1e6)

    @property
    def c(self):
        return self.world.cluster

    def long_cpus(self):
        """Return the CPUs charged on the agent, excluding short tasks."""
        return self.c.ledger.held_for_long(self.agent.id).get("cpus", 0)

    def launched(self):
        """Return the tasks that the agent received in RUN_TASKS events."""
        runs = self.agent.take(agent_pb2.Event.RUN_TASKS)
        return [info for run in runs for info in run.run_tasks.tasks]

    def errors(self):
        return [(u.task_id.value, u.state, u.message) for u in self.framework.updates()]


@pytest.fixture
def scene():
    made = Scene(h1=60.0)
    yield made
    made.world.check()


def limit_s(info):
    return info.max_completion_time.nanoseconds / 1e9


def with_limit(task, seconds):
    task.max_completion_time.nanoseconds = int(seconds * 1e9)
    return task


def test_short_task_offer_has_a_duration_limit_and_uses_no_long_task_capacity(scene):
    (offer,) = scene.framework.offers()
    assert offer.max_task_duration.nanoseconds == 60 * 10**9
    assert scene.long_cpus() == 0
    assert scene.c.ledger.held(scene.framework.id, "*")["cpus"] == CPUS


def test_regular_offer_has_no_duration_limit_and_its_tasks_are_not_short():
    scene = Scene(other=60.0)
    (offer,) = scene.framework.offers()
    assert not offer.HasField("max_task_duration")
    assert scene.long_cpus() == CPUS
    # Only the master decides whether a task is short.
    task = scene.world.task("t1")
    task.short = True
    scene.framework.launch(offer, task)
    (info,) = scene.launched()
    assert (info.HasField("short"), info.HasField("max_completion_time")) == (False, False)
    assert scene.long_cpus() == 1000
    scene.world.check()


def test_tasks_on_a_short_task_offer_are_marked_short_and_get_a_capped_time_limit(scene):
    (offer,) = scene.framework.offers()
    tasks = [
        scene.world.task("t1"),
        with_limit(scene.world.task("t2"), 5),
        with_limit(scene.world.task("t3"), 3600),
    ]
    scene.framework.launch(offer, *tasks)
    assert [(info.short, limit_s(info)) for info in scene.launched()] == [
        (True, 60.0),
        (True, 5.0),
        (True, 60.0),
    ]
    record = scene.c.frameworks[scene.framework.id].tasks["t1"]
    assert record.short
    assert convert.task_message(record).short
    assert scene.long_cpus() == 0
    assert scene.c.ledger.held(scene.framework.id, "*")["cpus"] >= 3000
    uuid = scene.agent.report("t1", pb.TASK_FINISHED, scene.framework)
    scene.framework.acknowledge(scene.agent, "t1", uuid)
    assert "t1" not in scene.c.frameworks[scene.framework.id].tasks


@pytest.mark.parametrize("seconds", [0.0, -1.0, float("nan"), float("inf"), 1e10])
def test_allocator_grant_with_an_invalid_task_duration_creates_no_offer(seconds):
    scene = Scene(h1=seconds)
    scene.world.core.tick(scene.world.clock.advance(0.02))
    assert scene.framework.take() == []
    assert scene.c.counters["dropped/grant-stale"] == 1
    scene.world.check()


# ---- Offers of both kinds --------------------------------------------------------------


def test_short_task_and_regular_offers_cannot_be_combined(scene):
    made = two_offers(scene, None, 60.0)
    scene.framework.accept(made, [launch_of(scene, made[0], "t1")])
    assert scene.errors() == [
        (
            "t1",
            pb.TASK_LOST,
            f"offer_ids: {made[1].id.value!r}: offers for short tasks cannot be combined "
            "with other offers",
        )
    ]


def test_combined_short_task_offers_use_the_smallest_duration(scene):
    made = two_offers(scene, 60.0, 30.0)
    scene.framework.accept(made, [launch_of(scene, made[0], "t1", text="cpus:4;mem:32")])
    (info,) = scene.launched()
    assert limit_s(info) == 30.0
    assert scene.long_cpus() == 0


def two_offers(scene, *seconds):
    """Split the agent into two offers with the given task durations."""
    half = Resources.parse("cpus:2;mem:2048")
    grants = [Grant(scene.framework.id, "*", scene.agent.id, half, each) for each in seconds]
    make_offers(scene.c, grants, scene.world.clock.now())
    return [offer for event in scene.framework.take() for offer in event.offers.offers]


def launch_of(scene, offer, task_id, text="cpus:1;mem:32"):
    task = scene.world.task(task_id, text=text)
    task.agent_id.CopyFrom(offer.agent_id)
    launch = pb.Offer.Operation.Launch(task_infos=[task])
    return pb.Offer.Operation(type=pb.Offer.Operation.LAUNCH, launch=launch)


# ---- Custom executors ------------------------------------------------------------------


def test_executor_with_its_own_resources_is_rejected_on_a_short_task_offer(scene):
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.custom_task("t1", own="cpus:0.5;mem:64"))
    assert scene.errors() == [
        (
            "t1",
            TASK_ERROR,
            "executor.resources: 'cpus:0.5;mem:64': an executor cannot be started on "
            "offers for tasks of at most 60 s",
        )
    ]
    assert scene.c.ledger.allocated(scene.agent.id).scalars == {}


def test_executor_without_resources_can_start_on_a_short_task_offer(scene):
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.custom_task("t1", own=""))
    (info,) = scene.launched()
    assert (info.short, limit_s(info)) == (True, 60.0)


def test_short_task_can_use_an_executor_started_on_a_regular_offer():
    scene = Scene()
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.custom_task("t1"))
    scene.launched()
    charged = scene.long_cpus()
    scene.allocator.seconds["h1"] = 60.0
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.custom_task("t2"))
    (info,) = scene.launched()
    assert info.short
    assert scene.long_cpus() == charged
    scene.world.check()


# ---- After a failover ------------------------------------------------------------------


def registered_with(short, known=None):
    """Return a scene in which an agent re-registers with one task, by default with a new master."""
    scene = Scene() if known is None else known
    scene.agent.register(
        tasks=[scene.agent.task("t1", scene.framework, TASK_RUNNING, short=short)],
        frameworks=[scene.framework.info],
    )
    return scene


@pytest.mark.parametrize(("short", "long_cpus"), [(True, 0), (False, 1000)])
def test_new_master_recovers_the_short_task_flag_from_the_agent(short, long_cpus):
    scene = registered_with(short)
    (task,) = scene.c.frameworks[scene.framework.id].tasks.values()
    assert task.short is short
    held = dict(scene.c.ledger.allocations(scene.agent.id))
    assert list(held) == [task.holder]
    assert sum(r.scalars["cpus"] for h, r in held.items() if not h.short) == long_cpus
    scene.agent.report("t1", pb.TASK_FINISHED, scene.framework)
    scene.world.check()
    assert scene.c.ledger.allocated(scene.agent.id).scalars == {}


def test_short_task_flag_known_to_the_master_overrides_the_agents_report(scene):
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.task("t1"))
    registered_with(short=False, known=scene)
    (task,) = scene.c.frameworks[scene.framework.id].tasks.values()
    assert task.short
    assert scene.long_cpus() == 0


def test_short_task_of_a_removed_framework_uses_no_long_task_capacity(scene):
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.task("t1"))
    scene.framework.call(type=sched.Call.TEARDOWN)
    registered_with(short=False, known=scene)
    assert scene.long_cpus() == 0


def test_unreachable_task_keeps_its_short_task_flag_when_its_agent_reregisters(scene):
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.task("t1"))
    scene.agent.disconnect()
    scene.world.advance(80)
    registered_with(short=True, known=scene)
    (task,) = scene.c.frameworks[scene.framework.id].tasks.values()
    assert task.short
    assert [holder.short for holder in scene.c.ledger.allocations(scene.agent.id)] == [True]


def test_declining_a_short_task_offer_filters_only_short_task_offers(scene):
    reported: list[Event] = []
    scene.allocator.received = reported
    (offer,) = two_offers(scene, 60.0)
    scene.framework.decline(offer, refuse_s=5.0)
    (refusal,) = [event for event in reported if isinstance(event, Refusal)]
    assert refusal.max_task_s == 60.0
