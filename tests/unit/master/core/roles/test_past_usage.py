"""Past usage: the weighted means, what the allocator is told, and failovers."""

import math

import pytest

from master.core.roles import past_usage
from master.core.state import past_usage as means
from master.core.state.cluster import Options
from master.core.state.registry import PAST_USAGE
from mesos_py.allocation import PastUsage
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.model.task_units import UnitLabels
from mesos_py.v1 import registry_pb2 as reg
from tests.kit.master.scripted import Scripted, ScriptedWorld

OWNER = ("*", "nobody")


class Scene:
    """A master on which the user "nobody" runs the pausable task "t" with two CPUs."""

    def __init__(self, half_life_s=100.0, durable=False):
        options = Options(
            usage_half_life_s=half_life_s, durable=durable, agent_ping_s=1e9, offer_timeout_s=0
        )
        self.world = world = ScriptedWorld(options)
        self.agent, self.framework = world.agent(), world.framework(failover_timeout=1e9)
        world.stored()
        task = world.task("t", text="cpus:2;mem:100")
        UnitLabels(pausable=True).add_to(task)
        self.framework.launch(world.grant(self.framework, self.agent), task)
        self.agent.report("t", TASK_RUNNING, self.framework)


def told(script):
    return [each.by_owner for each in script.received if isinstance(each, PastUsage)]


@pytest.mark.parametrize("half_life_s", [5.0, 100.0, 7200.0])
def test_mean_reaches_half_of_the_holdings_and_halves_again(half_life_s):
    scene = Scene(half_life_s)
    scene.world.advance(half_life_s + 0.1)
    assert told(scene.world.script)[-1][OWNER] == pytest.approx({"cpus": 1e3, "mem": 5e4}, rel=0.06)
    scene.agent.report("t", TASK_FINISHED, scene.framework)
    scene.world.advance(half_life_s)
    assert told(scene.world.script)[-1][OWNER]["cpus"] == pytest.approx(500, rel=0.1)


def test_small_steps_add_up_under_a_half_life_of_weeks():
    scene = Scene(half_life_s=28 * 86400.0)
    scene.world.advance(3600)
    expected = 2000 * (1 - 2 ** (-1 / (28 * 24)))
    assert scene.world.cluster.past_usage.means[OWNER]["cpus"] == pytest.approx(expected, rel=0.02)


def test_offers_and_paused_cpus_do_not_count():
    scene = Scene()
    scene.world.pause(scene.framework, scene.agent, "t", 3000)
    scene.world.grant(scene.framework, scene.agent, "cpus:1;mem:1000")
    scene.world.advance(2000)
    assert told(scene.world.script)[-1] == {OWNER: {"mem": 100_000}}


def test_idle_owner_is_forgotten_and_the_updates_stop():
    scene = Scene()
    scene.world.advance(100)
    scene.agent.report("t", TASK_FINISHED, scene.framework)
    scene.world.advance(2500)
    count = len(told(scene.world.script))
    scene.world.advance(100)
    assert told(scene.world.script)[count - 1 :] == [{}]
    assert scene.world.cluster.past_usage.means == {}


def test_only_the_largest_owners_are_kept(monkeypatch):
    monkeypatch.setattr(means, "MAX_OWNERS", 2)
    usage = means.UsageMeans(10.0)
    usage.sample({("r", f"u{n}"): {"cpus": 1000 * n} for n in (1, 3, 2)}, 10.0)
    usage.fold({"cpus": 10_000})
    assert usage.rounded() == {("r", "u3"): {"cpus": 1500}, ("r", "u2"): {"cpus": 1000}}


def test_nothing_is_tracked_without_a_half_life():
    scene = Scene(half_life_s=0.0, durable=True)
    scene.world.advance(1000)
    assert (told(scene.world.script), scene.world.outbox.writes) == ([], [])


@pytest.mark.parametrize(("outage_s", "expected"), [(0, 2000), (200, 500), (-500, 2000)])
def test_new_leader_restores_the_means_aged_by_the_outage(outage_s, expected):
    scene = Scene(durable=True)
    for _ in range(300):
        scene.world.advance(5)
        scene.world.stored()
    scene.world.clock.wall_s += outage_s
    scene.world.successor(allocator=(script := Scripted()))
    assert told(script)[0][OWNER]["cpus"] == pytest.approx(expected, rel=0.08)


def test_writes_do_not_queue_behind_a_slow_registry():
    scene = Scene(durable=True)
    scene.world.advance(1000)
    assert [list(changes) for _, changes in scene.world.outbox.writes] == [[PAST_USAGE]]


def test_owner_that_exceeds_the_record_size_is_not_stored(monkeypatch):
    monkeypatch.setattr(past_usage, "MAX_STORED_BYTES", 10)
    scene = Scene(durable=True)
    scene.world.advance(100)
    assert scene.world.outbox.writes == []


def test_damaged_record_is_skipped():
    scene = Scene(durable=True)
    record = reg.PastUsage(entries=[{"role": "*", "thousandths": {"cpus": math.nan}}])
    scene.world.records[PAST_USAGE] = record.SerializeToString()
    assert scene.world.successor(allocator=Scripted()).cluster.past_usage.means == {}
