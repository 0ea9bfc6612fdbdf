"""Holds for large work, backfill and their explanations, on the real master core."""

import math

import pytest

from master.core import explain
from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.events import EventLoop
from mesos_py.allocation import AllocatorOptions
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import Need

CPU = Resources.of(cpus=1)


class Runner:
    """A framework that starts its tasks on offers, and records when."""

    def __init__(self, cluster, role, size, count, run_s, limit_s=None):
        self.cluster, self.size, self.left = cluster, size, count
        self.run_s, self.limit_s = run_s, limit_s
        self.starts, self.limits, self.running = [], [], 0
        self.framework = VirtualFramework(cluster, role)
        self.framework.on_offers = lambda: cluster.loop.after(0, self.answer, None)
        self.framework.on_finished = self.finished
        self.declare()
        self.framework.set_needs_offers(True)

    def declare(self):
        count = self.left + self.running
        self.framework.declare(
            [Need("", self.size, count, max_task_s=self.limit_s)] if count else []
        )

    def finished(self, _):
        self.running -= 1
        self.declare()

    def answer(self, _):
        for offer in list(self.framework.offers.values()):
            free, tasks = Resources.from_proto("offer", offer.resources), []
            while self.left and free.contains(self.size):
                tasks.append(
                    self.framework.new_task(self.size, self.run_s, self.limit_s or math.inf)
                )
                free, self.left, self.running = free - self.size, self.left - 1, self.running + 1
                self.starts.append(self.cluster.loop.now_s)
                self.limits.append(offer.max_task_duration.nanoseconds / 1e9)
            self.framework.answer(offer, tasks)


class Scene:
    def __init__(self, **options):
        self.loop = EventLoop()
        self.cluster = VirtualCluster(
            self.loop, "drf", AllocatorOptions(**{"victims": "off", **options})
        )
        self.cluster.add_agent(Resources.of(cpus=4))
        self.runners = {}

    def submit(self, at_s, role, *args):
        def start(_):
            self.runners[role] = Runner(self.cluster, role, *args)

        self.loop.at(at_s, start, None)

    def explain_at(self, at_s, role, found):
        def ask(_):
            c = self.cluster.core.cluster
            (framework,) = (each for each in c.frameworks.values() if role in each.roles)
            found.extend(explain.findings(c, framework, self.cluster.now()))

        self.loop.at(at_s, ask, None)


@pytest.mark.parametrize(("horizon_s", "is_held"), [(60.0, True), (0.0, False)])
def test_large_task_starves_behind_small_ones_unless_resources_are_held_for_it(horizon_s, is_held):
    scene = Scene(hold_horizon_s=horizon_s)
    scene.submit(0, "early", CPU, 1, 7.0)
    scene.submit(1, "stream", CPU, 100, 10.0)
    scene.submit(2, "large", Resources.of(cpus=4), 1, 5.0)
    scene.loop.run()

    (start_s,) = scene.runners["large"].starts
    assert start_s == pytest.approx(11, abs=0.1) if is_held else start_s > 200


@pytest.mark.parametrize(("limit_s", "start_s"), [(50.0, 10), (200.0, 105), (None, 105)])
def test_task_backfills_held_resources_only_if_its_time_limit_cannot_delay_the_large_task(
    limit_s, start_s
):
    scene = Scene()
    scene.submit(0, "busy", CPU, 2, 100.0, 100.0)
    scene.submit(1, "large", Resources.of(cpus=4), 1, 5.0)
    scene.submit(10, "small", CPU, 1, 20.0, limit_s)
    scene.loop.run()

    small = scene.runners["small"]
    assert scene.runners["large"].starts == [pytest.approx(100, abs=0.1)]
    assert small.starts == [pytest.approx(start_s, abs=1.1)]
    assert small.limits == [50.0 if limit_s == 50 else 0]


def test_resources_stay_held_for_a_large_task_after_a_small_task_backfills():
    scene = Scene(victims="youngest")
    scene.submit(0, "busy", CPU, 1, 100.0, 100.0)
    scene.submit(1, "large", Resources.of(cpus=4), 1, 5.0)
    scene.submit(10, "small", CPU, 1, 2.0, 5.0)
    found = []
    scene.explain_at(30, "large", found)
    scene.loop.run()

    assert any("until running tasks end, in at most 70 s" in each for each in found)
    assert scene.runners["large"].starts == [pytest.approx(100, abs=0.1)]


def test_resources_held_for_a_large_task_are_released_if_it_stays_blocked_too_long():
    scene, why_small, why_large = Scene(), [], []
    scene.submit(0, "service", CPU, 1, 1000.0)
    scene.submit(1, "large", Resources.of(cpus=4), 1, 5.0)
    scene.submit(10, "small", CPU, 1, 20.0)
    scene.explain_at(30, "small", why_small)
    scene.explain_at(30, "large", why_large)
    scene.loop.run()

    assert 60 < scene.runners["small"].starts[0] < 70
    assert any("held for framework 'large'" in each for each in why_small)
    assert any("freed resources are held for it on 1 agent" in each for each in why_large)
