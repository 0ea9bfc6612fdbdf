"""A grace period holds resources only within the operator's limits, and while nobody needs them."""

import pytest

from master.core.state.cluster import Options
from master.core.tasks import leftovers
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

HOUR = 3600


class Scene:
    """A full agent whose four tasks are instances of a service with a long grace period."""

    def __init__(self, grace_s=HOUR, cost=None, **options):
        self.world = World(Options(agent_ping_s=1e9, **options))
        self.agent, self.owner = self.world.agent(), self.world.framework("owner")
        tasks = [self.world.task(f"t{number}") for number in range(4)]
        for task in tasks:
            task.kill_policy.grace_period.nanoseconds = grace_s * 10**9
            if cost is not None:
                task.revocation_cost = cost
            task.labels.labels.add(key="mesos_py.service", value="db")
            task.labels.labels.add(key="mesos_py.min_ready", value="4")
        self.owner.launch(self.owner.offers()[0], *tasks)
        self.owner.call(type=sched.Call.SUPPRESS)
        for task in tasks:
            self.agent.report(task.name, pb.TASK_RUNNING, self.owner)
        self.world.advance(HOUR)
        self.agent.take()

    def graces(self):
        """Return the grace periods of the kills that the agent has got since the last call."""
        kills = (each.kill_task for each in self.agent.take(agent_pb2.Event.KILL_TASK))
        return [each.kill_policy.grace_period.nanoseconds / 1e9 for each in kills]

    def ask_for_a_cpu(self):
        other = self.world.framework("other", role="other")
        need = pb.Request(resources=self.world.task("t").resources)
        other.call(type=sched.Call.REQUEST, request=sched.Call.Request(requests=[need]))

    def tear_down(self):
        self.owner.call(type=sched.Call.TEARDOWN)
        return self.world.cluster.completed_frameworks[self.owner.id]


def test_kill_gets_at_most_the_longest_grace_and_a_further_kill_only_shortens_it():
    scene = Scene(grace_s=10 * HOUR, max_kill_grace_s=600)

    for grace_s in (None, 5000, 20, None, 300):
        scene.owner.kill("t0", grace_s=grace_s)

    assert scene.graces() == [600, 600, 20, 20, 20]


@pytest.mark.parametrize(
    ("cost", "limit_s", "cut"), [(0, 30, [30]), (0, 120, [120]), (None, 30, [])]
)
def test_fair_share_cuts_the_grace_of_a_stopping_task_only_if_it_is_preemptible(cost, limit_s, cut):
    scene = Scene(cost=cost, revocation_kill_grace_s=limit_s)
    for number in range(4):
        scene.owner.kill(f"t{number}")
    scene.graces()
    scene.world.advance(600)
    assert scene.graces() == []

    scene.ask_for_a_cpu()
    scene.world.advance(20)

    assert scene.graces() == cut
    assert scene.world.cluster.counters["tasks_preempted"] == 0
    scene.world.check()


def test_tasks_of_a_removed_framework_are_listed_as_killing_until_they_exit():
    scene = Scene()
    ended = scene.tear_down()
    scene.world.advance(600)
    assert [each.state for each in ended.tasks.values()] == [pb.TASK_KILLING] * 4
    assert scene.graces() == []

    scene.agent.report("t1", pb.TASK_KILLED, scene.owner, uuid=b"", exit_status={"exit_code": 3})

    [task] = ended.completed_tasks
    assert (task.task_id, task.state) == ("t1", pb.TASK_KILLED)
    assert task.ended_wall_s == scene.world.clock.wall_s
    assert task.statuses[-1].exit_status.exit_code == 3
    assert len(ended.tasks) == 3
    scene.world.check()


def test_tasks_of_a_removed_framework_lose_their_long_grace_when_other_work_waits():
    scene = Scene()
    scene.tear_down()

    scene.ask_for_a_cpu()
    scene.world.advance(3 * leftovers.REVIEW_S)

    assert scene.graces() == [30] * 4


@pytest.mark.parametrize("returns", [False, True])
def test_tasks_of_a_removed_framework_end_if_their_agent_is_lost_or_returns_without_them(returns):
    scene = Scene()
    ended = scene.tear_down()

    scene.agent.disconnect()
    if returns:
        scene.agent.register()
    scene.world.advance(1 if returns else HOUR)

    assert [each.state for each in ended.completed_tasks] == [pb.TASK_KILLED] * 4
    assert not ended.tasks
    assert not scene.world.cluster.leftovers
    scene.world.check()
